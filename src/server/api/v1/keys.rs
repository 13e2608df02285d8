//! `/v1/keys`, `/v1/testAndSet`, `/v1/list`: reading and writing keys.

use etcd_base::memory::Pool;
use etcd_base::util::scope::Scope;
use etcd_log::Value;
use etcd_log::{Command, KeyPath, TestAndSet};
use etcd_machine::operations::{Client, Freshness, ReadError, TreeView};
use etcd_projections::TreeEntry;
use etcd_projections::{Refusal, is_reserved};

use super::api_request::ApiRequest;
use super::idempotency::idempotency_key;
use super::listing::{Listing, ListingKind, Selection};
use super::precondition::Precondition;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use super::subtree::subtree;
use super::write::Write;
use super::{conditional, past};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;
use crate::api::transport::slow_readers::PIECE_BYTES;

/// The fields of a set, with or without a condition.
const SET: [&str; 8] =
    ["value", "prevValue", "prevExist", "ttl", "timeout", "raw", "refresh", "exact"];

/// The fields of a testAndSet.
const TEST_AND_SET: [&str; 6] = ["value", "prevValue", "ttl", "timeout", "raw", "exact"];

/// The fields of a delete.
const DELETE: [&str; 6] = ["prevValue", "dir", "recursive", "timeout", "raw", "exact"];

const NO_PREV_VALUE: &str = "TestAndSet: PrevValue Required";

const ROOT_STAYS: &str = "delete: / cannot be deleted; delete the directories in it one by one";

/// The requests that write a key.
#[derive(Clone, Copy, Debug)]
pub(super) enum WriteKind {
    Set,
    TestAndSet,
    Delete,
}

/// Returns the value of a key, with `raw` as it is, or the children of a directory.
pub(super) async fn get(
    client: &Client,
    key: KeyPath,
    request: &ApiRequest,
) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let scope = fields.scope(key)?;
    if fields.flag("recursive")? || scope.is_prefix() {
        let response = Box::pin(subtree(client, &scope, request, &fields)).await?;
        return Ok(response.with_prefix(scope.is_prefix()));
    }
    let kind = ListingKind::Children { raw: fields.raw()? };
    read(client, &scope, request, &fields, kind).await
}

/// Returns the names of the children of a directory.
pub(super) async fn list(
    client: &Client,
    key: KeyPath,
    request: &ApiRequest,
) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let scope = Scope::Subtree(fields.exact_or(key)?);
    read(client, &scope, request, &fields, ListingKind::Names).await
}

/// Returns the value or the children of the key of a subtree.
async fn read(
    client: &Client,
    scope: &Scope,
    request: &ApiRequest,
    fields: &Fields,
    kind: ListingKind,
) -> Result<Response, Problem> {
    if let Some(state) = fields.page_state()? {
        return Box::pin(past::next_page(client, scope, state, request, fields, kind)).await;
    }
    if let Some(at) = fields.point_in_time("at")? {
        return Box::pin(past::get(client, scope, at, request, fields, kind)).await;
    }
    let selection = Selection::of(fields, false)?;
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let (key, mut freshness, mut has_waited) = (scope.key(), fields.freshness()?, false);
    let brief = loop {
        let bytes = {
            let now = match client.read_current(key, freshness, timeout).await {
                // The client may have the permission for the keys below it.
                Err(ReadError::Denied(_)) => break None,
                now => now?,
            };
            let (tree, index) = (now.state.tree(), now.state.position().index);
            let found = (tree.entry(key), || tree.is_directory(key));
            let bytes = found.0.and_then(TreeEntry::value).map_or(0, Value::len);
            if has_waited
                || bytes <= PIECE_BYTES
                || client.memory().room(Pool::Responses) >= bytes as u64
            {
                match kind.unlisted(found, key, index, || client.time(&now)) {
                    Some(response) => return Ok(response.read_from(&now)),
                    None => break Some(client.brief_view(&now)),
                }
            }
            bytes
        };
        Box::pin(request.until_room(bytes, timeout)).await?;
        // No later state is less fresh than the one that was read.
        (freshness, has_waited) = (Freshness::Stale, true);
    };
    let brief = match brief {
        Some(brief) => TreeView::current(brief, key.clone()),
        None => Box::pin(client.brief_tree(scope, Freshness::Stale, timeout)).await?,
    };
    Box::pin(Listing { kind, selection }.respond(client, (brief, scope), request, timeout)).await
}

/// Sets or deletes a key.
pub(super) async fn write(
    client: &Client,
    path: KeyPath,
    request: &mut ApiRequest,
    kind: WriteKind,
) -> Result<Response, Problem> {
    let (id, precondition) = (idempotency_key(request)?, Precondition::of_write(request)?);
    let mut fields = match kind {
        WriteKind::Set | WriteKind::TestAndSet => Fields::of_set(request).await?,
        WriteKind::Delete => Fields::of_request(request).await?,
    };
    // An unknown field may be a misspelled condition, or the rest of a value with an unescaped `&`.
    fields.allow_only(kind.fields())?;
    let key = written_key(path, &fields)?;
    let condition = precondition.map(|precondition| Box::new((key.clone(), precondition)));
    let command = kind.command(key, &fields)?;
    let write = Write { command, id, timeout: fields.timeout()?.unwrap_or(REQUEST_TIMEOUT) };
    fields.clear();
    match condition {
        None => write.execute(client).await,
        Some(on) => Box::pin(conditional::execute(client, &on.0, write, on.1)).await,
    }
}

impl WriteKind {
    fn fields(self) -> &'static [&'static str] {
        match self {
            Self::Set => &SET,
            Self::TestAndSet => &TEST_AND_SET,
            Self::Delete => &DELETE,
        }
    }

    fn command(self, key: KeyPath, fields: &Fields) -> Result<Command, Problem> {
        match self {
            Self::Set if fields.flag("refresh")? => refresh(key, fields),
            Self::Set => set(key, fields),
            Self::TestAndSet => test_and_set(key, fields),
            Self::Delete => delete(key, fields),
        }
    }
}

/// Makes the command that sets a key. `prevValue` and `prevExist=false` make it conditional.
fn set(key: KeyPath, fields: &Fields) -> Result<Command, Problem> {
    let value = fields.value()?.ok_or(Problem::invalid("Set: Value Required"))?;
    let ttl = fields.ttl()?;
    match (fields.prev_value(NO_PREV_VALUE)?, fields.creates()?) {
        (Some(_), true) => Err(Problem::invalid("set: prevValue and prevExist cannot be combined")),
        (Some(prev_value), false) => {
            Ok(Command::TestAndSet(TestAndSet { key, prev_value, value, ttl }))
        }
        (None, true) => Ok(Command::Create { key, value, ttl }),
        (None, false) => Ok(Command::Set { key, value, ttl }),
    }
}

/// Makes the command that moves the deadline of a key. Clients of etcd 2 also send
/// `prevExist=true`, which changes nothing.
fn refresh(key: KeyPath, fields: &Fields) -> Result<Command, Problem> {
    if fields.text("value")?.is_some() {
        return Err(Problem::invalid("refresh: value and refresh cannot be combined"));
    }
    if !fields.may_exist()? {
        return Err(Problem::invalid("refresh: prevExist must be true"));
    }
    let prev_value = fields.prev_value("refresh: prevValue required")?;
    let ttl = fields.ttl()?.ok_or(Problem::invalid("refresh: ttl required"))?;
    Ok(Command::Refresh { key, prev_value, ttl })
}

/// Makes the command that sets a key if it has a given value.
fn test_and_set(key: KeyPath, fields: &Fields) -> Result<Command, Problem> {
    let prev_value = fields.prev_value(NO_PREV_VALUE)?.ok_or(Problem::invalid(NO_PREV_VALUE))?;
    let value = fields.value()?.ok_or(Problem::invalid("TestAndSet: Value Required"))?;
    Ok(Command::TestAndSet(TestAndSet { key, prev_value, value, ttl: fields.ttl()? }))
}

/// Makes the command that deletes a key, with `prevValue` only if it has that value; or an empty
/// directory, or one with everything below it.
fn delete(key: KeyPath, fields: &Fields) -> Result<Command, Problem> {
    let is_recursive = fields.flag("recursive")?;
    match fields.prev_value("delete: prevValue required")? {
        Some(_) if is_recursive => {
            Err(Problem::invalid("delete: prevValue and recursive cannot be combined"))
        }
        Some(_) if fields.flag("dir")? => {
            Err(Problem::invalid("delete: prevValue and dir cannot be combined"))
        }
        Some(prev_value) => Ok(Command::TestAndDelete { key, prev_value }),
        None if is_recursive => Ok(Command::DeleteTree { key }),
        None if fields.flag("dir")? => Ok(Command::DeleteDir { key }),
        None => Ok(Command::Delete { key }),
    }
}

/// Returns the key of a write. Refuses reserved keys, and those that can never have a value.
fn written_key(path: KeyPath, fields: &Fields) -> Result<KeyPath, Problem> {
    let key = fields.exact_or(path)?;
    if is_reserved(&key) {
        return Err(Refusal::Reserved(key).into());
    }
    if key.as_bytes().iter().any(|byte| *byte != b'/') {
        return Ok(key);
    }
    if key.is_top() {
        return Err(Problem::invalid("exact must not be empty in a write"));
    }
    let is_recursive = fields.flag("recursive")?;
    if key.is_root() && is_recursive {
        return Err(Problem::new(ErrorCode::NotAFile, ROOT_STAYS));
    }
    // `//` is the directory of keys like `//a`, and can be deleted as one.
    if !key.is_root() && (is_recursive || fields.flag("dir")?) {
        return Ok(key);
    }
    Err(Refusal::NotAFile(key).into())
}

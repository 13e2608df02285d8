//! `/v1/keys`, `/v1/testAndSet`, `/v1/list`: reading and writing keys.

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Command, KeyPath, NodeId, RequestId, TestAndSet};
use etcd_projections::{Change, Event, FirstAnswer, RecordedOutcome, Rejection, is_reserved};

use super::listing::{Listing, ListingKind, Selection};
use super::subtree::subtree;
use super::{json, past};
use crate::api::http::answer::Answer;
use crate::api::http::api_request::ApiRequest;
use crate::api::http::error_code::ErrorCode;
use crate::api::http::idempotency::idempotency_key;
use crate::api::http::problem::Problem;
use crate::api::http::request::{Fields, REQUEST_LIMIT};
use crate::node::Client;

/// The fields of a set, with or without a condition.
const SET: [&str; 8] =
    ["value", "prevValue", "prevExist", "ttl", "timeout", "raw", "refresh", "exact"];

/// The fields of a testAndSet.
const TEST_AND_SET: [&str; 6] = ["value", "prevValue", "ttl", "timeout", "raw", "exact"];

/// The fields of a delete.
const DELETE: [&str; 6] = ["prevValue", "dir", "recursive", "timeout", "raw", "exact"];

const NO_PREV_VALUE: &str = "TestAndSet: PrevValue Required";

const ROOT_STAYS: &str = "Delete: / Cannot Be Deleted; Delete The Directories In It One By One";

/// Returns the value of a key, with `raw` as it is, or the children of a directory.
pub(super) async fn get(
    client: &Client,
    key: KeyPath,
    request: &ApiRequest,
) -> Result<Answer, Problem> {
    let fields = Fields::of_query(request);
    let key = fields.exact_or(key)?;
    if fields.flag("recursive")? {
        return Box::pin(subtree(client, key, request, &fields)).await;
    }
    let kind = ListingKind::Children { raw: fields.raw()? };
    read(client, key, request, &fields, kind).await
}

/// Returns the names of the children of a directory.
pub(super) async fn list(
    client: &Client,
    key: KeyPath,
    request: &ApiRequest,
) -> Result<Answer, Problem> {
    let fields = Fields::of_query(request);
    read(client, fields.exact_or(key)?, request, &fields, ListingKind::Names).await
}

async fn read(
    client: &Client,
    key: KeyPath,
    request: &ApiRequest,
    fields: &Fields,
    kind: ListingKind,
) -> Result<Answer, Problem> {
    if let Some(at) = fields.point_in_time("at", "At")? {
        return Box::pin(past::get(client, key, at, request, fields, kind)).await;
    }
    let selection = Selection::of(fields, false)?;
    let limit = fields.limit()?.unwrap_or(REQUEST_LIMIT);
    let brief = {
        let now = client.read_current(&key, fields.freshness()?, limit).await?;
        let (tree, index) = (now.state.tree(), now.state.position().index);
        if let Some(answer) = kind.unlisted(tree, &key, index, || client.time(&now)) {
            return Ok(answer.read_from(&now));
        }
        client.brief_view(&now)
    };
    Box::pin(Listing { key, kind, selection }.answer(client, brief, request, limit)).await
}

/// Sets a key. `prevValue` and `prevExist=false` make it conditional. `refresh=true` only moves its
/// deadline.
pub(super) async fn set(
    client: &Client,
    key: KeyPath,
    request: &mut ApiRequest,
) -> Result<Answer, Problem> {
    let (mut fields, id) = fields_of_write(client, request, &SET).await?;
    let key = written_key(key, &fields)?;
    if fields.flag("refresh")? {
        return propose(client, refresh(key, &fields)?, id, &mut fields).await;
    }
    let value = fields.value()?.ok_or(Problem::invalid("Set: Value Required"))?;
    let ttl = fields.ttl()?;
    let command = match (fields.prev_value(NO_PREV_VALUE)?, fields.creates()?) {
        (Some(_), true) => {
            return Err(Problem::invalid("Set: PrevValue And PrevExist Cannot Be Combined"));
        }
        (Some(prev_value), false) => {
            Command::TestAndSet(TestAndSet { key, prev_value, value, ttl })
        }
        (None, true) => Command::Create { key, value, ttl },
        (None, false) => Command::Set { key, value, ttl },
    };
    propose(client, command, id, &mut fields).await
}

/// Makes the command that moves the deadline of a key. Clients of etcd 2 also send
/// `prevExist=true`, which changes nothing.
fn refresh(key: KeyPath, fields: &Fields) -> Result<Command, Problem> {
    if fields.text("value")?.is_some() {
        return Err(Problem::invalid("Refresh: Value And Refresh Cannot Be Combined"));
    }
    if !fields.may_exist()? {
        return Err(Problem::invalid("Refresh: PrevExist Must Be true"));
    }
    let prev_value = fields.prev_value("Refresh: PrevValue Required")?;
    let ttl = fields.ttl()?.ok_or(Problem::invalid("Refresh: TTL Required"))?;
    Ok(Command::Refresh { key, prev_value, ttl })
}

/// Sets a key if it has a given value.
pub(super) async fn test_and_set(
    client: &Client,
    key: KeyPath,
    request: &mut ApiRequest,
) -> Result<Answer, Problem> {
    let (mut fields, id) = fields_of_write(client, request, &TEST_AND_SET).await?;
    let key = written_key(key, &fields)?;
    let prev_value = fields.prev_value(NO_PREV_VALUE)?.ok_or(Problem::invalid(NO_PREV_VALUE))?;
    let value = fields.value()?.ok_or(Problem::invalid("TestAndSet: Value Required"))?;
    let ttl = fields.ttl()?;
    let command = Command::TestAndSet(TestAndSet { key, prev_value, value, ttl });
    propose(client, command, id, &mut fields).await
}

/// Deletes a key, with `prevValue` only if it has that value; or an empty directory, or one with
/// everything below it.
pub(super) async fn delete(
    client: &Client,
    key: KeyPath,
    request: &mut ApiRequest,
) -> Result<Answer, Problem> {
    let (mut fields, id) = fields_of_write(client, request, &DELETE).await?;
    let key = written_key(key, &fields)?;
    if fields.flag("recursive")? {
        if fields.prev_value("Delete: PrevValue Required")?.is_some() {
            return Err(Problem::invalid("Delete: PrevValue And Recursive Cannot Be Combined"));
        }
        return Box::pin(delete_tree(client, key, id, &fields)).await;
    }
    let command = match (fields.prev_value("Delete: PrevValue Required")?, fields.flag("dir")?) {
        (Some(_), true) => {
            return Err(Problem::invalid("Delete: PrevValue And Dir Cannot Be Combined"));
        }
        (Some(prev_value), false) => Command::TestAndDelete { key, prev_value },
        (None, true) => Command::DeleteDir { key },
        (None, false) => Command::Delete { key },
    };
    propose(client, command, id, &mut fields).await
}

/// Deletes a key, or a directory with everything below it, with one command.
async fn delete_tree(
    client: &Client,
    key: KeyPath,
    id: Option<RequestId>,
    fields: &Fields,
) -> Result<Answer, Problem> {
    let limit = fields.limit()?.unwrap_or(REQUEST_LIMIT);
    // The number of deleted keys is recorded with the request id.
    let id = id.unwrap_or_else(|| NodeId::random().to_string().parse().expect("it is hexadecimal"));
    let command = client.once(id.clone(), Command::DeleteTree { key: key.clone() });
    match client.propose(command, limit).await?.into_event() {
        Ok(event) => Ok(tree_deleted(&key, &event, client.changed_by(&id))),
        Err(Rejection::Repeated(first)) => {
            let event = match &first.came {
                RecordedOutcome::Event(event) => Some(Arc::clone(event)),
                RecordedOutcome::Refused(_) => None,
                RecordedOutcome::LetGo => {
                    let event = client.event_again(&first, limit).await;
                    event.map_err(|error| Problem::past("Request", error))?
                }
            };
            match event {
                Some(event) => Ok(tree_deleted(&key, &event, Some(first.changed)).replayed()),
                None => repeated(client, first, limit).await.map(Answer::replayed),
            }
        }
        Err(rejection) => Err(rejection.into()),
    }
}

/// Returns the answer for a deleted key or directory, given its first event.
fn tree_deleted(key: &KeyPath, event: &Event, count: Option<u32>) -> Answer {
    // A key can have a value and keys below it.
    let is_alone = count.is_none_or(|count| count <= 1);
    if is_alone && event.key == *key && matches!(event.change, Change::Delete { .. }) {
        return changed(event);
    }
    Answer::json(json::deleted_tree(key, count, event.index))
}

/// Parses the fields of a write and its idempotency key. Unknown fields are refused: they may be
/// misspelled conditions, or the rest of a value with an unescaped `&`.
async fn fields_of_write(
    client: &Client,
    request: &mut ApiRequest,
    known: &[&str],
) -> Result<(Fields, Option<RequestId>), Problem> {
    let id = idempotency_key(request)?;
    let fields = if known.contains(&"value") {
        Fields::of_set(client, request).await?
    } else {
        Fields::of_write(client, request).await?
    };
    fields.allow_only(known)?;
    Ok((fields, id))
}

/// Returns the key of a write. Refuses reserved keys, and those that can never have a value.
fn written_key(path: KeyPath, fields: &Fields) -> Result<KeyPath, Problem> {
    let key = fields.exact_or(path)?;
    if is_reserved(&key) {
        return Err(Rejection::Reserved(key).into());
    }
    if key.as_str().bytes().any(|byte| byte != b'/') {
        return Ok(key);
    }
    if key.is_top() {
        return Err(Problem::invalid("Exact Must Not Be Empty In A Write"));
    }
    let is_recursive = fields.flag("recursive")?;
    if key.is_root() && is_recursive {
        return Err(Problem::new(ErrorCode::NotAFile, ROOT_STAYS));
    }
    // `//` is the directory of keys like `//a`, and can be deleted as one.
    if !key.is_root() && (is_recursive || fields.flag("dir")?) {
        return Ok(key);
    }
    Err(Rejection::NotAFile(key).into())
}

/// Proposes a command, which is applied only once if it has an idempotency key.
async fn propose(
    client: &Client,
    command: Command,
    id: Option<RequestId>,
    fields: &mut Fields,
) -> Result<Answer, Problem> {
    let limit = fields.limit()?.unwrap_or(REQUEST_LIMIT);
    fields.clear();
    let command = match id {
        Some(id) => client.once(id, command),
        None => command,
    };
    match client.propose(command, limit).await?.into_event() {
        Ok(event) | Err(Rejection::Refreshed(event)) => Ok(changed(&event)),
        Err(Rejection::Repeated(first)) => {
            Box::pin(repeated(client, first, limit)).await.map(Answer::replayed)
        }
        Err(rejection) => Err(rejection.into()),
    }
}

/// Returns the answer of the first request with the same idempotency key.
async fn repeated(
    client: &Client,
    first: Arc<FirstAnswer>,
    limit: Duration,
) -> Result<Answer, Problem> {
    match &first.came {
        RecordedOutcome::Event(event) | RecordedOutcome::Refused(Rejection::Refreshed(event)) => {
            Ok(changed(event))
        }
        RecordedOutcome::Refused(rejection) => Ok(Problem::from(rejection.clone()).into_answer()),
        RecordedOutcome::LetGo => {
            let event = client.event_again(&first, limit).await;
            let event = event.map_err(|error| Problem::past("Request", error))?;
            let refused = || Problem::from(Rejection::Repeated(first)).into_answer();
            Ok(event.map_or_else(refused, |event| changed(&event)))
        }
    }
}

pub(super) fn changed(event: &Event) -> Answer {
    Answer::json(json::event(event)).with_event(Some(event.number))
}

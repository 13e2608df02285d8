//! Finds out from a running cluster which key a [`KeyName`] means, and what a result omits.
//!
//! Each question reads one key or one event. An absolute path needs none. What the user may not read
//! counts as absent, and so does the present of a mirror that is listing.
//!
//! A user may be permitted to read all keys below `/`, but none without a leading slash. Commands without a key then
//! show the keys below `/`, with a warning.

use std::time::Duration;

use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::printable::Printable;
use etcd_base::util::scope::Scope;
use etcd_cluster::peers::GapStatus;
use etcd_follow::{Client, ClientError, Method, Request, Response, StatusCode};
use etcd_log::KeyPath;
use serde::Deserialize;

use super::error::KeyError;
use super::gateway;
use crate::shared::client::{lines, read_request};
use crate::shared::key_name::{KeyName, warn_of_keys_outside_root};

/// The `timeout=` of a search in the history, in seconds. It must not delay a write for long.
const HISTORY_SECONDS: u64 = 3;

/// How many keys outside `/`, and how many bytes of them, are read to count those of the past.
const MAX_COUNTED: (u64, usize) = (10_000, 16 << 20);

/// The pause between two questions whether a revision is reached.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The bounds of the keys before and after those that begin with a slash.
const OUTSIDE_ROOT: [(&str, &str); 2] = [("\0", "/"), ("0", "\0")];

/// What a command reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    /// The keys at a point in time; `None` for now.
    State(Option<PointInTime>),
    /// Their changes since a point in time; `None` for all changes, or only new ones.
    Changes(Option<PointInTime>),
}

/// Returns the key that a read uses, and logs it if that is not the expected one.
///
/// # Errors
///
/// If no machine responds, or the credentials are wrong.
pub(crate) async fn key_to_read(
    client: &mut Client,
    name: &KeyName,
    reading: Reading,
) -> Result<KeyPath, ClientError> {
    let key = name.key();
    if key.is_top() && is_denied(client, key).await? && !is_denied(client, &KeyPath::root()).await?
    {
        tracing::warn!("this user may not read all keys; reading those below /");
        return Ok(KeyPath::root());
    }
    if let Some(literal) = meant_literal(client, name, reading).await? {
        name.warn_of_fallback(&literal);
        return Ok(literal);
    }
    if key.is_root() {
        count_outside_root(client, reading).await;
    }
    Ok(key.clone())
}

/// As [`key_to_read`], for a name that may be a prefix.
///
/// # Errors
///
/// As there.
pub(crate) async fn scope_to_read(
    client: &mut Client,
    name: &KeyName,
    reading: Reading,
) -> Result<Scope, ClientError> {
    if name.scope().is_prefix() {
        return Ok(name.scope().clone());
    }
    key_to_read(client, name, reading).await.map(Scope::Subtree)
}

/// Logs a warning for a prefix without keys, if there are keys with a slash before it. `etcd set` adds that slash.
pub(super) async fn check_unused_prefix(client: &mut Client, prefix: &KeyPath) {
    let Some(path) = KeyPath::from_bytes(&[b"/", prefix.as_bytes()].concat()) else { return };
    let request = Request::for_prefix(Method::GET, "/v1/keys", &path).query("limit", 1);
    if client.send_once(&request).await.is_ok_and(|response| has_lines(&response)) {
        let (prefix, path) = (Printable(prefix), Printable(&path));
        tracing::warn!("no key begins with {prefix}, but some begin with {path}");
    }
}

/// Waits until the cluster has reached a point in time, also while no machine responds. Other errors are left to
/// the request that follows.
pub(crate) async fn wait_until_reached(client: &mut Client, scope: &Scope, at: PointInTime) {
    let request = read_request("/v1/history", scope).query("recursive", true).query("limit", 1);
    let request = request.query("from", at).query("to", at);
    loop {
        match client.send(request.clone()).await {
            Ok(response) if response.code() == "not-reached" => {}
            Err(ClientError::Unreachable { .. }) => {}
            Ok(_) | Err(_) => return,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the literal key that a read uses in place of the path, if there is one.
///
/// # Errors
///
/// As [`key_to_read`].
pub(crate) async fn meant_literal(
    client: &mut Client,
    name: &KeyName,
    reading: Reading,
) -> Result<Option<KeyPath>, ClientError> {
    let Some(literal) = only_literal(client, name, reading).await? else { return Ok(None) };
    // A key that was deleted must not seem to have the value or the history of another.
    if first_event(client, name.key()).await.is_some_and(|response| has_lines(&response)) {
        name.warn_of_other_key(&literal);
        return Ok(None);
    }
    Ok(Some(literal))
}

/// Checks the name in a write, and logs a warning if it omits keys outside `/`. `at` is the point in time
/// that an undo brings back.
///
/// # Errors
///
/// If a read of that name uses another key than the write would. Otherwise as [`key_to_read`].
pub(crate) async fn check_write(
    client: &mut Client,
    name: &KeyName,
    at: Option<PointInTime>,
) -> Result<(), KeyError> {
    if let Some(literal) = meant_literal(client, name, Reading::Changes(at)).await? {
        return Err(KeyError::AmbiguousName { path: name.key().clone(), literal });
    }
    if name.key().is_root() {
        count_outside_root(client, Reading::Changes(at)).await;
    }
    Ok(())
}

/// Returns whether it is certain that neither a key nor one below it exists, or has changed in the
/// history that is kept.
///
/// # Errors
///
/// As [`key_to_read`].
pub(crate) async fn never_existed(client: &mut Client, key: &KeyPath) -> Result<bool, ClientError> {
    if key.is_top() || key.is_root() {
        return Ok(false);
    }
    let present = ask(client, first_below("/v1/keys", key)).await?;
    if has_lines(&present) || is_listing(&present) {
        return Ok(false);
    }
    Ok(first_event(client, key)
        .await
        .is_some_and(|response| response.is_ok() && !has_lines(&response)))
}

/// Returns a literal key of a name if that exists and the path does not, or if only that one existed.
async fn only_literal(
    client: &mut Client,
    name: &KeyName,
    reading: Reading,
) -> Result<Option<KeyPath>, ClientError> {
    let at = match reading {
        Reading::State(at) => at,
        Reading::Changes(_) => None,
    };
    if name.literals().is_empty() || exists(client, name.key(), at).await? {
        return Ok(None);
    }
    for literal in name.literals() {
        if exists(client, literal, at).await? {
            return Ok(Some(literal.clone()));
        }
    }
    if matches!(reading, Reading::State(_)) {
        return Ok(None);
    }
    for literal in name.literals() {
        if first_event(client, literal).await.is_some_and(|response| has_lines(&response)) {
            let of_path = first_event(client, name.key()).await;
            let is_new = of_path.is_some_and(|it| !it.status.is_server_error() && !has_lines(&it));
            return Ok(is_new.then(|| literal.clone()));
        }
    }
    Ok(None)
}

/// Returns whether a key, or one below it, has a value. Empty directories do not count.
async fn exists(
    client: &mut Client,
    key: &KeyPath,
    at: Option<PointInTime>,
) -> Result<bool, ClientError> {
    let request = first_below("/v1/keys", key).query_some("at", at);
    Ok(has_lines(&ask(client, request).await?))
}

/// Returns whether the user may not read a directory.
async fn is_denied(client: &mut Client, key: &KeyPath) -> Result<bool, ClientError> {
    let request = Request::for_key(Method::GET, "/v1/list", key).query("limit", 1);
    Ok(ask(client, request.query("stale", true)).await?.status == StatusCode::FORBIDDEN)
}

/// Sends a request. A response with which the command itself would fail is an error.
async fn ask(client: &mut Client, request: Request) -> Result<Response, ClientError> {
    // A listing may never end, so it is not waited for.
    let mut response = client.send(request.clone().retry_for(Duration::ZERO)).await?;
    if is_listing(&response) {
        return Ok(response);
    }
    if response.status.is_server_error() {
        response = client.send(request).await?;
    }
    if response.status == StatusCode::UNAUTHORIZED && client.credentials().is_none() {
        // A guest may have permissions for other keys.
        response.status = StatusCode::FORBIDDEN;
    }
    let fails = response.status == StatusCode::UNAUTHORIZED || response.status.is_server_error();
    if fails { response.check() } else { Ok(response) }
}

/// Requests the first event at or below a key. A machine without its history is not waited for.
async fn first_event(client: &mut Client, key: &KeyPath) -> Option<Response> {
    client.send_once(&first_below("/v1/history", key).query("timeout", HISTORY_SECONDS)).await.ok()
}

/// Returns the request for the first line of a route, at or below a key.
fn first_below(route: &str, key: &KeyPath) -> Request {
    Request::for_key(Method::GET, route, key).query("recursive", true).query("limit", 1)
}

/// Returns whether a response has a key or an event.
fn has_lines(response: &Response) -> bool {
    let mut lines = response.body.trim_ascii().split(|byte| *byte == b'\n');
    response.is_ok() && lines.any(|line| !line.is_empty() && !GapStatus::is_line(line))
}

/// Returns whether a mirror refuses a read of its present.
fn is_listing(response: &Response) -> bool {
    response.code() == "behind"
}

/// Logs the number of keys outside `/`, as far as the user may read them. If there are none now,
/// changes since a point in time may have deleted them.
async fn count_outside_root(client: &mut Client, reading: Reading) {
    let mut count = 0;
    // The gateway would wait for a majority.
    if !matches!(reading, Reading::State(Some(_))) && !client.is_stale() {
        for (start, end) in OUTSIDE_ROOT {
            count += gateway::count(client, start, end).await.unwrap_or(0);
        }
    }
    match reading {
        Reading::State(Some(at)) | Reading::Changes(Some(at)) if count == 0 => {
            if let Ok((count, is_all)) = count_at(client, at).await {
                let amount = if is_all { "" } else { "at least " };
                warn_of_keys_outside_root(amount, count, &format!(" at {at}"));
            }
        }
        Reading::State(_) | Reading::Changes(_) => warn_of_keys_outside_root("", count, ""),
    }
}

/// Counts the keys outside `/` at a point in time, and returns whether these are all. Only a listing
/// has them, so the effort is limited.
async fn count_at(client: &mut Client, at: PointInTime) -> Result<(u64, bool), ClientError> {
    #[derive(Deserialize)]
    struct Listed {
        #[serde(deserialize_with = "KeyPath::deserialize_escaped")]
        key: KeyPath,
    }
    let (mut count, mut bytes) = (0, 0);
    for (start, end) in [(None, Some("/")), (Some("0"), None)] {
        let request = Request::for_key(Method::GET, "/v1/keys", &KeyPath::top());
        let request = request.query("recursive", true).query("at", at).query_some("start", start);
        let mut lines = lines(client, request).await?;
        while let Some(line) = lines.next().await? {
            let Ok(Listed { key }) = serde_json::from_slice(&line) else {
                return Ok((count, false));
            };
            if end.is_some_and(|end| key.as_str() >= end) {
                break;
            }
            (count, bytes) = (count + 1, bytes + line.len());
            if count >= MAX_COUNTED.0 || bytes >= MAX_COUNTED.1 {
                return Ok((count, false));
            }
        }
    }
    Ok((count, true))
}

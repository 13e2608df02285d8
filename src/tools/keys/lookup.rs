//! Finds out from a running cluster which key a [`KeyName`] means, and what a result omits.
//!
//! Each question reads one key or one event. An absolute path needs none. What the user may not read
//! counts as absent.

use etcd_log::KeyPath;
use hyper::{Method, StatusCode};
use serde::Deserialize;

use super::gateway;
use super::session::{Reply, Session, path_of};
use crate::tools::client::ClientError;
use crate::tools::key_name::{KeyName, warn_of_keys_outside_root};
use crate::util::point_in_time::PointInTime;

/// The `timeout=` of a search in the history, in seconds. It must not delay a write for long.
const HISTORY_SECONDS: &str = "3";

/// How many keys outside `/`, and how many bytes of them, are read to count those of the past.
const MAX_COUNTED: (u64, usize) = (10_000, 16 << 20);

/// The bounds of the keys before and after those that begin with a slash.
const OUTSIDE_ROOT: [(&str, &str); 2] = [("\0", "/"), ("0", "\0")];

/// What a command reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// The keys at a point in time; `None` for now.
    State(Option<PointInTime>),
    /// Their changes since a point in time; `None` for all changes, or only new ones.
    Changes(Option<PointInTime>),
}

/// Returns the key that a read uses, and logs it if that is not the expected one.
///
/// # Errors
///
/// If no machine answers, or the credentials are wrong.
pub async fn key_to_read(
    session: &mut Session,
    name: &KeyName,
    reading: Reading,
) -> Result<KeyPath, ClientError> {
    let key = name.key();
    if key.is_top()
        && is_denied(session, key).await?
        && !is_denied(session, &KeyPath::root()).await?
    {
        tracing::warn!("this user may not read all keys; reading those below /");
        return Ok(KeyPath::root());
    }
    if let Some(literal) = only_literal(session, name, reading).await? {
        // A key that was deleted must not seem to have the value or the history of another.
        if first_event(session, key).await.is_some_and(|reply| has_lines(&reply)) {
            name.warn_of_other_key(&literal);
            return Ok(key.clone());
        }
        name.warn_of_fallback(&literal);
        return Ok(literal);
    }
    if key.is_root() {
        count_outside_root(session, reading).await;
    }
    Ok(key.clone())
}

/// Logs a warning if a write was probably meant for another key, or omits keys outside `/`. `at` is
/// the point in time that a revert restores.
///
/// # Errors
///
/// As [`key_to_read`].
pub async fn check_write(
    session: &mut Session,
    name: &KeyName,
    at: Option<PointInTime>,
) -> Result<(), ClientError> {
    if let Some(literal) = only_literal(session, name, Reading::Changes(at)).await? {
        name.warn_of_other_key(&literal);
    }
    if name.key().is_root() {
        count_outside_root(session, Reading::Changes(at)).await;
    }
    Ok(())
}

/// Returns whether it is certain that neither a key nor one below it exists, or has changed in the
/// history that is kept.
///
/// # Errors
///
/// As [`key_to_read`].
pub async fn never_existed(session: &mut Session, key: &KeyPath) -> Result<bool, ClientError> {
    if key.is_top() || key.is_root() || exists(session, key, None).await? {
        return Ok(false);
    }
    Ok(first_event(session, key).await.is_some_and(|reply| reply.is_ok() && !has_lines(&reply)))
}

/// Returns a literal key of a name if that exists and the path does not, or if only that one existed.
async fn only_literal(
    session: &mut Session,
    name: &KeyName,
    reading: Reading,
) -> Result<Option<KeyPath>, ClientError> {
    let at = match reading {
        Reading::State(at) => at,
        Reading::Changes(_) => None,
    };
    if name.literals().is_empty() || exists(session, name.key(), at).await? {
        return Ok(None);
    }
    for literal in name.literals() {
        if exists(session, literal, at).await? {
            return Ok(Some(literal.clone()));
        }
    }
    if matches!(reading, Reading::State(_)) {
        return Ok(None);
    }
    for literal in name.literals() {
        if first_event(session, literal).await.is_some_and(|reply| has_lines(&reply)) {
            let of_path = first_event(session, name.key()).await;
            let is_new = of_path.is_some_and(|it| !it.status.is_server_error() && !has_lines(&it));
            return Ok(is_new.then(|| literal.clone()));
        }
    }
    Ok(None)
}

/// Returns whether a key, or one below it, has a value. Empty directories do not count.
async fn exists(
    session: &mut Session,
    key: &KeyPath,
    at: Option<PointInTime>,
) -> Result<bool, ClientError> {
    let at = at.map(|at| at.to_string());
    let fields = [("recursive", Some("true")), ("limit", Some("1")), ("at", at.as_deref())];
    Ok(has_lines(&ask(session, &path_of("/v1/keys", key, &fields)).await?))
}

/// Returns whether the user may not read a directory.
async fn is_denied(session: &mut Session, key: &KeyPath) -> Result<bool, ClientError> {
    let path = path_of("/v1/list", key, &[("limit", Some("1")), ("stale", Some("true"))]);
    Ok(ask(session, &path).await?.status == StatusCode::FORBIDDEN)
}

/// Sends a GET request. A response with which the command itself would fail is an error.
async fn ask(session: &mut Session, path: &str) -> Result<Reply, ClientError> {
    let reply = session.send(Method::GET, path, "").await?;
    if reply.status == StatusCode::UNAUTHORIZED && !session.has_credentials() {
        // A guest may have permissions for other keys.
        return Ok(Reply { status: StatusCode::FORBIDDEN, ..reply });
    }
    if reply.status == StatusCode::UNAUTHORIZED || reply.status.is_server_error() {
        let message = reply.text();
        return Err(ClientError::Refused { url: reply.url, status: reply.status, message });
    }
    Ok(reply)
}

/// Requests the first event at or below a key. A machine without its history is not waited for.
async fn first_event(session: &mut Session, key: &KeyPath) -> Option<Reply> {
    let fields = [("recursive", "true"), ("limit", "1"), ("timeout", HISTORY_SECONDS)];
    let path = path_of("/v1/history", key, &fields.map(|(name, value)| (name, Some(value))));
    session.send_once(Method::GET, &path, "").await
}

fn has_lines(reply: &Reply) -> bool {
    reply.is_ok() && !reply.body.trim_ascii().is_empty()
}

/// Logs the number of keys outside `/`, as far as the user may read them. If there are none now,
/// changes since a point in time may have deleted them.
async fn count_outside_root(session: &mut Session, reading: Reading) {
    let mut count = 0;
    if !matches!(reading, Reading::State(Some(_))) {
        for (start, end) in OUTSIDE_ROOT {
            count += gateway::count(session, start, end).await.unwrap_or(0);
        }
    }
    match reading {
        Reading::State(Some(at)) | Reading::Changes(Some(at)) if count == 0 => {
            if let Ok((count, is_all)) = count_at(session, at).await {
                let amount = if is_all { "" } else { "at least " };
                warn_of_keys_outside_root(amount, count, &format!(" at {at}"));
            }
        }
        Reading::State(_) | Reading::Changes(_) => warn_of_keys_outside_root("", count, ""),
    }
}

/// Counts the keys outside `/` at a point in time, and returns whether these are all. Only a listing
/// has them, so the effort is limited.
async fn count_at(session: &Session, at: PointInTime) -> Result<(u64, bool), ClientError> {
    #[derive(Deserialize)]
    struct Listed {
        key: KeyPath,
    }
    let (at, mut count, mut bytes) = (at.to_string(), 0, 0);
    for (start, end) in [(None, Some("/")), (Some("0"), None)] {
        let fields = [("recursive", Some("true")), ("at", Some(&*at)), ("start", start)];
        let mut lines = session.lines(&path_of("/v1/keys", &KeyPath::top(), &fields)).await?;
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

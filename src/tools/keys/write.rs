//! `etcd set`, `etcd delete` and `etcd revert`: changes of keys, also on a condition.

use std::borrow::Cow;
use std::io::Write;

use bytes::Bytes;
use etcd_log::{KeyPath, decode_value, encode_value};
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode, utf8_percent_encode};
use serde::Deserialize;

use super::error::KeyError;
use super::lookup::never_existed;
use super::session::{Reply, Session, path_of};
use crate::tools::client::{LIMIT, SERVER_TIMEOUT_SECONDS};
use crate::tools::log::{DiffQuery, write_json_lines, write_net_change};
use crate::util::printable::Printable;

/// The maximum size of a form. Percent-encoding makes a value up to three times as long.
const FORM_BYTES: usize = 1 << 20;

/// The condition of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// The write always takes effect.
    None,
    /// The key does not exist.
    Absent,
    /// The key has this value, as the API shows it.
    Value(String),
}

/// What to print after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Report {
    /// Nothing.
    Nothing,
    /// A sentence, for people.
    Text,
    /// The line of JSON that the API sends.
    Json,
}

/// The part of an answer to a write that is reported.
#[derive(Debug, Deserialize)]
struct Changed {
    index: u64,
    /// The number of keys that a restore has changed.
    #[serde(default)]
    changed: u64,
}

/// Sets a key to these bytes, without any change to them.
///
/// # Errors
///
/// If the condition does not hold, if the cluster rejects the write, or if no machine answers.
pub async fn set(
    session: &mut Session,
    key: &KeyPath,
    value: Vec<u8>,
    (ttl, condition): (Option<u64>, &Condition),
    (report, out): (Report, &mut dyn Write),
) -> Result<(), KeyError> {
    let reply = put(session, key, value, ttl, condition).await?;
    write_report(&reply, key, (report, out), |it| format!("set, index {}", it.index))
}

/// Sends a value: as a form, which machines of all versions understand, or as it is if a form cannot
/// contain it.
pub(super) async fn put(
    session: &mut Session,
    key: &KeyPath,
    value: Vec<u8>,
    ttl: Option<u64>,
    condition: &Condition,
) -> Result<Reply, KeyError> {
    let ttl = ttl.map(|ttl| ttl.to_string());
    let (exists, previous) = match condition {
        Condition::None => (None, None),
        Condition::Absent => (Some("false"), None),
        Condition::Value(value) => (None, Some(&**value)),
    };
    if let Some(text) = as_text(&value).filter(|_| previous != Some("")) {
        // A previous value may be too long for a path.
        let fields = [
            ("value", Some(text)),
            ("ttl", ttl.as_deref()),
            ("prevExist", exists),
            ("prevValue", previous),
        ];
        let fields = fields.into_iter().filter_map(|(name, value)| {
            Some(format!("{name}={}", utf8_percent_encode(value?, NON_ALPHANUMERIC)))
        });
        let form = fields.collect::<Vec<_>>().join("&");
        if form.len() <= FORM_BYTES {
            return Ok(session.send(Method::PUT, &path_of("/v1/keys", key, &[]), form).await?);
        }
    }
    let fields = [("raw", Some("true")), ("ttl", ttl.as_deref()), ("prevExist", exists)];
    let mut path = path_of("/v1/keys", key, &fields);
    if let Some(previous) = previous {
        // This field contains the bytes of a value, too.
        path.push_str("&prevValue=");
        path.extend(percent_encode(&decode_value(previous), NON_ALPHANUMERIC));
    }
    Ok(session.send(Method::PUT, &path, value).await?)
}

/// Returns the text that a form can contain for these bytes; `None` if they are empty, not text, or
/// look like an encoded value.
fn as_text(value: &[u8]) -> Option<&str> {
    match encode_value(value) {
        Cow::Borrowed(text) if !text.is_empty() => Some(text),
        _ => None,
    }
}

/// Deletes a key, or a directory with everything below it.
///
/// # Errors
///
/// As [`set`].
pub async fn delete(
    session: &mut Session,
    key: &KeyPath,
    recursive: bool,
    previous: Option<&str>,
    (report, out): (Report, &mut dyn Write),
) -> Result<(), KeyError> {
    // Only with this field, a form can contain the empty value.
    let raw = previous.is_some_and(str::is_empty).then_some("true");
    let fields = [("recursive", recursive.then_some("true")), ("raw", raw)];
    // A previous value may be too long for a path.
    let form = previous.map(|value| utf8_percent_encode(value, NON_ALPHANUMERIC));
    let form = form.map(|value| format!("prevValue={value}")).unwrap_or_default();
    let reply = session.send(Method::DELETE, &path_of("/v1/keys", key, &fields), form).await?;
    if !recursive && reply.code() == "not-a-file" {
        let key = Printable(key);
        let why = format!("{key} is a directory; --recursive deletes it and every key below it");
        return Err(KeyError::Refused(why));
    }
    write_report(&reply, key, (report, out), |it| format!("deleted, index {}", it.index))
}

/// Restores a key, and every key below it, as they were at a point in time.
///
/// `preview` only shows what would change. With `if_index`, nothing is restored if any of the keys
/// has changed after that command.
///
/// # Errors
///
/// As [`set`], or if the key never existed.
pub async fn revert(
    session: &mut Session,
    query: &DiffQuery,
    preview: bool,
    if_index: Option<u64>,
    (report, out): (Report, &mut dyn Write),
) -> Result<(), KeyError> {
    let (at, key) = (query.from.to_string(), &query.key);
    let (if_index, limit) = (if_index.map(|it| it.to_string()), SERVER_TIMEOUT_SECONDS.to_string());
    if never_existed(session, key).await? {
        return Err(KeyError::NeverExisted(key.clone()));
    }
    let fields = [
        ("all", key.is_top().then_some("true")),
        ("at", Some(&*at)),
        ("dry_run", preview.then_some("true")),
        ("if_index", if_index.as_deref()),
        ("timeout", Some(&*limit)),
    ];
    let path = path_of("/v1/restore", key, &fields);
    let reply = session.send_within(LIMIT, Method::POST, &path, Bytes::new()).await?;
    if !preview || !reply.is_ok() {
        return write_report(&reply, key, (report, out), |it| {
            let keys = if it.changed == 1 { "key" } else { "keys" };
            format!("restored, {} {keys} changed, index {}", it.changed, it.index)
        });
    }
    let lines = reply.body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    for line in lines {
        write_net_change(line, query, out)?;
    }
    Ok(())
}

/// Reports the answer to a write.
fn write_report(
    reply: &Reply,
    key: &KeyPath,
    (report, out): (Report, &mut dyn Write),
    text: impl FnOnce(Changed) -> String,
) -> Result<(), KeyError> {
    if !reply.is_ok() {
        return Err(KeyError::of_reply(reply, key));
    }
    match report {
        Report::Nothing => {}
        Report::Json => write_json_lines(out, &reply.body)?,
        Report::Text => {
            let changed = serde_json::from_slice(&reply.body)?;
            let key = if key.is_top() { "all keys" } else { key.as_str() };
            writeln!(out, "{}: {}", Printable(key), text(changed))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_a_form_cannot_contain_are_no_text() {
        assert_eq!(as_text("grün\n".as_bytes()), Some("grün\n"));
        for value in [&b""[..], b"\xff", b"data:;base64,YQ=="] {
            assert_eq!(as_text(value), None);
        }
    }
}

//! `etcd set` and `etcd delete`: changes of keys, also on a condition.

use std::borrow::Cow;
use std::io::Write;

use etcd_base::util::printable::Printable;
use etcd_follow::{Client, Method, Request, Response};
use etcd_log::{KeyPath, KeyRange, decode_value, encode_value};
use serde::Deserialize;

use super::error::KeyError;
use super::gateway;
use super::lookup::check_unused_prefix;
use crate::shared::printable_json::{write_json, write_json_lines};

/// The maximum size of a form. Percent-encoding makes a value up to three times as long.
const FORM_BYTES: usize = 1 << 20;

/// The condition of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// The write always takes effect.
    None,
    /// The key does not exist.
    Absent,
    /// The key has this value, as the API shows it.
    Value(String),
}

/// What to print after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    /// Nothing.
    Nothing,
    /// A sentence, for people.
    Text,
    /// The line of JSON that the API sends.
    Json,
}

/// The part of a response to a write that is reported.
#[derive(Debug, Deserialize)]
struct Changed {
    index: u64,
}

/// Sets a key to these bytes, without any change to them.
///
/// # Errors
///
/// If the condition does not hold, if the cluster rejects the write, or if no machine responds.
pub(crate) async fn set(
    client: &mut Client,
    key: &KeyPath,
    value: Vec<u8>,
    (ttl, condition): (Option<u64>, &Condition),
    (report, out): (Report, &mut dyn Write),
) -> Result<(), KeyError> {
    let response = put(client, key, value, ttl, condition).await?;
    write_report(&response, key, (report, out), |it| format!("set, index {}", it.index))
}

/// Sends a value: as a form, which machines of all versions understand, or as it is if a form cannot
/// contain it.
pub(super) async fn put(
    client: &mut Client,
    key: &KeyPath,
    value: Vec<u8>,
    ttl: Option<u64>,
    condition: &Condition,
) -> Result<Response, KeyError> {
    let (exists, previous) = match condition {
        Condition::None => (None, None),
        Condition::Absent => (Some(false), None),
        Condition::Value(value) => (None, Some(&**value)),
    };
    let put = Request::for_key(Method::PUT, "/v1/keys", key);
    if let Some(text) = as_text(&value).filter(|_| previous != Some("")) {
        // A previous value may be too long for a path.
        let form = put.clone().form("value", text).form_some("ttl", ttl);
        let form = form.form_some("prevExist", exists).form_some("prevValue", previous);
        if form.body_len() <= FORM_BYTES {
            return Ok(client.send(form).await?);
        }
    }
    let mut raw = put.query("raw", true).query_some("ttl", ttl).query_some("prevExist", exists);
    if let Some(previous) = previous {
        // This field contains the bytes of a value, too.
        raw = raw.query_bytes("prevValue", &decode_value(previous));
    }
    Ok(client.send(raw.body(value)).await?)
}

/// Returns the text that a form can contain for these bytes; `None` if they are empty, not text, or
/// look like an encoded value.
fn as_text(value: &[u8]) -> Option<&str> {
    match encode_value(value) {
        Cow::Borrowed(text) if !text.is_empty() => Some(text),
        _ => None,
    }
}

/// Moves the expiry of a key to `ttl` seconds from now, without a change of its value.
///
/// # Errors
///
/// As [`set`], or if the key does not exist.
pub(crate) async fn refresh(
    client: &mut Client,
    key: &KeyPath,
    (ttl, previous): (u64, Option<&str>),
    report: (Report, &mut dyn Write),
) -> Result<(), KeyError> {
    let response = client.send(refresh_request(key, ttl, previous)).await?;
    write_report(&response, key, report, |it| format!("refreshed, index {}", it.index))
}

/// Returns the request that moves the expiry of a key, if it has the `previous` value.
pub(super) fn refresh_request(key: &KeyPath, ttl: u64, previous: Option<&str>) -> Request {
    let request = Request::for_key(Method::PUT, "/v1/keys", key);
    let request = request.query("refresh", true).query("ttl", ttl);
    match previous {
        // A form cannot contain the empty value.
        Some("") => request.query("raw", true).query("prevValue", ""),
        // A previous value may be too long for a path.
        _ => request.form_some("prevValue", previous),
    }
}

/// Deletes a key, or a directory with everything below it.
///
/// # Errors
///
/// As [`set`].
pub(crate) async fn delete(
    client: &mut Client,
    key: &KeyPath,
    recursive: bool,
    previous: Option<&str>,
    (report, out): (Report, &mut dyn Write),
) -> Result<(), KeyError> {
    let request = Request::for_key(Method::DELETE, "/v1/keys", key)
        .query_some("recursive", recursive.then_some(true))
        // Only with this field, a form can contain the empty value.
        .query_some("raw", previous.is_some_and(str::is_empty).then_some(true))
        // A previous value may be too long for a path.
        .form_some("prevValue", previous);
    let response = client.send(request).await?;
    if !recursive && response.code() == "not-a-file" {
        let key = Printable(key);
        let why = format!("{key} is a directory; --recursive deletes it and every key below it");
        return Err(KeyError::Refused(why));
    }
    write_report(&response, key, (report, out), |it| format!("deleted, index {}", it.index))
}

/// Why a machine with `--enable-grpc-gateway=false` cannot delete a prefix.
const NO_GATEWAY: &str =
    "deleting a prefix needs the JSON gateway, which the machine has disabled; use etcdctl";

/// Deletes all keys that begin with a prefix, atomically. There may be none.
///
/// # Errors
///
/// If the cluster rejects the write, or if no machine responds.
pub(crate) async fn delete_prefix(
    client: &mut Client,
    prefix: &KeyPath,
    (report, out): (Report, &mut dyn Write),
) -> Result<(), KeyError> {
    let called = gateway::delete(client, &KeyRange::with_prefix(prefix)).await?;
    let response = called.map_err(|refusal| {
        if refusal.code() == "unknown-path" {
            KeyError::Refused(NO_GATEWAY.to_owned())
        } else {
            KeyError::of_response(&refusal, prefix)
        }
    })?;
    let count = response["deleted"].as_str().unwrap_or("0");
    if count == "0" {
        check_unused_prefix(client, prefix).await;
    }
    match report {
        Report::Nothing => {}
        Report::Json => write_json(out, &response)?,
        Report::Text => {
            let keys = if count == "1" { "key" } else { "keys" };
            writeln!(out, "deleted {count} {keys} with the prefix {}", Printable(prefix))?;
        }
    }
    Ok(())
}

/// Reports the response to a write.
fn write_report(
    response: &Response,
    key: &KeyPath,
    (report, out): (Report, &mut dyn Write),
    text: impl FnOnce(Changed) -> String,
) -> Result<(), KeyError> {
    if !response.is_ok() {
        return Err(KeyError::of_response(response, key));
    }
    match report {
        Report::Nothing => {}
        Report::Json => write_json_lines(out, &response.body)?,
        Report::Text => {
            let changed = serde_json::from_slice(&response.body)?;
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

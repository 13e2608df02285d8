//! Calls of the JSON gateway of etcd v3, for what the v1 API cannot do: count the keys of a range,
//! and give a key both a value and keys below it.
//!
//! The gateway has no idempotency keys, so a call may take effect twice.

use std::num::NonZeroU64;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_log::KeyPath;
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::session::{Reply, Session};
use crate::tools::client::ClientError;

/// The fields of responses that are used. The gateway writes numbers as strings, and omits zeros.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Response {
    count: String,
    #[serde(rename = "ID")]
    lease: String,
    succeeded: bool,
    /// The reason of a refusal.
    message: String,
}

impl Response {
    fn of(reply: &Reply) -> Self {
        serde_json::from_slice(&reply.body).unwrap_or_default()
    }
}

/// The result of [`put`].
#[derive(Debug)]
pub(in crate::tools) enum Put {
    Written,
    /// The key exists, and was kept.
    Exists,
    /// A call was refused. The body of the reply is the reason.
    Refused(Reply),
}

/// Returns the number of keys from `start` up to `end`, as the machine in use has them; `None` if it
/// does not tell. An end of `\0` is no bound.
pub(super) async fn count(session: &mut Session, start: &str, end: &str) -> Option<u64> {
    let (start, end) = (STANDARD.encode(start), STANDARD.encode(end));
    let range = json!({"key": start, "range_end": end, "count_only": true, "serializable": true});
    let reply = session.send_once(Method::POST, "/v3/kv/range", range.to_string()).await?;
    reply.is_ok().then(|| Response::of(&reply).count.parse().unwrap_or(0))
}

/// Sets a key, whatever is above or below it. With a `ttl`, it gets a lease of its own.
pub(in crate::tools) async fn put(
    session: &mut Session,
    (key, value): (&KeyPath, &[u8]),
    ttl: Option<NonZeroU64>,
    if_absent: bool,
) -> Result<Put, ClientError> {
    let key = STANDARD.encode(key.as_str());
    let mut put = json!({"key": key, "value": STANDARD.encode(value)});
    if let Some(ttl) = ttl {
        match call(session, "/v3/lease/grant", &json!({"TTL": ttl})).await? {
            Ok(Response { lease, .. }) => put["lease"] = lease.into(),
            Err(refusal) => return Ok(Put::Refused(refusal)),
        }
    }
    let absence = json!({"key": key, "target": "CREATE", "create_revision": 0});
    let conditions = if if_absent { vec![absence] } else { Vec::new() };
    let txn = json!({"compare": conditions, "success": [{"request_put": put}]});
    Ok(match call(session, "/v3/kv/txn", &txn).await? {
        Ok(Response { succeeded: true, .. }) => Put::Written,
        Ok(_) => Put::Exists,
        Err(refusal) => Put::Refused(refusal),
    })
}

/// Sends a call. The inner error is a refusal, with its reason as the body.
async fn call(
    session: &mut Session,
    path: &str,
    request: &Value,
) -> Result<Result<Response, Reply>, ClientError> {
    let reply = session.send(Method::POST, path, request.to_string()).await?;
    Ok(match Response::of(&reply) {
        response if reply.is_ok() => Ok(response),
        Response { message, .. } if message.is_empty() => Err(reply),
        Response { message, .. } => Err(Reply { body: message.into(), ..reply }),
    })
}

//! Calls of the JSON gateway of etcd v3, for what the v1 API cannot do: count or delete the keys of a range,
//! give a key both a value and keys below it, and take part in the locks of other clients.
//!
//! The gateway has no idempotency keys, so a call is only retried if it may take effect twice. It writes
//! numbers as strings, and omits zeros.

use std::num::NonZeroU64;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_follow::{Client, ClientError, Method, Request, Response};
use etcd_log::{KeyPath, KeyRange};
use serde_json::{Value, json};

use crate::shared::client::LONG_TIMEOUT;

/// The JSON of a response, or a refusal with its reason as the body.
pub(super) type Called = Result<Value, Response>;

/// Returns the request for a call, such as `kv/range`.
pub(super) fn request(call: &str, message: &Value) -> Request {
    Request::new(Method::POST, format!("/v3/{call}")).body(message.to_string()).idempotent()
}

/// Sends a call.
pub(super) async fn call(client: &mut Client, request: Request) -> Result<Called, ClientError> {
    Ok(read(client.send(request).await?))
}

#[expect(clippy::result_large_err, reason = "a refusal is a response, and calls are few")]
fn read(mut response: Response) -> Called {
    let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    if response.is_ok() {
        return Ok(json);
    }
    if let Some(reason) = json["message"].as_str().or(json["error"].as_str()) {
        response.body = reason.to_owned().into();
    }
    Err(response)
}

/// Returns the number of keys from `start` up to `end`, as the machine in use has them; `None` if it
/// does not tell. An end of `\0` is no bound.
pub(super) async fn count(client: &mut Client, start: &str, end: &str) -> Option<u64> {
    let (start, end) = (STANDARD.encode(start), STANDARD.encode(end));
    let range = json!({"key": start, "range_end": end, "count_only": true, "serializable": true});
    let counted = read(client.send_once(&request("kv/range", &range)).await.ok()?).ok()?;
    counted["count"].as_str().unwrap_or("0").parse().ok()
}

/// Deletes the keys of a range with one command. It is sent once: a second one would delete keys that were written
/// after the first.
pub(super) async fn delete(client: &mut Client, range: &KeyRange) -> Result<Called, ClientError> {
    // A read finds a machine that has a leader, and needs no permission for that.
    let read_root = Request::for_key(Method::GET, "/v1/list", &KeyPath::root()).query("limit", 1);
    let ready = client.send(read_root).await?;
    if ready.status.is_server_error() {
        return Ok(Err(ready));
    }
    let end = STANDARD.encode(range.end().unwrap_or(&[0]));
    let range = json!({"key": STANDARD.encode(range.start()), "range_end": end});
    let request = request("kv/deleterange", &range).timeout(LONG_TIMEOUT);
    let source = match client.send_once(&request).await.map(read) {
        // The gateway reports an unknown outcome like an unavailable machine.
        Ok(Err(refusal)) if matches!(refusal.status.as_u16(), 503 | 504) => {
            refusal.message().into()
        }
        Ok(called) => return Ok(called),
        Err(fault) => fault.into_cause(),
    };
    Err(ClientError::OutcomeUnknown { url: client.url().to_owned(), source })
}

/// Sets a key, whatever is above or below it. With a `ttl`, it gets a lease of its own. Returns
/// whether it was written, and not kept because it exists; or the refusal.
pub(crate) async fn put(
    client: &mut Client,
    (key, value): (&KeyPath, &[u8]),
    ttl: Option<NonZeroU64>,
    if_absent: bool,
) -> Result<Result<bool, Response>, ClientError> {
    let key = STANDARD.encode(key.as_bytes());
    let mut put = json!({"key": key, "value": STANDARD.encode(value)});
    if let Some(ttl) = ttl {
        match call(client, request("lease/grant", &json!({"TTL": ttl}))).await? {
            Ok(lease) => put["lease"] = lease["ID"].clone(),
            Err(refusal) => return Ok(Err(refusal)),
        }
    }
    if !if_absent {
        // A transaction would add to the size of the request, which is limited.
        return Ok(call(client, request("kv/put", &put)).await?.map(|_| true));
    }
    let absence = json!({"key": key, "target": "CREATE", "create_revision": 0});
    let txn = json!({"compare": [absence], "success": [{"request_put": put}]});
    Ok(call(client, request("kv/txn", &txn)).await?.map(|txn| txn["succeeded"] == true))
}

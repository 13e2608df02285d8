//! The queues in which `etcdctl lock` and the client libraries of etcd v3 wait for a lock.
//!
//! ```text
//! /x           the key of `etcd lock`, which these clients do not look at
//! /x/694d…     a place in the queue, named after its lease; the oldest holds the lock
//! ```
//!
//! The holder of the key also takes a place, so that these clients wait for it. It does not wait in
//! the queue: a place makes `/x` a directory, on which `etcd lock` up to 0.5.4 fails instead of
//! waiting. For the same reason, the place is removed before the key, and renewed before it.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_log::{KeyPath, LeaseId};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use super::Holder;
use crate::tools::client::ClientError;
use crate::tools::keys::error::KeyError;
use crate::tools::keys::session::{Reply, Session};
use crate::util::printable::Printable;

/// Creates a lease. Returns `false` if the cluster is too old to have clients of etcd v3.
pub(super) async fn grant(
    session: &mut Session,
    lease: LeaseId,
    ttl: Duration,
    key: &KeyPath,
) -> Result<bool, KeyError> {
    let request = json!({"ID": lease.0, "TTL": ttl.as_secs()});
    let reply = call(session, "lease/grant", &request).await?;
    match body_of(&reply)["error"].as_str() {
        _ if reply.is_ok() => Ok(true),
        _ if reply.status == StatusCode::NOT_FOUND => Ok(false),
        Some("etcdserver: not capable") => Ok(false),
        // An earlier attempt, whose response was lost, has created it.
        Some("etcdserver: lease already exists") => Ok(true),
        _ => Err(error_of(&reply, key)),
    }
}

/// Extends a lease. Returns whether it still exists, or the response if that does not say.
pub(super) async fn keep_alive(
    session: &mut Session,
    lease: LeaseId,
    timeout: Duration,
) -> Result<Result<bool, Reply>, ClientError> {
    let request = json!({"ID": lease.0}).to_string();
    let reply = session.send_within(timeout, Method::POST, "/v3/lease/keepalive", request).await?;
    Ok(body_of(&reply).get("result").map(|result| result.get("TTL").is_some()).ok_or(reply))
}

/// Ends a lease, and with it all its places.
pub(super) async fn revoke(session: &mut Session, lease: LeaseId) -> Result<Reply, ClientError> {
    call(session, "lease/revoke", &json!({"ID": lease.0})).await
}

/// Takes a place in the queue of a name. Returns the holder if another client is before it.
pub(super) async fn enter(
    session: &mut Session,
    (name, lease): (&str, LeaseId),
    key: &KeyPath,
) -> Result<Option<Holder>, KeyError> {
    let place = format!("{name}/{:x}", lease.0);
    let put = json!({"key": STANDARD.encode(&place), "lease": lease.0});
    let txn = json!({"success": [{"request_put": put}, {"request_range": range_of(name)}]});
    let reply = call(session, "kv/txn", &txn).await?;
    if reply.is_ok() {
        let first = first_in(&body_of(&reply)["responses"][1]["response_range"], name);
        return Ok(first.filter(|first| first.key.as_str() != place));
    }
    // The user may have a permission on the key alone, or the name may be too long for a lease.
    if matches!(reply.status, StatusCode::FORBIDDEN | StatusCode::BAD_REQUEST) {
        let (name, why) = (Printable(name), message_of(&reply));
        tracing::warn!("the lock does not exclude etcdctl lock {name}: cannot use {name}/: {why}");
        return Ok(None);
    }
    Err(error_of(&reply, key))
}

/// Returns the holder of the queue of a name; `None` if it is empty, or cannot be read.
pub(super) async fn holder(session: &mut Session, name: &str) -> Result<Option<Holder>, KeyError> {
    Ok(first_in(&body_of(&call(session, "kv/range", &range_of(name)).await?), name))
}

/// Returns the request for the keys whose names may be those of places.
fn range_of(name: &str) -> Value {
    let [key, end] = ["/", "/g"].map(|bound| STANDARD.encode(format!("{name}{bound}")));
    json!({"key": key, "range_end": end, "keys_only": true})
}

/// Returns the oldest place in a range. Other keys below the name are data, and hold no lock.
fn first_in(range: &Value, name: &str) -> Option<Holder> {
    let number = |field: &Value| field.as_str()?.parse::<i64>().ok();
    let place = |found: &Value| {
        let key = String::from_utf8(STANDARD.decode(found["key"].as_str()?).ok()?).ok()?;
        let lease = key.strip_prefix(name)?.strip_prefix('/')?;
        if i64::from_str_radix(lease, 16).ok()? != number(&found["lease"])? {
            return None;
        }
        let holder = Holder {
            name: format!("the client with the lease {lease}"),
            key: KeyPath::exact(&key).ok()?,
        };
        Some((number(&found["create_revision"])?, holder))
    };
    let places = range["kvs"].as_array()?.iter().filter_map(place);
    places.min_by_key(|(created, _)| *created).map(|(_, holder)| holder)
}

async fn call(session: &mut Session, method: &str, request: &Value) -> Result<Reply, ClientError> {
    session.send(Method::POST, &format!("/v3/{method}"), request.to_string()).await
}

/// Returns the JSON of a response; `null` if it has none.
fn body_of(reply: &Reply) -> Value {
    serde_json::from_slice(&reply.body).unwrap_or_default()
}

fn message_of(reply: &Reply) -> String {
    let body = body_of(reply);
    body["error"].as_str().map_or_else(|| reply.text(), |text| Printable(text).to_string())
}

/// Returns the error for a response, with the text of the gateway instead of its JSON.
fn error_of(reply: &Reply, key: &KeyPath) -> KeyError {
    KeyError::of_reply(&Reply { body: message_of(reply).into(), ..reply.clone() }, key)
}

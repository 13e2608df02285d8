//! The queues in which `etcdctl lock` and the client libraries of etcd v3 wait for a lock.
//!
//! ```text
//! /x           the key of `etcd lock`, which these clients do not look at
//! /x/694d…     a place in the queue, named after its lease; the oldest holds the lock
//! ```
//!
//! The holder of the key also takes a place, so that these clients wait for it. It does not wait in
//! the queue: a place makes `/x` a directory, which prevents the creation of the key. For the same
//! reason, the place is removed before the key, and renewed before it.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_base::util::printable::Printable;
use etcd_follow::{Client, ClientError, StatusCode};
use etcd_log::{KeyPath, LeaseId};
use serde_json::{Value, json};

use super::Holder;
use crate::keys::error::KeyError;
use crate::keys::gateway::{call, request};

/// Creates a lease. Returns `false` if the gateway is disabled.
pub(super) async fn grant(
    client: &mut Client,
    lease: LeaseId,
    ttl: Duration,
    key: &KeyPath,
) -> Result<bool, KeyError> {
    let grant = request("lease/grant", &json!({"ID": lease.0, "TTL": ttl.as_secs()}));
    let Err(refusal) = call(client, grant).await? else { return Ok(true) };
    match &*refusal.message() {
        _ if refusal.status == StatusCode::NOT_FOUND => Ok(false),
        // An earlier attempt, whose response was lost, has created it.
        "etcdserver: lease already exists" => Ok(true),
        _ => Err(KeyError::of_response(&refusal, key)),
    }
}

/// Extends a lease. Returns whether it still exists, or the reason why that is unknown.
pub(super) async fn keep_alive(
    client: &mut Client,
    lease: LeaseId,
    timeout: Duration,
) -> Result<Result<bool, String>, ClientError> {
    let keep_alive = request("lease/keepalive", &json!({"ID": lease.0})).timeout(timeout);
    Ok(match call(client, keep_alive).await? {
        Ok(json) => json.get("result").map(|it| it.get("TTL").is_some()).ok_or(json.to_string()),
        Err(refusal) => Err(refusal.message()),
    })
}

/// Ends a lease, and with it all its places.
pub(super) async fn revoke(client: &mut Client, lease: LeaseId) -> Result<(), ClientError> {
    call(client, request("lease/revoke", &json!({"ID": lease.0}))).await.map(drop)
}

/// Takes a place in the queue of a name. Returns the holder if another client is before it.
pub(super) async fn enter(
    client: &mut Client,
    (name, lease): (&str, LeaseId),
    key: &KeyPath,
) -> Result<Option<Holder>, KeyError> {
    let place = format!("{name}/{:x}", lease.0);
    let put = json!({"key": STANDARD.encode(&place), "lease": lease.0});
    let txn = json!({"success": [{"request_put": put}, {"request_range": range_of(name)}]});
    match call(client, request("kv/txn", &txn)).await? {
        Ok(txn) => {
            let first = first_in(&txn["responses"][1]["response_range"], name);
            Ok(first.filter(|first| first.key.as_str() != place))
        }
        // The user may have a permission on the key alone, or the name may be too long for a lease.
        Err(refusal)
            if matches!(refusal.status, StatusCode::FORBIDDEN | StatusCode::BAD_REQUEST) =>
        {
            let (name, why) = (Printable(name), refusal.message());
            tracing::warn!(
                "the lock does not exclude etcdctl lock {name}: cannot use {name}/: {why}"
            );
            Ok(None)
        }
        Err(refusal) => Err(KeyError::of_response(&refusal, key)),
    }
}

/// Returns the holder of the queue of a name; `None` if it is empty, or cannot be read.
pub(super) async fn holder(client: &mut Client, name: &str) -> Result<Option<Holder>, KeyError> {
    let range = call(client, request("kv/range", &range_of(name))).await?;
    Ok(range.ok().and_then(|range| first_in(&range, name)))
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

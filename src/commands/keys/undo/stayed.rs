//! After an undo: which of its keys a program has written again.

use std::collections::HashMap;

use etcd_base::decode::{Decoded, Secrets, is_terminating};
use etcd_base::util::printable::Printable;
use etcd_base::util::scope::Scope;
use etcd_follow::Client;
use etcd_log::{Index, KeyPath, Value};
use etcd_machine::etcd_client::Endpoint;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::spool::{ChangeLine, Spool};
use crate::keys::error::KeyError;
use crate::shared::client::{SERVER_TIMEOUT_SECONDS, lines, read_request};

/// The number of keys that are read from etcd at once.
const CONCURRENT_READS: usize = 16;

/// A key that did not stay.
pub(super) struct OverwrittenKey {
    pub(super) key: KeyPath,
    /// `created`, `changed` or `deleted`.
    pub(super) how: &'static str,
}

/// Compares the keys below `scope` with their state after the command of the undo.
pub(super) async fn overwritten_keys_in_store(
    client: &mut Client,
    scope: KeyPath,
    Index(undo): Index,
    plan: &mut Spool,
) -> Result<Vec<OverwrittenKey>, KeyError> {
    let request = read_request("/v1/diff", &Scope::Subtree(scope)).query("from", undo);
    let mut diff = lines(client, request.query("timeout", SERVER_TIMEOUT_SECONDS)).await?;
    let mut changed = HashMap::new();
    while let Some(line) = diff.next().await? {
        let ChangeLine { key, from, to, .. } = serde_json::from_slice(&line)?;
        changed.extend(how_changed(from.as_ref(), to.as_ref()).map(|how| (key, how)));
    }

    let mut overwritten_keys = Vec::new();
    plan.rewind()?;
    while let Some(ChangeLine { key, .. }) = plan.next_change()? {
        overwritten_keys.extend(changed.get(&key).map(|how| OverwrittenKey { key, how }));
    }
    Ok(overwritten_keys)
}

/// Reads the keys from etcd itself, since its mirror may not follow it.
pub(super) async fn overwritten_keys_in_etcd(
    endpoint: &Endpoint,
    plan: &mut Spool,
) -> Result<Vec<OverwrittenKey>, KeyError> {
    plan.rewind()?;
    let changes = stream::iter(std::iter::from_fn(|| plan.next_change().transpose()));
    let reads = changes.map(async |change| {
        let ChangeLine { key, to, .. } = change?;
        let now = endpoint.value(key.as_bytes()).await.map_err(|error| {
            KeyError::Unavailable(format!("cannot read {}: {}", endpoint.url, Printable(error)))
        })?;
        Ok(how_changed(to.as_ref(), now.as_ref()).map(|how| OverwrittenKey { key, how }))
    });
    reads.buffered(CONCURRENT_READS).try_filter_map(async |found| Ok(found)).try_collect().await
}

fn how_changed(written: Option<&Value>, now: Option<&Value>) -> Option<&'static str> {
    let decoded = |value| Decoded::new(value, Secrets::Shown);
    match (written, now) {
        _ if written == now => None,
        (None, _) => Some("created"),
        (_, None) => Some("deleted"),
        (Some(written), Some(now)) if decoded(written).is_same_object(&decoded(now)) => None,
        (_, Some(now)) if is_terminating(now) => Some("deleted"),
        (Some(_), Some(_)) => Some("changed"),
    }
}

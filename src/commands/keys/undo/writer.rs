//! Writes a plan to etcd: in one transaction, or if that is too large and the user permits it, in parts.
//!
//! After a divergence, each key must still have the planned value, as well as the planned `mod_revision`.

use std::ops::RangeInclusive;
use std::time::Duration;

use etcd_base::util::printable::Printable;
use etcd_base::util::scope::Scope;
use etcd_follow::Client;
use etcd_log::{KeyPath, LogTime, Revision};
use etcd_machine::etcd_client::{Endpoint, GuardedWrite, TxnError, Written};
use etcd_machine::operations::{PointInTime, SourceState, UndoQuery, Undone};
use tokio::time::timeout;

use super::destination::{Destination, failure};
use super::keys;
use super::spool::{ChangeLine, Spool};
use crate::keys::error::KeyError;
use crate::keys::lookup::wait_until_reached;

/// The bytes of the writes that are in memory. etcd advises against requests of more than 10 MiB.
const BATCH_BYTES: usize = 10 << 20;

/// The size of a part, until etcd refuses one. It is within its default limits.
const PART: PartLimits = PartLimits { keys: 128, bytes: 1 << 20 };

/// How long the mirror may take to record the result.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
struct PartLimits {
    keys: usize,
    bytes: usize,
}

/// Writes a plan, and knows how far it has got.
pub(super) struct Writer {
    pub(super) endpoint: Endpoint,
    in_parts: bool,
    /// The number of keys in the plan.
    total: usize,
    /// The advice that ends an error.
    again: String,
    /// Whether the mirror has stopped. etcd may then have used revisions again.
    pub(super) is_diverged: bool,
    pub(super) changed: usize,
    pub(super) transactions: usize,
    /// Their revisions. Other clients have written between two ranges.
    pub(super) revisions: Vec<RangeInclusive<u64>>,
}

impl Writer {
    pub(super) fn new(
        destination: Destination,
        source: &SourceState,
        query: &UndoQuery,
        total: usize,
    ) -> Self {
        Self {
            endpoint: destination.endpoint,
            in_parts: destination.in_parts,
            total,
            again: how_to_repeat(query, source.time),
            is_diverged: source.diverged,
            changed: 0,
            transactions: 0,
            revisions: Vec::new(),
        }
    }

    /// Writes the changes of a plan, and waits until the mirror has those that are written.
    pub(super) async fn write(
        &mut self,
        spool: &mut Spool,
        mirror: &mut Client,
        query: &UndoQuery,
    ) -> Result<(), KeyError> {
        let result = self.write_all(spool).await;
        if let Some(last) = self.last_revision().filter(|_| !self.is_diverged) {
            wait_for_mirror(mirror, query, Revision(last)).await;
        }
        result
    }

    pub(super) fn last_revision(&self) -> Option<u64> {
        self.revisions.last().map(|range| *range.end())
    }

    async fn write_all(&mut self, spool: &mut Spool) -> Result<(), KeyError> {
        let mut batch = next_batch(spool, self.is_diverged)?;
        if !spool.has_unread_changes() {
            match self.endpoint.write(&batch).await {
                Err(TxnError::TooManyOperations | TxnError::TooLarge) if batch.len() > 1 => {}
                result => return self.record(result, &batch),
            }
        }
        if !self.in_parts {
            return Err(needs_parts(self.total));
        }
        tracing::warn!("writing {} in parts; if this stops, {}", keys(self.total), self.again);
        let mut limits = PART;
        while !batch.is_empty() {
            let mut rest = &batch[..];
            while !rest.is_empty() {
                let (part, bytes) = first_part(rest, limits);
                match self.endpoint.write_flat(part).await {
                    Err(TxnError::TooManyOperations) if part.len() > 1 => {
                        limits.keys = part.len() / 2;
                    }
                    Err(TxnError::TooLarge) if part.len() > 1 => limits.bytes = bytes / 2,
                    result => {
                        self.record(result, part)?;
                        rest = &rest[part.len()..];
                    }
                }
            }
            batch = next_batch(spool, self.is_diverged).inspect_err(|_| {
                tracing::error!("undid {} of {}; {}", self.changed, keys(self.total), self.again);
            })?;
        }
        Ok(())
    }

    /// Counts what the transaction of these writes has done. An error says how far the undo has got.
    fn record(
        &mut self,
        result: Result<Written, TxnError>,
        writes: &[GuardedWrite],
    ) -> Result<(), KeyError> {
        let error = match result {
            Ok(Written { keys: count, revision, conflict }) => {
                if count > 0 {
                    let adjacent = self.revisions.pop_if(|last| *last.end() + 1 == revision);
                    self.revisions.push(adjacent.map_or(revision, |last| *last.start())..=revision);
                    self.changed += count;
                    self.transactions += 1;
                }
                let Some(key) = conflict else { return Ok(()) };
                TxnError::Conflict(key)
            }
            Err(error) => error,
        };
        let url = &self.endpoint.url;
        let again = &self.again;
        let done = format!("; undid {} of {}", self.changed, keys(self.total));
        Err(match error {
            TxnError::Conflict(key) => KeyError::Condition(format!(
                "{} has changed at {url}{done}; {again}, and leave out a key with --skip",
                name(&key)
            )),
            TxnError::TooManyOperations | TxnError::TooLarge => {
                KeyError::Refused(exceeds_alone(&writes[0], url) + &done)
            }
            TxnError::Failed(error) => failure(url, &error, &done),
            TxnError::Unknown(error) => KeyError::Unavailable(format!(
                "the outcome of a transaction at {url} is unknown: {}{done}, and perhaps {} more; {again}",
                Printable(error),
                writes.len()
            )),
        })
    }
}

/// Fails if etcd would refuse a plan for its size, or for lack of permission. It writes nothing. Of a plan in
/// parts, it checks only the first part.
pub(super) async fn rehearse(
    destination: &Destination,
    source: &SourceState,
    spool: &mut Spool,
) -> Result<(), KeyError> {
    let batch = next_batch(spool, source.diverged)?;
    let is_whole = !spool.has_unread_changes();
    spool.rewind()?;

    let Destination { endpoint, in_parts, .. } = destination;
    if !is_whole && !in_parts {
        return Err(needs_parts(spool.changes));
    }
    let writes = if *in_parts { first_part(&batch, PART).0 } else { &batch[..] };
    match endpoint.rehearse(writes).await {
        Err(TxnError::TooManyOperations | TxnError::TooLarge) if batch.len() == 1 => {
            Err(KeyError::Refused(exceeds_alone(&batch[0], &endpoint.url)))
        }
        Err(TxnError::TooManyOperations | TxnError::TooLarge) if !in_parts => {
            Err(needs_parts(spool.changes))
        }
        Err(TxnError::Failed(error)) if error.is_denied() => {
            Err(failure(&endpoint.url, &error, ""))
        }
        // Any other failure may be over by the time of the write.
        _ => Ok(()),
    }
}

fn needs_parts(total: usize) -> KeyError {
    KeyError::Refused(format!(
        "{} exceed the limits of one transaction, so nothing was written; add --in-parts",
        keys(total)
    ))
}

fn exceeds_alone(write: &GuardedWrite, url: &str) -> String {
    format!("{} alone exceeds the limits of a transaction at {url}", name(&write.key))
}

fn name(key: &[u8]) -> Printable<KeyPath> {
    Printable(KeyPath::from_bytes(key).unwrap_or_else(KeyPath::top))
}

/// Returns the next changes; none after the last.
fn next_batch(spool: &mut Spool, is_diverged: bool) -> Result<Vec<GuardedWrite>, KeyError> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES
        && let Some(ChangeLine { key, from, to, write }) = spool.next_change()?
    {
        let write = GuardedWrite {
            key: key.as_bytes().to_vec(),
            modified: write.mod_revision.0,
            expected: from.filter(|_| is_diverged).map(|it| it.as_bytes().to_vec()),
            value: to.map(|it| it.as_bytes().to_vec()),
            lease: write.lease.map(|id| id.0).zip(write.ttl),
        };
        bytes += write.size();
        batch.push(write);
    }
    Ok(batch)
}

/// Returns the first writes within the limits, at least one, and their bytes.
fn first_part(writes: &[GuardedWrite], max: PartLimits) -> (&[GuardedWrite], usize) {
    let mut count = 0;
    let mut bytes = 0;
    for write in writes.iter().take(max.keys) {
        if count > 0 && bytes + write.size() > max.bytes {
            break;
        }
        (count, bytes) = (count + 1, bytes + write.size());
    }
    (&writes[..count], bytes)
}

/// Returns the advice for another run. It names the times that relative ones stood for at `now`.
fn how_to_repeat(query: &UndoQuery, now: LogTime) -> String {
    let undone = &query.undone;
    let flags = if matches!(undone, Undone::After(_)) { ["--at", ""] } else { ["--from", "--to"] };
    let fixed = flags.into_iter().zip(undone.points()).filter_map(|(flag, point)| {
        let time = point.filter(|it| matches!(it, PointInTime::Ago(_)))?.time(now)?;
        Some(format!("{flag} {time}"))
    });
    let fixed = itertools::join(fixed, " ");
    let with = if fixed.is_empty() { "" } else { " with " };
    format!("make a new plan{with}{fixed}")
}

/// Waits until the mirror has a revision, so that the next read there shows the result.
async fn wait_for_mirror(client: &mut Client, query: &UndoQuery, revision: Revision) {
    let Some(scope) = query.keys.roots().pop().map(Scope::Subtree) else { return };
    let reached = wait_until_reached(client, &scope, PointInTime::Revision(revision));
    if timeout(MIRROR_TIMEOUT, Box::pin(reached)).await.is_err() {
        tracing::warn!("the mirror does not have revision {} yet", revision.0);
    }
}

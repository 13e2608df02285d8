//! Transactions that write, and also read the past.
//!
//! The fold refuses the read of a compacted revision, but does not know which values are erased or no longer
//! kept. So each such read is tried first. One that fails is logged with a revision that never exists: the
//! fold then refuses the transaction if, and only if, it takes that branch.
//!
//! *Limit*: if the value goes between the trial and the response, the client gets an unknown outcome.

use std::time::Duration;

use etcd_base::v3_messages::{RangeRequest, Request, TxnRequest};
use etcd_log::{KeyRange, Revision, Txn};
use etcd_machine::operations::{Client, Freshness, TxnError, TxnReceipt};
use etcd_projections::Refusal;
use tokio::time::Instant;

use super::range::{Query, ResponseLimits, range_of};
use super::{RequestLimits, txn};
use crate::api::transport::grpc::Failure;

/// The revision that replaces an unreadable one.
const NEVER: i64 = i64::MAX;

/// Returns whether any branch of a transaction reads at a revision.
pub(super) fn has_reads(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).any(|operation| match &operation.request {
        Some(Request::Range(read)) => txn::past_revision(read).is_some(),
        Some(Request::Txn(nested)) => has_reads(nested),
        _ => false,
    })
}

/// Executes a transaction, unless its response needs a value that is gone. That response contains keys of
/// the ranges `reads`.
pub(super) async fn execute(
    client: &Client,
    request: &mut TxnRequest,
    reads: &[KeyRange],
    timeout: Duration,
    limits: RequestLimits,
) -> Result<TxnReceipt, Failure> {
    let begun = Instant::now();
    let left = || timeout.saturating_sub(begun.elapsed());
    // This checks the permissions, and waits for all erasures that were acknowledged.
    let empty = Txn::of(Vec::new());
    let current = client.evaluate(&empty, reads, Freshness::Linearizable, timeout).await?.revision;
    let uncompacted = client.compacted().unwrap_or_default()..current;
    let mut failure = None;
    for read in ranges(request) {
        let revision = txn::past_revision(read).filter(|it| uncompacted.contains(it));
        if let Some(revision) = revision
            && let Err(error) =
                try_read(client, read, revision, left().saturating_sub(timeout / 2)).await
        {
            read.revision = NEVER;
            failure.get_or_insert(error);
        }
    }
    match (client.execute(txn::convert(request, limits)?, reads, left()).await, failure) {
        (Err(TxnError::Refused(Refusal::FutureRevision(revision))), Some(failure))
            if revision.0 == NEVER.unsigned_abs() =>
        {
            Err(failure)
        }
        (executed, _) => Ok(executed?),
    }
}

/// Returns the reads of all branches.
fn ranges(request: &mut TxnRequest) -> Vec<&mut RangeRequest> {
    let operations = request.success.iter_mut().chain(&mut request.failure);
    let reads = operations.flat_map(|operation| match &mut operation.request {
        Some(Request::Range(read)) => vec![read],
        Some(Request::Txn(nested)) => ranges(nested),
        _ => Vec::new(),
    });
    reads.collect()
}

/// Fails as a read would.
async fn try_read(
    client: &Client,
    read: &RangeRequest,
    revision: Revision,
    timeout: Duration,
) -> Result<(), Failure> {
    let Some(range) = range_of(&read.key, &read.range_end) else { return Ok(()) };
    let query = Query::of(read)?;
    let respond = |view| query.respond_from(view, false, ResponseLimits::LARGE.bytes).map(drop);
    Ok(client.read_at_revision(revision, &range, timeout, respond).await?)
}

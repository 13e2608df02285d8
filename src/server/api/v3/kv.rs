//! The service `KV`: reading ranges, writing keys, transactions, compaction.

use std::time::{Duration, Instant};

use etcd_base::util::blocking::{LARGE_BYTES, busy};
use etcd_base::v3_messages::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, HeaderResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse,
};
use etcd_cluster::publishing::published::StateGuard;
use etcd_log::{Command, KeyPath, KeyRange, PutLease, Revision, Txn, TxnStep, Value};
use etcd_machine::operations::{Client, Freshness, PastError, RangeView, View, check_complete};
use etcd_projections::{KeyChange, Permission};
use prost::Message;

use super::Reply;
use super::lease::lease_id;
use super::range::{
    Query, ResponseLimits, check_range, guarded_range, key_value, range_of, signed,
};
use super::txn_response::Responder;
use super::{RequestLimits, cap_timeout, error, parts, txn, txn_past};
use crate::api::transport::grpc::{Failure, NO_MEMORY};

/// Returns the header of a response.
#[expect(clippy::unnecessary_wraps, reason = "messages have it as an optional field")]
pub(super) fn header(client: &Client, revision: Revision) -> Option<ResponseHeader> {
    let by = client.responder();
    Some(ResponseHeader {
        cluster_id: by.cluster.0,
        member_id: by.machine.0,
        revision: signed(revision.0),
        raft_term: by.term.0,
    })
}

/// Returns a response that has only a header. That of a write must have the revision of its command:
/// a later one would place it after writes that followed it.
pub(super) fn header_only(client: &Client, revision: Revision) -> Reply<HeaderResponse> {
    HeaderResponse { header: header(client, revision) }.into()
}

/// Reads the keys of a range, now or at an earlier revision.
pub(super) async fn range(
    client: &Client,
    request: RangeRequest,
    timeout: Duration,
) -> Result<Reply<RangeResponse>, Failure> {
    check_range(&request.key, &request.range_end)?;
    let query = Query::of(&request)?;
    let range = range_of(&request.key, &request.range_end);
    let (metrics, begun);
    let (revision, response) = {
        let now = read_now(client, &request, timeout).await?;
        (metrics, begun) = (&client.counters().reads, Instant::now());
        let (tree, current) = (now.state.tree(), now.state.tree().revision());
        let is_current = txn::past_revision(&request).is_none_or(|requested| {
            requested == current
                || range.as_ref().is_some_and(|it| client.is_unchanged_since(tree, it, requested))
        });
        let respond = || query.respond(tree, range.as_ref(), ResponseLimits::SMALL);
        (current, is_current.then(respond).flatten())
    };
    let reply = |response, revision, permit| {
        let message = RangeResponse { header: header(client, revision), ..response };
        Reply { message, parts: parts::of_range, permit, unsent: NO_MEMORY }
    };
    if let Some(response) = response {
        metrics.range_read(begun, true);
        return Ok(reply(response, revision, None));
    }
    let respond =
        |view: RangeView| query.respond_from(view, range.is_none(), ResponseLimits::LARGE.bytes);
    let read = read_lasting(client, &request, revision, timeout, respond).await;
    metrics.range_read(begun, matches!(read, Ok(((Some(_), _), _))));
    let ((response, permit), revision) = read?;
    Ok(reply(response.ok_or(error::RESPONSE_TOO_LARGE)?, revision, permit))
}

/// Returns a state that is fresh enough for a request, if it may read its keys and its revision.
pub(super) async fn read_now(
    client: &Client,
    request: &RangeRequest,
    timeout: Duration,
) -> Result<StateGuard, Failure> {
    let read = guarded_range(&request.key, &request.range_end);
    let freshness = if request.serializable { Freshness::Stale } else { Freshness::Linearizable };
    let requested = txn::past_revision(request);
    if requested.is_none_or(|it| it > client.revision()) {
        client.reach_source(freshness, cap_timeout(timeout)).await?;
    }
    let now = client.read_range(&read, freshness, cap_timeout(timeout)).await?;
    let tree = now.state.tree();
    match requested.filter(|it| *it != tree.revision()) {
        Some(requested) => tree.check_readable(requested)?,
        None => check_complete(tree)?,
    }
    Ok(now)
}

/// Reads the keys for a request that takes long. Also returns the revision for its header. It follows
/// [`read_now`], whose state had the revision `current`.
pub(super) async fn read_lasting<T>(
    client: &Client,
    request: &RangeRequest,
    current: Revision,
    timeout: Duration,
    read: impl Fn(RangeView) -> Result<T, PastError>,
) -> Result<(T, Revision), Failure> {
    let range = guarded_range(&request.key, &request.range_end);
    let Some(requested) = txn::past_revision(request) else {
        let read = |view: View| {
            let revision = view.tree.revision();
            Ok((read(RangeView::current(view, range.clone()))?, revision))
        };
        let found = client.read_lasting(timeout, read).await?;
        client.permit_range(&range)?;
        return Ok(found);
    };
    let found = client.read_at_revision(requested, &range, timeout, read).await?;
    client.permit_range(&range)?;
    Ok((found, current))
}

/// Sets a key.
pub(super) async fn put(
    client: &Client,
    request: PutRequest,
    timeout: Duration,
) -> Result<Reply<PutResponse>, Failure> {
    let (step, key) = put_step(&request)?;
    let reads = request.prev_kv.then(|| KeyRange::of(&key));
    let receipt = client.execute(Txn::of(vec![step]), reads.as_slice(), timeout).await?;
    let before = receipt.changes().next().filter(|_| request.prev_kv).and_then(KeyChange::before);
    let prev_kv = before.map(|before| key_value(&before, false));
    Ok(PutResponse { header: header(client, receipt.revision), prev_kv }.into())
}

/// Converts a key that is to be written.
pub(super) fn key_of(bytes: &[u8]) -> Result<KeyPath, Failure> {
    KeyPath::from_bytes(bytes).ok_or(error::EMPTY_KEY)
}

/// Checks a put, and converts it. Also returns its key.
pub(super) fn put_step(request: &PutRequest) -> Result<(TxnStep, KeyPath), Failure> {
    check_range(&request.key, b"")?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(error::VALUE_PROVIDED);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(error::LEASE_PROVIDED);
    }
    let key = key_of(&request.key)?;
    let value =
        || busy(request.value.len() > LARGE_BYTES, || Value::compact_from_bytes(&request.value));
    let value = (!request.ignore_value).then(value);
    let lease = match request.lease {
        _ if request.ignore_lease => PutLease::Keep,
        0 => PutLease::None,
        id => PutLease::Lease(lease_id(id)),
    };
    Ok((TxnStep::put(key.clone(), value, lease), key))
}

/// Deletes the keys of a range.
pub(super) async fn delete_range(
    client: &Client,
    request: DeleteRangeRequest,
    timeout: Duration,
) -> Result<Reply<DeleteRangeResponse>, Failure> {
    check_range(&request.key, &request.range_end)?;
    let range = range_of(&request.key, &request.range_end);
    let guarded = || guarded_range(&request.key, &request.range_end);
    if range.is_none() {
        client.require(&[Permission::WriteRange(guarded())], timeout).await?;
    }
    let reads: Vec<_> = request.prev_kv.then(guarded).into_iter().collect();
    let txn = Txn::of(range.map(TxnStep::Delete).into_iter().collect());
    let receipt = client.execute(txn, &reads, timeout).await?;
    let count = receipt.count_of_only_step();
    if !request.prev_kv {
        let header = header(client, receipt.revision);
        return Ok(DeleteRangeResponse {
            header,
            deleted: signed(count as u64),
            prev_kvs: Vec::new(),
        }
        .into());
    }
    let mut responder = Responder::new(client, &receipt, timeout);
    // The keys are deleted, whether a response is possible or not.
    let response = responder.deleted(count, true).await;
    let response = response.map_err(|_| error::OUTCOME_UNKNOWN)?;
    let message = DeleteRangeResponse { header: header(client, receipt.revision), ..response };
    Ok(Reply { parts: parts::of_deletion, permit: responder.into_permit(), ..message.into() })
}

/// Executes a transaction.
pub(super) async fn txn(
    client: &Client,
    mut request: TxnRequest,
    timeout: Duration,
    limits: RequestLimits,
) -> Result<Reply<TxnResponse>, Failure> {
    let converted = txn::convert(&request, limits)?;
    let reads = txn::reads(&request);
    client.require(&txn::empty_deletions(&request), timeout).await?;
    let has_writes = txn::has_writes(&converted);
    let receipt = if has_writes && txn_past::has_reads(&request) {
        // Boxed: this is rare, and otherwise the future of each transaction would be larger.
        Box::pin(txn_past::execute(client, &mut request, &reads, timeout, limits)).await?
    } else if has_writes {
        client.execute(converted, &reads, timeout).await?
    } else {
        let is_stale = txn::is_serializable(&request);
        let freshness = if is_stale { Freshness::Stale } else { Freshness::Linearizable };
        client.evaluate(&converted, &reads, freshness, timeout).await?
    };
    let mut responder = Responder::new(client, &receipt, timeout);
    // If the transaction has written, an error must not suggest that it failed.
    let response = responder.txn(&request, &receipt.result).await;
    let response = response.map_err(|it| if has_writes { error::OUTCOME_UNKNOWN } else { it })?;
    let message = TxnResponse { header: header(client, receipt.revision), ..response };
    let unsent = if has_writes { error::OUTCOME_UNKNOWN } else { NO_MEMORY };
    Ok(Reply { message, parts: parts::of_txn, permit: responder.into_permit(), unsent })
}

/// Makes earlier revisions unreadable.
pub(super) async fn compact(
    client: &Client,
    request: CompactionRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    let Ok(revision) = u64::try_from(request.revision) else {
        client.require(&[Permission::Everything], timeout).await?;
        return Err(error::COMPACTED);
    };
    Ok(header_only(
        client,
        client.commit(Command::Compact { revision: Revision(revision) }, timeout).await?,
    ))
}

impl<M: Message + 'static> From<M> for Reply<M> {
    fn from(message: M) -> Self {
        Self { message, parts: parts::whole, permit: None, unsent: error::OUTCOME_UNKNOWN }
    }
}

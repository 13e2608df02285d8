//! The response to a transaction, made from what the fold did with it.
//!
//! ```text
//! operations of the request ─┬─ result of each step ─▶ put, deletion: from their changes
//!                            └──────────────────────▶ range: from the keys before, and the changes so far
//! ```

use std::time::Duration;

use etcd_base::memory::{Hold, Pool};
use etcd_base::util::blocking::busy;
use etcd_base::v3_messages::{
    DeleteRangeResponse, KeyValue, PutResponse, RangeRequest, RangeResponse, Request, Response,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
};
use etcd_log::Revision;
use etcd_machine::operations::{Client, PastError, RangeView, ReadPermit, TxnReceipt, View};
use etcd_projections::{KeyChange, KeyTree, StepResult, TxnResult};
use prost::Message as _;

use super::error;
use super::range::{KEY_BYTES, Query, ResponseLimits, key_value, range_of, signed};
use super::txn::past_revision;
use crate::api::transport::grpc::{Failure, NO_MEMORY};

/// Responds to the operations of a transaction one after the other.
pub(super) struct Responder<'r> {
    client: &'r Client,
    receipt: &'r TxnReceipt,
    changes: Vec<&'r KeyChange>,
    /// How many of them the operations so far have made.
    written: usize,
    /// The keys that the last range has read, and how many changes they contain.
    keys: Option<(KeyTree, usize)>,
    timeout: Duration,
    /// The permit of a large response.
    permit: Option<ReadPermit>,
    /// Counts what the keys before the transaction pin, from its first wait on.
    pinned: Option<Hold>,
    /// The size of the responses so far.
    bytes: usize,
}

impl<'r> Responder<'r> {
    pub(super) fn new(client: &'r Client, receipt: &'r TxnReceipt, timeout: Duration) -> Self {
        let changes = receipt.changes().collect();
        Self {
            client,
            receipt,
            changes,
            written: 0,
            keys: None,
            timeout,
            permit: None,
            pinned: None,
            bytes: 0,
        }
    }

    /// Returns the permit that the parts of the response have taken.
    pub(super) fn into_permit(self) -> Option<ReadPermit> {
        if let (Some(permit), Some(pinned)) = (&self.permit, &self.pinned) {
            pinned.keep_only(self.bytes);
            permit.hold.absorb(pinned);
        }
        self.permit
    }

    /// Returns the hold under which the transaction waits.
    fn pinned(&mut self) -> Hold {
        let Some(before) = &self.receipt.keys_before else { return Hold::default() };
        let memory = self.client.memory();
        self.pinned.get_or_insert_with(|| memory.hold(before, memory.take(Pool::Reads, 0))).clone()
    }

    pub(super) async fn txn(
        &mut self,
        request: &TxnRequest,
        result: &TxnResult,
    ) -> Result<TxnResponse, Failure> {
        let (succeeded, mut steps) = (result.succeeded, result.steps.iter());
        let mut responses = Vec::new();
        for operation in if succeeded { &request.success } else { &request.failure } {
            // Other tasks get their turn within a long transaction.
            tokio::task::coop::consume_budget().await;
            // Reads and deletions of empty ranges are no steps.
            let is_step = match &operation.request {
                Some(Request::Put(_) | Request::Txn(_)) => true,
                Some(Request::DeleteRange(it)) => range_of(&it.key, &it.range_end).is_some(),
                Some(Request::Range(_)) | None => false,
            };
            let step = if is_step { steps.next() } else { None };
            let count = if let Some(StepResult::Wrote(count)) = step { *count } else { 0 };
            let response = match (&operation.request, step) {
                (Some(Request::Range(request)), _) => Response::Range(self.range(request).await?),
                (Some(Request::Put(request)), _) => {
                    let prev_kv = self.previous(count, request.prev_kv).await?.pop();
                    Response::Put(PutResponse { header: Some(self.header()), prev_kv })
                }
                (Some(Request::DeleteRange(request)), _) => {
                    Response::DeleteRange(self.deleted(count, request.prev_kv).await?)
                }
                (Some(Request::Txn(request)), Some(StepResult::Txn(result))) => {
                    Response::Txn(Box::pin(self.txn(request, result)).await?)
                }
                _ => unreachable!("each operation was converted to its step"),
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses })
    }

    /// Responds to a deletion that has made the next `count` changes.
    pub(super) async fn deleted(
        &mut self,
        count: usize,
        returns_values: bool,
    ) -> Result<DeleteRangeResponse, Failure> {
        let prev_kvs = self.previous(count, returns_values).await?;
        Ok(DeleteRangeResponse {
            header: Some(self.header()),
            deleted: signed(count as u64),
            prev_kvs,
        })
    }

    /// Passes the next `count` changes, and returns the keys before them if they are requested.
    async fn previous(
        &mut self,
        count: usize,
        is_requested: bool,
    ) -> Result<Vec<KeyValue>, Failure> {
        let next = self.written..self.written + count;
        self.written = next.end;
        if !is_requested {
            return Ok(Vec::new());
        }
        let size = |change: &&KeyChange| {
            let event = change.event();
            event.change.prev().map_or(0, |value| 32 + event.key.as_bytes().len() + value.len())
        };
        let bytes = self.changes[next.clone()].iter().map(size).sum();
        self.count(bytes).await?;
        if let Some(permit) = &self.permit {
            // The values count as those of the commit.
            let changes = self.changes[next.clone()].iter();
            permit.hold.take(changes.map(|it| KEY_BYTES + it.event().key.as_bytes().len()).sum());
        }
        let before = self.changes[next].iter().filter_map(|change| change.before());
        Ok(busy(bytes > ResponseLimits::SMALL.bytes, || {
            before.map(|it| key_value(&it, false)).collect()
        }))
    }

    async fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse, Failure> {
        self.client.counters().reads.ranges.inc();
        let (query, range) = (Query::of(request)?, range_of(&request.key, &request.range_end));
        let before = self.receipt.keys_before.as_deref().ok_or(error::OUTCOME_UNKNOWN)?;
        let revision = past_revision(request);
        let past = revision.filter(|revision| *revision < before.revision());
        let tree =
            if revision == Some(before.revision()) { before.clone() } else { self.keys(before) };
        let small =
            past.is_none().then(|| query.respond(&tree, range.as_ref(), ResponseLimits::SMALL));
        let response = match (small.flatten(), range) {
            (Some(response), _) => {
                self.hold_keys(&response.kvs)?;
                response
            }
            (None, None) => RangeResponse::default(),
            (None, Some(range)) => {
                // Calls that each hold a permit and wait for another would block each other.
                let earlier = self.permit.take().map_or_default(ReadPermit::into_hold);
                let pinned = self.pinned();
                let bytes = ResponseLimits::LARGE.bytes.saturating_sub(self.bytes);
                let respond = |view| {
                    query.respond_from(view, false, bytes).map_err(|error| match error {
                        PastError::Shortage(shortage) => earlier.beside(shortage).into(),
                        error => error,
                    })
                };
                let reading = async {
                    if let Some(revision) = past {
                        return self
                            .client
                            .read_at_revision(revision, &range, self.timeout, respond)
                            .await;
                    }
                    let view =
                        |now: View| RangeView::current(now.with(tree.clone()), range.clone());
                    self.client.read_lasting(self.timeout, |now| respond(view(now))).await
                };
                // Boxed: this is rare, and otherwise the future of each transaction would be larger.
                let read = Box::pin(pinned.unless_ended(earlier.unless_ended(reading))).await;
                let (response, permit) = read.flatten().ok_or(NO_MEMORY)??;
                self.permit = permit.inspect(|permit| permit.hold.absorb(&earlier));
                response.ok_or(error::RESPONSE_TOO_LARGE)?
            }
        };
        self.count(response.encoded_len()).await?;
        Ok(RangeResponse { header: Some(self.header()), ..response })
    }

    /// Counts the memory for the keys of a small range in a large response, which may have many of these.
    fn hold_keys(&self, keys: &[KeyValue]) -> Result<(), Failure> {
        let Some(permit) = &self.permit else { return Ok(()) };
        let added = permit.hold.add(keys.iter().map(|it| KEY_BYTES + it.key.len()).sum());
        added.map_err(|it| if it.needed > it.max { error::TOO_MUCH } else { NO_MEMORY })
    }

    /// Returns the keys after the operations so far.
    fn keys(&mut self, before: &KeyTree) -> KeyTree {
        let (keys, known) = self.keys.get_or_insert_with(|| (before.clone(), 0));
        let missing = &self.changes[std::mem::replace(known, self.written)..self.written];
        busy(missing.len() > ResponseLimits::SMALL.keys, || {
            for change in missing {
                keys.redo(change);
            }
        });
        keys.clone()
    }

    /// Counts a part of the response, which needs a permit once it is large.
    async fn count(&mut self, bytes: usize) -> Result<(), Failure> {
        self.bytes += bytes;
        if self.bytes > ResponseLimits::LARGE.bytes {
            return Err(error::RESPONSE_TOO_LARGE);
        }
        if self.bytes > ResponseLimits::SMALL.bytes && self.permit.is_none() {
            let (pinned, waiting) =
                (self.pinned(), Box::pin(self.client.large_permit(0, self.timeout)));
            self.permit = pinned.unless_ended(waiting).await.ok_or(NO_MEMORY)??;
        }
        Ok(())
    }

    /// Returns the header of a response within the transaction. Before its first change, that has the
    /// previous revision.
    fn header(&self) -> ResponseHeader {
        let Revision(after) = self.receipt.revision;
        let is_before = self.written == 0 && !self.changes.is_empty();
        ResponseHeader {
            revision: signed(after - u64::from(is_before)),
            ..ResponseHeader::default()
        }
    }
}

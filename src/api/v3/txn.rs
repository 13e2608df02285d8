//! Transactions: their checks, their form in the log, and their answers.
//!
//! ```text
//! request ─▶ checks ─▶ command ─▶ log ─▶ succeeded, and the keys before it ─▶ answer
//! ```
//!
//! The log does not contain the reads. To answer, the chosen steps are repeated on a copy of the keys
//! before the transaction, so that a read sees the writes before it.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{
    Comparison, Condition, KeyRange, PutLease, Revision, Target, Txn, TxnStep, encode_value,
};
use etcd_projections::{self as projections, KeyTree, Permission};
use prost::Message as _;

use super::kv::{deleted, put_step};
use super::range::{AnswerLimits, Query, directory_of, guarded_range, key_value, range_of, signed};
use super::wire::{
    Compare, CompareResult, CompareTarget, DeleteRangeResponse, PutResponse, RangeRequest,
    RangeResponse, Request, RequestOp, Response, ResponseHeader, ResponseOp, TargetUnion,
    TxnRequest, TxnResponse,
};
use super::{Reply, error};
use crate::api::transport::grpc::Failure;
use crate::node::{Client, ReadPermit, TxnResult};
use crate::util::blocking::busy;

/// The maximum number of conditions, and of steps in each branch. A nested transaction has what the
/// one around it leaves.
const MOST_STEPS: usize = 128;

/// How many transactions may contain each other. The log's JSON reads no more than 40 levels.
const MOST_LEVELS: usize = 16;

/// The maximum number of operations and conditions, with those of nested transactions.
const MOST_OPERATIONS: usize = 10_000;

/// Returns the number of operations and conditions, with those of nested transactions.
fn operations(request: &TxnRequest) -> usize {
    let of = |operation: &RequestOp| match &operation.request {
        Some(Request::Txn(request)) => 1 + operations(request),
        _ => 1,
    };
    let operations: usize = request.success.iter().chain(&request.failure).map(of).sum();
    operations + request.compare.len()
}

/// Checks a transaction, and converts it to a command.
pub(super) fn convert(request: &TxnRequest) -> Result<Txn, Failure> {
    if operations(request) > MOST_OPERATIONS {
        return Err(error::TOO_MANY_OPERATIONS);
    }
    let txn = convert_nested(request, MOST_STEPS, MOST_LEVELS)?;
    for branch in [&request.success, &request.failure] {
        Writes::of(branch)?;
    }
    Ok(txn)
}

fn convert_nested(request: &TxnRequest, most: usize, levels: usize) -> Result<Txn, Failure> {
    let TxnRequest { compare, success, failure } = request;
    let count = compare.len().max(success.len()).max(failure.len());
    let levels = levels.checked_sub(1).ok_or(error::TOO_MANY_OPERATIONS)?;
    let left = most.checked_sub(count).ok_or(error::TOO_MANY_OPERATIONS)?;
    let steps = |operations: &[RequestOp]| -> Result<Vec<TxnStep>, Failure> {
        let mut steps = Vec::with_capacity(operations.len() + 1);
        for operation in operations {
            add_step(&mut steps, operation, (left, levels))?;
        }
        Ok(steps)
    };
    let conditions = compare.iter().map(condition).collect::<Result<_, _>>()?;
    Ok(Txn { conditions, then: steps(success)?, otherwise: steps(failure)? })
}

fn condition(compare: &Compare) -> Result<Condition, Failure> {
    if compare.key.is_empty() {
        return Err(error::EMPTY_KEY);
    }
    // An empty range has no keys, like that of a key that cannot exist.
    let range = range_of(&compare.key, &compare.range_end);
    let range = range.or_else(|| KeyRange::new(b"", Some(b"\0")).ok()).ok_or(error::INVALID_KEY)?;
    let number = match &compare.target_union {
        Some(
            TargetUnion::Version(number)
            | TargetUnion::CreateRevision(number)
            | TargetUnion::ModRevision(number)
            | TargetUnion::Lease(number),
        ) => *number,
        Some(TargetUnion::Value(_)) | None => 0,
    };
    let target = match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Version) => Target::Version(number),
        Ok(CompareTarget::Create) => Target::Created(number),
        Ok(CompareTarget::Mod) => Target::Modified(number),
        Ok(CompareTarget::Lease) => Target::Lease(number),
        Ok(CompareTarget::Value) => Target::Value(match &compare.target_union {
            Some(TargetUnion::Value(value)) => encode_value(value).into(),
            _ => "".into(),
        }),
        Err(_) => return Err(error::SORT_OPTION),
    };
    let result = match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => Comparison::Equal,
        Ok(CompareResult::Greater) => Comparison::Greater,
        Ok(CompareResult::Less) => Comparison::Less,
        Ok(CompareResult::NotEqual) => Comparison::NotEqual,
        Err(_) => return Err(error::SORT_OPTION),
    };
    Ok(Condition { range, target, result })
}

/// Adds an operation to the steps of the log, with a mark if its answer has keys.
fn add_step(
    steps: &mut Vec<TxnStep>,
    operation: &RequestOp,
    (left, levels): (usize, usize),
) -> Result<(), Failure> {
    let mark = |steps: &mut Vec<TxnStep>| {
        if !steps.contains(&TxnStep::Read) {
            steps.push(TxnStep::Read);
        }
    };
    match operation.request.as_ref() {
        Some(Request::Range(request)) => {
            if request.key.is_empty() {
                return Err(error::EMPTY_KEY);
            }
            Query::of(request)?;
            mark(steps);
            steps.extend(past_revision(request).map(TxnStep::ReadAt));
        }
        Some(Request::Put(request)) => {
            if request.prev_kv {
                mark(steps);
            }
            steps.push(put_step(request)?.0);
        }
        Some(Request::DeleteRange(request)) => {
            if request.key.is_empty() {
                return Err(error::EMPTY_KEY);
            }
            mark(steps);
            let range = range_of(&request.key, &request.range_end);
            steps.extend(range.map(TxnStep::Delete));
        }
        Some(Request::Txn(request)) => {
            steps.push(TxnStep::Txn(convert_nested(request, left, levels)?));
        }
        None => return Err(error::KEY_NOT_FOUND),
    }
    Ok(())
}

/// Returns the revision of a read of the past.
fn past_revision(request: &RangeRequest) -> Option<Revision> {
    u64::try_from(request.revision).ok().filter(|revision| *revision > 0).map(Revision)
}

/// Returns the ranges whose keys the answer can contain.
pub(super) fn reads(request: &TxnRequest) -> Vec<KeyRange> {
    let operations = request.success.iter().chain(&request.failure);
    let of = |operation: &RequestOp| match &operation.request {
        Some(Request::Range(it)) => vec![guarded_range(&it.key, &it.range_end)],
        Some(Request::Put(it)) if it.prev_kv => vec![guarded_range(&it.key, b"")],
        Some(Request::DeleteRange(it)) if it.prev_kv => vec![guarded_range(&it.key, &it.range_end)],
        Some(Request::Txn(request)) => reads(request),
        Some(Request::Put(_) | Request::DeleteRange(_)) | None => Vec::new(),
    };
    operations.flat_map(of).collect()
}

/// Returns the permissions for deletions of empty ranges, which have no step in the log.
pub(super) fn empty_deletions(request: &TxnRequest) -> Vec<Permission> {
    let of = |operation: &RequestOp| match &operation.request {
        Some(Request::DeleteRange(it)) if range_of(&it.key, &it.range_end).is_none() => {
            vec![Permission::WriteRange(guarded_range(&it.key, &it.range_end))]
        }
        Some(Request::Txn(request)) => empty_deletions(request),
        _ => Vec::new(),
    };
    request.success.iter().chain(&request.failure).flat_map(of).collect()
}

/// The keys that a branch writes. None may be written twice, however the conditions of nested
/// transactions are decided.
#[derive(Default)]
struct Writes<'r> {
    puts: HashSet<&'r [u8]>,
    deletes: Vec<KeyRange>,
}

impl<'r> Writes<'r> {
    fn of(branch: &'r [RequestOp]) -> Result<Self, Failure> {
        let mut writes = Self::default();
        for operation in branch {
            if let Some(Request::DeleteRange(request)) = &operation.request {
                writes.deletes.extend(range_of(&request.key, &request.range_end));
            }
        }
        for operation in branch {
            if let Some(Request::Txn(request)) = &operation.request {
                let then = Self::of(&request.success)?;
                let otherwise = Self::of(&request.failure)?;
                // Only one of the branches is executed.
                let keys: HashSet<_> = then.puts.union(&otherwise.puts).copied().collect();
                let deletes = then.deletes.into_iter().chain(otherwise.deletes);
                let deletes: Vec<_> = deletes.collect();
                if writes.puts.iter().any(|key| deletes.iter().any(|range| holds(range, key))) {
                    return Err(error::DUPLICATE_KEY);
                }
                for key in keys {
                    writes.put(key)?;
                }
                writes.deletes.extend(deletes);
            }
        }
        for operation in branch {
            if let Some(Request::Put(request)) = &operation.request {
                writes.put(&request.key)?;
            }
        }
        Ok(writes)
    }

    fn put(&mut self, key: &'r [u8]) -> Result<(), Failure> {
        if !self.puts.insert(key) || self.deletes.iter().any(|range| holds(range, key)) {
            return Err(error::DUPLICATE_KEY);
        }
        Ok(())
    }
}

fn holds(range: &KeyRange, key: &[u8]) -> bool {
    range.start() <= key && range.end().is_none_or(|end| key < end)
}

/// Returns whether a transaction can change keys.
pub(super) fn has_writes(txn: &Txn) -> bool {
    txn.steps().any(|step| match step {
        TxnStep::Put { .. } | TxnStep::Delete(_) => true,
        TxnStep::Txn(txn) => has_writes(txn),
        _ => false,
    })
}

/// Makes the answer to an executed transaction, without its header. It may have a permit.
pub(super) async fn answer(
    client: &Client,
    request: &TxnRequest,
    txn: &Txn,
    result: TxnResult,
    limit: Duration,
) -> Result<Reply<TxnResponse>, Failure> {
    let TxnResult { succeeded, revision, before } = result;
    let branch = if succeeded { &request.success } else { &request.failure };
    let has_reads = !branch
        .iter()
        .all(|operation| matches!(&operation.request, Some(Request::Put(put)) if !put.prev_kv));
    let before = match before {
        Some(before) => before,
        None if has_reads => return Err(error::OUTCOME_UNKNOWN),
        None => KeyTree::default(),
    };
    let (now, has_written) = (before.clone(), false);
    let mut answers =
        TxnAnswer { client, before, now, revision, has_written, limit, permit: None, bytes: 0 };
    match answers.txn(request, txn, succeeded).await {
        Ok(message) => Ok(Reply::large(message, answers.permit)),
        // The transaction has written, so this error must not suggest that it failed.
        Err(_) if has_writes(txn) => Err(error::OUTCOME_UNKNOWN),
        Err(failure) => Err(failure),
    }
}

/// Answers the operations of a transaction one after the other.
struct TxnAnswer<'c> {
    client: &'c Client,
    /// The keys before the transaction.
    before: KeyTree,
    /// The keys after the operations so far.
    now: KeyTree,
    /// The revision after the transaction.
    revision: Revision,
    /// Whether the operations so far have changed a key.
    has_written: bool,
    limit: Duration,
    /// The permit of a large answer.
    permit: Option<ReadPermit>,
    /// The size of the answers so far.
    bytes: usize,
}

impl TxnAnswer<'_> {
    async fn txn(
        &mut self,
        request: &TxnRequest,
        txn: &Txn,
        succeeded: bool,
    ) -> Result<TxnResponse, Failure> {
        let (operations, steps) = if succeeded {
            (&request.success, &txn.then)
        } else {
            (&request.failure, &txn.otherwise)
        };
        let mut nested = steps.iter().filter_map(|step| match step {
            TxnStep::Txn(txn) => Some(txn),
            _ => None,
        });
        let mut responses = Vec::with_capacity(operations.len());
        for operation in operations {
            let response = match &operation.request {
                Some(Request::Range(request)) => Some(Response::Range(self.range(request).await?)),
                Some(Request::Put(request)) => {
                    let (step, key) = put_step(request)?;
                    let found = self.now.key_value(&key);
                    let prev_kv = found.as_ref().filter(|_| request.prev_kv);
                    let prev_kv = prev_kv.map(|found| key_value(found, false));
                    self.bytes += prev_kv.as_ref().map_or(0, |found| found.value.len());
                    let kept = found.map(|found| (Arc::clone(found.value), found.lease)).unzip();
                    if let TxnStep::Put { value, lease, .. } = step
                        && let Some(value) = value.or(kept.0)
                    {
                        let lease = match lease {
                            PutLease::None => None,
                            PutLease::Keep => kept.1.flatten(),
                            PutLease::Lease(lease) => Some(lease),
                        };
                        self.now.set_value(&key, value, lease, self.revision);
                    }
                    self.has_written = true;
                    if self.bytes > AnswerLimits::SMALL.bytes && self.most().await?.bytes == 0 {
                        return Err(error::ANSWER_TOO_LARGE);
                    }
                    Some(Response::Put(PutResponse { header: self.header(), prev_kv }))
                }
                Some(Request::DeleteRange(request)) => {
                    let range = range_of(&request.key, &request.range_end);
                    let deleted = self.deleted(range.as_ref(), request.prev_kv).await?;
                    self.bytes += deleted.encoded_len();
                    self.now.remove_range(range.as_ref());
                    self.has_written |= deleted.deleted > 0;
                    let header = self.header();
                    Some(Response::DeleteRange(DeleteRangeResponse { header, ..deleted }))
                }
                Some(Request::Txn(request)) => {
                    let txn = nested.next().expect("each nested transaction was converted");
                    let succeeded = projections::holds(&self.before, txn);
                    Some(Response::Txn(Box::pin(self.txn(request, txn, succeeded)).await?))
                }
                None => None,
            };
            responses.push(ResponseOp { response });
        }
        Ok(TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses })
    }

    async fn deleted(
        &mut self,
        range: Option<&KeyRange>,
        returns_values: bool,
    ) -> Result<DeleteRangeResponse, Failure> {
        if self.bytes <= AnswerLimits::SMALL.bytes
            && let Ok(deleted) = deleted(&self.now, range, returns_values, AnswerLimits::SMALL)
        {
            return Ok(deleted);
        }
        let most = self.most().await?;
        busy(true, || deleted(&self.now, range, returns_values, most))
    }

    /// Takes a permit for a large answer, unless there is one. Returns how large the next part may be.
    async fn most(&mut self) -> Result<AnswerLimits, Failure> {
        if self.permit.is_none() {
            self.permit = self.client.large_permit(self.limit).await?;
        }
        Ok(AnswerLimits {
            bytes: AnswerLimits::LARGE.bytes.saturating_sub(self.bytes),
            ..AnswerLimits::LARGE
        })
    }

    async fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse, Failure> {
        let (query, range) = (Query::of(request)?, range_of(&request.key, &request.range_end));
        let before = self.before.revision();
        let past = past_revision(request).filter(|wanted| *wanted < before);
        let is_before = past_revision(request) == Some(before);
        let tree = if is_before { &self.before } else { &self.now };
        if past.is_none()
            && let Some(answer) = query.answer(tree, range.as_ref(), AnswerLimits::SMALL)
        {
            self.bytes += answer.encoded_len();
            if self.bytes > AnswerLimits::SMALL.bytes && self.most().await?.bytes == 0 {
                return Err(error::ANSWER_TOO_LARGE);
            }
            return Ok(RangeResponse { header: self.header(), ..answer });
        }
        let most = self.most().await?;
        let tree = if is_before { &self.before } else { &self.now };
        let answer = match (past, &range) {
            (Some(revision), Some(found)) => {
                let directory = directory_of(found);
                let view = self.client.view_at_revision(revision, &directory, self.limit).await?;
                query.answer(&view.tree, range.as_ref(), most)
            }
            _ => busy(true, || query.answer(tree, range.as_ref(), most)),
        };
        let answer = answer.ok_or(error::ANSWER_TOO_LARGE)?;
        self.bytes += answer.encoded_len();
        Ok(RangeResponse { header: self.header(), ..answer })
    }

    /// Returns the header of an answer within the transaction.
    #[expect(clippy::unnecessary_wraps, reason = "messages have it as an optional field")]
    fn header(&self) -> Option<ResponseHeader> {
        let revision = if self.has_written { self.revision } else { self.before.revision() };
        Some(ResponseHeader { revision: signed(revision.0), ..ResponseHeader::default() })
    }
}

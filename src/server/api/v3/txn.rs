//! Transactions: their checks, and their form in the log. `txn_response` makes their responses.
//!
//! The log does not contain the reads, but for a mark.

use etcd_base::util::blocking::{LARGE_BYTES, busy};
use etcd_base::v3_messages::{
    Compare, CompareResult, CompareTarget, RangeRequest, Request, RequestOp, TargetUnion,
    TxnRequest,
};
use etcd_log::{Comparison, Condition, KeyRange, Revision, Target, Txn, TxnStep, Value};
use etcd_projections::Permission;
use prost::Message as _;

use super::kv::put_step;
use super::range::{Query, check_range, guarded_range, range_of};
use super::{RequestLimits, error, txn_duplicates};
use crate::api::transport::grpc::Failure;

/// How many transactions may contain each other. The log's JSON reads no more than 40 levels.
pub(super) const MAX_LEVELS: usize = 16;

/// More operations take long to convert.
const MANY_OPERATIONS: usize = 1000;

/// Returns the number of operations and conditions, with those of nested transactions.
pub(super) fn operations(request: &TxnRequest) -> usize {
    let of = |operation: &RequestOp| match &operation.request {
        Some(Request::Txn(request)) => 1 + operations(request),
        _ => 1,
    };
    let operations: usize = request.success.iter().chain(&request.failure).map(of).sum();
    operations + request.compare.len()
}

/// Checks a transaction, and converts it to a command.
pub(super) fn convert(request: &TxnRequest, limits: RequestLimits) -> Result<Txn, Failure> {
    let operations = operations(request);
    if operations > limits.all_operations() {
        return Err(error::TOO_MANY_OPERATIONS);
    }
    busy(operations > MANY_OPERATIONS || request.encoded_len() > LARGE_BYTES, || {
        let txn = convert_nested(request, limits.operations, MAX_LEVELS)?;
        txn_duplicates::check(request)?;
        Ok(txn)
    })
}

fn convert_nested(request: &TxnRequest, max: usize, levels: usize) -> Result<Txn, Failure> {
    let TxnRequest { compare, success, failure } = request;
    let count = compare.len().max(success.len()).max(failure.len());
    let levels = levels.checked_sub(1).ok_or(error::TOO_MANY_OPERATIONS)?;
    let left = max.checked_sub(count).ok_or(error::TOO_MANY_OPERATIONS)?;
    let steps = |operations: &[RequestOp]| -> Result<Vec<TxnStep>, Failure> {
        let mut steps = Vec::with_capacity(operations.len() + 1);
        let first_read =
            operations.iter().position(|it| matches!(it.request, Some(Request::Range(_))));
        for (at, operation) in operations.iter().enumerate() {
            steps.extend((Some(at) == first_read).then_some(TxnStep::Read));
            add_step(&mut steps, operation, (left, levels))?;
        }
        Ok(steps)
    };
    let conditions = compare.iter().map(condition).collect::<Result<_, _>>()?;
    Ok(Txn { conditions, then: steps(success)?, otherwise: steps(failure)? })
}

fn condition(compare: &Compare) -> Result<Condition, Failure> {
    check_range(&compare.key, &compare.range_end)?;
    // An empty range has no keys, like that of a key that cannot exist.
    let range = range_of(&compare.key, &compare.range_end);
    let range = range.or_else(|| KeyRange::new(b"", Some(b"\0")).ok()).ok_or(error::INVALID_KEY)?;
    let target = CompareTarget::try_from(compare.target).map_err(|_| error::SORT_OPTION)?;
    let target = match (target, &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(it))) => Target::Version(*it),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(it))) => Target::Created(*it),
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(it))) => Target::Modified(*it),
        (CompareTarget::Lease, Some(TargetUnion::Lease(it))) => Target::Lease(*it),
        (CompareTarget::Value, Some(TargetUnion::Value(it))) => {
            Target::value(Value::compact_from_bytes(it))
        }
        // As in etcd, the field of another target is ignored.
        (CompareTarget::Version, _) => Target::Version(0),
        (CompareTarget::Create, _) => Target::Created(0),
        (CompareTarget::Mod, _) => Target::Modified(0),
        (CompareTarget::Lease, _) => Target::Lease(0),
        (CompareTarget::Value, _) => Target::Value("".into()),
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

/// Adds an operation to the steps of the log, with a mark if it reads the past.
fn add_step(
    steps: &mut Vec<TxnStep>,
    operation: &RequestOp,
    (left, levels): (usize, usize),
) -> Result<(), Failure> {
    match operation.request.as_ref() {
        Some(Request::Range(request)) => {
            check_range(&request.key, &request.range_end)?;
            Query::of(request)?;
            steps.extend(past_revision(request).map(TxnStep::ReadAt));
        }
        Some(Request::Put(request)) => steps.push(put_step(request)?.0),
        Some(Request::DeleteRange(request)) => {
            check_range(&request.key, &request.range_end)?;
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
pub(super) fn past_revision(request: &RangeRequest) -> Option<Revision> {
    u64::try_from(request.revision).ok().filter(|revision| *revision > 0).map(Revision)
}

/// Returns the ranges whose keys the response can contain.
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

/// Returns whether a transaction consists of serializable ranges. One without any operation has not asked
/// for a stale result, although etcd gives it one.
pub(super) fn is_serializable(request: &TxnRequest) -> bool {
    let mut operations = request.success.iter().chain(&request.failure).peekable();
    operations.peek().is_some()
        && operations.all(|it| matches!(&it.request, Some(Request::Range(it)) if it.serializable))
}

/// Returns whether a transaction can change keys.
pub(super) fn has_writes(txn: &Txn) -> bool {
    txn.steps().any(|step| match step {
        TxnStep::Put { .. } | TxnStep::PutBytes { .. } | TxnStep::Delete(_) => true,
        TxnStep::Txn(txn) => has_writes(txn),
        _ => false,
    })
}

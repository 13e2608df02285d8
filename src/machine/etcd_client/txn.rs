//! Transactions that write keys, each only if it has not changed.
//!
//! ```text
//! flat     if all guards hold { all writes } else { read the keys }          all or nothing
//! nested   { if guard a { write a }, if guard b { write b } }, { … }, …      one revision
//! ```
//!
//! etcd's limit of operations applies to each path through nested transactions. So nesting permits more keys, but
//! not more guards of one condition.

use std::collections::BTreeMap;

use etcd_base::v3_messages::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, LeaseGrantRequest, PutRequest,
    RangeRequest, Request, RequestOp, Response, ResponseOp, TargetUnion, TxnRequest, TxnResponse,
};
use itertools::Itertools as _;

use super::channel::{CallError, code};
use super::endpoint::{Endpoint, Origin};

/// The operations on each level of a nested transaction. The second number is for a low limit.
const WIDTHS: [usize; 2] = [32, 4];

/// The approximate bytes of a write in a request, besides its key and its values.
const WRITE_BYTES: usize = 32;

/// A put or a deletion, and the state that its key must have.
#[derive(Debug)]
pub struct GuardedWrite {
    pub key: Vec<u8>,
    /// The last revision that has set the key; 0 if it must be absent.
    pub modified: u64,
    /// The value that it must have, if that is compared too.
    pub expected: Option<Vec<u8>>,
    /// The new value; `None` for a deletion.
    pub value: Option<Vec<u8>>,
    /// The id of the new lease, and the seconds with which it is granted again if it has ended.
    pub lease: Option<(u64, u64)>,
}

/// The result of a transaction. A key that has its new value already is not written.
#[derive(Debug, Default)]
pub struct Written {
    /// The number of written keys.
    pub keys: usize,
    /// Their revision.
    pub revision: u64,
    /// The first key whose guard has failed in a nested transaction.
    pub conflict: Option<Vec<u8>>,
}

/// Why a transaction fails. Only with `Unknown` may it have written keys.
#[derive(Debug)]
pub enum TxnError {
    /// The guard of this key does not hold.
    Conflict(Vec<u8>),
    TooManyOperations,
    TooLarge,
    Failed(CallError),
    Unknown(CallError),
}

impl From<CallError> for TxnError {
    fn from(error: CallError) -> Self {
        let CallError::Refused(status, why) = &error else { return Self::Unknown(error) };
        if why.contains("too many operations") {
            return Self::TooManyOperations;
        }
        if why.contains("request is too large") || why.contains("received message larger than") {
            return Self::TooLarge;
        }
        // A lack of space is not among these: etcd applies the request that exceeds its quota.
        match *status {
            code::INVALID_ARGUMENT
            | code::NOT_FOUND
            | code::PERMISSION_DENIED
            | code::FAILED_PRECONDITION
            | code::UNAUTHENTICATED => Self::Failed(error),
            _ => Self::Unknown(error),
        }
    }
}

impl Endpoint {
    /// Returns the ids of the cluster and the revision of this member. It needs no permission for any key.
    pub async fn local_header(&self) -> Result<Origin, CallError> {
        Ok(Origin::of(self.txn(&TxnRequest::default()).await?.header))
    }

    /// Writes keys in one revision: with a flat transaction if etcd accepts it, or else with a nested one.
    pub async fn write(&self, writes: &[GuardedWrite]) -> Result<Written, TxnError> {
        let mut result = self.write_flat(writes).await;
        for width in WIDTHS {
            if matches!(result, Err(TxnError::TooManyOperations)) {
                result = self.write_nested(writes, width).await;
            }
        }
        result
    }

    /// Writes all keys or none.
    pub async fn write_flat(&self, writes: &[GuardedWrite]) -> Result<Written, TxnError> {
        let mut pending: Vec<_> = writes.iter().collect();
        while let Some(first) = pending.first() {
            let txn = write_or_read(pending.iter().flat_map(|it| it.guards()).collect(), &pending);
            let response = self.commit(&txn, &pending).await?;
            if response.succeeded {
                let revision = Origin::of(response.header).revision;
                return Ok(Written { keys: pending.len(), revision, conflict: None });
            }
            let left = still_needed(&response, &pending)?;
            if left.len() == pending.len() {
                return Err(TxnError::Conflict(first.key.clone()));
            }
            pending = left;
        }
        Ok(Written::default())
    }

    /// Sends the transactions of [`Self::write`] with a comparison that never holds. So etcd checks their size and
    /// the permissions, and writes nothing.
    pub async fn rehearse(&self, writes: &[GuardedWrite]) -> Result<(), TxnError> {
        let Some(first) = writes.first() else { return Ok(()) };
        let all: Vec<_> = writes.iter().collect();
        let mut guards: Vec<_> = writes.iter().flat_map(GuardedWrite::guards).collect();
        // A further one could exceed the limit of operations.
        guards[0] = never(&first.key);
        let mut result = self.txn(&write_or_read(guards, &all)).await.map_err(without_effect);
        for width in WIDTHS {
            if matches!(result, Err(TxnError::TooManyOperations)) {
                result = self.rehearse_nested(writes, width).await;
            }
        }
        result.map(drop)
    }

    async fn rehearse_nested(
        &self,
        writes: &[GuardedWrite],
        width: usize,
    ) -> Result<TxnResponse, TxnError> {
        let pending = self.check_in_chunks(writes, width).await?;
        let compare = vec![never(&writes[0].key)];
        let txn = TxnRequest { compare, success: nested(&pending, width), failure: Vec::new() };
        self.txn(&txn).await.map_err(without_effect)
    }

    /// Returns the writes that are still needed, by flat transactions that never hold. They find conflicts while
    /// nothing is written, and have the permissions checked without relying on how etcd treats nested ones.
    async fn check_in_chunks<'w>(
        &self,
        writes: &'w [GuardedWrite],
        width: usize,
    ) -> Result<Vec<&'w GuardedWrite>, TxnError> {
        let mut pending = Vec::new();
        for chunk in writes.chunks(width) {
            let chunk: Vec<_> = chunk.iter().collect();
            let txn = write_or_read(vec![never(&chunk[0].key)], &chunk);
            let response = self.txn(&txn).await.map_err(without_effect)?;
            pending.extend(still_needed(&response, &chunk)?);
        }
        Ok(pending)
    }

    async fn write_nested(
        &self,
        writes: &[GuardedWrite],
        width: usize,
    ) -> Result<Written, TxnError> {
        let pending = self.check_in_chunks(writes, width).await?;
        let success = nested(&pending, width);
        let response =
            self.commit(&TxnRequest { success, ..TxnRequest::default() }, &pending).await?;
        let failed = pending.iter().zip(outcomes(&response)).filter(|(_, holds)| !holds);
        let failed: Vec<_> = failed.map(|(write, _)| &write.key).collect();
        let conflict = failed.first().copied().cloned();
        let revision = Origin::of(response.header).revision;
        Ok(Written { keys: pending.len() - failed.len(), revision, conflict })
    }

    /// Sends the transaction of these writes. Ended leases are only granted again once nothing else prevents it.
    /// They keep their ids, so keys that have shared one do so again, also across transactions.
    async fn commit(
        &self,
        txn: &TxnRequest,
        writes: &[&GuardedWrite],
    ) -> Result<TxnResponse, TxnError> {
        match self.txn(txn).await {
            Err(CallError::Refused(code::NOT_FOUND, _)) => {}
            result => return Ok(result?),
        }
        let leases: BTreeMap<_, _> = writes.iter().filter_map(|write| write.lease).collect();
        for (id, seconds) in leases {
            let grant = LeaseGrantRequest { ttl: seconds.cast_signed(), id: id.cast_signed() };
            match self.call::<()>("Lease/LeaseGrant", &grant).await {
                Err(CallError::Refused(_, why)) if why.contains("lease already exists") => {}
                result => result.map_err(TxnError::Failed)?,
            }
        }
        Ok(self.txn(txn).await?)
    }

    async fn txn(&self, txn: &TxnRequest) -> Result<TxnResponse, CallError> {
        self.call("KV/Txn", txn).await
    }
}

/// Returns the error of a transaction that cannot write.
fn without_effect(error: CallError) -> TxnError {
    match TxnError::from(error) {
        TxnError::Unknown(error) => TxnError::Failed(error),
        error => error,
    }
}

impl GuardedWrite {
    /// Returns its approximate bytes in a request.
    pub fn size(&self) -> usize {
        let values: usize = self.expected.iter().chain(&self.value).map(Vec::len).sum();
        WRITE_BYTES + 2 * self.key.len() + values
    }

    fn guards(&self) -> Vec<Compare> {
        let mut guards = vec![has_revision(&self.key, self.modified)];
        if let Some(value) = &self.expected {
            guards.push(Compare {
                target: CompareTarget::Value.into(),
                key: self.key.clone(),
                target_union: Some(TargetUnion::Value(value.clone())),
                ..Compare::default()
            });
        }
        guards
    }

    fn operation(&self) -> RequestOp {
        let key = self.key.clone();
        let Some(value) = self.value.clone() else {
            return Request::DeleteRange(DeleteRangeRequest { key, ..Default::default() }).into();
        };
        let lease = self.lease.map_or(0, |(id, _)| id.cast_signed());
        Request::Put(PutRequest { key, value: value.into(), lease, ..Default::default() }).into()
    }

    fn read(&self) -> RequestOp {
        Request::Range(RangeRequest { key: self.key.clone(), ..Default::default() }).into()
    }
}

/// Returns the transaction that makes the writes if the comparisons hold, and else reads their keys.
fn write_or_read(compare: Vec<Compare>, writes: &[&GuardedWrite]) -> TxnRequest {
    let success = writes.iter().map(|write| write.operation()).collect();
    let failure = writes.iter().map(|write| write.read()).collect();
    TxnRequest { compare, success, failure }
}

/// Returns a transaction for each write, nested so that no level has more than `width` operations.
fn nested(writes: &[&GuardedWrite], width: usize) -> Vec<RequestOp> {
    let mut level: Vec<_> =
        writes.iter().map(|it| nest(it.guards(), vec![it.operation()])).collect();
    while level.len() > width {
        let groups = level.into_iter().chunks(width);
        level = groups.into_iter().map(|group| nest(Vec::new(), group.collect())).collect();
    }
    level
}

fn nest(compare: Vec<Compare>, success: Vec<RequestOp>) -> RequestOp {
    Request::Txn(TxnRequest { compare, success, failure: Vec::new() }).into()
}

/// Returns a comparison that never holds: no revision is negative.
fn never(key: &[u8]) -> Compare {
    Compare { result: CompareResult::Less.into(), ..has_revision(key, 0) }
}

fn has_revision(key: &[u8], revision: u64) -> Compare {
    Compare {
        target: CompareTarget::Mod.into(),
        key: key.to_vec(),
        target_union: Some(TargetUnion::ModRevision(revision.cast_signed())),
        ..Compare::default()
    }
}

/// Returns the writes whose guards hold, given the reads of their keys. The others must have their new values.
fn still_needed<'w>(
    reads: &TxnResponse,
    writes: &[&'w GuardedWrite],
) -> Result<Vec<&'w GuardedWrite>, TxnError> {
    let mut needed = Vec::new();
    for (at, &write) in writes.iter().enumerate() {
        let found = match reads.responses.get(at) {
            Some(ResponseOp { response: Some(Response::Range(range)) }) => range.kvs.first(),
            _ => None,
        };
        let value = found.map(|found| &found.value[..]);
        let modified = found.map_or(0, |found| found.mod_revision.cast_unsigned());
        let has_expected_value = write.expected.is_none() || write.expected.as_deref() == value;
        if modified == write.modified && has_expected_value {
            needed.push(write);
        } else if value != write.value.as_deref() {
            return Err(TxnError::Conflict(write.key.clone()));
        }
    }
    Ok(needed)
}

/// Returns whether each of the innermost transactions has succeeded.
fn outcomes(txn: &TxnResponse) -> Vec<bool> {
    let mut of_nested = Vec::new();
    for operation in &txn.responses {
        if let Some(Response::Txn(nested)) = &operation.response {
            of_nested.extend(outcomes(nested));
        }
    }
    if of_nested.is_empty() { vec![txn.succeeded] } else { of_nested }
}

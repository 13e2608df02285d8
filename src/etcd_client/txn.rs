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

use itertools::Itertools as _;
use prost::Message;

use super::channel::{CallError, code};
use super::endpoint::{Endpoint, Header, RangeResponse};

/// The operations on each level of a nested transaction. The second number is for a low limit.
const WIDTHS: [usize; 2] = [32, 4];

/// The approximate bytes of a write in a request, besides its key and its values.
const WRITE_BYTES: usize = 32;

/// A put or a deletion, and the state that its key must have.
#[derive(Debug)]
pub(crate) struct GuardedWrite {
    pub(crate) key: Vec<u8>,
    /// The last revision that has set the key; 0 if it must be absent.
    pub(crate) modified: u64,
    /// The value that it must have, if that is compared too.
    pub(crate) expected: Option<Vec<u8>>,
    /// The new value; `None` for a deletion.
    pub(crate) value: Option<Vec<u8>>,
    /// The id of the new lease, and the seconds with which it is granted again if it has ended.
    pub(crate) lease: Option<(u64, u64)>,
}

/// The result of a transaction. A key that has its new value already is not written.
#[derive(Debug, Default)]
pub(crate) struct Written {
    /// The number of written keys.
    pub(crate) keys: usize,
    /// Their revision.
    pub(crate) revision: u64,
    /// The first key whose guard has failed in a nested transaction.
    pub(crate) conflict: Option<Vec<u8>>,
}

/// Why a transaction fails. Only with `Unknown` may it have written keys.
#[derive(Debug)]
pub(crate) enum TxnError {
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
    pub(crate) async fn local_header(&self) -> Result<Header, CallError> {
        Ok(self.txn(&Txn::default()).await?.header.unwrap_or_default())
    }

    /// Writes keys in one revision: with a flat transaction if etcd accepts it, or else with a nested one.
    pub(crate) async fn write(&self, writes: &[GuardedWrite]) -> Result<Written, TxnError> {
        let mut result = self.write_flat(writes).await;
        for width in WIDTHS {
            if matches!(result, Err(TxnError::TooManyOperations)) {
                result = self.write_nested(writes, width).await;
            }
        }
        result
    }

    /// Writes all keys or none.
    pub(crate) async fn write_flat(&self, writes: &[GuardedWrite]) -> Result<Written, TxnError> {
        let mut pending: Vec<_> = writes.iter().collect();
        while let Some(first) = pending.first() {
            let txn = Txn::of(pending.iter().flat_map(|it| it.guards()).collect(), &pending);
            let response = self.commit(&txn, &pending).await?;
            if response.succeeded {
                let (keys, revision) = (pending.len(), response.revision());
                return Ok(Written { keys, revision, conflict: None });
            }
            let left = response.still_needed(&pending)?;
            if left.len() == pending.len() {
                return Err(TxnError::Conflict(first.key.clone()));
            }
            pending = left;
        }
        Ok(Written::default())
    }

    async fn write_nested(
        &self,
        writes: &[GuardedWrite],
        width: usize,
    ) -> Result<Written, TxnError> {
        // Flat transactions that never hold come first. They find conflicts while nothing is written, and have
        // the permissions checked without relying on how etcd treats nested ones.
        let mut pending: Vec<&GuardedWrite> = Vec::new();
        for chunk in writes.chunks(width) {
            let never = Compare { result: LESS, ..Compare::of_revision(&chunk[0].key, 0) };
            let chunk: Vec<_> = chunk.iter().collect();
            let response = self.txn(&Txn::of(vec![never], &chunk)).await.map_err(without_effect)?;
            pending.extend(response.still_needed(&chunk)?);
        }
        let nest = |compare, success| Operation {
            txn: Some(Txn { compare, success, failure: Vec::new() }),
            ..Operation::default()
        };
        let mut success: Vec<_> =
            pending.iter().map(|it| nest(it.guards(), vec![it.operation()])).collect();
        while success.len() > width {
            let groups = success.into_iter().chunks(width);
            success = groups.into_iter().map(|group| nest(Vec::new(), group.collect())).collect();
        }
        let response = self.commit(&Txn { success, ..Txn::default() }, &pending).await?;
        let failed = pending.iter().zip(response.outcomes()).filter(|(_, holds)| !holds);
        let failed: Vec<_> = failed.map(|(write, _)| &write.key).collect();
        let conflict = failed.first().copied().cloned();
        Ok(Written { keys: pending.len() - failed.len(), revision: response.revision(), conflict })
    }

    /// Sends the transaction of these writes. Ended leases are only granted again once nothing else prevents it.
    /// They keep their ids, so keys that have shared one do so again, also across transactions.
    async fn commit(&self, txn: &Txn, writes: &[&GuardedWrite]) -> Result<TxnResponse, TxnError> {
        match self.txn(txn).await {
            Err(CallError::Refused(code::NOT_FOUND, _)) => {}
            result => return Ok(result?),
        }
        let leases: BTreeMap<_, _> = writes.iter().filter_map(|write| write.lease).collect();
        for (id, seconds) in leases {
            match self.call::<()>("Lease/LeaseGrant", &Grant { seconds, id }).await {
                Err(CallError::Refused(_, why)) if why.contains("lease already exists") => {}
                result => result.map_err(TxnError::Failed)?,
            }
        }
        Ok(self.txn(txn).await?)
    }

    async fn txn(&self, txn: &Txn) -> Result<TxnResponse, CallError> {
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
    pub(crate) fn size(&self) -> usize {
        let values: usize = self.expected.iter().chain(&self.value).map(Vec::len).sum();
        WRITE_BYTES + 2 * self.key.len() + values
    }

    fn guards(&self) -> Vec<Compare> {
        let value = self.expected.clone().map(|value| Compare {
            target: VALUE,
            key: self.key.clone(),
            value: Some(value),
            ..Compare::default()
        });
        std::iter::once(Compare::of_revision(&self.key, self.modified)).chain(value).collect()
    }

    fn operation(&self) -> Operation {
        let (key, lease) = (self.key.clone(), self.lease.map_or(0, |(id, _)| id));
        match self.value.clone() {
            Some(value) => {
                Operation { put: Some(Put { key, value, lease }), ..Operation::default() }
            }
            None => Operation { delete: Some(OneKey { key }), ..Operation::default() },
        }
    }
}

impl Txn {
    /// Returns the transaction that makes the writes if the comparisons hold, and else reads their keys.
    fn of(compare: Vec<Compare>, writes: &[&GuardedWrite]) -> Self {
        let keys = writes.iter().map(|write| OneKey { key: write.key.clone() });
        let reads = keys.map(|key| Operation { range: Some(key), ..Operation::default() });
        let success = writes.iter().map(|write| write.operation()).collect();
        Self { compare, success, failure: reads.collect() }
    }
}

impl Compare {
    fn of_revision(key: &[u8], revision: u64) -> Self {
        Self { target: MODIFIED, key: key.to_vec(), modified: Some(revision), ..Self::default() }
    }
}

impl TxnResponse {
    fn revision(&self) -> u64 {
        self.header.as_ref().map_or(0, |header| header.revision)
    }

    /// Returns the writes whose guards hold, given the reads of their keys. The others must have their new values.
    fn still_needed<'w>(
        &self,
        writes: &[&'w GuardedWrite],
    ) -> Result<Vec<&'w GuardedWrite>, TxnError> {
        let mut needed = Vec::new();
        for (at, &write) in writes.iter().enumerate() {
            let found = self.responses.get(at).and_then(|it| it.range.as_ref()?.records.first());
            let value = found.map(|record| &record.value[..]);
            if found.map_or(0, |record| record.modified) == write.modified
                && (write.expected.is_none() || write.expected.as_deref() == value)
            {
                needed.push(write);
            } else if value != write.value.as_deref() {
                return Err(TxnError::Conflict(write.key.clone()));
            }
        }
        Ok(needed)
    }

    /// Returns whether each of the innermost transactions has succeeded.
    fn outcomes(&self) -> Vec<bool> {
        let nested = self.responses.iter().filter_map(|response| response.txn.as_ref());
        let outcomes: Vec<_> = nested.flat_map(Self::outcomes).collect();
        if outcomes.is_empty() { vec![self.succeeded] } else { outcomes }
    }
}

// The messages, with only the fields that are needed.

/// A result of a comparison. The default is equality.
const LESS: u32 = 2;

/// Its targets.
const MODIFIED: u32 = 2;
const VALUE: u32 = 3;

#[derive(Message)]
struct Txn {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<Operation>,
    #[prost(message, repeated, tag = "3")]
    failure: Vec<Operation>,
}

#[derive(Message)]
struct Compare {
    #[prost(uint32, tag = "1")]
    result: u32,
    #[prost(uint32, tag = "2")]
    target: u32,
    #[prost(bytes = "vec", tag = "3")]
    key: Vec<u8>,
    #[prost(uint64, optional, tag = "6")]
    modified: Option<u64>,
    #[prost(bytes = "vec", optional, tag = "7")]
    value: Option<Vec<u8>>,
}

/// It has one of its fields.
#[derive(Message)]
struct Operation {
    #[prost(message, optional, tag = "1")]
    range: Option<OneKey>,
    #[prost(message, optional, tag = "2")]
    put: Option<Put>,
    #[prost(message, optional, tag = "3")]
    delete: Option<OneKey>,
    #[prost(message, optional, tag = "4")]
    txn: Option<Txn>,
}

#[derive(Message)]
struct OneKey {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

#[derive(Message)]
struct Put {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
    #[prost(uint64, tag = "3")]
    lease: u64,
}

#[derive(Message)]
struct TxnResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(bool, tag = "2")]
    succeeded: bool,
    #[prost(message, repeated, tag = "3")]
    responses: Vec<OperationResponse>,
}

#[derive(Message)]
struct OperationResponse {
    #[prost(message, optional, tag = "1")]
    range: Option<RangeResponse>,
    #[prost(message, optional, tag = "4")]
    txn: Option<TxnResponse>,
}

#[derive(Message)]
struct Grant {
    #[prost(uint64, tag = "1")]
    seconds: u64,
    #[prost(uint64, tag = "2")]
    id: u64,
}

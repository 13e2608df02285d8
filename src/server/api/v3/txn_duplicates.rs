//! Finds keys that a transaction may write twice, however the conditions of nested ones are decided.
//!
//! Deletions may overlap, and the two branches of a transaction may write the same keys. No pair of operations is
//! compared, since there may be 100,000.

use std::collections::BTreeMap;
use std::ops::Bound;

use etcd_base::v3_messages::{Request, RequestOp, TxnRequest};
use etcd_log::KeyRange;

use super::error;
use super::range::range_of;
use crate::api::transport::grpc::Failure;

/// Refuses a transaction that puts a key, and also puts or deletes it in another operation.
pub(super) fn check(request: &TxnRequest) -> Result<(), Failure> {
    Writes::of_txn(request).map(drop)
}

/// What an operation may write.
#[derive(Default)]
struct Writes<'r> {
    puts: Vec<&'r [u8]>,
    deletes: Vec<KeyRange>,
}

impl<'r> Writes<'r> {
    fn of_txn(request: &'r TxnRequest) -> Result<Self, Failure> {
        let mut writes = Self::of_branch(&request.success)?;
        let otherwise = Self::of_branch(&request.failure)?;
        writes.puts.extend(otherwise.puts);
        writes.deletes.extend(otherwise.deletes);
        Ok(Self { deletes: KeyRange::union(writes.deletes), ..writes })
    }

    fn of_branch(branch: &'r [RequestOp]) -> Result<Self, Failure> {
        // Each with the position of its operation.
        let (mut puts, mut deletes) = (BTreeMap::new(), Vec::new());
        for (at, operation) in branch.iter().enumerate() {
            let writes = Self::of_operation(operation)?;
            if writes.puts.into_iter().any(|key| *puts.entry(key).or_insert(at) != at) {
                return Err(error::DUPLICATE_KEY);
            }
            deletes.extend(writes.deletes.into_iter().map(|range| (range, at)));
        }
        // The ranges of one operation do not overlap, so each of its own keys is passed once.
        for (range, at) in &deletes {
            let end = range.end().map_or(Bound::Unbounded, Bound::Excluded);
            if puts.range::<[u8], _>((Bound::Included(range.start()), end)).any(|(_, by)| by != at)
            {
                return Err(error::DUPLICATE_KEY);
            }
        }
        let deletes = deletes.into_iter().map(|(range, _)| range).collect();
        Ok(Self { puts: puts.into_keys().collect(), deletes })
    }

    fn of_operation(operation: &'r RequestOp) -> Result<Self, Failure> {
        let mut writes = Self::default();
        match &operation.request {
            Some(Request::Put(put)) => writes.puts.push(&put.key),
            Some(Request::DeleteRange(it)) => {
                writes.deletes.extend(range_of(&it.key, &it.range_end));
            }
            Some(Request::Txn(nested)) => return Self::of_txn(nested),
            Some(Request::Range(_)) | None => {}
        }
        Ok(writes)
    }
}

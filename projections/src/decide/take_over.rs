//! The decision about changes that are taken over from another store.
//!
//! They follow the rules of a transaction. Only their revision, and the past of the keys that they
//! create, come from the command.

use std::collections::BTreeMap;

use etcd_log::{KeyPath, KeyRange, PutLease, Revision, TakeOver, TakenChange, Txn, TxnStep};

use super::txn::{TxnPlan, compacted, decide_txn};
use crate::cluster::machines::Machines;
use crate::keys::tree::KeyTree;
use crate::model::refusal::Refusal;
use crate::model::revisions::KeyRevisions;
use crate::model::system_keys::compacted_key;
use crate::model::unknown::unknown_variant;

/// The last revision that may be taken over: those of etcd are signed, and further ones must fit.
const MAX_REVISION: Revision = Revision(1 << 62);

/// What a take-over does.
#[derive(Debug)]
pub(crate) struct TakeOverPlan {
    pub(crate) revision: Revision,
    /// The changes and their leases.
    pub(crate) txn: TxnPlan,
    /// The revisions that new keys had in the other store before their change.
    pub(crate) inherited: BTreeMap<KeyPath, KeyRevisions>,
}

pub(super) fn decide_take_over(tree: &KeyTree, taken: &TakeOver) -> Result<TakeOverPlan, Refusal> {
    let revision = taken.revision;
    // Clients of a running cluster rely on each revision being one command.
    let is_running = Machines::of(tree).iter().next().is_some();
    if is_running || !(tree.revision()..=MAX_REVISION).contains(&revision) {
        return Err(Refusal::NothingToDo);
    }
    let (mut steps, mut inherited, mut compacts) = (Vec::new(), BTreeMap::new(), false);
    for change in &taken.changes {
        match change {
            TakenChange::Put { key, value, lease, created, version } => {
                let lease = lease.map_or(PutLease::None, PutLease::Lease);
                steps.push(TxnStep::PutBytes { key: key.clone(), value: value.clone(), lease });
                if tree.value(key).is_none() && (2..=MAX_REVISION.0).contains(version) {
                    // The revision of the change before is unknown, and nothing reads it.
                    let (created, modified) = (revision.min(*created), revision);
                    let before = KeyRevisions { created, modified, version: version - 1 };
                    inherited.insert(key.clone(), before);
                }
            }
            TakenChange::Delete(key) => steps.push(TxnStep::Delete(KeyRange::of(key))),
            TakenChange::Compact => compacts = compacted(tree) < Some(revision),
            _ => unknown_variant(change),
        }
    }
    let mut txn = decide_txn(tree, &Txn::of(steps))?;
    txn.changes.extend(compacts.then(|| tree.overwriting(compacted_key(), revision.0.to_string())));
    // The revision changes only with an event, from which readers of the past learn it.
    if txn.changes.is_empty() {
        Err(Refusal::NothingToDo)
    } else {
        Ok(TakeOverPlan { revision, txn, inherited })
    }
}

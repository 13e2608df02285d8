//! Free functions that are now methods, or internal.

use std::sync::Arc;

use etcd_log::{
    Command, Index, KeyPath, LeaseId, LogTime, RestoreChange, Revision, SecretHash, Txn,
};

use super::rejection::Rejection;
use crate::accounts::access::Access;
use crate::decide::Decision;
use crate::decide::accounts::AccountPlan;
use crate::decide::txn::TxnPlan;
use crate::keys::leases::Lease;
use crate::keys::tree::KeyTree;
use crate::model::event::TreeChange;
use crate::model::text_event::{Change, Event};

/// The effect of a command for accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deprecated(note = "use `State::commit` on a clone of the state")]
pub struct AccountChanges {
    /// The changes, each of another key. There is at least one.
    pub changes: Vec<(KeyPath, Change)>,
    /// The hash of the password or token that the first change concerns.
    pub secret: Option<SecretHash>,
}

impl From<(KeyPath, Change)> for AccountChanges {
    fn from(change: (KeyPath, Change)) -> Self {
        Self { changes: vec![change], secret: None }
    }
}

fn to_text((key, change): (KeyPath, TreeChange)) -> (KeyPath, Change) {
    (key, (&change).into())
}

/// The effect of an accepted command.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deprecated(note = "use `State::commit` on a clone of the state")]
pub enum Decided<'c> {
    /// A change of one key.
    Change(KeyPath, Change),
    /// Several changes, each decided after the one before it is applied ([`decide_step`]).
    Steps(&'c [RestoreChange]),
    /// The changes of any other command.
    Accounts(AccountChanges),
}

/// Decides what a command does, without checking request ids, permissions or quotas. `last` is the
/// index of the command before it.
#[deprecated(note = "use `State::commit` on a clone of the state")]
pub fn decide<'c>(
    (tree, access): (&KeyTree, &Access),
    command: &'c Command,
    time: LogTime,
    last: Index,
) -> Result<Decided<'c>, Rejection> {
    Ok(match crate::decide::decide((tree, access), command, time, last)? {
        Decision::Change((key, change)) => Decided::Change(key, (&change).into()),
        Decision::Stage(_)
        | Decision::RevertStaged(_)
        | Decision::Erase(_)
        | Decision::Mirror(_) => Decided::Steps(&[]),
        Decision::Revert(steps) => Decided::Steps(steps),
        Decision::Accounts(AccountPlan { changes, secret }) => Decided::Accounts(AccountChanges {
            changes: changes.into_iter().map(to_text).collect(),
            secret,
        }),
        Decision::Changes(changes)
        | Decision::EndLease(changes)
        | Decision::Txn(TxnPlan { changes, .. }) => Decided::Accounts(AccountChanges {
            changes: changes.into_iter().map(to_text).collect(),
            secret: None,
        }),
        Decision::TakeOver(plan) => Decided::Accounts(AccountChanges {
            changes: plan.txn.changes.into_iter().map(to_text).collect(),
            secret: None,
        }),
        Decision::Refresh { key, time, deadline } => {
            let (number, index) = (tree.position.event, tree.position.index.next());
            let event =
                Event { number, index, time, key, change: Change::Refresh { deadline }, by: None };
            return Err(Rejection::Refreshed(Arc::new(event)));
        }
    })
}

/// Decides one change of a restore; `None` if there is nothing to change.
#[deprecated(note = "use `State::commit` on a clone of the state")]
pub fn decide_step(
    tree: &KeyTree,
    step: &RestoreChange,
    time: LogTime,
) -> Option<(KeyPath, Change)> {
    crate::decide::decide_step(tree, step, time).map(to_text)
}

/// Returns whether the conditions of a transaction hold, if it can be executed.
#[deprecated(note = "use `KeyTree::evaluate`")]
pub fn evaluate(tree: &KeyTree, txn: &Txn) -> Result<bool, Rejection> {
    Ok(tree.evaluate(txn)?.succeeded)
}

/// Checks whether clients of etcd v3 can read a revision.
#[deprecated(note = "use `KeyTree::check_readable`")]
pub fn check_readable(tree: &KeyTree, revision: Revision) -> Result<(), Rejection> {
    Ok(tree.check_readable(revision)?)
}

/// Returns a lease; `None` if it does not exist.
#[deprecated(note = "use `Leases::get`")]
pub fn lease(tree: &KeyTree, id: LeaseId) -> Option<Lease> {
    tree.leases().get(id)
}

/// Returns all leases, sorted by id.
#[deprecated(note = "use `Leases::ids`")]
pub fn leases(tree: &KeyTree) -> impl Iterator<Item = LeaseId> {
    tree.leases().ids()
}

/// Returns the number of leases.
#[deprecated(note = "use `Leases::len`")]
pub fn lease_count(tree: &KeyTree) -> usize {
    tree.leases().len()
}

/// Returns the keys that have a lease, in byte order.
#[deprecated(note = "use `Leases::keys`")]
pub fn keys_of_lease(tree: &KeyTree, id: LeaseId) -> Vec<KeyPath> {
    tree.leases().keys(id)
}

/// Panics on a variant that only a later version of these crates has.
#[deprecated(note = "use `unknown_variant`")]
#[track_caller]
pub fn later<T>(variant: &T) -> ! {
    crate::model::unknown::unknown_variant(variant)
}

//! Decisions: whether a command succeeds, and what it changes.
//!
//! ```text
//! (state, command, logged time) ─▶ key and change, or refusal
//! ```
//!
//! These are pure functions: the same state and command give the same result on every machine and
//! in every replay. The order of the checks is part of the log format, because it determines the
//! refusal.

pub(crate) mod accounts;
mod leases;
mod members;
pub(crate) mod mirror;
pub(crate) mod revert;
pub(crate) mod take_over;
pub(crate) mod txn;

use std::num::NonZeroU64;

use etcd_log::{
    Command, Erase, Index, KeyPath, LogFormat, LogTime, MirrorStep, Restore, RestoreChange,
    SetBytes, SetIf, Stage, StagedRestore, TestAndSet, Tested, TestedChange, Ttl, Value,
};

use crate::accounts::access::Access;
use crate::cluster::alarms::decide_alarm;
use crate::cluster::erasures::decide_retain;
use crate::cluster::joins::restrict_joins;
use crate::cluster::metrics::open_metrics;
use crate::keys::tree::{KeyTree, TreeEntry};
use crate::model::cluster_value::ClusterValue;
use crate::model::event::{TreeChange, deadline};
use crate::model::refusal::Refusal;
use crate::model::system_keys::{cluster_key, is_reserved, quota_key};
use crate::model::unknown::unknown_variant;
use accounts::{AccountPlan, Before};
use leases::{decide_lease, extend_leases, shift_leases};
use members::{change_member, join, leave};
use revert::check_guard;
use take_over::{TakeOverPlan, decide_take_over};
use txn::{TxnPlan, compact, decide_txn};

/// What an accepted command does.
#[derive(Debug)]
pub(crate) enum Decision<'c> {
    /// It changes one key.
    Change((KeyPath, TreeChange)),
    /// It changes one or more keys.
    Changes(Vec<(KeyPath, TreeChange)>),
    /// It changes users, roles or tokens.
    Accounts(AccountPlan),
    /// It deletes a lease and its keys, and the directories that they leave empty.
    EndLease(Vec<(KeyPath, TreeChange)>),
    /// It moves the deadline of a key or a lease, whose lifetime starts again at `time`.
    Refresh { key: KeyPath, time: LogTime, deadline: LogTime },
    /// It takes these steps, each decided after the one before it is applied ([`decide_step`]).
    Revert(&'c [RestoreChange]),
    /// It keeps changes for a later revert.
    Stage(&'c Stage),
    /// It takes the steps that were kept.
    RevertStaged(&'c StagedRestore),
    /// It executes a transaction.
    Txn(TxnPlan),
    /// It repeats changes of another store.
    TakeOver(Box<TakeOverPlan>),
    /// It erases values, unless that is done already.
    Erase(&'c Erase),
    /// It is a step of a mirror, which is decided with what is staged.
    Mirror(&'c MirrorStep),
}

/// Decides what a command does at a logged time. `last` is the index of the command before it. The
/// caller checks request ids, permissions, quotas and what is staged.
pub(crate) fn decide<'c>(
    (tree, access): (&KeyTree, &Access),
    command: &'c Command,
    time: LogTime,
    last: Index,
) -> Result<Decision<'c>, Refusal> {
    use Decision::{Accounts, Change, Changes};
    tree.permit_on_mirror(command).map_err(Refusal::Mirror)?;
    let accounts = Before { tree, access, time };
    Ok(match command {
        Command::Set { key, value, ttl } => Change(set(tree, key, value.into(), *ttl, time)?),
        Command::Create { key, value, ttl } => Change(create(tree, key, value.into(), *ttl, time)?),
        Command::TestAndSet(TestAndSet { key, prev_value, value, ttl }) => {
            Change(test_and_set(tree, key, (&prev_value.into(), value.into()), *ttl, time)?)
        }
        Command::SetBytes(command) => Change(set_bytes(tree, command, time)?),
        Command::Delete { key } => Change(delete(tree, key)?),
        Command::TestAndDelete { key, prev_value } => {
            Change(test_and_delete(tree, key, &prev_value.into())?)
        }
        Command::DeleteDir { key } => Change(delete_dir(tree, key)?),
        Command::DeleteTree { key } => Changes(delete_tree(tree, key)?),
        Command::Refresh { key, prev_value, ttl } => {
            compare(tree, key, prev_value.as_ref().map(Value::from).as_ref())?;
            Decision::Refresh { key: key.clone(), time, deadline: time.plus_seconds(ttl.get()) }
        }
        // A revert is valid only directly after the command that its changes were computed from.
        Command::Restore(revert) if revert.base == last => Decision::Revert(&revert.changes),
        Command::RestoreStaged(revert) if revert.base == last || revert.guard.is_some() => {
            Decision::RevertStaged(revert)
        }
        Command::Restore(Restore { base, .. })
        | Command::RestoreStaged(StagedRestore { base, .. }) => {
            return Err(Refusal::Overtaken { base: *base });
        }
        Command::Revert(revert) => {
            check_guard(tree, (revert.base, revert.guard), revert.changes.iter())?;
            Decision::Revert(&revert.changes)
        }
        Command::Stage(stage) => Decision::Stage(stage),
        Command::As(asked) => decide((tree, access), &asked.command, time, last)?,
        Command::By(authored) => decide((tree, access), &authored.command, time, last)?,
        Command::From(from) => decide((tree, access), &from.command, time, last)?,
        Command::User { name, change } => Accounts(accounts.user(name, change)?),
        Command::Role { name, change } => Accounts(accounts.role(name, change)?),
        Command::Token { id, change } => Accounts(accounts.token(*id, change)?),
        Command::Auth { enabled } => Accounts(accounts.auth(*enabled)?),
        Command::Quota { prefix, bytes } => Change(quota(tree, prefix, *bytes)?),
        Command::Sync { cluster, format } => {
            let value = ClusterValue { cluster: *cluster, format: *format };
            Change(tree.overwriting(cluster_key(), value.to_string()))
        }
        Command::Upgrade { format } => Change(upgrade(tree, *format)?),
        Command::Txn(txn) => Decision::Txn(decide_txn(tree, txn)?),
        Command::TakeOver(taken) => Decision::TakeOver(Box::new(decide_take_over(tree, taken)?)),
        Command::Lease { id, change, from } => {
            decide_lease(tree, *id, *change, from.map_or(time, |from| from.max(time)))?
        }
        Command::ExtendLeases { from } => Changes(extend_leases(tree.leases(), *from)?),
        Command::ShiftLeases(shift) => Changes(shift_leases(tree, *shift, time)),
        Command::Compact { revision } => Change(compact(tree, *revision)?),
        Command::Alarm { alarm, raised } => Change(decide_alarm(tree, *alarm, *raised)?),
        // A skip only has an effect as a batch of its own.
        Command::Skip {} | Command::SkipBy(_) => return Err(Refusal::NothingToDo),
        Command::Erase(erase) => Decision::Erase(erase),
        Command::Retain { range, seconds } => Change(decide_retain(tree, range, *seconds)?),
        Command::Tested(tested) => decide_tested(tree, tested, time)?,
        Command::Refused {} => return Err(Refusal::Erased),
        Command::Join(machine) => join(tree, machine)?,
        Command::Leave { name } => leave(tree, name)?,
        Command::Member { node, change } => Change(change_member(tree, *node, change)?),
        Command::RestrictJoins { enabled } => Change(restrict_joins(tree, *enabled)?),
        Command::OpenMetrics {} => Change(open_metrics(tree)),
        Command::Mirror(step) => Decision::Mirror(step),
        _ => unknown_variant(command),
    })
}

/// Decides one change of a revert. Returns `None` if there is nothing to change, for example
/// because the key has expired since the revert was computed.
pub(crate) fn decide_step(
    tree: &KeyTree,
    step: &RestoreChange,
    time: LogTime,
) -> Option<(KeyPath, TreeChange)> {
    let decided = match step {
        RestoreChange::Delete(key) => delete(tree, key),
        RestoreChange::DeleteDir(key) => delete_dir(tree, key),
        RestoreChange::SetLeased { lease, .. } if tree.leases().get(*lease).is_none() => {
            return None;
        }
        RestoreChange::Set { .. }
        | RestoreChange::SetBytes { .. }
        | RestoreChange::SetLeased { .. } => {
            let (key, (value, ttl)) = (step.key(), step.sets()?);
            if tree.counts_revisions() && !is_reserved(key) && can_have_value(tree, key) {
                // A key can be a file and a directory here.
                let (prev, deadline) = (tree.value(key).cloned(), deadline(ttl, time));
                Ok((key.clone(), TreeChange::Set { value, prev, deadline }))
            } else {
                set(tree, key, value, ttl, time)
            }
        }
        _ => unknown_variant(step),
    };
    decided.ok()
}

/// Returns whether clients of etcd v3 can set a key. Before format 9, it must have more than slashes.
fn can_have_value(tree: &KeyTree, key: &KeyPath) -> bool {
    tree.format() >= LogFormat::BYTES || key.parts().next().is_some()
}

/// Returns how many keys and directories a command may change, given the limit before format 9.
pub(crate) fn max_changes(tree: &KeyTree, former: usize) -> usize {
    if tree.format() >= LogFormat::BYTES { Command::MAX_CHANGES } else { former }
}

fn create(
    tree: &KeyTree,
    key: &KeyPath,
    value: Value,
    ttl: Option<Ttl>,
    time: LogTime,
) -> Result<(KeyPath, TreeChange), Refusal> {
    if look_up(tree, key)?.is_some() {
        return Err(Refusal::KeyExists(key.clone()));
    }
    set(tree, key, value, ttl, time)
}

fn set(
    tree: &KeyTree,
    key: &KeyPath,
    value: Value,
    ttl: Option<Ttl>,
    time: LogTime,
) -> Result<(KeyPath, TreeChange), Refusal> {
    let prev = match look_up(tree, key)? {
        Some((prev, _)) => Some(prev),
        None => match tree.file_above(key) {
            Some(file) => return Err(Refusal::NotADirectory(file)),
            None => None,
        },
    };
    let deadline = deadline(ttl, time);
    Ok((key.clone(), TreeChange::Set { value, prev, deadline }))
}

fn test_and_set(
    tree: &KeyTree,
    key: &KeyPath,
    (expected, value): (&Value, Value),
    ttl: Option<Ttl>,
    time: LogTime,
) -> Result<(KeyPath, TreeChange), Refusal> {
    let (found, _) = compare(tree, key, Some(expected))?;
    Ok((key.clone(), TreeChange::Set { value, prev: Some(found), deadline: deadline(ttl, time) }))
}

fn decide_tested<'c>(
    tree: &KeyTree,
    tested: &Tested,
    time: LogTime,
) -> Result<Decision<'c>, Refusal> {
    let (key, (found, _)) = (&tested.key, compare(tree, &tested.key, None)?);
    if let Some(expected) = tested.missed.clone() {
        return Err(Refusal::TestFailed { found, expected });
    }
    Ok(match &tested.then {
        TestedChange::Set(value, ttl) => {
            Decision::Change(set(tree, key, value.clone(), *ttl, time)?)
        }
        TestedChange::Delete => Decision::Change(delete(tree, key)?),
        TestedChange::Refresh(ttl) => {
            Decision::Refresh { key: key.clone(), time, deadline: time.plus_seconds(ttl.get()) }
        }
    })
}

fn set_bytes(
    tree: &KeyTree,
    command: &SetBytes,
    time: LogTime,
) -> Result<(KeyPath, TreeChange), Refusal> {
    let (key, value, ttl) = (&command.key, command.value.clone(), command.ttl);
    match &command.condition {
        None => set(tree, key, value, ttl, time),
        Some(SetIf::Absent) => create(tree, key, value, ttl, time),
        Some(SetIf::Value(expected)) => test_and_set(tree, key, (expected, value), ttl, time),
    }
}

fn delete(tree: &KeyTree, key: &KeyPath) -> Result<(KeyPath, TreeChange), Refusal> {
    let (prev, deadline) = look_up(tree, key)?.ok_or(Refusal::KeyNotFound)?;
    Ok((key.clone(), TreeChange::Delete { prev, deadline }))
}

fn test_and_delete(
    tree: &KeyTree,
    key: &KeyPath,
    expected: &Value,
) -> Result<(KeyPath, TreeChange), Refusal> {
    let (found, deadline) = compare(tree, key, Some(expected))?;
    Ok((key.clone(), TreeChange::Delete { prev: found, deadline }))
}

fn delete_dir(tree: &KeyTree, key: &KeyPath) -> Result<(KeyPath, TreeChange), Refusal> {
    if is_reserved(key) || key.is_root() {
        return Err(Refusal::Reserved(key.clone()));
    }
    if tree.entry(key).is_none() {
        Err(Refusal::KeyNotFound)
    } else if !tree.is_directory(key) {
        Err(Refusal::NotADirectory(key.clone()))
    } else if tree.entries_in(key).next().is_some() {
        Err(Refusal::NotEmpty(key.clone()))
    } else {
        Ok((key.clone(), TreeChange::DeleteDir))
    }
}

/// Returns the deletions of a key and everything below it: each directory after its contents. There
/// are only as many as one revert can undo.
fn delete_tree(tree: &KeyTree, key: &KeyPath) -> Result<Vec<(KeyPath, TreeChange)>, Refusal> {
    if is_reserved(key) || key.is_root() {
        return Err(Refusal::Reserved(key.clone()));
    }
    let top = tree.entry(key).ok_or(Refusal::KeyNotFound)?;
    let (mut waiting, mut changes) = (vec![(key.clone(), top)], Vec::new());
    if tree.is_directory(key) && matches!(top, TreeEntry::File { .. }) {
        waiting.push((key.clone(), &TreeEntry::Directory));
    }
    let max = max_changes(tree, Restore::MAX_CHANGES);
    // Before format 9, the revert must fit into one command, with the key itself.
    let mut bytes = (tree.format() < LogFormat::BYTES)
        .then(|| RestoreChange::Delete(key.clone()).written_size());
    while let Some((found, node)) = waiting.pop() {
        if let Some(bytes) = &mut bytes {
            let undone = match node.value() {
                Some(value) => {
                    RestoreChange::Set { key: found.clone(), value: value.into(), ttl: None }
                }
                None => RestoreChange::DeleteDir(found.clone()),
            };
            *bytes += undone.written_size();
        }
        let change = match node {
            TreeEntry::File { value, deadline } => {
                TreeChange::Delete { prev: value.clone(), deadline: *deadline }
            }
            TreeEntry::Directory => {
                waiting.extend(tree.entries_in(&found).take(max));
                TreeChange::DeleteDir
            }
        };
        changes.push((found, change));
        if changes.len() + waiting.len() > max || bytes > Some(Restore::MAX_BYTES) {
            return Err(Refusal::TreeTooLarge(key.clone()));
        }
    }
    changes.reverse();
    Ok(changes)
}

/// Returns the value and the deadline of a key that exists, and has the expected value, if there is one.
fn compare(
    tree: &KeyTree,
    key: &KeyPath,
    expected: Option<&Value>,
) -> Result<(Value, Option<LogTime>), Refusal> {
    let (found, deadline) = look_up(tree, key)?.ok_or(Refusal::KeyNotFound)?;
    if let Some(expected) = expected.filter(|expected| **expected != found) {
        return Err(Refusal::TestFailed { found, expected: expected.clone() });
    }
    Ok((found, deadline))
}

fn upgrade(tree: &KeyTree, format: LogFormat) -> Result<(KeyPath, TreeChange), Refusal> {
    let value = ClusterValue::of(tree).ok_or(Refusal::KeyNotFound)?;
    let format = value.format.max(format);
    Ok(tree.overwriting(cluster_key(), ClusterValue { format, ..value }.to_string()))
}

fn quota(
    tree: &KeyTree,
    prefix: &KeyPath,
    bytes: Option<NonZeroU64>,
) -> Result<(KeyPath, TreeChange), Refusal> {
    if is_reserved(prefix) {
        return Err(Refusal::Reserved(prefix.clone()));
    }
    let key = quota_key(prefix).ok_or_else(|| Refusal::Reserved(prefix.clone()))?;
    match bytes {
        Some(bytes) => Ok(tree.overwriting(key, bytes.to_string())),
        None => tree.deleting(key.clone()).ok_or(Refusal::AccountNotFound(key)),
    }
}

/// Returns the value and the deadline of a file, `None` if it does not exist. Rejects directories
/// and reserved keys.
fn look_up(tree: &KeyTree, key: &KeyPath) -> Result<Option<(Value, Option<LogTime>)>, Refusal> {
    if is_reserved(key) {
        return Err(Refusal::Reserved(key.clone()));
    }
    match tree.entry(key) {
        Some(TreeEntry::File { value, deadline }) => Ok(Some((value.clone(), *deadline))),
        Some(TreeEntry::Directory) => Err(Refusal::NotAFile(key.clone())),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use etcd_log::Batch;

    use super::*;
    use crate::state::State;

    /// A revert must be able to undo the deletion, so the size as JSON counts. A control character
    /// takes six bytes there.
    #[test]
    fn directory_is_deleted_only_if_a_revert_can_bring_it_back() {
        let key = |path: &str| KeyPath::clean(path).expect("a key");
        for (character, is_deleted) in [("x", true), ("\n", false)] {
            let (mut state, value) = (State::new(1), Arc::<str>::from(character.repeat(1 << 20)));
            let set = |path| Command::Set { key: key(path), value: Arc::clone(&value), ttl: None };
            let delete = Command::DeleteTree { key: key("/p") };
            state.commit(&Batch::new(LogTime(1), vec![set("/p/a"), set("/p/b"), delete]));
            assert_eq!(state.tree().entry(&key("/p")).is_none(), is_deleted, "{character:?}");
        }
    }
}

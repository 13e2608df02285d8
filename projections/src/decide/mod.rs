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
pub(crate) mod txn;

use std::num::NonZeroU64;
use std::sync::Arc;

use etcd_log::{
    Command, Index, KeyPath, LogTime, Machine, Restore, RestoreChange, TestAndSet, Ttl,
};

use crate::accounts::access::Access;
use crate::cluster::alarms::decide_alarm;
use crate::cluster::machines;
use crate::keys::tree::{KeyTree, TreeNode};
use crate::model::cluster_value::ClusterValue;
use crate::model::event::{Change, deadline};
use crate::model::key_value::Value;
use crate::model::refusal::Refusal;
use crate::model::system_keys::{cluster_key, is_reserved, machine_key, quota_key};
use crate::model::unknown::unknown_variant;
use accounts::{AccountChanges, Before};
use leases::{decide_lease, extend_leases};
use txn::{TxnPlan, compact, decide_txn};

/// What an accepted command does.
#[derive(Debug)]
pub(crate) enum Decision<'c> {
    /// It changes one key.
    Change((KeyPath, Change)),
    /// It changes one or more keys.
    Changes(Vec<(KeyPath, Change)>),
    /// It changes users, roles or tokens.
    Accounts(AccountChanges),
    /// It deletes a lease and its keys, and the directories that they leave empty.
    EndLease(Vec<(KeyPath, Change)>),
    /// It moves the deadline of a key or a lease, whose lifetime starts again at `time`.
    Refresh { key: KeyPath, time: LogTime, deadline: LogTime },
    /// It takes these steps, each decided after the one before it is applied ([`decide_step`]).
    Restore(&'c [RestoreChange]),
    /// It executes a transaction.
    Txn(TxnPlan),
}

/// Decides what a command does at a logged time. `last` is the index of the command before it. The
/// caller checks request ids, permissions and quotas.
pub(crate) fn decide<'c>(
    (tree, access): (&KeyTree, &Access),
    command: &'c Command,
    time: LogTime,
    last: Index,
) -> Result<Decision<'c>, Refusal> {
    use Decision::{Accounts, Change, Changes};
    let accounts = Before { tree, access, time };
    Ok(match command {
        Command::Set { key, value, ttl } => Change(set(tree, key, value, *ttl, time)?),
        Command::Create { key, value, ttl } => Change(create(tree, key, value, *ttl, time)?),
        Command::TestAndSet(command) => Change(test_and_set(tree, command, time)?),
        Command::Delete { key } => Change(delete(tree, key)?),
        Command::TestAndDelete { key, prev_value } => {
            Change(test_and_delete(tree, key, prev_value)?)
        }
        Command::DeleteDir { key } => Change(delete_dir(tree, key)?),
        Command::DeleteTree { key } => Changes(delete_tree(tree, key)?),
        Command::Refresh { key, prev_value, ttl } => {
            compare(tree, key, prev_value.as_ref())?;
            Decision::Refresh { key: key.clone(), time, deadline: time.plus_seconds(ttl.get()) }
        }
        // A restore is valid only directly after the command that its changes were computed from.
        Command::Restore(restore) if restore.base == last => Decision::Restore(&restore.changes),
        Command::Restore(restore) => return Err(Refusal::Overtaken { base: restore.base }),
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
        Command::Upgrade { format } => {
            let value = ClusterValue::of(tree).ok_or(Refusal::KeyNotFound)?;
            let format = value.format.max(*format);
            Change(tree.overwriting(cluster_key(), ClusterValue { format, ..value }.to_string()))
        }
        Command::Txn(txn) => Decision::Txn(decide_txn(tree, txn)?),
        Command::Lease { id, change, from } => {
            decide_lease(tree.leases(), *id, *change, from.map_or(time, |from| from.max(time)))?
        }
        Command::ExtendLeases { from } => Changes(extend_leases(tree.leases(), *from)?),
        Command::Compact { revision } => Change(compact(tree, *revision)?),
        Command::Alarm { alarm, raised } => Change(decide_alarm(tree, *alarm, *raised)?),
        // It only has an effect as a batch of its own.
        Command::Skip {} => return Err(Refusal::NothingToDo),
        Command::Join(machine) => Change(join(tree, machine)?),
        Command::Leave { name } => Change(leave(tree, name)?),
        _ => unknown_variant(command),
    })
}

/// Decides one change of a restore. Returns `None` if there is nothing to change, for example
/// because the key has expired since the restore was computed.
pub(crate) fn decide_step(
    tree: &KeyTree,
    step: &RestoreChange,
    time: LogTime,
) -> Option<(KeyPath, Change)> {
    let decided = match step {
        RestoreChange::Delete(key) => delete(tree, key),
        RestoreChange::DeleteDir(key) => delete_dir(tree, key),
        RestoreChange::Set { key, value, ttl }
            if tree.counts_revisions() && !is_reserved(key) && key.parts().next().is_some() =>
        {
            // A key can be a file and a directory here.
            Ok(set_anywhere(tree, key, value, *ttl, time))
        }
        RestoreChange::Set { key, value, ttl } => set(tree, key, value, *ttl, time),
        _ => unknown_variant(step),
    };
    decided.ok()
}

fn create(
    tree: &KeyTree,
    key: &KeyPath,
    value: &Arc<str>,
    ttl: Option<Ttl>,
    time: LogTime,
) -> Result<(KeyPath, Change), Refusal> {
    if look_up(tree, key)?.is_some() {
        return Err(Refusal::KeyExists(key.clone()));
    }
    set(tree, key, value, ttl, time)
}

fn set(
    tree: &KeyTree,
    key: &KeyPath,
    value: &Arc<str>,
    ttl: Option<Ttl>,
    time: LogTime,
) -> Result<(KeyPath, Change), Refusal> {
    let prev = match look_up(tree, key)? {
        Some((prev, _)) => Some(prev),
        None => match tree.file_above(key) {
            Some(file) => return Err(Refusal::NotADirectory(file)),
            None => None,
        },
    };
    let deadline = deadline(ttl, time);
    Ok((key.clone(), Change::Set { value: Arc::clone(value), prev, deadline }))
}

/// Sets a key, whatever is at or above it.
fn set_anywhere(
    tree: &KeyTree,
    key: &KeyPath,
    value: &Arc<str>,
    ttl: Option<Ttl>,
    time: LogTime,
) -> (KeyPath, Change) {
    let prev = match tree.get(key) {
        Some(TreeNode::File { value, .. }) => Some(Arc::clone(value)),
        Some(TreeNode::Directory) | None => None,
    };
    let (value, deadline) = (Arc::clone(value), deadline(ttl, time));
    (key.clone(), Change::Set { value, prev, deadline })
}

fn test_and_set(
    tree: &KeyTree,
    command: &TestAndSet,
    time: LogTime,
) -> Result<(KeyPath, Change), Refusal> {
    let TestAndSet { key, prev_value, value, ttl } = command;
    let (found, _) = compare(tree, key, Some(prev_value))?;
    let (value, deadline) = (Arc::clone(value), deadline(*ttl, time));
    Ok((key.clone(), Change::Set { value, prev: Some(found), deadline }))
}

fn delete(tree: &KeyTree, key: &KeyPath) -> Result<(KeyPath, Change), Refusal> {
    let (prev, deadline) = look_up(tree, key)?.ok_or(Refusal::KeyNotFound)?;
    Ok((key.clone(), Change::Delete { prev, deadline }))
}

fn test_and_delete(
    tree: &KeyTree,
    key: &KeyPath,
    expected: &Arc<str>,
) -> Result<(KeyPath, Change), Refusal> {
    let (found, deadline) = compare(tree, key, Some(expected))?;
    Ok((key.clone(), Change::Delete { prev: found, deadline }))
}

fn delete_dir(tree: &KeyTree, key: &KeyPath) -> Result<(KeyPath, Change), Refusal> {
    if is_reserved(key) || key.is_root() {
        return Err(Refusal::Reserved(key.clone()));
    }
    if tree.get(key).is_none() {
        Err(Refusal::KeyNotFound)
    } else if !tree.is_directory(key) {
        Err(Refusal::NotADirectory(key.clone()))
    } else if tree.children(key).next().is_some() {
        Err(Refusal::NotEmpty(key.clone()))
    } else {
        Ok((key.clone(), Change::DeleteDir))
    }
}

/// Returns the deletions of a key and everything below it: each directory after its contents. There
/// are only as many as one restore can undo.
fn delete_tree(tree: &KeyTree, key: &KeyPath) -> Result<Vec<(KeyPath, Change)>, Refusal> {
    if is_reserved(key) || key.is_root() {
        return Err(Refusal::Reserved(key.clone()));
    }
    let top = tree.get(key).ok_or(Refusal::KeyNotFound)?;
    let (mut waiting, mut changes) = (vec![(key.clone(), top)], Vec::new());
    if tree.is_directory(key) && matches!(top, TreeNode::File { .. }) {
        waiting.push((key.clone(), &TreeNode::Directory));
    }
    // The restore contains the key itself, too.
    let mut bytes = RestoreChange::Delete(key.clone()).written_size();
    while let Some((found, node)) = waiting.pop() {
        let (change, undone) = match node {
            TreeNode::File { value, deadline } => {
                let undone =
                    RestoreChange::Set { key: found.clone(), value: Arc::clone(value), ttl: None };
                (Change::Delete { prev: Arc::clone(value), deadline: *deadline }, undone)
            }
            TreeNode::Directory => {
                waiting.extend(tree.children(&found).take(Restore::MAX_CHANGES));
                (Change::DeleteDir, RestoreChange::DeleteDir(found.clone()))
            }
        };
        bytes += undone.written_size();
        changes.push((found, change));
        if changes.len() + waiting.len() > Restore::MAX_CHANGES || bytes > Restore::MAX_BYTES {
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
    expected: Option<&Arc<str>>,
) -> Result<(Arc<str>, Option<LogTime>), Refusal> {
    let (found, deadline) = look_up(tree, key)?.ok_or(Refusal::KeyNotFound)?;
    if let Some(expected) = expected.filter(|expected| **expected != found) {
        let [found, expected] = [found, Arc::clone(expected)].map(Value::from_encoded);
        return Err(Refusal::TestFailed { found, expected });
    }
    Ok((found, deadline))
}

fn quota(
    tree: &KeyTree,
    prefix: &KeyPath,
    bytes: Option<NonZeroU64>,
) -> Result<(KeyPath, Change), Refusal> {
    if is_reserved(prefix) {
        return Err(Refusal::Reserved(prefix.clone()));
    }
    let key = quota_key(prefix).ok_or_else(|| Refusal::Reserved(prefix.clone()))?;
    match bytes {
        Some(bytes) => Ok(tree.overwriting(key, bytes.to_string())),
        None => tree.deleting(key.clone()).ok_or(Refusal::AccountNotFound(key)),
    }
}

fn join(tree: &KeyTree, machine: &Machine) -> Result<(KeyPath, Change), Refusal> {
    let invalid = || Refusal::InvalidMachine(Arc::clone(&machine.name));
    let key = machine_key(&machine.name).ok_or_else(invalid)?;
    if !machines::can_encode(machine) {
        return Err(invalid());
    }
    Ok(tree.overwriting(key, machines::encode(machine)))
}

fn leave(tree: &KeyTree, name: &Arc<str>) -> Result<(KeyPath, Change), Refusal> {
    let key = machine_key(name).ok_or_else(|| Refusal::InvalidMachine(Arc::clone(name)))?;
    tree.deleting(key).ok_or(Refusal::KeyNotFound)
}

/// Returns the value and the deadline of a file, `None` if it does not exist. Rejects directories
/// and reserved keys.
#[expect(clippy::type_complexity, reason = "a value and its deadline, or nothing, or a reason")]
fn look_up(tree: &KeyTree, key: &KeyPath) -> Result<Option<(Arc<str>, Option<LogTime>)>, Refusal> {
    if is_reserved(key) {
        return Err(Refusal::Reserved(key.clone()));
    }
    match tree.get(key) {
        Some(TreeNode::File { value, deadline }) => Ok(Some((Arc::clone(value), *deadline))),
        Some(TreeNode::Directory) => Err(Refusal::NotAFile(key.clone())),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::Batch;

    use super::*;
    use crate::state::State;

    /// A restore must be able to undo the deletion, so the size as JSON counts. A control character
    /// takes six bytes there.
    #[test]
    fn directory_is_deleted_only_if_a_restore_can_bring_it_back() {
        let key = |path: &str| KeyPath::clean(path).expect("a key");
        for (character, is_deleted) in [("x", true), ("\n", false)] {
            let (mut state, value) = (State::new(1), Arc::<str>::from(character.repeat(1 << 20)));
            let set = |path| Command::Set { key: key(path), value: Arc::clone(&value), ttl: None };
            let delete = Command::DeleteTree { key: key("/p") };
            state.commit(&Batch::new(LogTime(1), vec![set("/p/a"), set("/p/b"), delete]));
            assert_eq!(state.tree().get(&key("/p")).is_none(), is_deleted, "{character:?}");
        }
    }
}

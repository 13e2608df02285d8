//! Decisions: whether a command succeeds, and what it changes.
//!
//! ```text
//! (state, command, logged time) ─▶ key and change, or rejection
//! ```
//!
//! These are pure functions: the same state and command give the same result on every machine and
//! in every replay. The order of the checks is part of the log format, because it determines the
//! rejection.

use std::num::NonZeroU64;
use std::sync::Arc;

use etcd_log::{
    Command, Index, KeyPath, LeaseId, LogTime, Machine, Restore, RestoreChange, TestAndSet, Ttl,
};

use crate::access::Access;
use crate::alarms::decide_alarm;
use crate::cluster::ClusterValue;
use crate::decide_accounts::{AccountChanges, Before};
use crate::decide_leases::{LeaseEffect, decide_lease, extend_leases, keys_of_lease};
use crate::decide_txn::{compact, decide_txn};
use crate::event::{Change, Event, deadline};
use crate::key_tree::{KeyTree, TreeNode};
use crate::later::later;
use crate::machines;
use crate::outcome::{Position, Projection as _, Rejection};
use crate::system_keys::{cluster_key, is_reserved, lease_key, machine_key, quota_key};

/// The effect of an accepted command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decided<'c> {
    /// A change of one key.
    Change(KeyPath, Change),
    /// Several changes, each decided after the one before it is applied ([`decide_step`]).
    Steps(&'c [RestoreChange]),
    /// Changes of users, roles or tokens, deletions of a directory and everything below it, or the
    /// changes of a transaction.
    Accounts(AccountChanges),
}

/// Decides what a command does at a logged time. `last` is the index of the command before it.
///
/// Does not check duplicate request ids, permissions or quotas:
/// [`State::apply`](crate::State::apply) does.
///
/// # Errors
///
/// If the command makes no event. It then takes an index and changes nothing, except for
/// [`Rejection::Refreshed`].
pub fn decide<'c>(
    (tree, access): (&KeyTree, &Access),
    command: &'c Command,
    time: LogTime,
    last: Index,
) -> Result<Decided<'c>, Rejection> {
    let accounts = Before { tree, access, time };
    let (key, change) = match command {
        Command::Set { key, value, ttl } => set(tree, key, value, *ttl, time)?,
        Command::Create { key, value, ttl } => create(tree, key, value, *ttl, time)?,
        Command::TestAndSet(command) => test_and_set(tree, command, time)?,
        Command::Delete { key } => delete(tree, key)?,
        Command::TestAndDelete { key, prev_value } => test_and_delete(tree, key, prev_value)?,
        Command::DeleteDir { key } => delete_dir(tree, key)?,
        Command::DeleteTree { key } => {
            let changes = delete_tree(tree, key)?;
            return Ok(Decided::Accounts(AccountChanges { changes, secret: None }));
        }
        Command::Refresh { key, prev_value, ttl } => {
            let deadline = time.plus_seconds(ttl.get());
            return Err(refresh(tree, key, prev_value.as_ref(), deadline, time));
        }
        Command::Restore(restore) => return steps(restore, last),
        Command::As(asked) => return decide((tree, access), &asked.command, time, last),
        Command::By(authored) => return decide((tree, access), &authored.command, time, last),
        Command::From(from) => return decide((tree, access), &from.command, time, last),
        Command::User { name, change } => {
            return accounts.user(name, change).map(Decided::Accounts);
        }
        Command::Role { name, change } => {
            return accounts.role(name, change).map(Decided::Accounts);
        }
        Command::Token { id, change } => return accounts.token(*id, change).map(Decided::Accounts),
        Command::Auth { enabled } => return accounts.auth(*enabled).map(Decided::Accounts),
        Command::Quota { prefix, bytes } => quota(tree, prefix, *bytes)?,
        Command::Sync { cluster, format } => {
            let value = ClusterValue { cluster: *cluster, format: *format };
            tree.overwriting(cluster_key(), value.to_string())
        }
        Command::Upgrade { format } => {
            let value = ClusterValue::of(tree).ok_or(Rejection::KeyNotFound)?;
            let format = value.format.max(*format);
            tree.overwriting(cluster_key(), ClusterValue { format, ..value }.to_string())
        }
        Command::Txn(txn) => {
            let changes = decide_txn(tree, txn)?.changes;
            return Ok(Decided::Accounts(AccountChanges { changes, secret: None }));
        }
        Command::Lease { id, change, from } => {
            let from = from.map_or(time, |from| from.max(time));
            match decide_lease(tree, *id, *change, from)? {
                LeaseEffect::Change(change) => change,
                LeaseEffect::Revoke(id) => {
                    let changes = revoke(tree, id);
                    return Ok(Decided::Accounts(AccountChanges { changes, secret: None }));
                }
            }
        }
        Command::ExtendLeases { from } => match extend_leases(tree, *from) {
            changes if changes.is_empty() => return Err(Rejection::NothingToDo),
            changes => return Ok(Decided::Accounts(AccountChanges { changes, secret: None })),
        },
        Command::Compact { revision } => compact(tree, *revision)?,
        Command::Alarm { alarm, raised } => decide_alarm(tree, *alarm, *raised)?,
        // It only has an effect as a batch of its own.
        Command::Skip {} => return Err(Rejection::NothingToDo),
        Command::Join(machine) => join(tree, machine)?,
        Command::Leave { name } => leave(tree, name)?,
        _ => later(command),
    };
    Ok(Decided::Change(key, change))
}

/// Decides one change of a restore. Returns `None` if there is nothing to change, for example
/// because the key has expired since the restore was computed.
pub fn decide_step(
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
        _ => later(step),
    };
    decided.ok()
}

/// Accepts a restore only directly after the command that its changes were computed from.
fn steps(restore: &Restore, last: Index) -> Result<Decided<'_>, Rejection> {
    if restore.base != last {
        return Err(Rejection::Overtaken { base: restore.base });
    }
    Ok(Decided::Steps(&restore.changes))
}

fn create(
    tree: &KeyTree,
    key: &KeyPath,
    value: &Arc<str>,
    ttl: Option<Ttl>,
    time: LogTime,
) -> Result<(KeyPath, Change), Rejection> {
    if look_up(tree, key)?.is_some() {
        return Err(Rejection::KeyExists(key.clone()));
    }
    set(tree, key, value, ttl, time)
}

fn set(
    tree: &KeyTree,
    key: &KeyPath,
    value: &Arc<str>,
    ttl: Option<Ttl>,
    time: LogTime,
) -> Result<(KeyPath, Change), Rejection> {
    let prev = match look_up(tree, key)? {
        Some((prev, _)) => Some(prev),
        None => match tree.file_above(key) {
            Some(file) => return Err(Rejection::NotADirectory(file)),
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
) -> Result<(KeyPath, Change), Rejection> {
    let TestAndSet { key, prev_value, value, ttl } = command;
    let (found, _) = look_up(tree, key)?.ok_or(Rejection::KeyNotFound)?;
    if found != *prev_value {
        return Err(Rejection::TestFailed { found, expected: Arc::clone(prev_value) });
    }
    let (value, deadline) = (Arc::clone(value), deadline(*ttl, time));
    Ok((key.clone(), Change::Set { value, prev: Some(found), deadline }))
}

fn delete(tree: &KeyTree, key: &KeyPath) -> Result<(KeyPath, Change), Rejection> {
    let (prev, deadline) = look_up(tree, key)?.ok_or(Rejection::KeyNotFound)?;
    Ok((key.clone(), Change::Delete { prev, deadline }))
}

fn test_and_delete(
    tree: &KeyTree,
    key: &KeyPath,
    expected: &Arc<str>,
) -> Result<(KeyPath, Change), Rejection> {
    let (found, deadline) = look_up(tree, key)?.ok_or(Rejection::KeyNotFound)?;
    if found != *expected {
        return Err(Rejection::TestFailed { found, expected: Arc::clone(expected) });
    }
    Ok((key.clone(), Change::Delete { prev: found, deadline }))
}

fn delete_dir(tree: &KeyTree, key: &KeyPath) -> Result<(KeyPath, Change), Rejection> {
    if is_reserved(key) || key.is_root() {
        return Err(Rejection::Reserved(key.clone()));
    }
    if tree.get(key).is_none() {
        Err(Rejection::KeyNotFound)
    } else if !tree.is_directory(key) {
        Err(Rejection::NotADirectory(key.clone()))
    } else if tree.children(key).next().is_some() {
        Err(Rejection::NotEmpty(key.clone()))
    } else {
        Ok((key.clone(), Change::DeleteDir))
    }
}

/// Returns the deletions of a key and everything below it: each directory after its contents. There
/// are only as many as one restore can undo.
fn delete_tree(tree: &KeyTree, key: &KeyPath) -> Result<Vec<(KeyPath, Change)>, Rejection> {
    if is_reserved(key) || key.is_root() {
        return Err(Rejection::Reserved(key.clone()));
    }
    let top = tree.get(key).ok_or(Rejection::KeyNotFound)?;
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
                waiting.extend(tree.children(&found).take(Restore::MOST_CHANGES));
                (Change::DeleteDir, RestoreChange::DeleteDir(found.clone()))
            }
        };
        bytes += undone.written_size();
        changes.push((found, change));
        if changes.len() + waiting.len() > Restore::MOST_CHANGES || bytes > Restore::MOST_BYTES {
            return Err(Rejection::TreeTooLarge(key.clone()));
        }
    }
    changes.reverse();
    Ok(changes)
}

/// Returns the deletions of the keys of a lease and of the lease itself.
pub(crate) fn revoke(tree: &KeyTree, id: LeaseId) -> Vec<(KeyPath, Change)> {
    let keys = keys_of_lease(tree, id).into_iter().chain([lease_key(id)]);
    let delete = |key: KeyPath| match tree.get(&key) {
        Some(TreeNode::File { value, deadline }) => {
            let change = Change::Delete { prev: Arc::clone(value), deadline: *deadline };
            Some((key, change))
        }
        Some(TreeNode::Directory) | None => None,
    };
    keys.filter_map(delete).collect()
}

/// Returns the outcome of a refresh, which never makes an event.
fn refresh(
    tree: &KeyTree,
    key: &KeyPath,
    expected: Option<&Arc<str>>,
    deadline: LogTime,
    time: LogTime,
) -> Rejection {
    let found = match look_up(tree, key) {
        Ok(Some((found, _))) => found,
        Ok(None) => return Rejection::KeyNotFound,
        Err(rejection) => return rejection,
    };
    if let Some(expected) = expected.filter(|expected| **expected != found) {
        return Rejection::TestFailed { found, expected: Arc::clone(expected) };
    }
    let Position { index, event: number, .. } = tree.position();
    let (index, change) = (index.next(), Change::Refresh { deadline });
    Rejection::Refreshed(Arc::new(Event {
        number,
        index,
        time,
        key: key.clone(),
        change,
        by: None,
    }))
}

fn quota(
    tree: &KeyTree,
    prefix: &KeyPath,
    bytes: Option<NonZeroU64>,
) -> Result<(KeyPath, Change), Rejection> {
    if is_reserved(prefix) {
        return Err(Rejection::Reserved(prefix.clone()));
    }
    let key = quota_key(prefix).ok_or_else(|| Rejection::Reserved(prefix.clone()))?;
    match (bytes, tree.get(&key)) {
        (Some(bytes), _) => Ok(tree.overwriting(key, bytes.to_string())),
        (None, Some(TreeNode::File { value, deadline })) => {
            Ok((key, Change::Delete { prev: Arc::clone(value), deadline: *deadline }))
        }
        (None, Some(TreeNode::Directory) | None) => Err(Rejection::AccountNotFound(key)),
    }
}

fn join(tree: &KeyTree, machine: &Machine) -> Result<(KeyPath, Change), Rejection> {
    let invalid = || Rejection::InvalidMachine(Arc::clone(&machine.name));
    let key = machine_key(&machine.name).ok_or_else(invalid)?;
    if !machines::can_encode(machine) {
        return Err(invalid());
    }
    Ok(tree.overwriting(key, machines::encode(machine)))
}

fn leave(tree: &KeyTree, name: &Arc<str>) -> Result<(KeyPath, Change), Rejection> {
    let key = machine_key(name).ok_or_else(|| Rejection::InvalidMachine(Arc::clone(name)))?;
    match tree.get(&key) {
        Some(TreeNode::File { value, deadline }) => {
            Ok((key, Change::Delete { prev: Arc::clone(value), deadline: *deadline }))
        }
        Some(TreeNode::Directory) | None => Err(Rejection::KeyNotFound),
    }
}

/// Returns the value and the deadline of a file, `None` if it does not exist. Rejects directories
/// and reserved keys.
#[expect(clippy::type_complexity, reason = "a value and its deadline, or nothing, or a reason")]
fn look_up(
    tree: &KeyTree,
    key: &KeyPath,
) -> Result<Option<(Arc<str>, Option<LogTime>)>, Rejection> {
    if is_reserved(key) {
        return Err(Rejection::Reserved(key.clone()));
    }
    match tree.get(key) {
        Some(TreeNode::File { value, deadline }) => Ok(Some((Arc::clone(value), *deadline))),
        Some(TreeNode::Directory) => Err(Rejection::NotAFile(key.clone())),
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
            state.apply(&Batch::new(LogTime(1), vec![set("/p/a"), set("/p/b"), delete]));
            assert_eq!(state.tree().get(&key("/p")).is_none(), is_deleted, "{character:?}");
        }
    }
}

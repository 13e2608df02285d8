//! The key under which a command is listed.

use etcd_log::{Command, KeyPath, Machine, Restore, Stage, StagedRestore, Subject};
use etcd_projections::{Account, lease_key, machine_key, member_key, quota_key};

/// Returns the key that a command is about; `None` if it has none, or several of equal rank.
pub fn key_of_command(command: &Command) -> Option<KeyPath> {
    if let Subject::Key(key) = command.class().subject {
        return Some(key.clone());
    }
    match command.inner() {
        Command::Restore(Restore { key, .. }) => Some(key.clone()),
        Command::Stage(Stage { key, .. }) | Command::RestoreStaged(StagedRestore { key, .. }) => {
            Some(key.clone().unwrap_or_else(KeyPath::root))
        }
        Command::Revert(revert) => revert.changes.first().map(|change| change.key().clone()),
        Command::Sync { .. } | Command::Upgrade { .. } => {
            KeyPath::clean(etcd_projections::CLUSTER_KEY).ok()
        }
        Command::User { name, .. } => Some(Account::User(name.clone()).key()),
        Command::Role { name, .. } => Some(Account::Role(name.clone()).key()),
        Command::Token { id, .. } => Some(Account::Token(*id).key()),
        Command::Auth { .. } => Some(Account::Enabled.key()),
        Command::Quota { prefix, .. } => quota_key(prefix),
        Command::Erase(erase) => KeyPath::from_bytes(erase.range.start()),
        Command::Lease { id, .. } => Some(lease_key(*id)),
        Command::Member { node, .. } => Some(member_key(*node)),
        Command::Join(Machine { name, .. }) | Command::Leave { name } => machine_key(name),
        // The events that follow have its keys.
        _ => None,
    }
}

//! The commands that have precedence on a busy cluster, or on a disk that is nearly full.
//!
//! If an extension of a lease failed, the client would lose its keys, and the locks among them. If a deletion
//! failed, nothing could free a disk that the data has filled.
//!
//! On a leader, these commands are accepted until half of the reserve of its disk is used. If no other machine can
//! lead, leases then stop counting down until there is space, but keys with a TTL still expire.

use etcd_log::{Command, LeaseChange, Txn, TxnStep};
use etcd_storage::directory::disk_space::DiskSpace;

/// Returns whether a command may use half of the reserve.
pub(crate) fn has_precedence(command: &Command) -> bool {
    is_renewal(command) || only_removes(command)
}

/// Returns whether a command extends a lease.
pub fn keeps_alive(command: &Command) -> bool {
    matches!(command.inner(), Command::Lease { change: LeaseChange::KeepAlive, .. })
}

/// Returns whether the disk of a leader has space for a command.
pub fn has_space(disk: &DiskSpace, command: &Command) -> bool {
    !disk.is_low() || (has_precedence(command) && disk.has_half_reserve())
}

/// Returns whether a command extends a lease or the TTL of a key.
pub fn is_renewal(command: &Command) -> bool {
    keeps_alive(command) || matches!(command.inner(), Command::Refresh { .. })
}

/// Returns whether a command is a deletion, a revocation or a compaction.
fn only_removes(command: &Command) -> bool {
    match command.inner() {
        Command::Delete { .. }
        | Command::TestAndDelete { .. }
        | Command::DeleteDir { .. }
        | Command::DeleteTree { .. }
        | Command::Compact { .. }
        | Command::Lease { change: LeaseChange::Revoke, .. } => true,
        Command::Txn(txn) => puts_nothing(txn),
        _ => false,
    }
}

fn puts_nothing(txn: &Txn) -> bool {
    txn.then.iter().chain(&txn.otherwise).all(|step| match step {
        TxnStep::Delete(_) | TxnStep::Read | TxnStep::ReadAt(_) => true,
        TxnStep::Txn(nested) => puts_nothing(nested),
        _ => false,
    })
}

//! Extensions of leases have precedence: an extension must not fail because the cluster is busy or its disk
//! is nearly full. The client would lose its keys, and the locks among them.

use etcd_log::{Command, LeaseChange};

use crate::storage::disk_space::DiskSpace;

/// Returns whether a command extends a lease.
pub(crate) fn keeps_alive(command: &Command) -> bool {
    matches!(command.inner(), Command::Lease { change: LeaseChange::KeepAlive, .. })
}

/// Returns whether the disk has space for a command.
pub(crate) fn has_space(disk: &DiskSpace, command: &Command) -> bool {
    if is_renewal(command) { disk.has_half_reserve() } else { !disk.is_low() }
}

/// Returns whether a command extends a lease or the TTL of a key. A follower forwards it however full its
/// own disk is: on the leader, the time runs on.
pub(crate) fn is_renewal(command: &Command) -> bool {
    keeps_alive(command) || matches!(command.inner(), Command::Refresh { .. })
}

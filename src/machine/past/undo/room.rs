//! Whether the cluster has room for a plan, so that an undo does not ask for consent in vain.
//!
//! These are the checks that the write passes, in their order. They only predict its result: the leader and the log
//! decide, in the state that they have then.

use etcd_cluster::reads_and_writes::WriteError;
use etcd_cluster::reads_and_writes::data_limit::DataLimits;
use etcd_cluster::reads_and_writes::proposer::Room;
use etcd_log::{Command, KeyPath, Restore};
use etcd_projections::State;

use crate::past::error::PastError;

/// Fails as the undo of a directory would, if it is too large for the data limit, the memory of a voter, or a quota.
pub(super) fn check_room(
    state: &State,
    limits: &DataLimits,
    scope: &KeyPath,
    revert: Restore,
    is_staged: bool,
) -> Result<(), PastError> {
    let mut room = Room::new(state, 0, limits.lowest().bytes, usize::MAX);
    if is_staged && !room.can_stage_changes(&revert.changes, state.staged().bytes(scope)) {
        return Err(PastError::NoRoomToStage);
    }
    if is_staged && revert.changes.len() > limits.max_changes(state) {
        return Err(WriteError::TooManyDeletions.into());
    }

    let within_quotas = state.quotas().permit_revert(state.tree(), revert.changes.iter());
    let command = Command::Restore(revert);
    if !is_staged {
        limits.admit(&command)?;
    }
    if !room.take(&command) {
        return Err(WriteError::DataLimit.into());
    }
    within_quotas.map_err(PastError::Refused)
}

//! Writes the changes of a large undo into the log, in parts that delay no other write for long.

use etcd_base::memory::Hold;
use etcd_cluster::reads_and_writes::{Unavailable, WriteError, authored};
use etcd_log::{
    Command, Index, KeyPath, Restore, RestoreChange, RevertGuard, Stage, StagedRestore, UserName,
};

use super::UndoTarget;
use super::selection::KEY_BYTES;
use crate::past::deadline::Deadline;
use crate::past::error::PastError;

/// The size at which a part is complete.
const PART_BYTES: usize = 1 << 20;

/// Stages the changes of an undo of a directory. Returns the command that makes them.
pub(super) async fn stage(
    target: &impl UndoTarget,
    (scope, revert): (&KeyPath, Restore),
    guard: RevertGuard,
    by: Option<&UserName>,
    (deadline, hold): (Deadline, &Hold),
) -> Result<StagedRestore, PastError> {
    let key = Some(scope.clone()).filter(|scope| !scope.is_top());
    let (mut changes, mut last) = (revert.changes.into_iter(), None::<Index>);
    while changes.len() > 0 {
        let part = Stage { key: key.clone(), after: last, changes: next_part(&mut changes).into() };
        let value = |change: &RestoreChange| change.sets().map_or(0, |(value, _)| value.len());
        let bytes =
            part.changes.iter().map(|it| KEY_BYTES + it.key().as_bytes().len() + value(it)).sum();
        let command = authored(by.cloned(), Command::Stage(part));
        let commit = match target.propose(command, deadline.left()).await {
            // Whatever became of this part, no key has changed.
            Err(WriteError::Unknown) => return Err(Unavailable::Late.into()),
            Err(WriteError::DataLimit) => return Err(PastError::NoRoomToStage),
            written => written?.commit,
        };
        // The state has them now.
        hold.release(bytes);
        match &commit.result {
            Ok(_) => last = Some(commit.position.index),
            Err(refusal) => return Err(PastError::Refused(refusal.clone())),
        }
    }
    let after = last.unwrap_or_default();
    Ok(StagedRestore { key, at: revert.at, base: revert.base, after, guard: Some(guard), lag: 0 })
}

fn next_part(changes: &mut impl Iterator<Item = RestoreChange>) -> Vec<RestoreChange> {
    let (mut part, mut bytes) = (Vec::new(), 0);
    for change in changes {
        bytes += change.written_size();
        part.push(change);
        if bytes >= PART_BYTES {
            break;
        }
    }
    part
}

//! Writes the changes of a large restore into the log, in parts that delay no other write for long.

use etcd_log::{Command, Index, KeyPath, Restore, RestoreChange, Stage, StagedRestore, UserName};

use super::deadline::Deadline;
use super::error::PastError;
use super::restore::RestoreTarget;
use crate::replica::{Unavailable, WriteError, authored};

/// The size at which a part is complete.
const PART_BYTES: usize = 1 << 20;

/// Stages the changes of a restore of a directory. Returns the command that makes them.
pub(super) async fn stage(
    target: &impl RestoreTarget,
    (scope, restore): (&KeyPath, Restore),
    by: Option<&UserName>,
    deadline: Deadline,
) -> Result<StagedRestore, PastError> {
    let key = Some(scope.clone()).filter(|scope| !scope.is_top());
    let (mut changes, mut last) = (restore.changes.into_iter(), None::<Index>);
    while changes.len() > 0 {
        let part = Stage { key: key.clone(), after: last, changes: next_part(&mut changes).into() };
        let command = authored(by.cloned(), Command::Stage(part));
        let commit = match target.propose(command, deadline.left()).await {
            // Whatever became of this part, no key has changed.
            Err(WriteError::Unknown) => return Err(Unavailable::Late.into()),
            written => written?.commit,
        };
        match &commit.result {
            Ok(_) => last = Some(commit.position.index),
            Err(refusal) => return Err(PastError::Refused(refusal.clone())),
        }
    }
    let after = last.unwrap_or_default();
    Ok(StagedRestore { key, at: restore.at, base: restore.base, after, guard: None, lag: 0 })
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

//! Confirmation: events that follow from a checkpoint are stored only once they are known to be
//! right.
//!
//! ```text
//! checkpoint ─▶ replay ─▶ matches the next check in the log, or this machine's state ─▶ stored
//!                   └─▶ differs: the checkpoint is wrong, and an older one is used
//! ```
//!
//! The hash of a checkpoint only proves that the file is as it was written. The state in it may
//! have been wrong, and then the events that depend on the lost part are wrong, too. Each part of
//! the log is therefore replayed twice, first up to a check.

use std::ops::Range;

use etcd_base::util::pacer::Pacer;
use etcd_cluster::publishing::replay::{Replay, ReplayError, SecondState};
use etcd_log::{Digest, RaftIndex};
use etcd_projections::Position;
use etcd_projections::ReplayError::Diverged;

use super::refiller::Refiller;

/// The number of commands to confirm at a time, if there are enough checks.
const PART_COMMANDS: u64 = 20_000;

/// The result of confirming a state.
pub(super) enum Confirmed {
    /// The state leads to the right events up to this entry.
    Upto(RaftIndex),
    /// No event up to here is missing. Continue with this state and entry.
    Passed(Box<SecondState>, RaftIndex),
    /// The state is wrong.
    Wrong,
    /// Not known: the log ends early because a checkpoint is being received, or the machine shuts
    /// down.
    Unknown,
}

impl Refiller {
    /// Finds out how far the events that follow from a state are right. Events up to `stored` are
    /// not missing. `digest` is that of this machine's state at the end of the range.
    pub(super) async fn confirm(
        &self,
        state: SecondState,
        range: Range<RaftIndex>,
        digest: Digest,
        stored: Position,
        pacer: &mut Pacer,
    ) -> Result<Confirmed, ReplayError> {
        let Range { start, end } = range;
        let first = state.state().position().index;
        let (mut replay, mut next) = (Replay::new(state, self.upkeep.log.read(range)), start);
        let mut confirmed = None;
        while self.pause(pacer).await {
            let checked = replay.state().checked();
            let step = match replay.next().await {
                Ok(Some(step)) => step,
                Ok(None) if next < end => break,
                Ok(None) if replay.state().digest() == digest => return Ok(Confirmed::Upto(end)),
                Ok(None) | Err(ReplayError::Check(Diverged { .. })) => {
                    return Ok(confirmed.map_or(Confirmed::Wrong, Confirmed::Upto));
                }
                // What precedes an unreadable entry is right nevertheless.
                Err(error) => return confirmed.map(Confirmed::Upto).ok_or(error),
            };
            let entry = step.entry.id.index;
            next = entry.next();
            let check = step.entry.batch().and_then(|batch| batch.check);
            // A check does not apply to an entry whose state is no longer known.
            let check = check.filter(|_| replay.state().checked() > checked);
            let upto = check.map(|check| check.entry.map_or(entry, RaftIndex::next));
            let Some(upto) = upto.filter(|upto| *upto > start) else { continue };
            let position = replay.state().position();
            if position <= stored {
                return Ok(Confirmed::Passed(Box::new(replay.into_state()), next));
            }
            confirmed = Some(upto);
            if position.index.0 - first.0 >= PART_COMMANDS {
                return Ok(Confirmed::Upto(upto));
            }
        }
        Ok(Confirmed::Unknown)
    }
}

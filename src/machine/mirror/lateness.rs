//! The times at which the mirror does not know the keys of its source.
//!
//! A change has the time of its arrival. That is close to its real time only while the mirror keeps up. Otherwise a
//! *late* gap begins, also during an outage, and reads by time are refused in it.

use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_log::{GapCause, LogTime, MirrorStep, Revision};
use etcd_projections::{KeyTree, Mirror, State, is_reserved};

use super::Recorder;
use super::halt::Halt;
use super::progress::elapsed;

/// From this lag on, the time of a change is not that of its command. It counts again below half of it.
const LATE: Duration = Duration::from_secs(5);

impl Recorder {
    /// Returns the last time at which the mirror had all changes.
    pub(super) fn current_at(&self) -> LogTime {
        let reached = self.reached();
        lock(&self.0.tracker).current_at(reached)
    }

    /// Returns whether the changes that arrive now have just been made.
    pub(super) fn keeps_up(&self) -> bool {
        self.lag() < LATE / 2
    }

    /// Begins a late gap, if changes that arrive after a pause may be late.
    pub(super) async fn mark_if_late_in(&self, pause: Duration) -> Result<(), Halt> {
        if self.lag() + pause > LATE { self.mark_late().await } else { Ok(()) }
    }

    /// Begins a late gap, unless there is a gap already.
    pub(super) async fn mark_late(&self) -> Result<(), Halt> {
        // Before its first connection, and on a machine that does not lead, only the log tells.
        let since = Some(self.current_at()).filter(|at| *at > LogTime(0));
        let since = since.unwrap_or_else(|| current_by_log(&self.published.now().state));
        let Some(step) = self.read(|tree| late_gap(tree, || since)) else { return Ok(()) };
        self.propose(step).await
    }

    fn lag(&self) -> Duration {
        elapsed(self.current_at(), self.now())
    }
}

/// Returns the step that marks the time since the log has last shown the mirror to be current, if that is needed.
pub(crate) fn mark_of_absence(state: &State) -> Option<MirrorStep> {
    late_gap(state.tree(), || current_by_log(state))
}

fn late_gap(tree: &KeyTree, since: impl FnOnce() -> LogTime) -> Option<MirrorStep> {
    let is_unmarked =
        |it: &Mirror| it.is_complete() && it.open_gap().is_none() && it.diverged.is_none();
    tree.mirror()
        .is_some_and(is_unmarked)
        .then(|| new_gap(GapCause::Late, tree.revision(), since()).1)
}

/// Returns the id of a new gap, and the step that begins it.
pub(super) fn new_gap(cause: GapCause, after: Revision, since: LogTime) -> (u64, MirrorStep) {
    let id = getrandom::u64().expect("the operating system gives random numbers");
    (id, MirrorStep::OpenGap { id, cause, after, since })
}

/// Returns the last time at which the log shows the mirror to have been current.
pub(super) fn current_by_log(state: &State) -> LogTime {
    let Some(mirror) = state.tree().mirror() else { return LogTime(0) };
    if let Some(gap) = mirror.open_gap() {
        return gap.since;
    }
    let last_change = state.ring().events().filter(|event| !is_reserved(&event.key)).last();
    let last_gap = mirror.gaps.last().and_then(|gap| gap.end).map(|end| end.position.time);
    last_change.map(|event| event.time).max(last_gap).unwrap_or_default().max(mirror.current_at)
}

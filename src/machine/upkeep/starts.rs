//! The states from which the log can be replayed: its start, and the checkpoints that do not contradict it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_cluster::publishing::replay::{ReplayError, SecondState};
use etcd_log::{EventNumber, Index, LogId, RaftIndex};
use etcd_projections::{Position, State};
use etcd_storage::checkpoint::{self, CheckpointFile};
use tokio::time::Instant;

use super::handle::Upkeep;
use super::kept_states::KeptState;

/// How long a wrong checkpoint is ignored. Then it is tried again, as the state of this machine may
/// have been wrong instead.
const IGNORED: Duration = Duration::from_mins(10);

/// The state from which a replay starts.
pub(crate) struct ReplayStart {
    /// The last entry of its checkpoint; `None` for the start of the log.
    pub applied: Option<LogId>,
    pub state: SecondState,
}

impl ReplayStart {
    pub(crate) fn position(&self) -> Position {
        self.state.state().position()
    }
}

/// The checkpoints that contradict the log, by their last entries.
#[derive(Debug, Default)]
pub(super) struct WrongCheckpoints(Mutex<BTreeMap<RaftIndex, Instant>>);

impl WrongCheckpoints {
    /// Notes that a checkpoint contradicts the log.
    pub(super) fn add(&self, last: LogId) {
        let entry = last.index;
        tracing::warn!(
            "ignoring the checkpoint at entry {entry}: replaying the log gives another state"
        );
        lock(&self.0).insert(entry, Instant::now());
    }

    /// Returns the last entries of the wrong checkpoints.
    pub(super) fn entries(&self) -> BTreeSet<RaftIndex> {
        let mut found = lock(&self.0);
        found.retain(|_, since| since.elapsed() < IGNORED);
        found.keys().copied().collect()
    }
}

impl Upkeep {
    /// Returns the last command and the last event before the oldest that is kept.
    pub(crate) fn before_oldest(&self) -> (Index, EventNumber) {
        let first = self.log.first();
        if first == RaftIndex(0) {
            return (Index(0), EventNumber(0));
        }
        if let Some(states) = &self.kept_states {
            let oldest = states.oldest().state.position();
            return (oldest.index, oldest.event);
        }
        let (files, wrong) =
            (self.checkpoints.list().unwrap_or_default(), self.wrong_checkpoints.entries());
        let is_valid = |file: &CheckpointFile| !wrong.contains(&file.raft_index);
        let oldest =
            files.iter().find(|file| checkpoint::leads_into(file, first) && is_valid(file));
        let now = self.published.position();
        oldest.map_or((now.index, now.event), |file| (file.index, file.event))
    }

    /// Returns a filter for the checkpoints from which the log can be replayed.
    pub(super) fn usable_checkpoints(&self) -> impl Fn(&CheckpointFile) -> bool + use<> {
        let (wrong, first) = (self.wrong_checkpoints.entries(), self.log.first());
        let applied = self.published.applied().map(|id| id.index);
        move |file| {
            let is_usable = Some(file.raft_index) <= applied && !wrong.contains(&file.raft_index);
            is_usable && checkpoint::leads_into(file, first)
        }
    }

    /// Returns the state of the newest usable checkpoint that is not after a position. Blocks.
    pub(crate) fn start_before(
        &self,
        position: Position,
    ) -> Result<Option<ReplayStart>, ReplayError> {
        if let Some(states) = &self.kept_states {
            return Ok(states.at_or_before(position).map(|kept| self.start_from(kept)));
        }
        let numbers = (position.index, position.event);
        // The name of a checkpoint has no time, so one with the same numbers may be after a tick.
        match self.newest_start(|file| (file.index, file.event) <= numbers)? {
            Some(start) if start.position() > position => drop(start),
            found => return Ok(found),
        }
        self.newest_start(|file| (file.index, file.event) < numbers)
    }

    pub(super) fn newest_start(
        &self,
        fits: impl Fn(&CheckpointFile) -> bool,
    ) -> Result<Option<ReplayStart>, ReplayError> {
        let is_usable = self.usable_checkpoints();
        let newest = self.checkpoints.newest_as(
            |file| is_usable(file) && fits(file),
            |contents| {
                SecondState::restore(contents, self.checkpoints.value_file(), &self.published)
            },
        );
        let Ok(Some(newest)) = newest else { return Ok(None) };
        Ok(Some(ReplayStart { applied: newest.applied, state: newest.state? }))
    }

    /// Returns the state before the first entry.
    pub(crate) fn start_of_log(&self) -> ReplayStart {
        if let Some(states) = &self.kept_states {
            return self.start_from(states.oldest().clone());
        }
        let state = SecondState::new(self.checkpoints.value_file(), self.published.clone());
        ReplayStart { applied: None, state }
    }

    /// Lets the next replays of a served replay start from a state, if they are near it.
    pub(crate) fn keep_recent(&self, state: &State, applied: LogId) {
        if let Some(states) = &self.kept_states {
            states.keep_recent(state, applied);
        }
    }

    fn start_from(&self, KeptState { applied, state, .. }: KeptState) -> ReplayStart {
        ReplayStart { applied, state: SecondState::whole(state, self.published.clone()) }
    }
}

/// Returns the entry after the last one applied.
pub(crate) fn next_entry(applied: Option<LogId>) -> RaftIndex {
    applied.map_or(RaftIndex(0), |id| id.index.next())
}

//! The states in memory from which a served replay replays, as a machine does from its checkpoints.
//!
//! A copy of a state shares all that has not changed since, and at worst takes as much memory as the state. So once
//! they could exceed their memory, every other one is dropped, and later ones are twice as far apart.
//!
//! One further state is kept shortly before the point that was looked at last, since the next look is usually near it.

use std::sync::Mutex;

use etcd_base::memory::Memory;
use etcd_base::util::lock::lock;
use etcd_log::{Batch, LogId};
use etcd_projections::{Position, State};

/// The least distance between two states, in commands and in KiB. Replaying that takes a few milliseconds.
const MIN_DISTANCE: usize = 2048;

/// The maximum number of states.
const MAX_STATES: usize = 256;

/// The most memory for them, however much the computer has.
const MAX_BYTES: u64 = 1 << 30;

/// States of one log, oldest first. The first one is that before the log, and always stays.
#[derive(Debug)]
pub(crate) struct KeptStates {
    states: Vec<KeptState>,
    recent: Mutex<Option<KeptState>>,
    distance: usize,
    /// The distance from the last one.
    passed: usize,
    memory: Memory,
}

#[derive(Clone, Debug)]
pub(super) struct KeptState {
    /// The last entry that it contains.
    pub(super) applied: Option<LogId>,
    pub(super) state: State,
    /// The most memory that it can take.
    bytes: u64,
}

impl KeptState {
    fn of(state: &State, applied: Option<LogId>) -> Self {
        let bytes = state.footprint() + state.ring().size() as u64;
        Self { applied, state: state.clone(), bytes }
    }
}

impl KeptStates {
    /// Begins with the state before the log.
    pub(crate) fn new(first: &State, applied: Option<LogId>, memory: Memory) -> Self {
        let states = vec![KeptState::of(first, applied)];
        Self { states, recent: Mutex::default(), distance: MIN_DISTANCE, passed: 0, memory }
    }

    /// Notes the state after a batch, and keeps it if one is due.
    pub(crate) fn note(&mut self, batch: &Batch, state: &State, applied: Option<LogId>) {
        self.passed += batch.commands.len().max(1) + (batch.size() >> 10);
        if self.passed < self.distance {
            return;
        }
        self.states.push(KeptState::of(state, applied));
        self.passed = 0;
        while self.states.len() > 1 && self.takes_too_much() {
            self.states = std::mem::take(&mut self.states).into_iter().step_by(2).collect();
            self.distance = self.distance.saturating_mul(2);
        }
    }

    /// Keeps a state in place of the last one that was kept this way.
    pub(super) fn keep_recent(&self, state: &State, applied: LogId) {
        let replaced = lock(&self.recent).replace(KeptState::of(state, Some(applied)));
        // Outside the lock, since that may take long.
        drop(replaced);
    }

    pub(super) fn oldest(&self) -> &KeptState {
        &self.states[0]
    }

    /// Returns the newest state that is not after a position.
    pub(super) fn at_or_before(&self, position: Position) -> Option<KeptState> {
        let recent = lock(&self.recent);
        let earlier =
            self.states.iter().chain(&*recent).filter(|it| it.state.position() <= position);
        earlier.max_by_key(|kept| kept.applied).cloned()
    }

    fn takes_too_much(&self) -> bool {
        let bytes: u64 = self.states.iter().map(|kept| kept.bytes).sum();
        self.states.len() > MAX_STATES || bytes > MAX_BYTES.min(self.memory.plan().total() / 4)
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{Command, Index, KeyPath, LogTime};

    use super::*;

    /// Returns the indexes of the states that are kept of 20,480 sets of distinct keys.
    fn kept_with(memory_bytes: u64) -> Vec<Index> {
        let mut state = State::new(1);
        let mut kept = KeptStates::new(&state, None, Memory::of(memory_bytes));
        for number in 0..20_480 {
            let key = KeyPath::clean(&format!("/{number}")).unwrap();
            let set = Command::Set { key, value: "x".repeat(800).into(), ttl: None };
            let batch = Batch::new(LogTime(1), vec![set]);
            state.commit(&batch);
            kept.note(&batch, &state, None);
        }
        let bytes: u64 = kept.states.iter().map(|kept| kept.bytes).sum();
        assert!(bytes <= memory_bytes / 4, "{bytes}");
        kept.states.iter().map(|kept| kept.state.position().index).collect()
    }

    #[test]
    fn less_memory_keeps_fewer_states_and_always_the_first() {
        let [many, few] = [16 << 30, 256 << 20].map(kept_with);
        assert!(many.len() > 10 && (2..many.len()).contains(&few.len()), "{many:?}, {few:?}");
        assert_eq!([many[0], few[0]], [Index(0); 2]);
    }
}

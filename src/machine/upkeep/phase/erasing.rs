//! The stages of erasing. One *pass* over the files carries out all pending erasures.
//!
//! ```text
//! idle ─▶ postponed ─▶ due ─▶ begin ─▶ redact ─▶ wipe ─▶ awaiting the refill ─▶ clean events ─▶ idle
//!                       ▲       └─────────┴────────┴───────────────────────────────┴─▶ failed
//!                       └──────────────────────── after a pause ───────────────────────────┘
//! ```
//!
//! A pass writes several checkpoints, however little it erases. So a large store postpones it while only
//! retention by prefix has erased, until something needs clean files. Meanwhile a mask hides the values.
//!
//! Not here: what a due pass waits for (`rules.rs`).

use std::time::Duration;

use etcd_log::Index;
use etcd_storage::erasure_pass::LogFiles;
use tokio::time::Instant;

use super::messages::{Effect, EraseStep, Facts, Job, Notice, Recorded};

/// The first pause after a failure. It doubles with each further one.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// The longest pause after a failure.
const MAX_PAUSE: Duration = Duration::from_mins(10);

/// A pass is postponed by a minute for each mebibyte of data, from this many on.
const MIN_POSTPONED_MEBIBYTES: u64 = 16;

/// The longest time for which a pass is postponed.
const MAX_POSTPONEMENT: Duration = Duration::from_hours(6);

/// The time within which a stream of commits that is current has passed an erasure.
const STREAM_LAG: Duration = Duration::from_secs(10);

/// The state of erasing. Readers get a copy.
#[derive(Clone, Debug)]
pub(crate) struct Erasing {
    pub(super) stage: Stage,
    pub recorded: Recorded,
    /// Why the last pass has failed. It stays until one succeeds.
    pub failure: Option<String>,
    /// The newest postponed erasure that all current streams have passed.
    pub(crate) passed_by_streams: Index,
    /// The pause after the next failure.
    pause: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Idle,
    Postponed {
        due: Instant,
        /// An erasure that was the newest at `seen_at`.
        seen: Index,
        seen_at: Instant,
    },
    /// The pass begins as soon as the other work allows it.
    Due,
    Running(EraseStep),
    /// The log is clean, and the event store is next.
    AwaitingRefill,
    Failed {
        at: Instant,
        pause: Duration,
        circumstances: Circumstances,
    },
}

/// What a failure may depend on. Once that changes, the next pass may fare better, or is needed sooner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Circumstances {
    damaged_file: Option<String>,
    is_disk_full: bool,
    urgent_erasure: Index,
}

impl Circumstances {
    fn of(facts: &Facts) -> Self {
        Self {
            damaged_file: facts.damaged_file.clone(),
            is_disk_full: facts.is_disk_full,
            urgent_erasure: facts.urgent_erasure,
        }
    }
}

impl Erasing {
    pub(super) fn new(recorded: Recorded) -> Self {
        Self {
            stage: Stage::Idle,
            recorded,
            failure: None,
            passed_by_streams: Index(0),
            pause: MIN_PAUSE,
        }
    }

    /// Returns when the pass is due, while it is postponed.
    pub(crate) fn postponed_until(&self) -> Option<Instant> {
        match self.stage {
            Stage::Postponed { due, .. } => Some(due),
            _ => None,
        }
    }

    /// Returns whether missing entries may be fetched. While an erasure is pending, they may be redacted already,
    /// so the log must be marked first.
    pub(crate) fn may_fetch_entries(&self, last_erasure: Index) -> bool {
        self.recorded.files == LogFiles::Mixed || last_erasure <= self.recorded.done
    }

    /// Returns whether a pass has the log and the checkpoints to itself.
    pub(super) fn is_in_pass(&self) -> bool {
        use EraseStep::{Begin, CleanEvents, Redact, Wipe};
        matches!(
            self.stage,
            Stage::Running(Begin | Redact | Wipe | CleanEvents) | Stage::AwaitingRefill
        )
    }

    /// Returns whether a pass has the event store to itself, or waits for that.
    pub(super) fn needs_event_store(&self) -> bool {
        self.stage == Stage::AwaitingRefill || self.is_cleaning_events()
    }

    pub(super) fn is_cleaning_events(&self) -> bool {
        self.stage == Stage::Running(EraseStep::CleanEvents)
    }

    /// Makes a pass due if it is time for one.
    pub(super) fn check_due(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        match &self.stage {
            Stage::Idle if facts.last_erasure > self.recorded.done => self.schedule(facts, effects),
            &Stage::Postponed { due, seen, seen_at } => {
                if facts.now >= due || !self.can_wait(facts) {
                    self.stage = Stage::Due;
                } else if facts.now >= seen_at + STREAM_LAG {
                    self.passed_by_streams = seen;
                    self.stage =
                        Stage::Postponed { due, seen: facts.last_erasure, seen_at: facts.now };
                }
            }
            Stage::Failed { at, pause, circumstances } => {
                // Missing entries are not fetched before the log is marked.
                let has_changed = facts.lacks_entries || *circumstances != Circumstances::of(facts);
                let pause = if has_changed { MIN_PAUSE } else { *pause };
                if facts.now >= *at + pause {
                    self.stage = Stage::Due;
                }
            }
            _ => {}
        }
    }

    pub(super) fn run(&mut self, step: EraseStep, effects: &mut Vec<Effect>) {
        self.stage = Stage::Running(step);
        effects.push(Effect::Start(Job::Erase(step)));
    }

    pub(super) fn step_ended(
        &mut self,
        recorded: Recorded,
        failure: Option<String>,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) {
        let Stage::Running(step) = self.stage else { panic!("no step runs: {self:?}") };
        assert!(recorded.done >= self.recorded.done, "{recorded:?} after {self:?}");
        self.recorded = recorded;

        if let Some(why) = failure {
            // A checkpoint from the leader has replaced the log under the pass.
            if facts.lacks_entries && step != EraseStep::MarkMixed {
                self.stage = Stage::Due;
            } else {
                self.fail(why, facts, effects);
            }
            return;
        }
        match step {
            EraseStep::MarkMixed => self.stage = Stage::Due,
            EraseStep::Begin => self.run(EraseStep::Redact, effects),
            EraseStep::Redact => self.run(EraseStep::Wipe, effects),
            EraseStep::Wipe => self.stage = Stage::AwaitingRefill,
            EraseStep::CleanEvents => {
                self.stage = Stage::Idle;
                self.failure = None;
                self.pause = MIN_PAUSE;
                effects.push(Effect::Log(Notice::ErasureDone(recorded.done)));
            }
        }
    }

    pub(super) fn fail(&mut self, why: String, facts: &Facts, effects: &mut Vec<Effect>) {
        let circumstances = Circumstances::of(facts);
        self.stage = Stage::Failed { at: facts.now, pause: self.pause, circumstances };
        self.pause = (self.pause * 2).min(MAX_PAUSE);
        self.failure = Some(why.clone());
        effects.push(Effect::Log(Notice::ErasureFailed(why)));
    }

    /// Makes the pass for a new erasure due, or postpones it.
    fn schedule(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        let mebibytes = facts.footprint >> 20;
        if mebibytes < MIN_POSTPONED_MEBIBYTES || !self.can_wait(facts) {
            self.stage = Stage::Due;
            return;
        }

        let delay = Duration::from_mins(mebibytes).min(MAX_POSTPONEMENT);
        let due = facts.now + delay;
        self.stage = Stage::Postponed { due, seen: facts.last_erasure, seen_at: facts.now };
        effects.push(Effect::Log(Notice::ErasurePostponed(delay)));
    }

    fn can_wait(&self, facts: &Facts) -> bool {
        facts.urgent_erasure <= self.recorded.done && !facts.lacks_entries
    }
}

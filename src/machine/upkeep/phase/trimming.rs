//! When the files are trimmed: at each tick, after each checkpoint, and near the limit also after writes.
//!
//! ```text
//! idle ─▶ deleting ─▶ preparing the next step ─▶ idle
//! ```

use super::messages::{Effect, Facts, Job};

/// The state of trimming.
#[derive(Debug)]
pub(super) struct Trimming {
    stage: Stage,
    /// Whether something has changed since the last plan began.
    is_due: bool,
    /// Whether [`Job::AwaitWrite`] runs.
    awaits_write: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Idle,
    Deleting,
    Preparing,
}

impl Trimming {
    /// The first plan is due at once, since the status comes from it.
    pub(super) fn new() -> Self {
        Self { stage: Stage::Idle, is_due: true, awaits_write: false }
    }

    pub(super) fn request(&mut self) {
        self.is_due = true;
    }

    /// Verifying a large checkpoint takes longer than a tick, and must not take the whole disk.
    pub(super) fn request_unless_running(&mut self) {
        if self.stage == Stage::Idle {
            self.request();
        }
    }

    pub(super) fn trimmed(&mut self, effects: &mut Vec<Effect>) {
        assert_eq!(self.stage, Stage::Deleting);
        self.stage = Stage::Preparing;
        effects.push(Effect::Start(Job::PrepareTrim));
    }

    pub(super) fn prepared(&mut self) {
        assert_eq!(self.stage, Stage::Preparing);
        self.stage = Stage::Idle;
    }

    pub(super) fn written(&mut self) {
        self.awaits_write = false;
        self.request();
    }

    pub(super) fn start_due(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        if self.stage != Stage::Idle {
            return;
        }
        if self.is_due {
            self.is_due = false;
            self.stage = Stage::Deleting;
            effects.push(Effect::Start(Job::Trim));
        } else if facts.is_near_limit && !self.awaits_write {
            self.awaits_write = true;
            effects.push(Effect::Start(Job::AwaitWrite));
        }
    }
}

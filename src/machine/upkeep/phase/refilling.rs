//! When missing events are restored: part after part, while they all fit or a request waits for some.

use super::messages::{Effect, Facts, Job};

/// The state of refilling.
#[derive(Debug, Default)]
pub(super) struct Refilling {
    is_running: bool,
    /// Whether there may be a part to work on.
    is_due: bool,
    /// Whether the disk had no space for events at the last attempt.
    lacked_space: bool,
}

impl Refilling {
    pub(super) fn is_running(&self) -> bool {
        self.is_running
    }

    pub(super) fn request(&mut self) {
        self.is_due = true;
    }

    pub(super) fn ended(&mut self, has_worked: bool) {
        assert!(self.is_running);
        self.is_running = false;
        if has_worked {
            self.request();
        }
    }

    pub(super) fn start_due(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        // Events that do not all fit would be deleted again to make room.
        let is_wanted = facts.are_events_awaited || facts.do_all_events_fit;
        if self.is_running || !self.is_due || !is_wanted {
            return;
        }

        if self.lacked_space && facts.can_store_events {
            effects.push(Effect::RetryRefill);
        }
        self.lacked_space = !facts.can_store_events;
        self.is_due = false;
        self.is_running = true;
        effects.push(Effect::Start(Job::Refill));
    }
}

//! The rules between the four kinds of work: trimming, erasing, fetching and refilling.
//!
//! | when | then | or else |
//! |---|---|---|
//! | always | trimming runs | nothing would free a full disk |
//! | an erasure is due, and entries are missing | the log is marked as mixed; then they are fetched; then the pass begins | a backup could copy originals after redacted entries |
//! | an erasure is due, and the disk is full | it fails, says so, and tries again once there is space | its checkpoints would take the reserve of the log |
//! | an erasure is due during a transfer, and there is space | the download is stopped, unless it is a repair; the pass begins once the transfer has ended | erased values would return, or a slow link would delay the erasure |
//! | a pass runs | no transfer begins | the part would be redacted less, or further, than its neighbours |
//! | a pass has stopped halfway | only a repair is transferred | the same; but the pass cannot get past a damaged file |
//! | a pass is ready for the event store | the running refill ends first, and no other begins | a replay may have read values before they were erased |
//! | the disk is full | the plan fetches nothing. After a minute it may give up missing entries, even while an erasure fails | nothing is sealed while entries are missing, so no space would be freed |
//!
//! The log is [*mixed*](LogFiles::Mixed) while original entries may follow redacted ones.
//!
//! So if an erasure, a fetch and a full disk meet, trimming makes room first, missing entries come next, then the
//! erasure, and older history last.

use etcd_storage::erasure_pass::LogFiles;

use super::erasing::{self, Erasing};
use super::fetching::Fetching;
use super::messages::{Effect, EraseStep, Event, Facts, Recorded, Transfer};
use super::refilling::Refilling;
use super::trimming::Trimming;
use crate::upkeep::plan::Fetch;

/// What each kind of work is doing.
#[derive(Debug)]
pub(crate) struct Phase {
    trimming: Trimming,
    pub(crate) erasing: Erasing,
    fetching: Fetching,
    refilling: Refilling,
}

impl Phase {
    /// Returns the phase of a machine that starts with these files.
    pub(crate) fn new(recorded: Recorded) -> Self {
        Self {
            trimming: Trimming::new(),
            erasing: Erasing::new(recorded),
            fetching: Fetching::default(),
            refilling: Refilling::default(),
        }
    }

    /// Returns whether history before the base is on its way.
    pub(crate) fn expects_older_history(&self) -> bool {
        self.fetching.expects_older
    }

    /// Moves to the next phase, and returns what has to be done for it.
    pub(crate) fn next(&mut self, event: Event, facts: &Facts) -> Vec<Effect> {
        let mut effects = Vec::new();
        let is_tick = matches!(event, Event::Tick);
        self.note(event, facts, &mut effects);

        // The order is the priority: a pass that begins here keeps a transfer waiting.
        self.trimming.start_due(facts, &mut effects);
        self.start_erase_step(facts, &mut effects);
        if is_tick {
            self.start_fetch(facts, &mut effects);
        }
        self.start_transfer(facts, &mut effects);
        if !self.erasing.needs_event_store() {
            self.refilling.start_due(facts, &mut effects);
        }

        assert!(!(self.erasing.is_in_pass() && self.fetching.is_transferring()), "{self:?}");
        assert!(!(self.erasing.is_cleaning_events() && self.refilling.is_running()), "{self:?}");
        effects
    }

    /// Passes an event to the kinds of work that it concerns.
    fn note(&mut self, event: Event, facts: &Facts, effects: &mut Vec<Effect>) {
        match event {
            Event::Tick => {
                self.trimming.request_unless_running();
                self.refilling.request();
            }
            Event::ErasureChanged => {}
            Event::CheckpointAdded => self.trimming.request(),
            Event::EventsAwaited => self.refilling.request(),
            Event::Trimmed => self.trimming.trimmed(effects),
            Event::TrimPrepared => self.trimming.prepared(),
            Event::Written => self.trimming.written(),
            Event::Erased { recorded, failure } => {
                self.note_erase_step(recorded, failure, facts, effects);
            }
            Event::MissingAttempted(attempt) => {
                self.fetching.missing_attempted(attempt, facts, effects);
            }
            Event::Offered(offers) => self.fetching.offered(offers, facts, effects),
            Event::FetchPlanned(next) => self.fetching.planned(next, facts, effects),
            Event::Transferred(result) => {
                if result.is_ok() {
                    effects.push(Effect::RetryRefill);
                }
                self.fetching.transferred(result, facts, effects);
            }
            Event::Refilled { has_worked } => {
                self.refilling.ended(has_worked);
                // The directory has grown without any write.
                if has_worked && facts.is_near_limit {
                    self.trimming.request();
                }
            }
        }
    }

    fn note_erase_step(
        &mut self,
        recorded: Recorded,
        failure: Option<String>,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) {
        // No replay gets across a mixed log.
        if self.erasing.recorded.files == LogFiles::Mixed && recorded.files != LogFiles::Mixed {
            effects.push(Effect::RetryRefill);
        }
        // It may have deleted checkpoints, which the status still names.
        if self.erasing.stage == erasing::Stage::Running(EraseStep::Redact) {
            self.trimming.request();
        }
        self.erasing.step_ended(recorded, failure, facts, effects);
    }

    fn start_erase_step(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        self.erasing.check_due(facts, effects);
        match self.erasing.stage {
            erasing::Stage::Due => self.begin_pass(facts, effects),
            erasing::Stage::AwaitingRefill if !self.refilling.is_running() => {
                self.erasing.run(EraseStep::CleanEvents, effects);
            }
            _ => {}
        }
    }

    /// Begins a pass that is due, or works towards that.
    fn begin_pass(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        if facts.lacks_entries {
            if self.erasing.recorded.files != LogFiles::Mixed {
                self.erasing.run(EraseStep::MarkMixed, effects);
            }
        } else if facts.is_disk_full {
            self.erasing.fail("still waiting for disk space".to_owned(), facts, effects);
        } else if self.fetching.is_transferring() {
            self.fetching.stop_unless_repairing(effects);
        } else if let Some(Fetch::Repair(..)) = self.fetching.waiting_part() {
            // The repair has its turn, or passes that follow each other would keep it waiting for ever.
        } else {
            self.erasing.run(EraseStep::Begin, effects);
        }
    }

    fn start_fetch(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        // On a full disk, `MarkMixed` may keep failing. The attempt then adds no entries, but can give up.
        let may_attempt = self.erasing.may_fetch_entries(facts.last_erasure) || facts.is_disk_full;
        self.fetching.tick(facts, self.erasing.recorded.done, may_attempt, effects);
    }

    fn start_transfer(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        let Some(fetch) = self.fetching.waiting_part() else { return };
        if facts.lacks_entries {
            self.fetching.postpone_part(facts, effects);
        } else if !self.erasing.is_in_pass() {
            match transfer_of(fetch, self.erasing.recorded) {
                Some(transfer) => self.fetching.transfer(transfer, effects),
                None => self.fetching.postpone_part(facts, effects),
            }
        }
    }
}

/// Returns how a part is fetched so that it is redacted as far as the local files; `None` if they differ in that.
fn transfer_of(fetch: &Fetch, recorded: Recorded) -> Option<Transfer> {
    let erased = recorded.done;
    match (fetch.clone(), recorded.files) {
        (Fetch::Earlier(source), LogFiles::Uniform) => Some(Transfer::Earlier { source, erased }),
        (Fetch::Checkpoint(source, point), LogFiles::Uniform) => {
            Some(Transfer::Checkpoint { source, point, erased })
        }
        (Fetch::Repair(source, entries), LogFiles::Uniform) => {
            Some(Transfer::Repair { source, entries, erased })
        }
        (Fetch::Repair(source, entries), LogFiles::Rewriting | LogFiles::Mixed) => {
            let pass = recorded.unfinished?;
            Some(Transfer::RepairWithinPass { source, damaged: entries.start, pass })
        }
        _ => None,
    }
}

//! The stages of fetching. Missing entries come first. A log without a gap is completed in *rounds*.
//!
//! ```text
//! idle ─┬─▶ fetching missing entries ─▶ idle
//!       └─▶ asking for offers ─▶ planning ─▶ waiting for a pass ─▶ transferring
//!                          idle ◀─┘   ▲                                 │
//!                                     └── a source that fails is left out
//! ```
//!
//! Not here: what is fetched (`plan`), and what a part waits for (`rules.rs`).

use std::time::Duration;

use etcd_log::{Index, NodeId, RaftIndex};
use tokio::time::Instant;

use super::messages::{
    AbsentOffers, Effect, Facts, Job, MissingAttempt, Notice, PlannedFetch, Setback, Transfer,
    WaitStatus,
};
use crate::upkeep::plan::{Fetch, Offers};

/// The pause between two rounds. It doubles while nothing changes on this machine.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// The longest pause. Once it is reached, readers no longer wait for history that is delayed.
const MAX_PAUSE: Duration = Duration::from_mins(1);

/// How long to wait for a voter that does not respond, and may have what leads from the sealed files to the rest.
/// Meanwhile nothing is sealed, and segments accumulate. If no other machine has any of the missing entries, the
/// wait lasts until the directory has filled the disk.
const MAX_SILENCE: Duration = Duration::from_mins(10);

/// How many attempts wait for a voter that lacks entries itself; there is one each second. A new machine gives up at once
/// if no machine has its entries, and may then offer those that this one lacks.
/// The wait has a limit, since two voters may wait for each other.
const MAX_WAITS_FOR_FETCHING: u32 = 10;

/// How long the disk may be full before the plan may give up missing entries, which frees the space of what has
/// arrived. It keeps the sealed files before them if another program has filled the volume.
const MAX_SHORTAGE: Duration = Duration::from_mins(1);

/// How long to wait before the first log line about silent voters.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The state of fetching.
#[derive(Debug, Default)]
pub(super) struct Fetching {
    stage: Stage,
    /// Whether history before the base is on its way, so that readers wait for it.
    pub(super) expects_older: bool,
    wait: WaitForEntries,
    round: Round,
    /// When the last round began.
    asked_at: Option<Instant>,
    pause: Duration,
    /// What the machine had at the last tick.
    holdings: Holdings,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    FetchingMissing,
    Asking,
    Planning,
    Waiting(Fetch),
    Transferring(Fetch),
    /// The download is abandoned, and its job has not ended yet.
    Stopping(Fetch),
}

/// The wait for missing entries.
#[derive(Debug, Default)]
struct WaitForEntries {
    /// Since when a voter has made no offer.
    silent_since: Option<Instant>,
    /// The attempts at which a voter lacked entries itself, and none was silent. Only then can that voter give up.
    waits_for_fetching: u32,
    /// Whether there was no sealed file at first. All files are then only a part of what was fetched.
    began_empty: bool,
    /// Since when the disk is full.
    full_since: Option<Instant>,
    /// The source of the last attempt.
    last_source: Option<NodeId>,
}

#[derive(Debug, Default)]
struct Round {
    /// The offers of the sources that have not failed.
    offers: Offers,
    previous: Option<Fetch>,
    /// Whether more may come in a later round.
    is_delayed: bool,
}

/// What decides whether there is something to fetch. After a change, the next round begins without a pause.
#[derive(Debug, Default, PartialEq, Eq)]
struct Holdings {
    base: Option<RaftIndex>,
    damaged_file: Option<String>,
    erased: Index,
}

impl Fetching {
    pub(super) fn is_transferring(&self) -> bool {
        matches!(self.stage, Stage::Transferring(_) | Stage::Stopping(_))
    }

    /// Returns the part that is next, if it waits for its turn.
    pub(super) fn waiting_part(&self) -> Option<&Fetch> {
        match &self.stage {
            Stage::Waiting(fetch) => Some(fetch),
            _ => None,
        }
    }

    /// Begins a round that is due, or an attempt at missing entries if that is allowed. The files are `erased` so far.
    pub(super) fn tick(
        &mut self,
        facts: &Facts,
        erased: Index,
        may_attempt: bool,
        effects: &mut Vec<Effect>,
    ) {
        if self.stage != Stage::Idle {
            return;
        }
        let damaged_file = facts.damaged_file.clone();
        let holdings = Holdings { base: facts.base, damaged_file, erased };
        if holdings != self.holdings || facts.lacks_entries {
            self.holdings = holdings;
            self.pause = Duration::ZERO;
        }

        if facts.lacks_entries {
            if may_attempt {
                self.stage = Stage::FetchingMissing;
                effects.push(Effect::Start(Job::FetchMissing(self.wait.status(facts))));
            }
            return;
        }

        self.wait = WaitForEntries::default();
        if self.asked_at.is_none_or(|at| facts.now >= at + self.pause) {
            self.asked_at = Some(facts.now);
            self.pause = (self.pause * 2).clamp(MIN_PAUSE, MAX_PAUSE);
            self.stage = Stage::Asking;
            effects.push(Effect::Start(Job::AskForOffers));
        }
    }

    pub(super) fn missing_attempted(
        &mut self,
        attempt: MissingAttempt,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) {
        assert_eq!(self.stage, Stage::FetchingMissing);
        self.wait.last_source = attempt.source;
        let AbsentOffers { silent, is_voter_fetching } = attempt.absent;
        if is_voter_fetching && silent.is_empty() {
            self.wait.waits_for_fetching += 1;
        }
        self.wait.began_empty |= attempt.began_empty;
        if silent.is_empty() {
            self.wait.silent_since = None;
        } else if facts.now >= *self.wait.silent_since.get_or_insert(facts.now) + WARN_AFTER {
            effects.push(Effect::Log(Notice::WaitingFor(silent)));
        }
        // Another gap may open before the next tick.
        if !facts.lacks_entries {
            self.wait = WaitForEntries::default();
        }
        self.become_idle(attempt.setback == Some(Setback::Delayed));
    }

    pub(super) fn offered(&mut self, offers: Offers, facts: &Facts, effects: &mut Vec<Effect>) {
        assert_eq!(self.stage, Stage::Asking);
        self.round = Round { is_delayed: offers.is_partial, offers, previous: None };
        self.continue_round(facts, effects);
    }

    pub(super) fn planned(
        &mut self,
        planned: Option<PlannedFetch>,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) {
        assert_eq!(self.stage, Stage::Planning);
        let Some(PlannedFetch { fetch, is_older }) = planned else {
            return self.become_idle(self.round.is_delayed);
        };

        let previous = self.round.previous.replace(fetch.clone());
        // It has arrived, and does not count: it contradicts the log.
        if matches!(fetch, Fetch::Checkpoint(..)) && previous.as_ref() == Some(&fetch) {
            return self.leave_out(&fetch, Setback::Failed, facts, effects);
        }
        self.expects_older = is_older;
        self.stage = Stage::Waiting(fetch);
    }

    /// Begins to transfer the waiting part.
    pub(super) fn transfer(&mut self, transfer: Transfer, effects: &mut Vec<Effect>) {
        let Stage::Waiting(fetch) = self.stage.clone() else { panic!("no part waits: {self:?}") };
        self.stage = Stage::Transferring(fetch);
        effects.push(Effect::Start(Job::Transfer(transfer)));
    }

    /// Leaves the waiting part to a later round.
    pub(super) fn postpone_part(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        let Stage::Waiting(fetch) = self.stage.clone() else { panic!("no part waits: {self:?}") };
        self.leave_out(&fetch, Setback::Delayed, facts, effects);
    }

    /// Stops the transfer for an erasure. A repair continues, since the pass may need that file.
    pub(super) fn stop_unless_repairing(&mut self, effects: &mut Vec<Effect>) {
        if let Stage::Transferring(fetch) = &self.stage
            && !matches!(fetch, Fetch::Repair(..))
        {
            self.stage = Stage::Stopping(fetch.clone());
            effects.push(Effect::StopTransfer);
        }
    }

    pub(super) fn transferred(
        &mut self,
        result: Result<(), Setback>,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) {
        let (Stage::Transferring(fetch) | Stage::Stopping(fetch)) = self.stage.clone() else {
            panic!("nothing is transferred: {self:?}")
        };
        match result {
            Ok(()) => {
                self.round.is_delayed = false;
                self.continue_round(facts, effects);
            }
            Err(setback) => self.leave_out(&fetch, setback, facts, effects),
        }
    }

    /// Continues the round without the source of a part.
    fn leave_out(
        &mut self,
        fetch: &Fetch,
        setback: Setback,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) {
        self.round.is_delayed = setback == Setback::Delayed;
        match fetch.source() {
            Some(source) => drop(self.round.offers.known.remove(&source)),
            None => self.round.offers.known.clear(),
        }
        self.continue_round(facts, effects);
    }

    fn continue_round(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        if self.round.offers.known.is_empty() || facts.lacks_entries {
            return self.become_idle(self.round.is_delayed);
        }
        self.stage = Stage::Planning;
        effects.push(Effect::Start(Job::PlanFetch(self.round.offers.clone())));
    }

    fn become_idle(&mut self, is_delayed: bool) {
        self.stage = Stage::Idle;
        // Readers also wait while a pass or the source delays the fetch, but not for ever.
        if !is_delayed || self.pause >= MAX_PAUSE {
            self.expects_older = false;
        }
    }
}

impl WaitForEntries {
    /// Returns the state of the wait, for the next attempt.
    fn status(&mut self, facts: &Facts) -> WaitStatus {
        if facts.is_disk_full {
            self.full_since.get_or_insert(facts.now);
        } else {
            self.full_since = None;
        }

        let has_lasted =
            |since: Option<Instant>, time| since.is_some_and(|since| facts.now >= since + time);
        let skipped = self.last_source.take();
        WaitStatus {
            // The source that is skipped may have all entries, so its turn must come again.
            is_overdue: skipped.is_none() && has_lasted(self.silent_since, MAX_SILENCE),
            has_waited_for_fetching: self.began_empty
                || self.waits_for_fetching >= MAX_WAITS_FOR_FETCHING,
            is_out_of_space: has_lasted(self.full_since, MAX_SHORTAGE),
            skipped,
        }
    }
}

//! The upkeep of a continuous backup: all that reads or changes its older files, one job at a time.
//!
//! ```text
//! list ─▶ check ─▶ refill ─▶ add a base ─▶ retention ─▶ report ─▶ erase
//! ```
//!
//! It runs beside the writer, so new commands are backed up however long it takes. Each round decides by what the
//! destination lists, so each step can be interrupted. The only record on the machine's disk is that of `reach`.

mod bases;
mod check;
mod clean;
mod full;
mod reach;
mod refill;
mod report;
mod retain;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_base::retention_types::AgeClock;
use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_log::{Index, KeyPath, LogTime, NodeId, Retain, Value};
use etcd_projections::Erasures;
use tokio::time::Instant;

use super::BackupError;
use super::erase::Remains;
use super::layout::Series;
use super::listing::Listing;
use super::series::StoredSeries;
use super::shared::{Ownership, WriterAction};
use super::task::{BackupTask, Continuous, Place};
use crate::erasure_pass::{LogFiles, Pace};

use check::Checker;

/// The longest interval at which the task looks for work.
const MAX_TICK: Duration = Duration::from_secs(10);

/// The ticks between two rounds, for each thousand files. A bucket lists so many with one request.
const TICKS_PER_LIST: u32 = 6;

/// The ticks after which a checkpoint is offered to a full destination again, unless room is made.
const TICKS_AFTER_REFUSAL: u32 = 30;

/// How many times as long as a failed attempt the pause after it is.
const PAUSE_FACTOR: u32 = 10;

/// The size of new parts that makes a round due.
const NEW_BYTES: u64 = 16 << 20;

/// The current state of the machine's cluster.
pub trait Cluster: Send + Sync {
    fn members(&self) -> BTreeSet<NodeId>;
    fn erasures(&self) -> Arc<Erasures>;
    fn value(&self, key: &KeyPath) -> Option<Value>;
}

/// What the task remembers between its rounds.
struct Upkeep {
    task: BackupTask,
    settings: Continuous,
    cluster: Box<dyn Cluster>,
    checker: Checker,
    ages: AgeClock,
    /// The ownership that the last round has worked under.
    ownership: Option<Ownership>,
    /// The last command of the machine when that ownership was new.
    first_goal: Index,
    /// Whether a full destination has cost history since the backup last had its whole reach.
    has_given_up_history: bool,
    /// What was found in the series of removed machines.
    remains: BTreeMap<Series, Remains>,
    /// The logged times at which earlier series end, by their directories.
    ends: BTreeMap<String, Option<LogTime>>,
    next_round: Instant,
    /// The end of the pause after a failed erasure.
    next_cleaning: Instant,
    /// The end of the pause after a checkpoint was refused.
    next_base: Instant,
}

/// The series that the writer continues.
struct Current {
    series: StoredSeries,
    listing: Listing,
    /// The command after which it should have every state.
    expected_reach: Index,
}

impl BackupTask {
    /// Looks after the continuous backup until `must_stop` holds. Ages count on from a time that is `reached`.
    pub async fn maintain(
        self,
        reached: LogTime,
        cluster: Box<dyn Cluster>,
        must_stop: impl Fn() -> bool + Clone + Send + 'static,
    ) {
        let Some(settings) = self.continuous.clone() else { return };
        let age = if let Retain::Age(age) = settings.retain { age } else { Duration::ZERO };
        let mut rounds = self.shared.rounds.subscribe();
        let mut upkeep = Upkeep {
            task: self,
            checker: Checker::new(settings.check_interval),
            settings,
            cluster,
            ages: AgeClock::new(age, reached),
            ownership: None,
            first_goal: Index(0),
            has_given_up_history: false,
            remains: BTreeMap::new(),
            ends: BTreeMap::new(),
            next_round: Instant::now(),
            next_cleaning: Instant::now(),
            next_base: Instant::now(),
        };
        // The first check follows the first copy at once.
        let _copied =
            tokio::time::timeout(upkeep.tick(), rounds.wait_for(Option::is_some)).await.is_ok();
        while !must_stop() {
            let log = upkeep.task.source.log.clone();
            let mut pauses = Pace::new(move || log.state().last, must_stop.clone());
            upkeep = blocking(move || {
                upkeep.work_if_due(&mut pauses);
                upkeep
            })
            .await;
            if !must_stop() {
                tokio::time::sleep(upkeep.tick()).await;
            }
        }
    }
}

impl Upkeep {
    fn tick(&self) -> Duration {
        self.settings.interval.min(self.settings.check_interval).min(MAX_TICK)
    }

    fn work_if_due(&mut self, pauses: &mut Pace) {
        if !self.is_due() {
            return;
        }
        self.next_round = Instant::now() + self.tick() * TICKS_PER_LIST;
        let failure = self.round(pauses).err();
        let mut facts = self.task.shared.facts();
        facts.is_full |= matches!(failure, Some(BackupError::Full(_)));
        facts.checked.failure = failure.map(|error| ErrorChain(&error).to_string());
    }

    fn is_due(&self) -> bool {
        let erased = self.task.source.erasures().done;
        let max_new_bytes = match self.settings.retain {
            Retain::Bytes(limit) => NEW_BYTES.min(limit / 8),
            _ => NEW_BYTES,
        };
        let facts = self.task.shared.facts();
        let now = Instant::now();
        now >= self.next_round
            || facts.is_full
            || facts.ownership != self.ownership
            || facts.new_bytes > max_new_bytes
            || (erased > facts.cleanliness.done && facts.cleanliness.obstacle.is_none())
    }

    /// Does each job, also if an earlier one has failed. Returns the first failure.
    fn round(&mut self, pauses: &mut Pace) -> Result<(), BackupError> {
        let place = self.task.place(&self.settings.url, &self.task.drafts.below("upkeep"))?;
        let is_full = self.task.shared.facts().is_full;
        let made_room = if is_full { self.make_room(&place) } else { Ok(()) };
        let Some(mut current) = self.current(&place)? else { return made_room };

        let checked = self.checker.read_due(&current.series, &current.listing);
        self.report(&current)?;
        let listed = current.listing.clone();
        let repaired = self.repair(&mut current);
        let cleared = self.remove_leftovers(&current);
        let retained = self.apply_retention(&place, &mut current).and(cleared);
        if current.listing != listed && checked.is_ok() {
            self.checker.read_due(&current.series, &current.listing)?;
            self.report(&current)?;
        }
        let compared = self.check_reach(&place, &current);
        self.schedule(&current.listing);

        if !self.can_refill(&current)? {
            self.clean(&place, pauses);
        }
        made_room.and(repaired).and(checked).and(retained).and(compared)
    }

    /// Lists the series of the writer; `None` if the writer has to look at it first.
    fn current(&mut self, place: &Place) -> Result<Option<Current>, BackupError> {
        let shared = &self.task.shared;
        let last_command = self.task.source.log.last_command();
        let copied = {
            let mut facts = shared.facts();
            facts.new_bytes = 0;
            if self.ownership != facts.ownership {
                self.ownership.clone_from(&facts.ownership);
                self.first_goal = last_command;
                self.ends.clear();
            }
            facts.copied
        };
        let Some(ownership) = &self.ownership else { return Ok(None) };
        let mut series = place.open(ownership.series)?;
        let listing = series.list()?;
        let is_replaced = match series.check_owner(&ownership.token) {
            Err(BackupError::Replaced(_)) => true,
            checked => checked.map(|()| false)?,
        };
        if is_replaced || listing.last() < copied {
            let why = format!("{} has lost its newest files", series.location);
            shared.facts().checked.unusable = Some(why);
            shared.redirect(WriterAction::Resume);
        }
        if is_replaced || listing.last() < copied || listing.is_empty() {
            self.next_round = Instant::now();
            return Ok(None);
        }

        series.set_recipient(self.task.recipient.as_ref())?;
        let reach = listing.reach();
        let recorded = series.expected_reach()?;
        // A damaged number must not excuse anything.
        let expected_reach = recorded.into_iter().chain(reach).min().unwrap_or_default();
        if recorded.is_none() {
            series.set_reach(expected_reach)?;
        }
        Ok(Some(Current { series, listing, expected_reach }))
    }

    /// Adds what the series lacks. If the machine cannot make it restorable, the writer begins another one.
    fn repair(&mut self, current: &mut Current) -> Result<(), BackupError> {
        let refilled = self.refill(current);
        self.add_bases(current)?;
        match &refilled {
            Err(BackupError::Erasing) => return Ok(()),
            // A file may stay unreadable for good.
            Ok(()) | Err(BackupError::Unreadable { .. }) => {}
            Err(_) => return refilled,
        }
        let erasures = self.task.source.erasures();
        let is_settled = erasures.files == LogFiles::Uniform;
        if is_settled && self.checker.restorable(&current.listing).is_none() {
            self.task.shared.redirect(WriterAction::NewSeries);
        }
        refilled
    }

    /// Sets the time of the next round, so that the requests of an hour do not grow with the backup.
    fn schedule(&mut self, listing: &Listing) {
        let files = listing.parts.len() + listing.leftovers.len();
        let requests = u32::try_from(files / 1000 + 1).unwrap_or(u32::MAX);
        let pause = self.tick() * TICKS_PER_LIST.saturating_mul(requests);
        let pause = if self.checker.is_behind { Duration::ZERO } else { pause };
        self.next_round = Instant::now() + pause.min(self.settings.check_interval);
    }
}

impl Current {
    /// Lists it again after a change.
    fn refresh(&mut self) -> Result<(), BackupError> {
        self.listing = self.series.list()?;
        self.expected_reach = self.expected_reach.max(self.listing.start);
        Ok(())
    }
}

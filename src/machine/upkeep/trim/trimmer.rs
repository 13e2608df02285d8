//! The trimmer: carries out the [plans](crate::upkeep::plan) for the files of a machine. All of it blocks.
//!
//! ```text
//! files ─▶ inventory ─▶ plan ─▶ check ─▶ one step ─▶ files …
//! ```
//!
//! It works without Raft, so that it can free a full disk before Raft writes to it.

use std::time::Duration;

use etcd_base::retention_types::{AgeClock, Point, Settings};
use etcd_base::util::clock::Clock;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::rate_limit::RateLimit;
use etcd_log::{Index, LogError, LogStorage, LogTime, RaftIndex, Retain};
use etcd_storage::checkpoint::{CheckpointDistance, CheckpointError, CheckpointFile};
use etcd_storage::directory::machine_storage::MachineStorage;
use etcd_storage::erasure_pass::Unerasable;
use etcd_storage::events::EventStore;

use super::size_files::SizeFiles;
use super::stocktaking::Stocktaking;
use crate::upkeep::plan::{
    Carryover, Cause, Fetch, Inventory, Loss, Offers, TrimPlan, TrimStep, check_fetch, check_step,
    plan_fetch, plan_trim,
};

/// The interval between equal log lines.
const LOG_INTERVAL: Duration = Duration::from_hours(1);

/// What a plan needs to know besides the files.
#[derive(Debug, Default)]
pub(crate) struct Situation {
    /// The last entry that is applied.
    pub applied: Option<RaftIndex>,
    /// The last entry that Raft no longer reads.
    pub purged: Option<RaftIndex>,
    /// The last entries of the checkpoints that contradict the log.
    pub wrong: Vec<RaftIndex>,
    pub(crate) unerasable: Unerasable,
    pub(crate) abandoned_before: Option<RaftIndex>,
    pub(crate) is_mixed: bool,
    pub(crate) backed_up: Option<Index>,
    /// The logged time.
    pub time: LogTime,
    pub data_bytes: u64,
    pub(crate) max_checkpoint: Option<u64>,
}

impl Situation {
    /// Returns whether Raft has let go of the entries that a step deletes.
    fn allows(&self, step: &TrimStep) -> bool {
        !matches!(step, TrimStep::Shorten { before, .. } if self.purged < Some(last_before(*before)))
    }
}

/// Why a plan cannot be made or carried out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TrimError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

/// The result of carrying out plans.
#[derive(Debug)]
pub(crate) struct Trimmed {
    /// The last plan. Its step waits for Raft, or has had no effect yet.
    pub plan: TrimPlan,
    /// The points that remain.
    pub points: Vec<Point>,
    /// What a planned deletion would have lost, so that it was refused.
    pub refused: Option<Loss>,
}

/// Makes the plans of a machine, and carries out their steps.
#[derive(Debug)]
pub(crate) struct Trimmer<L> {
    stored: MachineStorage<L>,
    events: Option<EventStore>,
    settings: Settings,
    distance: CheckpointDistance,
    stocktaking: Stocktaking,
    clock: Clock,
    /// Only for a retention by age.
    ages: Option<AgeClock>,
    carryover: Carryover,
    size_files: SizeFiles,
    /// The last entry of the newest checkpoint, as the log knows it.
    covered: Option<RaftIndex>,
    /// The command before which events are deleted.
    expired: Index,
    /// What the last fetch of missing entries would have lost.
    refused_fetch: Option<Loss>,
    disk_notice: RateLimit,
}

impl<L: LogStorage> Trimmer<L> {
    /// Takes over the files, whose ages count on from a time that is `reached`.
    pub(crate) fn new(
        stored: MachineStorage<L>,
        events: Option<EventStore>,
        settings: Settings,
        distance: CheckpointDistance,
        clock: Clock,
        reached: LogTime,
    ) -> Self {
        let size_files = SizeFiles::read(stored.checkpoints.dir());
        let mut trimmer = Self {
            stored,
            events,
            settings,
            distance,
            stocktaking: Stocktaking::default(),
            clock,
            ages: match settings.retain {
                Some(Retain::Age(age)) => Some(AgeClock::new(age, reached)),
                _ => None,
            },
            carryover: size_files.carryover(),
            size_files,
            covered: None,
            expired: Index(0),
            refused_fetch: None,
            disk_notice: RateLimit::every(LOG_INTERVAL),
        };
        // Files that had expired before the start may refer to values that are deleted. A reader would
        // take that for damage.
        trimmer.expire_events();
        trimmer
    }

    /// Carries out steps until there is none, or one has no effect yet.
    pub(crate) fn trim(&mut self, now: &Situation) -> Result<Trimmed, TrimError> {
        let mut previous = None;
        loop {
            self.expire_events();
            let inventory = self.inventory(now)?;
            let mut plan = plan_trim(&self.settings, &inventory);
            let checked = plan.step.as_ref().map(|it| check_step(&self.settings, &inventory, it));
            let refused = checked.and_then(Result::err);
            if refused.is_some() {
                plan.step = None;
            } else {
                self.carryover = plan.carryover;
            }

            match &plan.step {
                Some(step) if plan.step != previous && now.allows(step) => {
                    tracing::debug!("trimming: {step:?} within {:?}", plan.space);
                    self.carry_out(step)?;
                }
                Some(_) | None => {
                    self.settle(&plan, &inventory.points);
                    let refused = refused.or(self.refused_fetch);
                    return Ok(Trimmed { plan, points: inventory.points, refused });
                }
            }
            previous = plan.step;
        }
    }

    /// Returns what is fetched next, with these offers.
    pub(crate) fn plan_fetch(
        &mut self,
        now: &Situation,
        offers: &Offers,
    ) -> Result<Option<Fetch>, TrimError> {
        let inventory = self.inventory(now)?;
        self.refused_fetch = None;
        let Some(fetch) = plan_fetch(&self.settings, &inventory, offers) else {
            return Ok(None);
        };
        let Err(loss) = check_fetch(&self.settings, &inventory, offers, &fetch) else {
            return Ok(Some(fetch));
        };

        // The checkpoint from the leader counts only once it is applied.
        let last_missing = inventory.missing.map(|missing| last_before(missing.end));
        if now.applied >= last_missing {
            self.refused_fetch = Some(loss);
        }
        Ok(None)
    }

    /// Verifies a checkpoint, if that is due for one.
    pub(crate) fn verify_next(&mut self) {
        self.stocktaking.verify_next();
    }

    /// Verifies all checkpoints again, since one could not be read.
    pub(crate) fn distrust_checkpoints(&mut self) {
        self.stocktaking.distrust();
    }

    fn inventory(&mut self, now: &Situation) -> Result<Inventory, TrimError> {
        let is_usable = |file: &CheckpointFile| {
            Some(file.raft_index) <= now.applied && !now.wrong.contains(&file.raft_index)
        };
        let time = self.ages.as_mut().map(|ages| ages.trusted(self.clock.now()));
        let files = self.stocktaking.inventory(&self.stored, is_usable, time)?;
        if files.missing.is_none() {
            self.refused_fetch = None;
        }
        let values = files.points.first().map_or(0, |base| base.bytes);
        let sizes =
            self.events.as_ref().map(|events| (events.bytes(), events.lasting_bytes(values)));
        let (all_events, events_bytes) = sizes.unwrap_or_default();
        let mut unerasable = now.unerasable.clone();
        unerasable.checkpoints.retain(|entry| self.stocktaking.has(*entry));
        Ok(Inventory {
            unerasable,
            is_mixed: now.is_mixed,
            is_disk_full: self.stored.disk.is_low(),
            backed_up: now.backed_up,
            now: now.time,
            clock: self.clock.now(),
            abandoned_before: now.abandoned_before,
            data_bytes: now.data_bytes,
            max_checkpoint: now.max_checkpoint,
            distance: self.distance.bytes(now.data_bytes),
            events_bytes,
            expiring_bytes: all_events.saturating_sub(events_bytes),
            carryover: self.carryover,
            ..files
        })
    }

    /// Puts the limits of a plan in force.
    fn settle(&mut self, plan: &TrimPlan, points: &[Point]) {
        let newest = points.last().filter(|point| point.bytes > 0);
        let covered = newest.map(|point| last_before(point.entry));
        if covered != self.covered {
            self.covered = covered;
            self.stored.log.note_checkpoints(covered, None);
        }
        self.stored.checkpoints.set_max_distance(plan.max_distance);
        self.stored.log.limit_spare_segments(plan.max_distance / 2);
        // Without a checkpoint, there is no history to protect, and no directory for the file.
        if newest.is_some()
            && let Err(error) = self.size_files.update(&self.carryover)
        {
            tracing::debug!("cannot record the size of the directory: {}", ErrorChain(&error));
        }
    }

    fn carry_out(&mut self, step: &TrimStep) -> Result<(), TrimError> {
        let MachineStorage { log, checkpoints, .. } = &self.stored;
        match *step {
            TrimStep::RemoveCheckpoints(ref entries) => {
                checkpoints.remove(|file| entries.contains(&file.raft_index.next()))?;
            }
            TrimStep::CutLog(upto) => log.trim(upto)?,
            TrimStep::Shorten { before, base, cause, .. } => {
                if !self.stocktaking.verify(base.entry) {
                    return Ok(());
                }
                if cause == Cause::Disk && self.disk_notice.is_due() {
                    tracing::info!(
                        "the data directory has reached its share of the disk: the oldest history makes room for the newest; enlarge the volume to keep more"
                    );
                }
                if cause == Cause::Damage {
                    tracing::warn!("giving up the damaged history up to command {}", base.index);
                }
                // First what needs no write to the log: the disk may have no free block.
                checkpoints.remove(|file| file.raft_index.next() < before)?;
                log.delete_before(before)?;
            }
            TrimStep::ShedEvents => {
                tracing::warn!(
                    "deleting stored events to free disk space; they will be restored from the log"
                );
                if let Some(events) = &self.events {
                    events.shed();
                }
            }
            TrimStep::WriteCheckpoint => {}
        }
        Ok(())
    }

    /// Deletes the events before the log.
    fn expire_events(&mut self) {
        let log = &self.stored.log;
        let state = log.state();
        let sealed = || log.files().into_iter().next().filter(|file| file.sealed.is_some());
        let oldest = match state.missing {
            None => state.oldest.1,
            Some(_) => sealed().map_or(self.expired, |file| file.before),
        };
        if let Some(events) = self.events.as_ref().filter(|_| oldest > self.expired) {
            events.remove_before(oldest);
        }
        self.expired = oldest;
    }
}

/// Returns the entry before one that is not the first.
pub(crate) fn last_before(entry: RaftIndex) -> RaftIndex {
    RaftIndex(entry.0.saturating_sub(1))
}

//! The keeper: carries out the [plans](crate::retention) for the files of this machine.
//!
//! ```text
//! files ─▶ inventory ─▶ plan ─▶ one step ─▶ files …
//! ```
//!
//! The eraser and the fetcher ask it, too, so all of them go by the same plan.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_log::{Index, LogError, LogStorage, LogTime, RaftIndex, Retain};
use tokio::time::{sleep, sleep_until};

use super::handle::Past;
use crate::backup::BackupTask;
use crate::retention::{
    Cause, HistoryLimit, HistoryStatus, Inventory, Memory, Offers, Plan, Point, Settings, Step,
    Unerasable, plan,
};
use crate::state::log_clock::LogClock;
use crate::storage::checkpoint::{CheckpointDistance, CheckpointError, CheckpointFile};
use crate::storage::machine_storage::MachineStorage;
use crate::storage::stocktaking::{GrantFile, Stocktaking};
use crate::util::blocking::blocking;
use crate::util::error_chain::ErrorChain;
use crate::util::lock::lock;
use crate::util::rate_limit::RateLimit;

/// The interval between plans, and the one during writes while the directory is near its limit.
const INTERVAL: Duration = Duration::from_secs(1);
const SHORT_INTERVAL: Duration = Duration::from_millis(50);

/// More bytes than a directory grows within the longer interval.
const AMPLE_BYTES: u64 = 2 << 30;

/// The interval between equal warnings.
const WARNING_INTERVAL: Duration = Duration::from_hours(1);

/// What the keeper goes by, besides the files.
#[derive(Clone, Debug)]
pub struct KeeperOptions {
    /// The retention.
    pub settings: Settings,
    /// The amount of log between two checkpoints.
    pub distance: CheckpointDistance,
    /// The backup of the log.
    pub backup: Option<BackupTask>,
    /// The machine's clock at the start.
    pub started: LogTime,
}

/// What other parts need to know of the last plan.
#[derive(Debug, Default)]
pub(super) struct Kept {
    status: Mutex<HistoryStatus>,
    pub(super) points: Mutex<Vec<Point>>,
    /// The opposite of [`Plan::restores_events`].
    pub(super) is_short_of_space: AtomicBool,
    /// Whether history before the base is on its way.
    pub(super) is_fetching: AtomicBool,
}

/// Why a plan cannot be made or carried out.
#[derive(Debug, thiserror::Error)]
pub(super) enum KeepError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

/// The keeper. Clones share it.
#[derive(Clone)]
pub(super) struct Keeper<L> {
    pub(super) past: Past,
    pub(super) stored: MachineStorage<L>,
    /// Locked from an inventory to the end of its step, and only by threads that may block.
    books: Arc<Mutex<Books>>,
}

/// What the keeper remembers.
struct Books {
    options: KeeperOptions,
    clock: LogClock,
    stocktaking: Stocktaking,
    memory: Memory,
    grant: GrantFile,
    /// The command before which events are deleted.
    expired: Index,
    disk_notice: RateLimit,
    shortfall_warning: RateLimit,
}

impl Past {
    /// Returns how far back this machine can read, and why not further.
    pub fn history_status(&self) -> HistoryStatus {
        let status = lock(&self.kept.status).clone();
        let is_fetching =
            self.kept.is_fetching.load(Ordering::Relaxed) || self.log.missing().is_some();
        HistoryStatus {
            limit: if is_fetching { HistoryLimit::Fetching } else { status.limit },
            ..status
        }
    }
}

impl<L: LogStorage> Keeper<L> {
    pub(super) fn new(
        past: Past,
        stored: MachineStorage<L>,
        clock: LogClock,
        options: KeeperOptions,
    ) -> Self {
        let grant = GrantFile::read(&stored.checkpoints);
        let books = Books {
            stocktaking: Stocktaking::new(options.started),
            memory: Memory { granted: grant.bytes, ..Memory::default() },
            options,
            clock,
            grant,
            expired: Index(0),
            disk_notice: RateLimit::every(WARNING_INTERVAL),
            shortfall_warning: RateLimit::every(WARNING_INTERVAL),
        };
        let keeper = Self { past, stored, books: Arc::new(Mutex::new(books)) };
        // Files that had expired before the start may refer to values that are deleted. A reader would
        // take that for damage.
        keeper.expire_events(&mut lock(&keeper.books));
        keeper
    }

    /// Runs until it is cancelled.
    pub(super) async fn run(self) {
        let (past, warning) = (&self.past, RateLimit::every(WARNING_INTERVAL));
        loop {
            let applied = past.published.applied();
            let tidied = self.work(|keeper, books| {
                let plan = keeper.tidy_with(books, &Unerasable::default());
                books.stocktaking.verify_next();
                plan
            });
            let is_tight = match tidied.await {
                Ok(plan) => self.ask_raft(plan.step.as_ref()).await || plan.headroom < AMPLE_BYTES,
                Err(error) => {
                    if warning.is_due() {
                        tracing::warn!("cannot delete old files: {}", ErrorChain(&error));
                    }
                    false
                }
            };
            let is_written = async {
                let _changed =
                    past.published.wait_for(|now| now.applied != applied).await.is_some();
                sleep(SHORT_INTERVAL).await;
            };
            tokio::select! {
                biased;
                () = self.stored.checkpoints.until_added() => {}
                () = is_written, if is_tight => {}
                () = sleep_until(past.consensus.next_beat(INTERVAL)) => {}
            }
        }
    }

    /// Does the part of a step that is up to Raft. Returns whether there is one.
    async fn ask_raft(&self, step: Option<&Step>) -> bool {
        let consensus = &self.past.consensus;
        let upto = match step {
            Some(&Step::Shorten { before, is_urgent, .. })
                if is_urgent || !consensus.has_follower_before(last_before(before)) =>
            {
                last_before(before)
            }
            Some(Step::WriteCheckpoint) => self.past.published.applied().unwrap_or_default().index,
            _ => return false,
        };
        consensus.cover_and_purge(upto).await;
        true
    }

    /// Deletes what an erasure has left, and whatever else is due.
    pub(super) async fn tidy(&self, unerasable: Unerasable) -> Result<(), KeepError> {
        self.work(move |keeper, books| keeper.tidy_with(books, &unerasable).map(drop)).await
    }

    /// Returns the plan with these offers.
    pub(super) async fn plan_with(&self, offers: Offers) -> Result<Plan, KeepError> {
        self.work(move |keeper, books| {
            let inventory = keeper.inventory(books)?;
            Ok(plan(&books.options.settings, &inventory, Some(&offers)))
        })
        .await
    }

    async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self, &mut Books) -> T + Send + 'static,
    ) -> T {
        let keeper = self.clone();
        blocking(move || work(&keeper, &mut lock(&keeper.books))).await
    }

    /// Carries out steps until there is none, or one has no effect yet. Returns the last plan.
    fn tidy_with(&self, books: &mut Books, unerasable: &Unerasable) -> Result<Plan, KeepError> {
        let mut last = None;
        loop {
            self.expire_events(books);
            let mut inventory =
                Inventory { unerasable: unerasable.clone(), ..self.inventory(books)? };
            inventory.unerasable.checkpoints.retain(|entry| books.stocktaking.has(*entry));
            let plan = plan(&books.options.settings, &inventory, None);
            self.publish(books, &plan, inventory.points);
            match &plan.step {
                Some(step) if plan.step != last => self.carry_out(books, step)?,
                _ => return Ok(plan),
            }
            last = plan.step;
        }
    }

    fn inventory(&self, books: &mut Books) -> Result<Inventory, KeepError> {
        let (past, options) = (&self.past, &books.options);
        let wrong = past.wrong_checkpoints.entries();
        let is_usable = |file: &CheckpointFile| {
            Some(file.raft_index) <= past.published.applied().map(|id| id.index)
                && !wrong.contains(&file.raft_index)
        };
        let needs_ages = matches!(options.settings.retain, Some(Retain::Age(_)));
        let files = books.stocktaking.inventory(&self.stored, is_usable, needs_ages)?;
        let values = files.points.first().map_or(0, |base| base.bytes);
        let (all_events, events_bytes) =
            past.events.as_ref().map_or((0, 0), |it| (it.bytes(), it.lasting_bytes(values)));
        let data_bytes = past.published.now().state.quotas().total();
        Ok(Inventory {
            is_mixed: past.is_mixed(),
            is_low: past.disk.is_low(),
            backed_up: options.backup.as_ref().and_then(BackupTask::backed_up),
            now: books.clock.now(past.published.logged()),
            data_bytes,
            distance: options.distance.bytes(data_bytes),
            events_bytes,
            expiring_bytes: all_events.saturating_sub(events_bytes),
            memory: books.memory,
            ..files
        })
    }

    /// Lets the rest of the machine follow a plan.
    fn publish(&self, books: &mut Books, plan: &Plan, points: Vec<Point>) {
        let kept = &self.past.kept;
        books.memory = plan.memory;
        let newest = points.last().filter(|point| point.bytes > 0);
        if let Some(newest) =
            newest.filter(|it| lock(&kept.points).last().is_none_or(|last| last.entry != it.entry))
        {
            self.stored.log.note_checkpoints(Some(last_before(newest.entry)), None);
        }
        if let Some(granted) = newest.and(plan.memory.granted)
            && let Err(error) = books.grant.update(granted)
        {
            tracing::debug!("cannot record the size of the directory: {}", ErrorChain(&error));
        }
        if let Some(shortfall) =
            plan.status.shortfall.as_ref().filter(|_| books.shortfall_warning.is_due())
        {
            tracing::warn!("{shortfall}");
        }
        self.stored.checkpoints.set_max_distance(plan.max_distance);
        kept.is_short_of_space.store(!plan.restores_events, Ordering::Relaxed);
        lock(&kept.status).clone_from(&plan.status);
        *lock(&kept.points) = points;
    }

    fn carry_out(&self, books: &mut Books, step: &Step) -> Result<(), KeepError> {
        let MachineStorage { log, checkpoints, .. } = &self.stored;
        match *step {
            Step::RemoveCheckpoints(ref entries) => {
                checkpoints.remove(|file| entries.contains(&file.raft_index.next()))?;
            }
            Step::CutLog(upto) => log.trim(upto)?,
            Step::Shorten { before, base, cause, .. } => {
                if !self.past.consensus.has_purged(last_before(before))
                    || !books.stocktaking.verify(base.entry)
                {
                    return Ok(());
                }
                if cause == Cause::Disk && books.disk_notice.is_due() {
                    tracing::info!(
                        "the data directory has reached its share of the disk: the oldest history makes room for the newest; enlarge the volume to keep more"
                    );
                }
                // First what needs no write to the log: the disk may have no free block.
                checkpoints.remove(|file| file.raft_index.next() < before)?;
                log.delete_before(before)?;
            }
            Step::ShedEvents => {
                tracing::warn!(
                    "deleting stored events to free disk space; they will be restored from the log"
                );
                if let Some(events) = &self.past.events {
                    events.shed();
                }
            }
            Step::WriteCheckpoint => {}
        }
        Ok(())
    }

    /// Deletes the events before the log.
    fn expire_events(&self, books: &mut Books) {
        let log = &self.stored.log;
        let state = log.state();
        let sealed = || log.files().into_iter().next().filter(|file| file.sealed.is_some());
        let oldest = match state.missing {
            None => state.oldest.1,
            Some(_) => sealed().map_or(books.expired, |file| file.before),
        };
        if let Some(events) = self.past.events.as_ref().filter(|_| oldest > books.expired) {
            events.remove_before(oldest);
        }
        books.expired = oldest;
    }
}

fn last_before(entry: RaftIndex) -> RaftIndex {
    RaftIndex(entry.0.saturating_sub(1))
}

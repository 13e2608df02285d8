//! The task that runs the [`Keeper`] beside Raft. The eraser and the fetcher use it, too.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_log::LogStorage;
use tokio::sync::Notify;
use tokio::time::{sleep, sleep_until};

use super::handle::Past;
use crate::backup::BackupTask;
use crate::retention::{Fetch, HistoryLimit, HistoryStatus, Loss, Offers, Point, Step, Unerasable};
use crate::state::log_clock::LogClock;
use crate::storage::keeper::{KeepError, Keeper, Situation, Tidied, last_before};
use crate::storage::machine_storage::MachineStorage;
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

/// What other parts need to know of the last plan.
#[derive(Debug, Default)]
pub(super) struct Kept {
    status: Mutex<HistoryStatus>,
    refused: Mutex<Option<Loss>>,
    pub(super) points: Mutex<Vec<Point>>,
    /// The opposite of [`crate::retention::Plan::restores_events`].
    pub(super) is_short_of_space: AtomicBool,
    /// Whether history before the base is on its way.
    pub(super) is_fetching: AtomicBool,
    /// Notified when events were restored, by which the directory grows without any write.
    pub(super) restored: Notify,
}

/// The keeper of a running machine. Clones share it.
#[derive(Clone)]
pub(super) struct KeeperTask<L> {
    pub(super) past: Past,
    pub(super) stored: MachineStorage<L>,
    pub(super) clock: LogClock,
    pub(super) backup: Option<BackupTask>,
    /// Locked only by threads that may block.
    pub(super) keeper: Arc<Mutex<Keeper<L>>>,
}

impl Past {
    /// Returns how far back this machine can read, and why not further.
    pub fn history_status(&self) -> HistoryStatus {
        let status = lock(&self.kept.status).clone();
        HistoryStatus {
            limit: if self.is_fetching() { HistoryLimit::Fetching } else { status.limit },
            ..status
        }
    }

    /// Returns what a planned deletion would lose, while it is refused for that.
    pub(crate) fn refused_deletion(&self) -> Option<Loss> {
        *lock(&self.kept.refused)
    }

    /// Returns whether older history is on its way, so that nothing is known to be gone.
    pub(super) fn is_fetching(&self) -> bool {
        self.log.missing().is_some() || self.kept.is_fetching.load(Ordering::Relaxed)
    }
}

impl<L: LogStorage> KeeperTask<L> {
    /// Runs until it is cancelled.
    pub(super) async fn run(self) {
        let (past, warning) = (&self.past, RateLimit::every(WARNING_INTERVAL));
        loop {
            let applied = past.published.applied();
            let is_tight = match self.tidy(Unerasable::default()).await {
                Ok(Tidied { plan, .. }) => {
                    self.ask_raft(plan.step.as_ref()).await || plan.headroom < AMPLE_BYTES
                }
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
                () = past.kept.restored.notified(), if is_tight => {}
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

    /// Deletes what an erasure has left, and whatever else is due. Lets the rest of the machine follow the plan.
    pub(super) async fn tidy(&self, unerasable: Unerasable) -> Result<Tidied, KeepError> {
        self.work(move |task, keeper| {
            let tidied = keeper.tidy(&Situation { unerasable, ..task.situation() })?;
            let Tidied { plan, points, refused } = &tidied;
            let kept = &task.past.kept;
            let newest = |points: &[Point]| {
                points.last().filter(|it| it.bytes > 0).map(|it| last_before(it.entry))
            };
            if newest(points) != newest(&lock(&kept.points)) {
                task.stored.log.note_checkpoints(newest(points), None);
            }
            kept.is_short_of_space.store(!plan.restores_events, Ordering::Relaxed);
            lock(&kept.status).clone_from(&plan.status);
            lock(&kept.points).clone_from(points);
            *lock(&kept.refused) = *refused;
            keeper.verify_next();
            Ok(tidied)
        })
        .await
    }

    /// Returns what is fetched next, with these offers.
    pub(super) async fn plan_fetch(&self, offers: Offers) -> Result<Option<Fetch>, KeepError> {
        self.work(move |task, keeper| keeper.plan_fetch(&task.situation(), &offers)).await
    }

    pub(super) async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self, &mut Keeper<L>) -> T + Send + 'static,
    ) -> T {
        let task = self.clone();
        blocking(move || work(&task, &mut lock(&task.keeper))).await
    }

    fn situation(&self) -> Situation {
        let past = &self.past;
        let data_bytes = past.published.now().state.quotas().total();
        Situation {
            applied: past.published.applied().map(|id| id.index),
            purged: past.consensus.purged(),
            wrong: past.wrong_checkpoints.entries().into_iter().collect(),
            unerasable: Unerasable::default(),
            is_mixed: past.is_mixed(),
            backed_up: self.backup.as_ref().and_then(BackupTask::backed_up),
            time: self.clock.now(past.published.logged()),
            data_bytes,
        }
    }
}

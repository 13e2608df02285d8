//! The task that runs the [`Keeper`] beside Raft. The eraser and the fetcher use it, too.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_log::LogStorage;
use tokio::time::{sleep, sleep_until};

use super::keeper::{KeepError, Keeper, Situation, Tidied, last_before};
use crate::backup::BackupTask;
use crate::redaction::Unerasable;
use crate::retention::Point;
use crate::state::log_clock::LogClock;
use crate::storage::machine_storage::MachineStorage;
use crate::upkeep::handle::Upkeep;
use crate::upkeep::plan::{Fetch, Offers, Step};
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

/// The keeper of a running machine. Clones share it.
#[derive(Clone)]
pub(in crate::upkeep) struct KeeperTask<L> {
    pub(in crate::upkeep) upkeep: Upkeep,
    pub(in crate::upkeep) stored: MachineStorage<L>,
    pub(in crate::upkeep) clock: LogClock,
    pub(in crate::upkeep) backup: Option<BackupTask>,
    /// Locked only by threads that may block.
    pub(in crate::upkeep) keeper: Arc<Mutex<Keeper<L>>>,
}

impl<L: LogStorage> KeeperTask<L> {
    /// Runs until it is cancelled.
    pub(in crate::upkeep) async fn run(self) {
        let (upkeep, warning) = (&self.upkeep, RateLimit::every(WARNING_INTERVAL));
        loop {
            let applied = upkeep.published.applied();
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
                    upkeep.published.wait_for(|now| now.applied != applied).await.is_some();
                sleep(SHORT_INTERVAL).await;
            };
            tokio::select! {
                biased;
                () = self.stored.checkpoints.until_added() => {}
                () = upkeep.kept.restored.notified(), if is_tight => {}
                () = is_written, if is_tight => {}
                () = sleep_until(upkeep.consensus.next_beat(INTERVAL)) => {}
            }
        }
    }

    /// Does the part of a step that is up to Raft. Returns whether there is one.
    async fn ask_raft(&self, step: Option<&Step>) -> bool {
        let consensus = &self.upkeep.consensus;
        let upto = match step {
            Some(&Step::Shorten { before, is_urgent, .. })
                if is_urgent || !consensus.has_follower_before(last_before(before)) =>
            {
                last_before(before)
            }
            Some(Step::WriteCheckpoint) => {
                self.upkeep.published.applied().unwrap_or_default().index
            }
            _ => return false,
        };
        consensus.cover_and_purge(upto).await;
        true
    }

    /// Deletes what an erasure has left, and whatever else is due. Lets the rest of the machine follow the plan.
    pub(in crate::upkeep) async fn tidy(
        &self,
        unerasable: Unerasable,
    ) -> Result<Tidied, KeepError> {
        self.work(move |task, keeper| {
            let tidied = keeper.tidy(&Situation { unerasable, ..task.situation() })?;
            let Tidied { plan, points, refused } = &tidied;
            let kept = &task.upkeep.kept;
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
    pub(in crate::upkeep) async fn plan_fetch(
        &self,
        offers: Offers,
    ) -> Result<Option<Fetch>, KeepError> {
        self.work(move |task, keeper| keeper.plan_fetch(&task.situation(), &offers)).await
    }

    pub(in crate::upkeep) async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self, &mut Keeper<L>) -> T + Send + 'static,
    ) -> T {
        let task = self.clone();
        blocking(move || work(&task, &mut lock(&task.keeper))).await
    }

    fn situation(&self) -> Situation {
        let upkeep = &self.upkeep;
        let data_bytes = upkeep.published.now().state.quotas().total();
        Situation {
            applied: upkeep.published.applied().map(|id| id.index),
            purged: upkeep.consensus.purged(),
            wrong: upkeep.wrong_checkpoints.entries().into_iter().collect(),
            unerasable: Unerasable::default(),
            is_mixed: upkeep.is_mixed(),
            backed_up: self.backup.as_ref().and_then(BackupTask::backed_up),
            time: self.clock.now(upkeep.published.logged()),
            data_bytes,
        }
    }
}

//! The jobs that run the [`Trimmer`] beside Raft. An erasure and a fetch use it too, one plan at a time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::blocking::blocking;
use etcd_base::util::lock::lock;
use etcd_cluster::publishing::log_clock::LogClock;
use etcd_log::LogStorage;
use etcd_storage::backup::BackupTask;
use etcd_storage::checkpoint::max_checkpoint_bytes;
use etcd_storage::erasure_pass::Unerasable;
use tokio::time::sleep;

use super::trimmer::{Situation, TrimError, Trimmed, Trimmer, last_before};
use crate::upkeep::context::Context;
use crate::upkeep::plan::{Fetch, Offers, TrimStep};

/// The shortest interval between the plans that follow writes.
const MIN_INTERVAL: Duration = Duration::from_millis(50);

/// The trimmer of a running machine. Clones share it.
#[derive(Clone)]
pub(crate) struct TrimJobs<L> {
    context: Context<L>,
    /// Locked only by threads that may block.
    trimmer: Arc<Mutex<Trimmer<L>>>,
    clock: LogClock,
    backup: Option<BackupTask>,
}

impl<L: LogStorage> TrimJobs<L> {
    pub(in crate::upkeep) fn new(
        context: Context<L>,
        trimmer: Trimmer<L>,
        clock: LogClock,
        backup: Option<BackupTask>,
    ) -> Self {
        Self { context, trimmer: Arc::new(trimmer.into()), clock, backup }
    }

    /// Deletes what is due.
    pub(crate) async fn trim(&self) -> Result<Trimmed, TrimError> {
        self.trim_after_erasure(Unerasable::default()).await
    }

    /// Deletes what an erasure cannot redact, and whatever else is due.
    pub(crate) async fn trim_after_erasure(
        &self,
        unerasable: Unerasable,
    ) -> Result<Trimmed, TrimError> {
        self.work(|trimmer, situation| trimmer.trim(&Situation { unerasable, ..situation })).await
    }

    /// Verifies a checkpoint if that is due, and does the part of a step that is up to Raft.
    pub(crate) async fn prepare(self, step: Option<TrimStep>) {
        self.work(|trimmer, _| trimmer.verify_next()).await;

        let Context { consensus, upkeep, .. } = &self.context;
        match step {
            Some(TrimStep::Shorten { before, is_urgent, .. }) => {
                let upto = last_before(before);
                // A follower that lacks these entries would need a whole checkpoint instead.
                if is_urgent || !consensus.has_follower_before(upto) {
                    consensus.cover_and_purge(upto).await;
                }
            }
            Some(TrimStep::WriteCheckpoint) => {
                let applied = upkeep.published.applied().unwrap_or_default();
                consensus.cover_and_purge(applied.index).await;
            }
            Some(_) | None => {}
        }
    }

    /// Waits until another entry is applied, but at least for the shortest interval.
    pub(crate) async fn until_written(self) {
        let published = &self.context.upkeep.published;
        let applied = published.applied();
        let _has_changed = published.wait_for(|now| now.applied != applied).await.is_some();
        sleep(MIN_INTERVAL).await;
    }

    /// Returns what is fetched next, with these offers.
    pub(crate) async fn plan_fetch(&self, offers: Offers) -> Result<Option<Fetch>, TrimError> {
        self.work(move |trimmer, situation| trimmer.plan_fetch(&situation, &offers)).await
    }

    /// Has all checkpoints verified again, since one could not be read.
    pub(crate) async fn distrust_checkpoints(&self) {
        self.work(|trimmer, _| trimmer.distrust_checkpoints()).await;
    }

    async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Trimmer<L>, Situation) -> T + Send + 'static,
    ) -> T {
        let this = self.clone();
        blocking(move || {
            let mut trimmer = lock(&this.trimmer);
            work(&mut trimmer, this.situation())
        })
        .await
    }

    fn situation(&self) -> Situation {
        let Context { consensus, upkeep, .. } = &self.context;
        let (data_bytes, max_checkpoint) = {
            let now = upkeep.published.now();
            (now.state.quotas().total(), max_checkpoint_bytes(&now.state))
        };
        Situation {
            applied: upkeep.published.applied().map(|id| id.index),
            purged: consensus.purged(),
            wrong: upkeep.wrong_checkpoints.entries().into_iter().collect(),
            unerasable: Unerasable::default(),
            abandoned_before: *upkeep.abandoned_before.borrow(),
            is_mixed: upkeep.is_mixed(),
            backed_up: self.backup.as_ref().and_then(BackupTask::backed_up),
            time: self.clock.now(upkeep.published.logged()),
            data_bytes,
            max_checkpoint: Some(max_checkpoint),
        }
    }
}

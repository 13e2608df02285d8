//! The eraser: the task that removes erased values from the files of this machine.
//!
//! ```text
//! checkpoint, purge ─▶ end the segment ─▶ redact log and checkpoints ─▶ wipe segments ─▶ event files ─▶ done
//! ```
//!
//! One pass carries out all pending erasures. Each step can be repeated, so after a crash or a failure the
//! pass starts again.
//!
//! A pass writes several checkpoints, however little it erases. So a large store postpones it while only
//! retention by prefix has erased, until something needs clean files.

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Index, LogStorage, RaftIndex};
use etcd_projections::Erasures;
use tokio::time::{Instant, sleep};

use crate::redaction::{EraseError, Pace, Pass, Progress};
use crate::storage::machine_storage::MachineStorage;
use crate::upkeep::handle::Upkeep;
use crate::upkeep::starts::next_entry;
use crate::upkeep::trim::KeeperTask;
use crate::upkeep::trim::{KeepError, Tidied};
use crate::util::blocking::blocking;
use crate::util::error_chain::ErrorChain;
use crate::util::lock::lock;

/// The interval at which a step looks whether it can continue, and its timeout.
const INTERVAL: Duration = Duration::from_millis(50);
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// The first and the longest pause after a failure.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(10));

/// A pass is postponed by a minute for each mebibyte of data: from this many on, and at most for so many.
const POSTPONED_MEBIBYTES: (u64, u64) = (16, 360);

/// The task.
pub(in crate::upkeep) struct Eraser<L> {
    upkeep: Upkeep,
    stored: MachineStorage<L>,
    keeper: KeeperTask<L>,
}

impl<L: LogStorage> Eraser<L> {
    pub(in crate::upkeep) fn new(keeper: KeeperTask<L>) -> Self {
        let eraser = Self { upkeep: keeper.upkeep.clone(), stored: keeper.stored.clone(), keeper };
        eraser.publish(Progress::read(&eraser.stored.checkpoints));
        eraser
    }

    /// Runs until it is cancelled.
    pub(in crate::upkeep) async fn run(self) {
        // How long these have waited is not known.
        self.upkeep.hurry_erasure();
        let (upkeep, mut pause, progress) = (&self.upkeep, RETRY.0, self.progress());
        // A start from an older checkpoint, after damage, has given the redacted entries back to Raft.
        if progress.done > Index(0) && upkeep.log.missing().is_none() {
            while self.purge(progress.last).await.is_err() {
                sleep(STEP_TIMEOUT).await;
            }
        }
        while upkeep.published.until_erasure_after(upkeep.erased()).await {
            self.postpone().await;
            let had_gap = upkeep.log.missing().is_some();
            let failure = self.pass().await.err();
            if let Some(EraseError::Checkpoint(_)) = failure {
                self.keeper.work(|_, keeper| keeper.distrust_checkpoints()).await;
            }
            let failure = failure.map(|error| ErrorChain(&error).to_string());
            if failure.is_some() && !had_gap && upkeep.log.missing().is_some() {
                // A checkpoint from the leader has replaced the log meanwhile.
                continue;
            }
            lock(&upkeep.erasure.failure).clone_from(&failure);
            if let Some(why) = failure {
                tracing::warn!("cannot remove erased values from the files, trying again: {why}");
                self.wait_to_retry(pause).await;
                pause = (pause * 2).min(RETRY.1);
            } else {
                tracing::info!("removed the values of erasure {} from all files", upkeep.erased());
                pause = RETRY.0;
            }
        }
    }

    /// Waits while a pass would cost much, and only retention asks for it.
    async fn postpone(&self) {
        let upkeep = &self.upkeep;
        let (min, max) = POSTPONED_MEBIBYTES;
        let mebibytes = upkeep.published.now().state.footprint() >> 20;
        let minutes = mebibytes.min(max);
        let due = Instant::now() + Duration::from_mins(minutes);
        let can_wait = || {
            let done = upkeep.erased();
            upkeep
                .published
                .erasures()
                .iter()
                .all(|it| it.command.retention || it.command.index <= done)
                && *lock(&upkeep.erasure.hurried) <= done
                && upkeep.log.missing().is_none()
                && upkeep.erasure_failure().is_none()
        };
        let (mut last, mut since) = (upkeep.published.erasures().last(), Instant::now());
        while mebibytes >= min && Instant::now() < due && can_wait() {
            if lock(&upkeep.erasure.due).replace(due).is_none() {
                tracing::info!(
                    "values beyond their retention are hidden, and leave the files in {minutes} minutes"
                );
            }
            if since.elapsed() >= STEP_TIMEOUT {
                *lock(&upkeep.erasure.passed) = last;
                (last, since) = (upkeep.published.erasures().last(), Instant::now());
            }
            let next = upkeep.published.until_erasure_after(upkeep.published.erasures().last());
            if tokio::time::timeout_at(upkeep.consensus.next_beat(RETRY.0), next).await == Ok(false)
            {
                break;
            }
        }
        *lock(&upkeep.erasure.due) = None;
    }

    /// Waits after a failure, but only until the next pass may fare better, or fetching needs it.
    async fn wait_to_retry(&self, pause: Duration) {
        let (upkeep, end) = (&self.upkeep, Instant::now() + pause);
        let situation =
            || (upkeep.log.damaged_file(), upkeep.disk.is_low(), *lock(&upkeep.erasure.hurried));
        let before = situation();
        sleep(RETRY.0).await;
        while Instant::now() < end && upkeep.log.missing().is_none() && situation() == before {
            sleep(RETRY.0).await;
        }
    }

    async fn pass(&self) -> Result<(), EraseError> {
        let upkeep = &self.upkeep;
        if upkeep.log.missing().is_some() {
            self.record(Progress { is_mixed: true, ..self.progress() }).await?;
            while upkeep.log.missing().is_some() {
                sleep(INTERVAL).await;
            }
        }
        if upkeep.disk.is_low() {
            return Err(EraseError::Waiting("disk space"));
        }
        let _rewriting = upkeep.erasure.log_files.lock().await;
        let (all, last) = {
            let now = upkeep.published.now();
            (now.state.tree().erasures(), now.applied.unwrap_or_default().index)
        };
        let pending = Arc::new(all.after(upkeep.erased()));
        self.purge(last).await?;
        self.record(Progress { is_rewriting: true, ..self.progress() }).await?;
        *lock(&upkeep.erasure.begun) = (all.last(), last);
        let (floor, first) = self.redact_log(Arc::clone(&pending)).await?;
        self.record(Progress { is_mixed: false, ..self.progress() }).await?;
        self.wipe().await?;
        // A store that cannot be opened may still have files.
        let events = upkeep.events.clone().ok_or(EraseError::Waiting("the event store"))?;
        until("the event store", || events.has_written(&pending)).await?;
        let _writing = upkeep.erasure.event_files.lock().await;
        self.work(move |stored, pace| {
            events.erase(&pending, floor, &stored.disk, &mut || pace.pause())
        })
        .await?;
        self.record(self.progress().after_pass(&all, (first, last))).await
    }

    /// Ensures that followers get a checkpoint instead of the entries up to one. With redacted entries, they
    /// would serve placeholders, and might continue with originals from another leader.
    async fn purge(&self, upto: RaftIndex) -> Result<(), EraseError> {
        let consensus = &self.upkeep.consensus;
        let lacks = |(node, last): (&_, &RaftIndex)| *last < upto && consensus.hears(*node);
        let _in_time = until("the followers", || !consensus.matched().iter().any(lacks)).await;
        let deadline = Instant::now() + STEP_TIMEOUT;
        while consensus.purged() < Some(upto) {
            if Instant::now() > deadline {
                return Err(EraseError::Waiting("a checkpoint"));
            }
            consensus.cover_and_purge(upto).await;
            sleep(INTERVAL).await;
        }
        Ok(())
    }

    /// Redacts the log and the checkpoints. Returns the first command and the first entry that it has looked at.
    async fn redact_log(&self, pending: Arc<Erasures>) -> Result<(Index, RaftIndex), EraseError> {
        let (published, log) = (&self.upkeep.published, &self.stored.log);
        self.work(|stored, _| Ok(stored.log.end_segment()?)).await?;
        let ended = next_entry(log.state().last);
        let is_applied =
            || next_entry(published.applied()) >= ended.min(next_entry(log.state().last));
        until("the last entries to be committed", is_applied).await?;
        let (applied, bookmark) = {
            let now = published.now();
            (now.applied.unwrap_or_default().index, now.state.bookmark())
        };
        let (done, _memory) = (self.progress().erasures, published.count_copy());
        let redacting = self.work(move |stored, pace| {
            let MachineStorage { log, checkpoints, .. } = stored;
            checkpoints.refuse_before(pending.last())?;
            let mut pass = Pass { log, last: bookmark.position.index, checkpoints, pace };
            let floor = pass.floor(&pending, &done)?;
            let (first, unerasable) =
                pass.redact(&pending, floor, (applied.next(), Some(bookmark)))?;
            log.allow_sealing(applied);
            Ok((floor, first, unerasable))
        });
        let (floor, first, unerasable) = redacting.await?;
        let must_delete = !unerasable.checkpoints.is_empty() || unerasable.log_upto.is_some();
        match self.keeper.tidy(unerasable).await {
            Ok(Tidied { refused: Some(loss), .. }) if must_delete => {
                Err(EraseError::Unsafe(loss.to_string()))
            }
            Ok(_) => Ok((floor, first)),
            Err(KeepError::Log(error)) => Err(error.into()),
            Err(KeepError::Checkpoint(error)) => Err(error.into()),
        }
    }

    async fn wipe(&self) -> Result<(), EraseError> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        while !self.work(|stored, _| Ok(stored.log.wipe()?)).await? {
            if Instant::now() > deadline {
                return Err(EraseError::Waiting("the segments to be released"));
            }
            sleep(INTERVAL).await;
        }
        Ok(())
    }

    /// Does blocking work.
    async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&MachineStorage<L>, &mut Pace) -> Result<T, EraseError> + Send + 'static,
    ) -> Result<T, EraseError> {
        let (stored, log, shutdown) =
            (self.stored.clone(), self.stored.log.clone(), self.upkeep.shutdown.clone());
        blocking(move || {
            work(&stored, &mut Pace::new(move || log.state().last, move || shutdown.has_begun()))
        })
        .await
    }

    fn progress(&self) -> Progress {
        lock(&self.upkeep.erasure.progress).clone()
    }

    async fn record(&self, progress: Progress) -> Result<(), EraseError> {
        let checkpoints = self.stored.checkpoints.clone();
        self.publish(blocking(move || progress.write(&checkpoints).map(|()| progress)).await?);
        Ok(())
    }

    fn publish(&self, progress: Progress) {
        if let Some(events) = &self.upkeep.events {
            events.note_erased(progress.done);
        }
        *lock(&self.upkeep.erasure.progress) = progress;
    }
}

/// Waits until something holds.
async fn until(what: &'static str, holds: impl Fn() -> bool) -> Result<(), EraseError> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    while !holds() {
        if Instant::now() > deadline {
            return Err(EraseError::Waiting(what));
        }
        sleep(INTERVAL).await;
    }
    Ok(())
}

//! The eraser: the task that removes erased values from the files of this machine.
//!
//! ```text
//! checkpoint, purge ─▶ end the segment ─▶ redact log and checkpoints ─▶ wipe segments ─▶ event files ─▶ done
//! ```
//!
//! One pass carries out all pending erasures. Each step can be repeated, so after a crash or a failure the
//! pass starts again.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_log::{Index, KeyPath, KeyRange, LogStorage, RaftIndex};
use etcd_projections::Erasures;
use tokio::time::{Instant, sleep};

use super::cursor::Cursor;
use super::fill::next_entry;
use super::handle::Past;
use crate::erasure::{EraseError, Pace, Pass, Progress};
use crate::storage::machine_storage::MachineStorage;
use crate::util::blocking::blocking;
use crate::util::error_chain::ErrorChain;
use crate::util::lock::lock;

/// The interval at which a step looks whether it can continue, and its timeout.
const INTERVAL: Duration = Duration::from_millis(50);
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// The first and the longest pause after a failure.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(10));

/// What readers need to know of the eraser.
#[derive(Debug, Default)]
pub(super) struct ErasureState {
    progress: Mutex<Progress>,
    /// Why the last pass has failed.
    failure: Mutex<Option<String>>,
    /// Held while a gap is filled, or values are removed. A replay may have read them before they were erased.
    pub(super) event_files: tokio::sync::Mutex<()>,
}

impl Past {
    /// Returns the newest erasure whose values are in no file of this machine.
    pub fn erased(&self) -> Index {
        lock(&self.erasure.progress).done
    }

    /// Returns why a later erasure is not done, if it has failed.
    pub(crate) fn erasure_failure(&self) -> Option<String> {
        lock(&self.erasure.failure).clone()
    }

    /// Returns whether another machine has to wait for old entries. It may have redacted ones already, which
    /// must not be followed by originals. After a failure, this machine may be the only source for long.
    pub(super) fn is_rewriting(&self) -> bool {
        let is_mixed = lock(&self.erasure.progress).is_mixed;
        is_mixed || self.is_erasing()
    }

    /// Returns whether old entries may be fetched. During an erasure they may be redacted, so the eraser
    /// first has to record that the log is mixed.
    pub(super) fn may_fetch_entries(&self) -> bool {
        let is_mixed = lock(&self.erasure.progress).is_mixed;
        is_mixed || self.published.erasures().last() <= self.erased()
    }

    /// Returns whether an erasure is pending here, and has not failed.
    pub(crate) fn is_erasing(&self) -> bool {
        self.published.erasures().last() > self.erased() && self.erasure_failure().is_none()
    }

    /// Returns whether the events below a key may have erased values from a cursor on.
    pub(super) fn has_erased(&self, key: &KeyPath, cursor: Cursor) -> bool {
        let subtree = KeyRange::subtree(key);
        self.published.erasures().iter().any(|erasure| {
            let is_covered = match cursor {
                Cursor::Index(index) => index <= erasure.upto.index,
                Cursor::Number(number) => number <= erasure.upto.event,
            };
            is_covered && subtree.iter().any(|range| range.overlaps(&erasure.range))
        })
    }
}

/// The task.
pub(super) struct Eraser<L> {
    past: Past,
    stored: MachineStorage<L>,
}

impl<L: LogStorage> Eraser<L> {
    pub(super) fn new(past: Past, stored: MachineStorage<L>) -> Self {
        let eraser = Self { past, stored };
        eraser.publish(Progress::read(&eraser.stored.checkpoints));
        eraser
    }

    /// Runs until the machine shuts down.
    pub(super) async fn run(self) {
        let mut shutdown = self.past.shutdown.clone();
        tokio::select! {
            // Timers must not be polled while the runtime shuts down.
            biased;
            () = shutdown.begun() => {}
            () = self.erase_all() => {}
        }
    }

    async fn erase_all(&self) {
        let (past, mut pause, progress) = (&self.past, RETRY.0, self.progress());
        // A start from an older checkpoint, after damage, has given the redacted entries back to Raft.
        if progress.done > Index(0) && past.log.missing().is_none() {
            while self.purge(progress.last).await.is_err() {
                sleep(STEP_TIMEOUT).await;
            }
        }
        while past.published.until_erasure_after(past.erased()).await {
            let failure = self.pass().await.err().map(|error| ErrorChain(&error).to_string());
            lock(&past.erasure.failure).clone_from(&failure);
            if let Some(why) = failure {
                tracing::warn!("cannot remove erased values from the files, trying again: {why}");
                self.wait_to_retry(pause).await;
                pause = (pause * 2).min(RETRY.1);
            } else {
                tracing::info!("removed the values of erasure {} from all files", past.erased());
                pause = RETRY.0;
            }
        }
    }

    /// Waits after a failure, but only briefly if missing history waits for the next pass.
    async fn wait_to_retry(&self, pause: Duration) {
        let end = Instant::now() + pause;
        sleep(RETRY.0).await;
        while Instant::now() < end && self.past.log.missing().is_none() {
            sleep(RETRY.0).await;
        }
    }

    async fn pass(&self) -> Result<(), EraseError> {
        let past = &self.past;
        if past.log.missing().is_some() {
            self.record(Progress { is_mixed: true, ..self.progress() }).await?;
            while past.log.missing().is_some() {
                sleep(INTERVAL).await;
            }
        }
        if past.disk.is_low() {
            return Err(EraseError::Waiting("disk space"));
        }
        let (all, last) = {
            let now = past.published.now();
            (now.state.tree().erasures(), now.applied.unwrap_or_default().index)
        };
        let pending = Arc::new(all.after(past.erased()));
        self.purge(last).await?;
        self.record(Progress { is_rewriting: true, ..self.progress() }).await?;
        let (floor, first) = self.redact_log(Arc::clone(&pending)).await?;
        self.record(Progress { is_mixed: false, ..self.progress() }).await?;
        self.wipe().await?;
        // A store that cannot be opened may still have files.
        let events = past.events.clone().ok_or(EraseError::Waiting("the event store"))?;
        until("the event store", || events.has_written(&pending)).await?;
        let _writing = past.erasure.event_files.lock().await;
        self.work(move |stored, pace| {
            events.erase(&pending, floor, &stored.disk, &mut || pace.pause())
        })
        .await?;
        self.record(self.progress().after_pass(&all, (first, last))).await
    }

    /// Ensures that followers get a checkpoint instead of the entries up to one. With redacted entries, they
    /// would serve placeholders, and might continue with originals from another leader.
    async fn purge(&self, upto: RaftIndex) -> Result<(), EraseError> {
        let consensus = &self.past.consensus;
        let lacks = |(node, last): (&_, &RaftIndex)| *last < upto && consensus.hears(*node);
        let _in_time = until("the followers", || !consensus.matched().iter().any(lacks)).await;
        let deadline = Instant::now() + STEP_TIMEOUT;
        while !consensus.has_purged(upto) {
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
        let (published, log) = (&self.past.published, &self.stored.log);
        self.work(|stored, _| Ok(stored.log.end_segment()?)).await?;
        let ended = next_entry(log.state().last);
        let is_applied =
            || next_entry(published.applied()) >= ended.min(next_entry(log.state().last));
        until("the last entries to be committed", is_applied).await?;
        let (applied, bookmark) = {
            let now = published.now();
            (now.applied.unwrap_or_default().index, now.state.bookmark())
        };
        let done = self.progress().erasures;
        self.work(move |stored, pace| {
            let MachineStorage { log, checkpoints, .. } = stored;
            checkpoints.refuse_before(pending.last())?;
            checkpoints.thin(log.first())?;
            let mut pass = Pass { log, last: bookmark.position.index, checkpoints, pace };
            let floor = pass.floor(&pending, &done)?;
            let first = pass.redact(&pending, floor, (applied.next(), Some(bookmark)))?;
            stored.note_checkpoints(|_| true)?;
            log.allow_sealing(applied);
            Ok((floor, first))
        })
        .await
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
            (self.stored.clone(), self.stored.log.clone(), self.past.shutdown.clone());
        blocking(move || {
            work(&stored, &mut Pace::new(move || log.state().last, move || shutdown.has_begun()))
        })
        .await
    }

    fn progress(&self) -> Progress {
        lock(&self.past.erasure.progress).clone()
    }

    async fn record(&self, progress: Progress) -> Result<(), EraseError> {
        let checkpoints = self.stored.checkpoints.clone();
        self.publish(blocking(move || progress.write(&checkpoints).map(|()| progress)).await?);
        Ok(())
    }

    fn publish(&self, progress: Progress) {
        if let Some(events) = &self.past.events {
            events.note_erased(progress.done);
        }
        // Only the installed checkpoint leads into the original entries after it.
        self.stored.checkpoints.keep_all(progress.is_mixed);
        *lock(&self.past.erasure.progress) = progress;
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

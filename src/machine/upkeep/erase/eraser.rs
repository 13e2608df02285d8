//! The eraser: carries out each [`EraseStep`], and records on disk how far the files are.
//!
//! A step that changes the record ends with that, so the status has the change before the next step touches a file.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::blocking::blocking;
use etcd_log::{Index, LogStorage, RaftIndex};
use etcd_projections::Erasures;
use etcd_storage::directory::machine_storage::MachineStorage;
use etcd_storage::erasure_pass::{EraseError, LocalFiles, LogFiles, Pace, Progress, Unerasable};
use tokio::time::{Instant, sleep};

use crate::upkeep::context::Context;
use crate::upkeep::phase::{EraseStep, PassExtent, Recorded};
use crate::upkeep::plan::Loss;
use crate::upkeep::starts::next_entry;
use crate::upkeep::trim::{TrimError, TrimJobs};

/// The interval at which a step looks whether Raft, the log or the event store has done its part.
const INTERVAL: Duration = Duration::from_millis(50);

/// How long a step waits for that.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a step has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error(transparent)]
    Erase(#[from] EraseError),
    #[error(transparent)]
    Trim(#[from] TrimError),
    #[error("what cannot be redacted cannot be deleted either: the machine would lose {0}")]
    Refused(Loss),
}

/// Removes erased values from the files.
pub(crate) struct Eraser<L> {
    context: Context<L>,
    trim: TrimJobs<L>,
    /// What is recorded on disk.
    progress: Progress,
    /// The pass that has begun and is not completed.
    work: Option<Work>,
}

/// What the steps of a pass hand on.
#[derive(Clone)]
struct Work {
    /// All erasures that were applied at its beginning.
    all: Erasures,
    /// Those of them that are not done.
    pending: Arc<Erasures>,
    /// The last entry that it redacts.
    last: RaftIndex,
    /// The first command that may have needed a change. Known once the log is redacted.
    floor: Index,
}

impl<L: LogStorage> Eraser<L> {
    pub(in crate::upkeep) fn new(
        context: Context<L>,
        trim: TrimJobs<L>,
        progress: Progress,
    ) -> Self {
        if let Some(events) = &context.events {
            events.note_erased(progress.done);
        }
        Self { context, trim, progress, work: None }
    }

    /// Returns how far the files are.
    pub(crate) fn recorded(&self) -> Recorded {
        let unfinished =
            self.work.as_ref().map(|work| PassExtent { erasure: work.all.last(), last: work.last });
        Recorded { done: self.progress.done, files: self.progress.files, unfinished }
    }

    /// Carries out a step.
    pub(crate) async fn run(&mut self, step: EraseStep) -> Result<(), StepError> {
        match step {
            EraseStep::MarkMixed => self.record_files(LogFiles::Mixed).await?,
            EraseStep::Begin => self.begin().await?,
            EraseStep::Redact => self.redact().await?,
            EraseStep::Wipe => self.wipe().await?,
            EraseStep::CleanEvents => self.clean_events().await?,
        }
        Ok(())
    }

    async fn begin(&mut self) -> Result<(), EraseError> {
        let published = &self.context.upkeep.published;
        // An erasure is announced just before the state that has it.
        if !published.until_erasure_after(self.progress.done).await {
            return Err(EraseError::Stopped);
        }
        let (all, last) = {
            let now = published.now();
            (now.state.tree().erasures(), now.applied.unwrap_or_default().index)
        };
        let pending = Arc::new(all.after(self.progress.done));

        self.purge(last).await?;
        let files = self.progress.files.with_pass();
        self.record(Progress { last, files, ..self.progress.clone() }).await?;
        self.work = Some(Work { all, pending, last, floor: Index(0) });
        Ok(())
    }

    /// Ensures that followers get a checkpoint instead of the entries up to one. With redacted entries, they
    /// would serve placeholders, and might continue with originals from another leader.
    async fn purge(&self, upto: RaftIndex) -> Result<(), EraseError> {
        let consensus = &self.context.consensus;
        let lacks = |(node, last): (&_, &RaftIndex)| *last < upto && consensus.hears(*node);
        // A follower that is still behind after that gets the checkpoint.
        let _in_time = until("the followers", || !consensus.matched().iter().any(lacks)).await;

        let deadline = Instant::now() + TIMEOUT;
        while consensus.purged() < Some(upto) {
            if Instant::now() > deadline {
                return Err(EraseError::Waiting("a checkpoint"));
            }
            consensus.cover_and_purge(upto).await;
            sleep(INTERVAL).await;
        }
        Ok(())
    }

    async fn redact(&mut self) -> Result<(), StepError> {
        let mut work = self.current_work();
        assert_ne!(
            self.progress.files,
            LogFiles::Uniform,
            "the pass is recorded before it rewrites"
        );
        let redacted = self.redact_log(&mut work).await;
        if let Err(EraseError::Checkpoint(_)) = redacted {
            self.trim.distrust_checkpoints().await;
        }
        let unerasable = redacted?;
        self.work = Some(work);

        let must_delete = unerasable != Unerasable::default();
        let trimmed = self.trim.trim_after_erasure(unerasable).await?;
        if must_delete && let Some(loss) = trimmed.refused {
            return Err(StepError::Refused(loss));
        }
        // No original follows a redacted entry any more.
        Ok(self.record_files(LogFiles::Rewriting).await?)
    }

    /// Redacts the log and the checkpoints, and notes in `work` how far back. Returns what cannot be redacted.
    async fn redact_log(&self, work: &mut Work) -> Result<Unerasable, EraseError> {
        let published = &self.context.upkeep.published;
        let log = &self.context.stored.log;
        self.paced(|stored, _| Ok(stored.log.end_segment()?)).await?;
        let ended = next_entry(log.state().last);
        // A new leader may cut the end of the log off meanwhile.
        let is_applied =
            || next_entry(published.applied()) >= ended.min(next_entry(log.state().last));
        until("the last entries to be committed", is_applied).await?;

        let (applied, bookmark) = {
            let now = published.now();
            (now.applied.unwrap_or_default().index, now.state.bookmark())
        };
        let done = self.progress.erasures.clone();
        let pending = Arc::clone(&work.pending);
        let _memory = published.count_copy();
        let redacting = self.paced(move |stored, pace| {
            let MachineStorage { log, checkpoints, .. } = stored;
            checkpoints.refuse_before(pending.last())?;
            let mut files = LocalFiles {
                log,
                checkpoints,
                pace,
                pending: &pending,
                applied,
                state: bookmark,
                unerasable: Unerasable::default(),
            };
            let floor = files.floor(&done)?;
            let unerasable = files.redact(floor)?;
            log.allow_sealing(applied);
            Ok((floor, unerasable))
        });
        let (floor, unerasable) = redacting.await?;
        work.floor = floor;
        Ok(unerasable)
    }

    /// Overwrites the segments, and waits until the erased events have left the memory.
    async fn wipe(&self) -> Result<(), EraseError> {
        let deadline = Instant::now() + TIMEOUT;
        while !self.paced(|stored, _| Ok(stored.log.wipe()?)).await? {
            if Instant::now() > deadline {
                return Err(EraseError::Waiting("the segments to be released"));
            }
            sleep(INTERVAL).await;
        }

        // A store that cannot be opened may still have files.
        let events = self.context.events.as_ref().ok_or(EraseError::Waiting("the event store"))?;
        let pending = self.current_work().pending;
        until("the event store", || events.has_written(&pending)).await
    }

    async fn clean_events(&mut self) -> Result<(), EraseError> {
        let Work { all, pending, last, floor } = self.current_work();
        let events = self.context.events.clone().expect("the step before has waited for the store");
        let store = events.clone();
        self.paced(move |stored, pace| {
            store.erase(&pending, floor, &stored.disk, &mut || pace.pause())
        })
        .await?;

        self.record(Progress::after_pass(&all, last)).await?;
        events.note_erased(self.progress.done);
        self.work = None;
        Ok(())
    }

    fn current_work(&self) -> Work {
        self.work.clone().expect("a pass has begun")
    }

    /// Does blocking work, which pauses beside writes.
    async fn paced<T: Send + 'static>(
        &self,
        work: impl FnOnce(&MachineStorage<L>, &mut Pace) -> Result<T, EraseError> + Send + 'static,
    ) -> Result<T, EraseError> {
        let stored = self.context.stored.clone();
        let log = stored.log.clone();
        let shutdown = self.context.shutdown.clone();
        blocking(move || {
            let mut pace = Pace::new(move || log.state().last, move || shutdown.has_begun());
            work(&stored, &mut pace)
        })
        .await
    }

    async fn record_files(&mut self, files: LogFiles) -> Result<(), EraseError> {
        self.record(Progress { files, ..self.progress.clone() }).await
    }

    async fn record(&mut self, progress: Progress) -> Result<(), EraseError> {
        let checkpoints = self.context.stored.checkpoints.clone();
        self.progress = blocking(move || progress.write(&checkpoints).map(|()| progress)).await?;
        Ok(())
    }
}

/// Waits until something holds.
async fn until(what: &'static str, holds: impl Fn() -> bool) -> Result<(), EraseError> {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        if Instant::now() > deadline {
            return Err(EraseError::Waiting(what));
        }
        sleep(INTERVAL).await;
    }
    Ok(())
}

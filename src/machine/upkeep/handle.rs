//! The handle through which the rest of a machine asks about the files of its history, and asks for work.

use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;

use etcd_cluster::publishing::cursor::Cursor;
use etcd_cluster::publishing::published::StateReader;
use etcd_log::{Index, RaftIndex};
use etcd_storage::checkpoint::CheckpointStore;
use etcd_storage::directory::log_stream::LogSource;
use etcd_storage::erasure_pass::LogFiles;
use etcd_storage::events::EventStore;
use tokio::sync::watch;

use super::kept_states::KeptStates;
use super::phase::{Phase, Recorded};
use super::refill::{RefillQueue, Unfillable};
use super::starts::WrongCheckpoints;
use super::status::Status;

/// The upkeep of a running machine. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Upkeep {
    pub(super) parts: Arc<UpkeepParts>,
}

/// The parts of [`Upkeep`].
#[derive(Debug)]
pub(crate) struct UpkeepParts {
    pub(super) status: watch::Receiver<Status>,
    /// The newest erasure that something waits for.
    pub(super) hurried: watch::Sender<Index>,
    /// The point before which an operator has given up damaged history.
    pub(super) abandoned_before: watch::Sender<Option<RaftIndex>>,
    pub(super) refill_queue: RefillQueue,
    pub(super) wrong_checkpoints: WrongCheckpoints,
    pub(super) log: LogSource,
    pub(super) checkpoints: CheckpointStore,
    /// What a served replay has in place of checkpoints.
    pub(super) kept_states: Option<KeptStates>,
    pub(super) published: StateReader,
}

impl UpkeepParts {
    pub(super) fn new(
        status: watch::Receiver<Status>,
        log: LogSource,
        checkpoints: CheckpointStore,
        published: StateReader,
    ) -> Self {
        Self {
            status,
            // How long the pending erasures have waited is not known.
            hurried: watch::Sender::new(published.erasures().last()),
            abandoned_before: watch::Sender::new(None),
            refill_queue: RefillQueue::default(),
            wrong_checkpoints: WrongCheckpoints::default(),
            log,
            checkpoints,
            kept_states: None,
            published,
        }
    }
}

impl Upkeep {
    /// Returns the handle of a served replay. It has no task: its history is complete, and without erased values.
    pub(crate) fn of_replay(log: LogSource, kept: KeptStates, published: StateReader) -> Self {
        let done = published.erasures().last();
        let phase = Phase::new(Recorded { done, files: LogFiles::Uniform, unfinished: None });
        let (_, status) = watch::channel(Status::before_first_plan(&phase));
        let no_checkpoints = CheckpointStore::new(PathBuf::new(), 1);
        let parts = UpkeepParts::new(status, log, no_checkpoints, published);
        Self { parts: Arc::new(UpkeepParts { kept_states: Some(kept), ..parts }) }
    }

    /// Lets the pass for the pending erasures begin soon.
    pub(crate) fn hurry_erasure(&self) {
        let last = self.published.erasures().last();
        self.hurried.send_if_modified(|hurried| std::mem::replace(hurried, last) != last);
    }

    /// Waits until an event is stored, and has the part with it restored first. Returns at once if it is in no gap.
    ///
    /// # Errors
    ///
    /// If that part cannot be restored.
    pub(crate) async fn until_stored(
        &self,
        events: &EventStore,
        requested: Cursor,
    ) -> Result<(), Unfillable> {
        self.refill_queue.until_stored(events, &self.log, requested).await
    }
}

impl Deref for Upkeep {
    type Target = UpkeepParts;

    fn deref(&self) -> &UpkeepParts {
        &self.parts
    }
}

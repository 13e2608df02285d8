//! openraft's snapshots: the checkpoints that exist already.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_storage::checkpoint::{Checkpoint, CheckpointFile, CheckpointStore};
use openraft::RaftSnapshotBuilder;
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};

use crate::consensus::types::{SnapshotData, TypeConfig, from_log_id, from_stored};

/// openraft's description of a checkpoint.
pub(in crate::consensus) type Meta = SnapshotMetaOf<TypeConfig>;

/// A checkpoint with that description.
pub(in crate::consensus) type Snapshot = SnapshotOf<TypeConfig, SnapshotData>;

/// The checkpoint directory, and the newest checkpoint that can be sent to another machine. Clones
/// share the state.
#[derive(Clone, Debug)]
pub struct Checkpoints {
    pub(in crate::consensus) store: CheckpointStore,
    current: Arc<Mutex<Option<(Meta, SnapshotData)>>>,
    /// Whether openraft has not been given the current one yet.
    is_unreported: Arc<AtomicBool>,
}

/// Returns the checkpoint that openraft asks for, outside the apply path.
#[derive(Debug)]
pub struct CheckpointBuilder {
    pub(in crate::consensus) checkpoint: Checkpoint,
    pub(in crate::consensus) checkpoints: Checkpoints,
}

impl RaftSnapshotBuilder<TypeConfig> for CheckpointBuilder {
    type SnapshotData = SnapshotData;

    /// Returns the last written checkpoint if openraft does not have it yet. Otherwise writes one.
    /// If that fails, it returns the last checkpoint, or an empty one, which openraft skips: a
    /// failed build would be fatal to openraft.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        if let Some(unreported) = self.checkpoints.take_unreported() {
            return Ok(unreported);
        }
        let meta = meta_of(&self.checkpoint);
        let (store, checkpoint) = (self.checkpoints.store.clone(), self.checkpoint.clone());
        let file = match blocking(move || store.write(&checkpoint)).await {
            Ok(file) => file,
            Err(error) => {
                tracing::warn!("cannot write a checkpoint: {}", ErrorChain(&error));
                let empty = Snapshot { meta: Meta::default(), snapshot: SnapshotData::default() };
                return Ok(self.checkpoints.current().unwrap_or(empty));
            }
        };
        let data = snapshot_data(&self.checkpoint, &file);
        self.checkpoints.set_current(meta.clone(), data.clone());
        Ok(Snapshot { meta, snapshot: data })
    }
}

impl Checkpoints {
    /// Wraps a directory of checkpoints, and the one that the machine starts from.
    pub fn new(store: CheckpointStore, start: &Checkpoint, file: Option<&CheckpointFile>) -> Self {
        // openraft would write another one at every start if it did not know of it.
        let current = file.map(|file| (meta_of(start), snapshot_data(start, file)));
        Self { store, current: Arc::new(Mutex::new(current)), is_unreported: Arc::default() }
    }

    /// Notes that a checkpoint has been written.
    pub fn written<S>(&self, checkpoint: &Checkpoint<S>, file: &CheckpointFile) {
        self.set_current(meta_of(checkpoint), snapshot_data(checkpoint, file));
        self.is_unreported.store(true, Ordering::Release);
    }

    /// Returns the last written checkpoint, once.
    fn take_unreported(&self) -> Option<Snapshot> {
        if self.is_unreported.swap(false, Ordering::AcqRel) { self.current() } else { None }
    }

    /// Returns the newest checkpoint.
    pub(in crate::consensus) fn current(&self) -> Option<Snapshot> {
        let current = lock(&self.current);
        current.clone().map(|(meta, data)| Snapshot { meta, snapshot: data })
    }

    /// Makes a checkpoint the current one, unless there is a later one.
    pub(in crate::consensus) fn set_current(&self, meta: Meta, data: SnapshotData) {
        let mut current = lock(&self.current);
        if current.as_ref().is_none_or(|(_, before)| before.applied <= data.applied) {
            *current = Some((meta, data));
        }
    }
}

fn snapshot_data<S>(checkpoint: &Checkpoint<S>, file: &CheckpointFile) -> SnapshotData {
    let applied = checkpoint.applied.unwrap_or_default();
    SnapshotData { file: file.clone(), applied, checkpoint: None }
}

/// Returns openraft's description of a checkpoint.
pub(in crate::consensus) fn meta_of<S>(checkpoint: &Checkpoint<S>) -> Meta {
    let (at, membership) = &checkpoint.membership;
    let last_log_id = checkpoint.applied.map(from_log_id);
    Meta { last_log_id, last_membership: from_stored(*at, membership) }
}

//! The state machine: applies committed entries, and publishes the resulting state.
//!
//! The apply path reads no environment and no file, and the clock only to time itself. A state is
//! published before any client learns that one of its commands was applied.

use std::io;

use etcd_base::util::blocking::{LARGE_BYTES, blocking, busy};
use etcd_log::{ClusterId, LogFormat, LogId, Membership, RaftIndex};
use etcd_projections::{ComparedPlaceholder, Diverged, State};
use etcd_storage::checkpoint::{Checkpoint, CheckpointWriter};
use etcd_storage::directory::data_dir::DataDirError;
use etcd_storage::directory::identity::{NewerLogFormat, reader_of};
use futures_util::{Stream, TryStreamExt as _};
use openraft::EntryPayload;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{EntryOf, LogIdOf, StoredMembershipOf};

use super::permanent_failure::{PermanentFailure, fatal};
use super::unsynced::{Synced, Unsynced};
use crate::consensus::checkpoints::snapshot::{CheckpointBuilder, Checkpoints, Meta, Snapshot};
use crate::consensus::exclusion::terms::Terms;
use crate::consensus::types::{
    RaftBatch, SnapshotData, TypeConfig, from_log_id, from_stored, to_log_id, to_membership,
};
use crate::peers::Landmark;
use crate::publishing::published::{Published, Publisher};

/// An entry with more changes than this takes long to apply: about a millisecond.
const LONG: usize = 512;

/// Why an entry cannot be applied.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
    /// The state of this machine differs from that of the proposer.
    #[error(transparent)]
    Diverged(#[from] Diverged),
    /// The log mixes redacted commands with later original ones.
    #[error(transparent)]
    Placeholder(#[from] ComparedPlaceholder),
    /// The entry uses a log format that this program does not read.
    #[error(
        "a command has log format {found}, and this program reads up to {reads}; upgrade to {}",
        reader_of(*found, None)
    )]
    Format { found: LogFormat, reads: LogFormat },
    /// The entry puts a log format in force that this program does not read.
    #[error(transparent)]
    TooNew(#[from] NewerLogFormat),
}

/// Applies committed entries.
#[derive(Debug)]
pub struct StateMachine {
    /// The newest log format that this program reads.
    reads: LogFormat,
    /// The cluster of this machine. The log may begin with the history of another one.
    cluster: Option<ClusterId>,
    membership: (Option<LogId>, Membership),
    publisher: Publisher,
    pub(in crate::consensus) unsynced: Unsynced,
    pub(in crate::consensus) terms: Terms,
    /// Notes an entry that cannot be applied.
    pub(in crate::consensus) permanent_failure: PermanentFailure,
    pub(in crate::consensus) checkpoints: Checkpoints,
    pub(in crate::consensus) writer: CheckpointWriter,
}

impl StateMachine {
    /// Makes a state machine that continues from the publisher's state.
    pub fn new(
        membership: (Option<LogId>, Membership),
        publisher: Publisher,
        checkpoints: Checkpoints,
        writer: CheckpointWriter,
    ) -> Self {
        Self {
            reads: LogFormat::NEWEST,
            cluster: None,
            membership,
            publisher,
            unsynced: Unsynced::default(),
            terms: Terms::default(),
            permanent_failure: PermanentFailure::default(),
            writer,
            checkpoints,
        }
    }

    /// Sets the cluster of the machine, and the log formats that it reads.
    #[must_use]
    pub fn of_machine(self, cluster: ClusterId, reads: LogFormat) -> Self {
        let terms = Terms::open(self.checkpoints.store.dir(), cluster);
        Self { reads, cluster: Some(cluster), terms, ..self }
    }

    /// Starts to write a checkpoint, if one is due.
    fn checkpoint_if_due(&mut self) {
        let now = self.publisher.now();
        if let Some(applied) = now.applied {
            self.writer.start_due(applied.index, &now.state, || checkpoint(&now, &self.membership));
        }
    }

    /// Records durably in the data directory that a log format is about to be in force. From then
    /// on a program that does not read the format must not open the directory, even after a crash
    /// right here.
    async fn note_format(&self, format: LogFormat) -> Result<(), DataDirError> {
        let required = self.checkpoints.store.required_format().clone();
        if !required.must_note(format) {
            return Ok(());
        }
        blocking(move || required.note(format)).await
    }

    /// Applies an entry, which has to be on this machine's disk. After a long one, returns the state before it: freeing
    /// that takes long too, and no client has to wait for it.
    fn apply_entry(
        &mut self,
        entry: Synced<&EntryOf<TypeConfig>>,
    ) -> Result<Option<State>, ApplyError> {
        let id = to_log_id(entry.log_id);
        let time = match &entry.payload {
            EntryPayload::Normal(RaftBatch(batch)) => Some(batch.time),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        self.terms.table().note_applied(Landmark { entry: id, time });
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.membership = (Some(id), to_membership(membership));
        }
        let EntryPayload::Normal(RaftBatch(batch)) = &entry.payload else {
            self.publisher.apply(id, None, false);
            return Ok(None);
        };
        let (found, reads) = (batch.format(), self.reads);
        if found > reads {
            return Err(ApplyError::Format { found, reads });
        }
        NewerLogFormat::check(batch.puts_in_force().unwrap_or_default(), reads)?;
        let takes_long = {
            let now = self.publisher.now();
            if let Some(check) = &batch.check {
                now.state.compare(check).inspect_err(|_| self.publisher.mark_diverged())?;
            }
            now.state.changes_of(batch, LONG) > LONG || batch.size() > LARGE_BYTES
        };
        let before = self.publisher.now().state.position().event;
        let replaced = takes_long.then(|| self.publisher.now().state.clone());
        // In a blocking section, so that a slow machine still responds to heartbeats.
        busy(takes_long, || {
            self.publisher.apply(id, Some(batch), takes_long);
        });
        self.writer.add(id.index, batch, self.publisher.now().state.position().event.0 - before.0);
        self.check_placeholders(batch.indexes())?;
        Ok(replaced)
    }

    /// Fails if one of the last `commands` has compared an erased value. In the history that a restore has
    /// accepted, that is only a warning.
    fn check_placeholders(&self, commands: u64) -> Result<(), ComparedPlaceholder> {
        let now = self.publisher.now();
        let is_new =
            |it: &ComparedPlaceholder| it.index.0 + commands > now.state.position().index.0;
        let Some(compared) = now.state.check_placeholders().err().filter(is_new) else {
            return Ok(());
        };
        if now.state.cluster() == self.cluster {
            self.publisher.mark_diverged();
            return Err(compared);
        }
        tracing::warn!("keys may have wrong values: {compared}");
        Ok(())
    }
}

fn checkpoint(now: &Published, membership: &(Option<LogId>, Membership)) -> Checkpoint {
    Checkpoint { applied: now.applied, membership: membership.clone(), state: now.state.clone() }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = CheckpointBuilder;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<TypeConfig>>, StoredMembershipOf<TypeConfig>)> {
        let (at, membership) = &self.membership;
        let applied = self.publisher.now().applied;
        Ok((applied.map(from_log_id), from_stored(*at, membership)))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut has_responded = false;
        while let Some((entry, responder)) = entries.try_next().await? {
            if has_responded {
                // The clients of the last batch must not wait for those that overlap with it.
                tokio::task::yield_now().await;
            }
            has_responded = responder.is_some();
            self.publisher.until_room().await;
            let entry = self.unsynced.wait_for(RaftIndex(entry.log_id.index), &entry).await;
            if let EntryPayload::Normal(RaftBatch(batch)) = &entry.payload
                && let Some(format) = batch.puts_in_force()
            {
                self.note_format(format).await.map_err(fatal)?;
            }
            let replaced = self
                .apply_entry(entry)
                .map_err(|error| fatal(self.permanent_failure.noted(error)))?;
            if let Some(responder) = responder {
                responder.send(());
            }
            busy(replaced.is_some(), || drop(replaced));
        }
        self.checkpoint_if_due();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> CheckpointBuilder {
        let checkpoint = checkpoint(&self.publisher.now(), &self.membership);
        CheckpointBuilder { checkpoint, checkpoints: self.checkpoints.clone() }
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: SnapshotData) -> io::Result<()> {
        let checkpoint = if let Some(checkpoint) = &snapshot.checkpoint {
            Checkpoint::clone(checkpoint)
        } else {
            // Only openraft's test suite takes this path. A checkpoint from another machine has
            // been read already: the apply path reads no file.
            let (store, path) = (self.checkpoints.store.clone(), snapshot.file.path.clone());
            blocking(move || store.read(&path)).await.map_err(fatal)?
        };
        let Checkpoint { applied, membership, state } = checkpoint;
        NewerLogFormat::check(state.format(), self.reads)
            .map_err(|too_new| fatal(self.permanent_failure.noted(too_new)))?;
        self.membership = membership;
        self.writer.note_covered(&state);
        self.terms.begin_with(applied);
        self.publisher.install(state, applied);
        let mut data = SnapshotData { checkpoint: None, ..snapshot };
        // The file gets this name once the log continues after it.
        data.file.path = self.checkpoints.store.path_of(&data.file);
        self.checkpoints.set_current(meta.clone(), data);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.checkpoints.current())
    }
}

#[cfg(test)]
mod tests;

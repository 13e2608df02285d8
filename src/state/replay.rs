//! Replay: applies a stream of committed entries to a state, and returns the commits.
//!
//! Watches older than the ring and recovery use this. The live machine calls the same
//! [`State::commit_entry`] from Raft's apply path.
//!
//! A replay beside the live state uses a [`SecondState`], which holds no second copy of the values.

use std::sync::Arc;

use etcd_log::{Batch, Entry, IoError, LogError, RaftIndex};
use etcd_projections::{
    Commit, ComparedPlaceholder, Diverged, KeyChange, PartialState, RestoreError, State,
    ValueStore as _,
};
use tokio_stream::{Stream, StreamExt as _};

use super::published::StateReader;
use crate::storage::checkpoint::Contents;
use crate::storage::value_file::ValueFile;

/// A state, and the entries that are still to be applied to it.
#[derive(Debug)]
pub struct Replay<T, S> {
    state: T,
    entries: S,
}

/// A state that entries can be applied to.
pub trait Replayed {
    /// Returns the state. It may lack values.
    fn state(&self) -> &State;

    /// Applies the next entry.
    ///
    /// # Errors
    ///
    /// If the values that it needs are in a file that fails.
    fn apply(&mut self, entry: RaftIndex, batch: Option<&Batch>) -> Result<Vec<Commit>, IoError>;
}

impl Replayed for State {
    fn state(&self) -> &State {
        self
    }

    fn apply(&mut self, entry: RaftIndex, batch: Option<&Batch>) -> Result<Vec<Commit>, IoError> {
        Ok(self.commit_entry(entry, batch))
    }
}

/// An earlier state beside the live one. Its long values are in a temporary file, and short ones are shared
/// with the live state where they are equal. Long ones are not shared: once overwritten there, they would
/// be held here alone.
#[derive(Clone)]
pub struct SecondState {
    partial: PartialState<ValueFile>,
    live: StateReader,
}

impl SecondState {
    /// Returns the state before the first entry.
    pub fn new(values: ValueFile, live: StateReader) -> Self {
        Self { partial: PartialState::new(values).with_log_end(live.index()), live }
    }

    /// Restores the state of a checkpoint. The inner error is that of the temporary file.
    ///
    /// # Errors
    ///
    /// If the checkpoint is inconsistent.
    pub fn restore(
        Contents { entry, header, items }: Contents<'_>,
        values: ValueFile,
        live: &StateReader,
    ) -> Result<Result<Self, IoError>, RestoreError> {
        let items = items.map(|item| live.share(item));
        let partial = PartialState::from_checkpoint(header, items, entry, values)?;
        Ok(partial.map(|partial| Self {
            partial: partial.with_log_end(live.index()),
            live: live.clone(),
        }))
    }
}

impl Replayed for SecondState {
    fn state(&self) -> &State {
        self.partial.state()
    }

    fn apply(&mut self, entry: RaftIndex, batch: Option<&Batch>) -> Result<Vec<Commit>, IoError> {
        let commits = self.partial.commit_entry(entry, batch)?;
        let live = self.live.now();
        for event in commits.iter().flat_map(|commit| &commit.changes).map(KeyChange::event) {
            if event.change.value().is_some_and(|value| value.len() < ValueFile::LONG_BYTES) {
                self.partial.share(&event.key, live.state.tree());
            }
        }
        Ok(commits)
    }
}

/// Why a replay failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The temporary file for the values of the state fails.
    #[error(transparent)]
    Values(#[from] IoError),
    /// The replayed state differs from the check in an entry.
    #[error("replaying the log gives another state at entry {raft_index}")]
    Diverged {
        /// The entry with the check.
        raft_index: RaftIndex,
        /// The position, and the two digests.
        source: Diverged,
    },
    /// The log mixes redacted commands with later original ones.
    #[error(transparent)]
    Placeholder(#[from] ComparedPlaceholder),
}

/// A replayed entry.
#[derive(Debug)]
pub struct ReplayedEntry {
    /// The entry.
    pub entry: Arc<Entry>,
    /// The commits of its batch; none if it carries no batch.
    pub commits: Vec<Commit>,
}

impl<T: Replayed, S: Stream<Item = Result<Arc<Entry>, LogError>> + Unpin> Replay<T, S> {
    /// Replays entries on top of a state, which must be the one before the first of them.
    pub fn new(state: T, entries: S) -> Self {
        Self { state, entries }
    }

    /// Applies the next entry. Returns `None` at the end.
    ///
    /// # Errors
    ///
    /// If the log cannot be read or compares an erased value, or the state differs from a check in it.
    pub async fn next(&mut self) -> Result<Option<ReplayedEntry>, ReplayError> {
        let Some(entry) = self.entries.next().await.transpose()? else { return Ok(None) };
        let raft_index = entry.id.index;
        if let Some(check) = entry.batch().and_then(|batch| batch.check.as_ref()) {
            let compared = self.state().compare(check);
            compared.map_err(|source| ReplayError::Diverged { raft_index, source })?;
        }
        let batch = entry.batch().map(|batch| &**batch);
        let commits = self.state.apply(raft_index, batch)?;
        self.state().check_placeholders()?;
        Ok(Some(ReplayedEntry { entry, commits }))
    }

    /// Returns the current state.
    pub fn into_state(self) -> T {
        self.state
    }

    /// Returns the current state.
    pub fn state(&self) -> &State {
        self.state.state()
    }
}

//! A replay beside the live state: applies a stream of committed entries, and returns the commits.
//!
//! It uses a [`SecondState`], which holds no second copy of the values.

use std::sync::Arc;

use etcd_base::memory::REPLAYED_VALUE_BYTES;
use etcd_log::{Entry, IoError, LogError};
use etcd_projections::{Commit, KeyChange, PartialState, RestoreError, State, ValueStore as _};
use etcd_storage::checkpoint::Contents;
use etcd_storage::directory::value_file::ValueFile;
use tokio_stream::{Stream, StreamExt as _};

use super::published::StateReader;

/// A state, and the entries that are still to be applied to it.
pub struct Replay<S> {
    state: SecondState,
    entries: S,
}

/// An earlier state beside the live one. Its long values are in a temporary file, and short ones are shared
/// with the live state where they are equal. Long ones are not shared: once overwritten there, they would
/// be held here alone.
#[derive(Clone)]
pub struct SecondState {
    held: Held,
    live: StateReader,
}

#[derive(Clone)]
enum Held {
    Partial(PartialState<ValueFile>),
    /// A served replay keeps whole states in memory, in place of checkpoints.
    Whole(State),
}

impl SecondState {
    /// Returns the state before the first entry.
    pub fn new(values: ValueFile, live: StateReader) -> Self {
        Self { held: Held::Partial(PartialState::new(values).with_log_end(live.index())), live }
    }

    /// Continues from a state in memory, with all its values and its ring.
    pub fn whole(state: State, live: StateReader) -> Self {
        Self { held: Held::Whole(state), live }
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
            held: Held::Partial(partial.with_log_end(live.index())),
            live: live.clone(),
        }))
    }

    /// Returns the state. It may lack values.
    pub fn state(&self) -> &State {
        match &self.held {
            Held::Partial(partial) => partial.state(),
            Held::Whole(state) => state,
        }
    }

    /// Applies the next entry.
    pub fn apply(&mut self, entry: &Entry) -> Result<Vec<Commit>, ReplayError> {
        let partial = match &mut self.held {
            Held::Partial(partial) => partial,
            // Its log was checked when it was copied, and has other numbers of entries than the state knows.
            Held::Whole(state) => {
                return Ok(entry.batch().map_or_default(|batch| state.commit(batch)));
            }
        };
        let commits = partial.replay_entry(entry)??;
        // Sharing takes a search of the live state for each value. It is needless while all of them fit.
        if partial.state().quotas().total() <= REPLAYED_VALUE_BYTES {
            return Ok(commits);
        }
        let live = self.live.now();
        for event in commits.iter().flat_map(|commit| &commit.changes).map(KeyChange::event) {
            if event.change.value().is_some_and(|value| value.len() < ValueFile::LONG_BYTES) {
                partial.share(&event.key, live.state.tree());
            }
        }
        Ok(commits)
    }
}

/// Why a replay failed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The temporary file for the values of the state fails.
    #[error(transparent)]
    Values(#[from] IoError),
    /// The log contradicts itself, or the state at the start.
    #[error(transparent)]
    Check(#[from] etcd_projections::ReplayError),
}

/// A replayed entry.
#[derive(Debug)]
pub struct ReplayedEntry {
    /// The entry.
    pub entry: Arc<Entry>,
    /// The commits of its batch; none if it carries no batch.
    pub commits: Vec<Commit>,
}

impl<S: Stream<Item = Result<Arc<Entry>, LogError>> + Unpin> Replay<S> {
    /// Replays entries on top of a state, which must be the one before the first of them.
    pub fn new(state: SecondState, entries: S) -> Self {
        Self { state, entries }
    }

    /// Applies the next entry. Returns `None` at the end.
    ///
    /// # Errors
    ///
    /// If the log cannot be read or compares an erased value, or the state differs from a check in it.
    pub async fn next(&mut self) -> Result<Option<ReplayedEntry>, ReplayError> {
        let Some(entry) = self.entries.next().await.transpose()? else { return Ok(None) };
        let commits = self.state.apply(&entry)?;
        Ok(Some(ReplayedEntry { entry, commits }))
    }

    /// Returns the current state.
    pub fn into_state(self) -> SecondState {
        self.state
    }

    /// Returns the current state.
    pub fn state(&self) -> &State {
        self.state.state()
    }
}

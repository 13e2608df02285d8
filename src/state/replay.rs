//! Replay: applies a stream of committed entries to a state, and returns the commits.
//!
//! Watches older than the ring and recovery use this. The live machine calls the same
//! [`State::commit_entry`] from Raft's apply path.

use std::sync::Arc;

use etcd_log::{Entry, LogError, RaftIndex};
use etcd_projections::{Commit, Diverged, State};
use tokio_stream::{Stream, StreamExt as _};

/// A state, and the entries that are still to be applied to it.
#[derive(Debug)]
pub struct Replay<S> {
    state: State,
    entries: S,
}

/// Why a replay failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The replayed state differs from the check in an entry.
    #[error("replaying the log gives another state at entry {raft_index}")]
    Diverged {
        /// The entry with the check.
        raft_index: RaftIndex,
        /// The position, and the two digests.
        source: Diverged,
    },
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
    pub fn new(state: State, entries: S) -> Self {
        Self { state, entries }
    }

    /// Applies the next entry. Returns `None` at the end.
    ///
    /// # Errors
    ///
    /// If the log cannot be read, or the state differs from a check in it.
    pub async fn next(&mut self) -> Result<Option<ReplayedEntry>, ReplayError> {
        let Some(entry) = self.entries.next().await.transpose()? else { return Ok(None) };
        let raft_index = entry.id.index;
        if let Some(check) = entry.batch().and_then(|batch| batch.check.as_ref()) {
            let compared = self.state.compare(check);
            compared.map_err(|source| ReplayError::Diverged { raft_index, source })?;
        }
        let batch = entry.batch().map(|batch| &**batch);
        let commits = self.state.commit_entry(raft_index, batch);
        Ok(Some(ReplayedEntry { entry, commits }))
    }

    /// Returns the current state.
    pub fn into_state(self) -> State {
        self.state
    }

    /// Returns the current state.
    pub fn state(&self) -> &State {
        &self.state
    }
}

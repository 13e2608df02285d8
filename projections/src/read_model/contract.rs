//! What a read model implements, and what a feed promises to it.

use std::error::Error;
use std::fmt;

use etcd_log::{Index, LogTime};

use crate::model::commit::Commit;
use crate::model::key_value::KeyState;
use crate::model::position::{Bookmark, Position};

/// The error of a read model.
pub type ModelError = Box<dyn Error + Send + Sync>;

/// The maximum number of commits between two calls of [`ReadModel::flush`].
pub const FLUSH_COMMITS: usize = 2000;

const NO_FIRST_STATE: &str =
    "it asks for a start with a first state, but does not implement both begin_state and load_key";

/// A projection of your own. It gets each commit once and in order: from a file, a directory or a backup by
/// [`feed`](crate::feed), or from a running cluster by the crate `etcd-follow`.
///
/// ```text
/// begin_state  load_key …  flush    apply …  flush    caught_up    apply  flush …
/// └────── a first state ───────┘    └─ the past ─┘                 └─ what comes next
/// ```
///
/// Only [`Self::apply`] is required. Such a model needs the whole history, and is refused if the beginning is deleted. To begin
/// anywhere, also implement [`Self::feed_start`], [`Self::begin_state`] and [`Self::load_key`].
///
/// An error of any method ends the feed, without a further call.
pub trait ReadModel {
    /// Returns the last bookmark that the model has [flushed](Self::flush). A feed asks once, and resumes after it. With the
    /// default bookmark, it begins at the [start](Self::feed_start).
    fn bookmark(&self) -> Bookmark {
        Bookmark::default()
    }

    /// Returns where the model begins if it has no bookmark.
    fn feed_start(&self) -> FeedStart {
        FeedStart::Beginning
    }

    /// Returns the bytes with which the keys of the model begin, such as `b"/app/"`. It then gets only the commits that
    /// [concern](Commit::concerns) such a key, without the changes of other keys. A bookmark is valid for one prefix.
    fn key_prefix(&self) -> &[u8] {
        b""
    }

    /// Empties the model, since the keys of the state at a position follow. If a machine fails while it sends them, this is
    /// called again.
    fn begin_state(&mut self, position: Position) -> Result<(), ModelError> {
        let _ = position;
        Err(NO_FIRST_STATE.into())
    }

    /// Adds a key of that state. The keys come in byte order, without those of the system.
    fn load_key(&mut self, key: &KeyState) -> Result<(), ModelError> {
        let _ = key;
        Err(NO_FIRST_STATE.into())
    }

    /// Applies the next commit.
    fn apply(&mut self, commit: &Commit) -> Result<(), ModelError>;

    /// Called with the bookmark of what the model has now: after a complete first state, after at most [`FLUSH_COMMITS`]
    /// commits, and before the feed waits or ends. A model that outlives its process stores it here, atomically with its data.
    fn flush(&mut self, bookmark: Bookmark) -> Result<(), ModelError> {
        let _ = bookmark;
        Ok(())
    }

    /// Called once by each feed, when the model has flushed all that its source had when the feed began.
    fn caught_up(&mut self) -> Result<(), ModelError> {
        Ok(())
    }
}

/// Where a read model begins. With all but the first, it gets the keys of a state, and then the commits after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum FeedStart {
    /// At the first commit of the history.
    #[default]
    Beginning,
    /// At the oldest state that is kept. It is empty if no history was deleted.
    Oldest,
    /// At the state after a command.
    Index(Index),
    /// At the state at a logged time.
    Time(LogTime),
    /// At the newest state.
    Now,
}

/// Writes it as the field `start=` of the HTTP API.
impl fmt::Display for FeedStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Beginning => f.write_str("beginning"),
            Self::Oldest => f.write_str("oldest"),
            Self::Index(index) => write!(f, "{}", index.0),
            Self::Time(time) => write!(f, "{time}"),
            Self::Now => f.write_str("now"),
        }
    }
}

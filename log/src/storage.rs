//! The interface between a Raft engine and its log: [`LogStorage`], and the operations that it
//! writes.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use crate::error::LogError;
use crate::types::{Entry, Index, LogId, RaftIndex, Vote};

/// The maximum number of entries in a [`Write::Append`].
pub const WRITE_ENTRIES: usize = 50_000;

/// The state of the log besides its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    /// This machine's vote; `None` if it has never voted.
    pub vote: Option<Vote>,
    /// The last entry that Raft no longer needs.
    pub purged: Option<LogId>,
    /// The last entry whose history was deleted.
    pub forgotten: Option<LogId>,
    /// The last entry of an installed checkpoint, while the history before it has not been fetched.
    pub missing: Option<LogId>,
    /// The last entry known to be committed. It may lag behind.
    pub committed: Option<LogId>,
    /// The first entry that Raft may still need; if there is none, the index of the next one. The
    /// history may begin earlier.
    pub first: RaftIndex,
    /// The last entry; if there is none, the last one that was archived or purged.
    pub last: Option<LogId>,
    /// The first entry of the history, and the last command before it.
    pub oldest: (RaftIndex, Index),
}

/// A sealed file, or a segment with entries that are not sealed yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogFile {
    /// Its entries.
    pub entries: Range<RaftIndex>,
    /// The last command before them.
    pub before: Index,
    /// Its size; for a segment, that of these entries.
    pub bytes: u64,
    /// The path of a sealed file.
    pub sealed: Option<PathBuf>,
}

/// Consecutive entries from the log of another machine.
pub type Fetched<'f> = &'f mut dyn Iterator<Item = Result<Entry, LogError>>;

/// An operation that changes the log.
#[derive(Clone, Debug)]
pub enum Write {
    /// Appends entries, which must follow the last one and each other.
    Append(Vec<Arc<Entry>>),
    /// Stores a vote.
    Vote(Vote),
    /// Removes the last entries, which conflict with another leader's.
    Truncate {
        /// The first entry to remove.
        since: RaftIndex,
    },
    /// Marks entries as no longer needed by Raft. They stay in the history.
    Purge {
        /// The last of these entries. It must exist.
        upto: LogId,
    },
    /// Continues the log after a checkpoint from a machine whose log is ahead. The history before
    /// it is missing until it is fetched.
    Install {
        /// The last entry in the checkpoint.
        upto: LogId,
        /// The last command in the checkpoint.
        index: Index,
    },
    /// Records that the missing history was fetched.
    Backfill {
        /// The last entry that was missing.
        upto: LogId,
    },
    /// Records that the history up to an entry is deleted.
    Forget {
        /// The last deleted entry.
        upto: LogId,
    },
}

/// A callback for the completion of a write: with success once it is durable, with an error if the
/// log is closed.
///
/// If the disk fails, it is dropped without a call, and [`OnFatal`](crate::notice::OnFatal) gets
/// the error.
pub type Done = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// Returns what replaces an entry, given the last command before it; `None` to keep it. The replacement
/// must have the same id and number of commands.
pub type Redact<'r> = &'r dyn Fn(&Entry, Index) -> Option<Entry>;

/// A log that a Raft engine can use.
pub trait LogStorage: Clone + Send + Sync + 'static {
    /// Returns the state of the log besides its entries.
    fn state(&self) -> LogState;

    /// Returns entries from the beginning of a range, in order, up to about `max_bytes`, possibly
    /// fewer. Returns at least one entry if there is one.
    ///
    /// # Errors
    ///
    /// If an entry is damaged or cannot be read.
    fn entries(
        &self,
        range: Range<RaftIndex>,
        max_bytes: usize,
    ) -> Result<Vec<Arc<Entry>>, LogError>;

    /// Returns whether an entry must be read from disk, which may be slow.
    fn reads_disk(&self, _index: RaftIndex) -> bool {
        false
    }

    /// Writes to the log. The change is readable when this returns, and durable when `done` is
    /// called. Writes become durable in the order of the calls.
    ///
    /// # Panics
    ///
    /// If the appended entries do not follow the last one.
    fn write(&self, write: Write, done: Done);

    /// Writes, and blocks the thread until the change is durable, at most for `timeout`.
    /// [`Duration::MAX`] means no limit.
    ///
    /// # Errors
    ///
    /// If the log is closed, the disk fails, or the timeout expires. In the last case the write may
    /// still succeed.
    ///
    /// # Panics
    ///
    /// As [`Self::write`].
    fn write_and_wait(&self, write: Write, timeout: Duration) -> Result<(), LogError> {
        let (sender, written) = mpsc::channel();
        self.write(write, Box::new(move |result| drop(sender.send(result))));
        written.recv_timeout(timeout).unwrap_or_else(|none| match none {
            RecvTimeoutError::Timeout => Err(LogError::NotSafeYet { seconds: timeout.as_secs() }),
            RecvTimeoutError::Disconnected => Err(LogError::Closed),
        })
    }

    /// Returns the first entry of the history.
    fn first(&self) -> RaftIndex;

    /// Returns the total size of the sealed files in bytes; `None` if the log has no archive.
    fn sealed_bytes(&self) -> Option<u64> {
        None
    }

    /// Returns how many bytes were written to the segments since the log was opened.
    fn written_bytes(&self) -> u64 {
        0
    }

    /// Returns the size of all segments in bytes, including the spare ones. Blocks.
    fn segment_bytes(&self) -> u64 {
        0
    }

    /// Limits the size of the segments that are kept for reuse, in bytes. A few are always kept.
    fn limit_spare_segments(&self, _bytes: u64) {}

    /// Returns the files with entries, oldest first. While history is missing, there is a gap after the
    /// sealed ones.
    fn files(&self) -> Vec<LogFile> {
        Vec::new()
    }

    /// Deletes the sealed files that end before an entry, except the newest one. Raft must have purged
    /// their entries. Blocks.
    ///
    /// # Errors
    ///
    /// If the log cannot be written, or a file cannot be removed.
    fn delete_before(&self, _entry: RaftIndex) -> Result<(), LogError> {
        Ok(())
    }

    /// Adds a sealed file before the oldest one. Its entries follow the command `before`. Blocks.
    ///
    /// # Errors
    ///
    /// If they do not end where the history begins, or cannot be written.
    fn prepend(&self, _before: Index, _entries: Fetched<'_>) -> Result<(), LogError> {
        Err(LogError::NotRewritable("this kind of log does not support it"))
    }

    /// Writes the sealed file that begins with an entry again, without reading it. Blocks.
    ///
    /// # Errors
    ///
    /// If the entries are not those of that file, or cannot be written.
    fn repair(&self, _first: RaftIndex, _entries: Fetched<'_>) -> Result<(), LogError> {
        Err(LogError::NotRewritable("this kind of log does not support it"))
    }

    /// Returns the newest damaged sealed file, if there is one.
    fn damaged_file(&self) -> Option<PathBuf> {
        None
    }

    /// Returns whether no sealed file is known to be damaged.
    fn is_intact(&self) -> bool {
        self.damaged_file().is_none()
    }

    /// Returns the first entry after all known damage, and the last command before it.
    fn intact_since(&self) -> (RaftIndex, Index) {
        self.state().oldest
    }

    /// Returns the last entry of the sealed file that contains `index`; `None` if the entry is not
    /// in a sealed file. Readers can continue after this entry if the file is damaged.
    fn sealed_upto(&self, _index: RaftIndex) -> Option<RaftIndex> {
        None
    }

    /// Returns whether a write takes so long that the disk may be hanging.
    fn is_hanging(&self) -> bool {
        false
    }

    /// Returns a file or directory that was removed, moved or replaced under the open log, if one was found. No
    /// write completes after that.
    fn vanished_file(&self) -> Option<PathBuf> {
        None
    }

    /// Records which entries are in durable checkpoints. Entries up to `newest`, the end of the
    /// newest checkpoint, may be sealed. Entries up to `all`, which each of the latest checkpoints
    /// contains, may be deleted by retention.
    fn note_checkpoints(&self, newest: Option<RaftIndex>, all: Option<RaftIndex>);

    /// Lets the entries up to `upto` be sealed before a checkpoint contains them. They must be applied. A
    /// start then replays them from the sealed files.
    fn allow_sealing(&self, _upto: RaftIndex) {}

    /// Records that entries are committed. This is stored with the next write, and may be lost
    /// before that.
    fn note_committed(&self, upto: LogId);

    /// Lets later writes go to another file, so that the entries so far can be [wiped](Self::wipe). Until then,
    /// no new file has a hash of them. Blocks.
    ///
    /// # Errors
    ///
    /// If the log is closed, or fails.
    fn end_segment(&self) -> Result<(), LogError> {
        Ok(())
    }

    /// Replaces the last entries of a range, atomically and durably, and returns the first entry that it
    /// has dealt with. The entries must be applied. Blocks.
    ///
    /// # Errors
    ///
    /// If they cannot be read or written. They are unchanged then.
    fn rewrite_last(
        &self,
        _range: Range<RaftIndex>,
        _redact: Redact<'_>,
    ) -> Result<RaftIndex, LogError> {
        Err(LogError::NotRewritable("this kind of log does not support it"))
    }

    /// Deletes the history up to a sealed entry, which a checkpoint must contain. Blocks.
    ///
    /// # Errors
    ///
    /// As [`Self::rewrite_last`].
    fn trim(&self, _upto: RaftIndex) -> Result<(), LogError> {
        Err(LogError::NotRewritable("this kind of log does not support it"))
    }

    /// Overwrites what is left of the entries before the last [`Self::end_segment`], once they are sealed.
    /// Returns `false` if their files are still in use. Blocks.
    ///
    /// # Errors
    ///
    /// If a file cannot be written.
    fn wipe(&self) -> Result<bool, LogError> {
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log whose writes never complete.
    #[derive(Clone, Default)]
    struct Hanging(Arc<std::sync::Mutex<Vec<Done>>>);

    impl LogStorage for Hanging {
        fn state(&self) -> LogState {
            LogState::default()
        }

        fn entries(&self, _: Range<RaftIndex>, _: usize) -> Result<Vec<Arc<Entry>>, LogError> {
            Ok(Vec::new())
        }

        fn write(&self, _: Write, done: Done) {
            self.0.lock().unwrap().push(done);
        }

        fn first(&self) -> RaftIndex {
            RaftIndex(0)
        }

        fn note_checkpoints(&self, _: Option<RaftIndex>, _: Option<RaftIndex>) {}

        fn note_committed(&self, _: LogId) {}
    }

    #[test]
    fn expired_wait_is_not_reported_as_closed() {
        let waited = Hanging::default().write_and_wait(Write::Append(Vec::new()), Duration::ZERO);
        assert!(matches!(waited, Err(LogError::NotSafeYet { seconds: 0 })), "{waited:?}");
    }
}

//! The pruner: deletes history that exceeds the retention policy.
//!
//! ```text
//! record the deletion in the log ─▶ durable ─▶ hide the files from readers ─▶ remove them
//! ```
//!
//! This order ensures that missing history is always recorded as deleted. The next start removes
//! files that a crash left.

use std::fs;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::archive::retention::{Aged, Now, Retain};
use crate::archive::sealed::Sealed;
use crate::disk::Disk;
use crate::error::LogError;
use crate::files::IoError;
use crate::notice::{Notice, OnNotice};
use crate::reader::LogReader;
use crate::storage::Write;
use crate::types::{LogId, LogTime, RaftIndex};
use crate::wal::writer::Submitter;

/// A monotonic clock: the system time at the start plus the time elapsed since. It ignores later
/// changes of the system clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EvenClock {
    then: SystemTime,
    since: Instant,
}

/// Deletes the oldest history. Clones share the same log.
#[derive(Clone)]
pub(crate) struct Pruner {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) reader: LogReader,
    pub(crate) submitter: Submitter,
    pub(crate) retain: Retain,
    pub(crate) clock: EvenClock,
    pub(crate) on_notice: OnNotice,
}

impl Pruner {
    /// Deletes the history up to an entry. Returns the number of deleted files.
    ///
    /// # Errors
    ///
    /// If the log cannot be written, or a file cannot be removed.
    pub(crate) fn forget(&self, upto: LogId) -> Result<usize, LogError> {
        let released = self.reader.tail().released().map(|id| id.index);
        assert!(Some(upto.index) <= released, "{upto} is not in the archive, {released:?} is");
        self.submitter.write_and_wait(Write::Forget { upto })?;
        let archive = self.reader.archive();
        let forgotten = archive.forget(upto);
        for file in &forgotten {
            self.reader.damaged().note(file, false);
            match self.disk.remove(&file.path) {
                // It was deleted by hand.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                removed => removed.map_err(IoError::at("remove", &file.path))?,
            }
        }
        let dir = archive.dir();
        self.disk.sync_dir(dir).map_err(IoError::at("sync", dir))?;
        Ok(forgotten.len())
    }

    /// Deletes the oldest files that exceed the retention policy, but only files that end at or
    /// before the entry `superfluous`.
    ///
    /// # Errors
    ///
    /// As [`Self::forget`].
    pub(crate) fn drop_excess(&self, superfluous: RaftIndex) -> Result<(), LogError> {
        let files = self.reader.archive().sealed();
        let Some(newest) = files.last() else { return Ok(()) };
        let (logged, here) = (self.newest_time().max(newest.footer.time), self.clock.now());
        let kept: Vec<_> = files.iter().map(|file| self.aged(file, here)).collect();
        let now = Now { logged, here };
        self.drop_oldest(self.retain.excess(&kept, now), superfluous.next())
    }

    /// Deletes up to `count` of the files that end before an entry. Keeps the newest file, because the
    /// next one must follow it.
    pub(crate) fn drop_oldest(&self, count: usize, before: RaftIndex) -> Result<(), LogError> {
        let mut files = self.reader.archive().sealed();
        files.pop();
        let excess = files.iter().take(count).take_while(|file| file.footer.last.index < before);
        let Some(newest) = excess.last() else { return Ok(()) };
        let files = self.forget(newest.footer.last)?;
        (self.on_notice)(Notice::Dropped { files, last: newest.footer.index });
        Ok(())
    }

    /// Returns the logged time of the last committed entry; zero if the entry has none or cannot be
    /// read.
    fn newest_time(&self) -> LogTime {
        let Some(last) = self.reader.state().committed else { return LogTime::default() };
        let entries = self.reader.entries(last.index..last.index.next(), 0).unwrap_or_default();
        let batch = entries.first().and_then(|entry| entry.batch());
        batch.map_or(LogTime::default(), |batch| batch.time)
    }

    fn aged(&self, file: &Sealed, now: LogTime) -> Aged {
        let written = match self.retain {
            Retain::Age(_) => {
                fs::metadata(&file.path).and_then(|metadata| metadata.modified()).ok()
            }
            Retain::Forever | Retain::Bytes(_) => None,
        };
        // A file of unknown age counts as new.
        let written = written.map_or(now, since_epoch);
        Aged { bytes: file.bytes, logged: file.footer.time, written }
    }
}

impl EvenClock {
    /// Reads the system clock.
    pub(crate) fn start() -> Self {
        Self { then: SystemTime::now(), since: Instant::now() }
    }

    fn now(self) -> LogTime {
        since_epoch(self.then + self.since.elapsed())
    }
}

fn since_epoch(time: SystemTime) -> LogTime {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    LogTime(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}

//! Backfill: fetches the history before an installed checkpoint from another machine, and seals it.
//!
//! ```text
//! archive: existing files │ missing ◀─ fetched entries │ segments
//!                         └── filled in this order ──▶ upto
//! ```
//!
//! Sealed entries survive a crash, and the next backfill continues after them. The archiver waits
//! until the backfill is complete, because its files must follow the last one.

use crate::archive::Archive;
use crate::archive::sealed::{self, Predecessor, SealedWriter};
use crate::error::LogError;
use crate::segments::frame::EntryHeader;
use crate::storage::{LogState, Write};
use crate::types::{Entry, Index, LogId, RaftIndex};
use crate::wal::pruner::Pruner;
use crate::wal::writer::Submitter;

/// The maximum size of the entries in a file, in bytes.
const FILE_BYTES: usize = 8 << 20;

// A file with less than a full block compresses badly.
const _: () = assert!(FILE_BYTES >= sealed::BLOCK_BYTES);

/// A running backfill, which receives the missing entries in order.
pub struct Backfill {
    pruner: Pruner,
    submitter: Submitter,
    upto: LogId,
    /// The last entry in the archive, which the next file follows.
    previous: Option<LogId>,
    /// The last command before the first entry that is not sealed yet.
    before: Index,
    next: RaftIndex,
    /// Entries for the next file. They include a command.
    ready: Vec<Vec<u8>>,
    /// Later entries, without a command so far. They cannot form a file, because files are named
    /// after their commands.
    trailing: Vec<Vec<u8>>,
    bytes: usize,
    /// The size of the entries in a file, in bytes.
    file_bytes: usize,
}

/// The error of a backfill.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackfillError {
    /// The received entry is not the next one.
    #[error("received entry {found}, expected {expected}")]
    Order {
        /// The received entry.
        found: RaftIndex,
        /// The expected entry.
        expected: RaftIndex,
    },
    /// The received data is not an entry, or the entry belongs to another log.
    #[error("received history does not belong to this log: {0}")]
    Foreign(String),
    /// Another checkpoint was installed meanwhile, so that more history is missing.
    #[error("the missing part of history has changed")]
    Overtaken,
    /// The entries cannot be sealed.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl Backfill {
    /// Starts a backfill; returns `None` if no history is missing.
    pub(crate) fn new(pruner: Pruner, submitter: Submitter, segment_bytes: u32) -> Option<Self> {
        let reader = &pruner.reader;
        let upto = reader.tail().missing()?;
        let newest = reader.archive().newest();
        let (next, before) = newest.as_ref().map_or_else(
            || (reader.tail().forgotten().map_or(RaftIndex(0), |id| id.index.next()), Index(0)),
            |file| (file.footer.last.index.next(), file.footer.index),
        );
        let previous = newest.map(|file| file.footer.last);
        let (ready, trailing, bytes) = (Vec::new(), Vec::new(), 0);
        // History is deleted in whole files, so these are no larger than the others.
        let file_bytes = FILE_BYTES.min(segment_bytes as usize);
        let backfill = Self {
            pruner,
            submitter,
            upto,
            previous,
            before,
            next,
            ready,
            trailing,
            bytes,
            file_bytes,
        };
        if next > upto.index {
            // The last process stopped after sealing the last entry and before recording it. If
            // recording it fails, the log stops with that error.
            let _finished = backfill.finish();
            return None;
        }
        Some(backfill)
    }

    /// Returns the first and the last missing entry.
    pub fn missing_range(&self) -> (RaftIndex, RaftIndex) {
        (self.next, self.upto.index)
    }

    /// Sets the oldest entry of the source, and the last command before it. Afterwards
    /// [`Self::missing_range`] returns the entry to continue with.
    ///
    /// If that entry is later than the first missing one, existing files are deleted, because the
    /// archive must not have a gap. If it is earlier and there is no file, the entries from there on
    /// are requested, but only to count their commands.
    ///
    /// # Errors
    ///
    /// If `before` is greater than the number of commands in the installed checkpoint, or if the
    /// log cannot be written.
    pub fn skip_to(&mut self, next: RaftIndex, before: Index) -> Result<(), BackfillError> {
        let max = self.pruner.reader.tail().index_before_first();
        if before > max {
            let text = format!("{before} commands before entry {next}, expected at most {max}");
            return Err(BackfillError::Foreign(text));
        }
        let is_beginning = self.previous.is_none() && self.ready.is_empty();
        if next > self.next {
            // The existing files would be followed by a gap.
            let archive = self.archive();
            let _sealing = archive.sealing();
            // The term of the last deleted entry is unknown and not needed.
            let upto = LogId { index: RaftIndex(next.0 - 1), ..LogId::default() };
            self.pruner.forget(upto).map_err(BackfillError::Log)?;
        } else if !is_beginning {
            return Ok(());
        }
        (self.next, self.before, self.previous) = (next, before, None);
        self.ready.clear();
        self.trailing.clear();
        self.bytes = 0;
        Ok(())
    }

    /// Adds the next entry, encoded by [`Entry::encode`]. Returns whether it was the last one.
    ///
    /// # Errors
    ///
    /// If it is not the next entry, or cannot be sealed.
    pub fn push(&mut self, entry: Vec<u8>) -> Result<bool, BackfillError> {
        let found = Entry::decode(&entry).map_err(BackfillError::Foreign)?;
        let LogState { missing, forgotten, .. } = self.pruner.reader.tail().state();
        if missing != Some(self.upto) {
            return Err(BackfillError::Overtaken);
        }
        if found.id.index != self.next {
            return Err(BackfillError::Order { found: found.id.index, expected: self.next });
        }
        if found.id.index == self.upto.index && found.id != self.upto {
            return Err(BackfillError::Foreign(format!(
                "entry {}, expected {}",
                found.id, self.upto
            )));
        }
        self.next = self.next.next();
        if forgotten.is_some_and(|forgotten| found.id.index <= forgotten.index) {
            self.before = Index(self.before.0 + found.commands());
            return Ok(false);
        }
        self.bytes += entry.len();
        self.trailing.push(entry);
        let has_commands = found.commands() > 0;
        if has_commands {
            // Seal a full file only if another command follows, so that the remaining entries can
            // form a file.
            if self.bytes >= self.file_bytes && !self.ready.is_empty() {
                self.seal()?;
            }
            self.ready.append(&mut self.trailing);
        }
        if found.id.index < self.upto.index {
            return Ok(false);
        }
        if self.ready.is_empty() {
            // Without a command, the entries cannot form a file. Existing files would be followed
            // by a gap.
            self.give_up()?;
            return Ok(true);
        }
        self.ready.append(&mut self.trailing);
        self.seal()?;
        self.finish()?;
        Ok(true)
    }

    /// Ends the backfill without the remaining entries, because no machine has them. Deletes the
    /// history before them.
    ///
    /// # Errors
    ///
    /// If the log cannot be written.
    pub fn give_up(&mut self) -> Result<(), BackfillError> {
        // The existing files would be followed by a gap.
        let archive = self.archive();
        let _sealing = archive.sealing();
        self.pruner.forget(self.upto).map_err(BackfillError::Log)?;
        self.finish()
    }

    fn finish(&self) -> Result<(), BackfillError> {
        Ok(self.submitter.write_and_wait(Write::Backfill { upto: self.upto })?)
    }

    fn archive(&self) -> Archive {
        self.pruner.reader.archive().clone()
    }

    /// Seals the entries that are ready, and applies the retention policy.
    fn seal(&mut self) -> Result<(), BackfillError> {
        let archive = self.archive();
        let _sealing = archive.sealing();
        if archive.last() != self.previous {
            return Err(BackfillError::Overtaken);
        }
        self.write_sealed(&archive).inspect_err(|_| {
            // The draft would use space that the log may need.
            let _removed = self.pruner.disk.remove(&sealed::draft(archive.dir()));
        })?;
        // The installed checkpoint contains all these entries.
        Ok(self.pruner.drop_excess(self.upto.index)?)
    }

    fn write_sealed(&mut self, archive: &Archive) -> Result<(), LogError> {
        let from = archive.predecessor();
        let from =
            from.unwrap_or_else(|| Predecessor { before: self.before, ..Predecessor::default() });
        let mut commands = 0;
        let mut file = SealedWriter::create(&*self.pruner.disk, archive.dir(), from)?;
        for entry in self.ready.drain(..) {
            let header = EntryHeader::read(&entry).expect("it was read when it came");
            commands += header.commands;
            file.push(&entry)?;
        }
        let file = file.finish()?;
        file.backdate(&file.path);
        archive.push(file);
        self.previous = archive.last();
        self.before = Index(self.before.0 + commands);
        self.bytes = self.trailing.iter().map(Vec::len).sum();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::archive::retention::Retain;
    use crate::storage::LogStorage as _;
    use crate::testing::fixtures::{entry, options, write};
    use crate::types::Payload;
    use crate::wal::Wal;
    use crate::wal::options::WalOptions;

    /// A log that continues after a checkpoint up to this entry.
    fn installed(upto: u64) -> (TempDir, Wal) {
        let dir = TempDir::new().unwrap();
        let (wal, _) = Wal::open(&options(dir.path(), 1024)).unwrap();
        install(&wal, upto);
        (dir, wal)
    }

    fn install(wal: &Wal, upto: u64) {
        let (upto, index) = (entry(upto, 1, "").id, Index(upto + 1));
        write(wal, Write::Install { upto, index }).unwrap();
    }

    fn encoded(index: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        entry(index, 1, "v").encode(&mut bytes);
        bytes
    }

    #[test]
    fn fetched_history_survives_a_restart() {
        let (dir, wal) = installed(50);
        let mut backfill = wal.backfill().unwrap();
        assert_eq!(backfill.missing_range(), (RaftIndex(0), RaftIndex(50)));
        backfill.skip_to(RaftIndex(10), Index(10)).unwrap();
        for index in 10..=50 {
            assert_eq!(backfill.push(encoded(index)).unwrap(), index == 50);
        }
        write(&wal, Write::Append(vec![entry(51, 1, "v")])).unwrap();
        wal.close().unwrap();
        let (wal, _) = Wal::open(&options(dir.path(), 1024)).unwrap();
        assert!(wal.backfill().is_none());
        let reader = wal.reader();
        assert_eq!(reader.state().oldest, (RaftIndex(10), Index(10)));
        let entries = reader.iter(RaftIndex(10)..RaftIndex(u64::MAX));
        assert_eq!(entries.map(Result::unwrap).count(), 42);
    }

    /// A backfill that was interrupted before it sealed anything does not affect the numbering of
    /// the next one.
    #[test]
    fn restarted_backfill_numbers_commands_correctly() {
        let (_dir, wal) = installed(50);
        let mut backfill = wal.backfill().unwrap();
        backfill.skip_to(RaftIndex(10), Index(10)).unwrap();
        backfill.push(encoded(10)).unwrap();
        drop(backfill);
        let mut backfill = wal.backfill().unwrap();
        backfill.skip_to(RaftIndex(10), Index(10)).unwrap();
        for index in 10..=50 {
            backfill.push(encoded(index)).unwrap();
        }
        assert_eq!(wal.state().oldest, (RaftIndex(10), Index(10)));
        assert_eq!(wal.reader().archive().newest().unwrap().footer.index, Index(51));
    }

    /// The log records which entry was deleted last, but not how many commands precede it.
    #[test]
    fn source_with_older_history_numbers_commands_correctly() {
        let (_dir, wal) = installed(50);
        wal.backfill().unwrap().skip_to(RaftIndex(10), Index(10)).unwrap();
        let mut backfill = wal.backfill().unwrap();
        backfill.skip_to(RaftIndex(4), Index(4)).unwrap();
        for index in backfill.missing_range().0.0..=50 {
            backfill.push(encoded(index)).unwrap();
        }
        assert_eq!(wal.state().oldest, (RaftIndex(10), Index(10)));
        assert_eq!(wal.reader().archive().newest().unwrap().footer.index, Index(51));
    }

    #[test]
    fn log_with_missing_history_opens_and_reports_the_gap() {
        let (dir, wal) = installed(50);
        let mut backfill = wal.backfill().unwrap();
        backfill.push(encoded(0)).unwrap();
        wal.close().unwrap();
        let (wal, _) = Wal::open(&options(dir.path(), 1024)).unwrap();
        assert_eq!(wal.first(), RaftIndex(51));
        assert_eq!(wal.backfill().unwrap().missing_range(), (RaftIndex(0), RaftIndex(50)));
    }

    /// Another checkpoint was installed meanwhile. Marking the first one's history as complete
    /// would leave a gap, and the log could never be opened again.
    #[test]
    fn backfill_ends_after_another_checkpoint() {
        let (dir, wal) = installed(50);
        let mut backfill = wal.backfill().unwrap();
        install(&wal, 80);
        assert!(matches!(backfill.push(encoded(0)), Err(BackfillError::Overtaken)));
        let upto = entry(50, 1, "").id;
        write(&wal, Write::Backfill { upto }).unwrap();
        assert_eq!(wal.state().missing, Some(entry(80, 1, "").id));
        wal.close().unwrap();
        Wal::open(&options(dir.path(), 1024)).unwrap();
    }

    /// The beginning of the history comes from another machine and is validated.
    #[test]
    fn skip_beyond_the_checkpoint_is_refused() {
        let (_dir, wal) = installed(50);
        let mut backfill = wal.backfill().unwrap();
        for before in [52, u64::MAX] {
            let skipped = backfill.skip_to(RaftIndex(10), Index(before));
            assert!(matches!(skipped, Err(BackfillError::Foreign(_))), "{skipped:?}");
        }
        assert_eq!(backfill.missing_range(), (RaftIndex(0), RaftIndex(50)));
        backfill.skip_to(RaftIndex(10), Index(10)).unwrap();
    }

    fn files(dir: &TempDir) -> usize {
        let files = std::fs::read_dir(options(dir.path(), 1024).archive).unwrap();
        files.filter(|file| file.as_ref().unwrap().path().extension().is_some()).count()
    }

    #[test]
    fn files_before_a_gap_are_deleted() {
        let (dir, wal) = installed(50);
        let mut backfill = wal.backfill().unwrap();
        backfill.file_bytes = 100;
        for index in 0..20 {
            backfill.push(encoded(index)).unwrap();
        }
        assert!(files(&dir) > 2);
        backfill.give_up().unwrap();
        assert_eq!((files(&dir), wal.first()), (0, RaftIndex(51)));
    }

    #[test]
    fn backfill_respects_retention() {
        let dir = TempDir::new().unwrap();
        let options = WalOptions { retain: Retain::Bytes(2000), ..options(dir.path(), 1024) };
        let (wal, _) = Wal::open(&options).unwrap();
        install(&wal, 50);
        let mut backfill = wal.backfill().unwrap();
        backfill.file_bytes = 100;
        for index in 0..=50 {
            backfill.push(encoded(index)).unwrap();
            assert!(wal.reader().archived().1 <= 2000);
        }
        let first = wal.first();
        assert!((RaftIndex(10)..RaftIndex(50)).contains(&first), "{first}");
        wal.close().unwrap();
        assert_eq!(Wal::open(&options).unwrap().0.first(), first);
    }

    #[test]
    fn history_without_commands_is_not_sealed() {
        let (_dir, wal) = installed(2);
        let mut backfill = wal.backfill().unwrap();
        for index in 0..=2 {
            let id = entry(index, 1, "").id;
            let mut bytes = Vec::new();
            Entry { id, payload: Payload::Blank }.encode(&mut bytes);
            assert_eq!(backfill.push(bytes).unwrap(), index == 2);
        }
        assert_eq!((wal.state().missing, wal.first()), (None, RaftIndex(3)));
    }

    #[test]
    fn entry_out_of_order_is_refused() {
        let (_dir, wal) = installed(50);
        let mut backfill = wal.backfill().unwrap();
        assert!(matches!(backfill.push(encoded(1)), Err(BackfillError::Order { .. })));
        assert!(matches!(backfill.push(vec![1, 2, 3]), Err(BackfillError::Foreign(_))));
    }

    #[test]
    fn unavailable_history_is_skipped() {
        let (dir, wal) = installed(50);
        wal.backfill().unwrap().give_up().unwrap();
        assert!(wal.backfill().is_none());
        wal.close().unwrap();
        let (wal, _) = Wal::open(&options(dir.path(), 1024)).unwrap();
        assert_eq!(wal.first(), RaftIndex(51));
    }
}

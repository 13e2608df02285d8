//! The archiver: a thread that moves settled entries from full segments to sealed files, and
//! deletes the oldest files.
//!
//! ```text
//! full segment: committed, and may be sealed   ─▶ durable sealed file ─▶ the tail drops the entries
//!                                                                        │
//!                                          okaywal may reuse the segment ◀─┘
//! ```
//!
//! An error here stops the log, like any other, except that the archiver waits while the disk is
//! full: the entries are still in the segments.
//!
//! It also verifies the archive, one file per second, and starts again an hour after the last file.
//! So damage to old history is noticed while other copies may still be intact. Whether the files
//! exist at all is cheap to know, and is checked every ten seconds.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::archive::sealed::{self, Predecessor, Sealed, SealedWriter};
use crate::disk::Disk;
use crate::error::LogError;
use crate::notice::{Notice, OnFatal, OnNotice};
use crate::reader::LogReader;
use crate::segments::full_segments::{FullSegment, FullSegments};
use crate::types::{LogId, RaftIndex};
use crate::wal::presence::Presence;
use crate::wal::pruner::Pruner;

/// The maximum time between two checks for work.
const INTERVAL: Duration = Duration::from_secs(1);

/// The longest pause between two segments that are sealed while the log is written.
const SEALING_PAUSE: Duration = Duration::from_millis(300);

/// The pause after the whole archive has been verified.
const REST: Duration = Duration::from_hours(1);

/// The interval at which the sealed files are looked up.
const PRESENCE_INTERVAL: Duration = Duration::from_secs(10);

/// The state of the archiver's thread.
pub(crate) struct Archiver {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) reader: LogReader,
    pub(crate) full_segments: FullSegments,
    pub(crate) pruner: Pruner,
    pub(crate) presence: Presence,
    pub(crate) on_fatal: OnFatal,
    pub(crate) on_notice: OnNotice,
}

/// The progress of the verification of the archive.
#[derive(Default)]
struct Inspection {
    /// The last entry of the last verified file.
    last: Option<LogId>,
    /// When to verify the next file.
    next: Option<Instant>,
}

/// Entries that can be sealed, and the last segment that is unnecessary afterwards.
struct Settled {
    first: RaftIndex,
    last: LogId,
    segment: FullSegment,
}

impl Archiver {
    /// Runs until the log is closed or fails.
    pub(crate) fn run(self) {
        let (mut inspection, mut waits_for_room) = (Inspection::default(), false);
        let mut looked_up = Instant::now();
        while !self.full_segments.is_stopped() {
            match self.work() {
                Ok(()) => waits_for_room = false,
                // A checkpoint from another machine has replaced the log meanwhile.
                Err(LogError::NoLongerKept { .. }) => {}
                Err(LogError::Closed) => return,
                Err(error) if is_out_of_room(&error) => {
                    if !waits_for_room {
                        (self.on_notice)(Notice::NoRoomToSeal(error));
                    }
                    waits_for_room = true;
                }
                Err(_) if self.presence.check_others() => return,
                Err(error) => return (self.on_fatal)(error),
            }
            self.full_segments.wait_for_change(INTERVAL);
            self.verify_suspects();
            if looked_up.elapsed() >= PRESENCE_INTERVAL {
                self.look_up_files();
                looked_up = Instant::now();
            }
            if inspection.next.is_none_or(|next| next <= Instant::now()) {
                self.inspect(&mut inspection);
            }
        }
    }

    /// Verifies the next file, or schedules the next round after the last one.
    fn inspect(&self, inspection: &mut Inspection) {
        let files = self.reader.archive().sealed();
        let Some(file) = files.iter().find(|file| Some(file.footer.last) > inspection.last) else {
            *inspection = Inspection { next: Some(Instant::now() + REST), last: None };
            return;
        };
        self.verify(file);
        inspection.next = Some(Instant::now() + INTERVAL);
        inspection.last = Some(file.footer.last);
    }

    /// Verifies a file, and reports it if it is damaged.
    fn verify(&self, file: &Sealed) {
        let verified = file.verify(|| self.full_segments.is_stopped());
        let current = self.reader.archive().file_of(file.footer.last.index);
        if current.is_none_or(|it| it.hash != file.hash || it.path != file.path)
            || matches!(verified, Err(LogError::Rewritten(_)))
        {
            // It was replaced or removed meanwhile.
            return;
        }
        self.reader.damaged().note(file, verified.is_err());
        if let Err(error) = verified {
            (self.on_notice)(Notice::Damaged(error));
        }
    }

    /// Verifies the files that readers failed to read.
    fn verify_suspects(&self) {
        let files = self.reader.archive().sealed();
        let suspects = files.iter().filter(|file| self.reader.damaged().is_suspect(file));
        suspects.for_each(|file| self.verify(file));
    }

    /// Verifies the files that were deleted, and the damaged ones that were put back. A whole archive that is gone
    /// is a matter of `presence`.
    fn look_up_files(&self) {
        if self.presence.check_others() {
            return;
        }
        let archive = self.reader.archive();
        // Meanwhile, no file is renamed.
        let sealing = archive.sealing();
        let mut files = archive.sealed();
        files.retain(|file| self.reader.damaged().is_outdated(file));
        drop(sealing);

        for file in &files {
            self.verify(file);
        }
    }

    /// Does all pending work, starting with what frees disk space.
    ///
    /// Segments are settled several at a time, and sealing them in a row would delay the syncs of the log. So this pauses
    /// between them while entries arrive.
    fn work(&self) -> Result<(), LogError> {
        self.drop_oldest()?;
        let filled_before = self.full_segments.filled();
        let mut sealed: u64 = 0;
        while let Some(settled) = self.next_settled() {
            let last = self.reader.state().last;
            self.seal(&settled)?;
            self.release_segment(settled.segment);
            self.drop_oldest()?;
            sealed += 1;
            if self.reader.state().last != last && self.next_settled().is_some() {
                self.full_segments.pause_while_ahead(filled_before, sealed, SEALING_PAUSE);
            }
        }
        Ok(())
    }

    /// Returns the next entries to seal. Releases segments that contain no entries to seal.
    fn next_settled(&self) -> Option<Settled> {
        let committed = self.reader.state().committed?.index;
        let settled = committed.min(self.full_segments.sealable()?);
        if !self.reader.continues_archive() {
            return None;
        }
        for segment in self.full_segments.all() {
            let tail = self.reader.tail();
            let first = tail.first();
            let Some((last, index)) = tail.last_in(segment.first_commit) else {
                drop(tail);
                self.release_segment(segment);
                continue;
            };
            if last.index > settled {
                return None;
            }
            // Files are named after their commands, so entries without commands wait for later
            // ones.
            if index > tail.index_before_first() {
                return Some(Settled { first, last, segment });
            }
        }
        None
    }

    /// Seals entries and removes them from the tail.
    fn seal(&self, settled: &Settled) -> Result<(), LogError> {
        let archive = self.reader.archive();
        let _sealing = archive.sealing();
        let before = {
            let tail = self.reader.tail();
            if tail.first() != settled.first {
                // A checkpoint from another machine has replaced the log meanwhile.
                return Ok(());
            }
            tail.index_before_first()
        };
        let from = archive.predecessor();
        let from = from.unwrap_or_else(|| Predecessor { before, ..Predecessor::default() });
        let sealed = self.write_sealed(settled, from).inspect_err(|_| {
            // The draft would use space that the log may need. A failure to remove it matters less
            // than the original error.
            let _removed = self.disk.remove(&sealed::draft(archive.dir()));
        })?;
        let notice = Notice::Sealed {
            path: sealed.path.clone(),
            bytes: sealed.bytes,
            last: sealed.footer.index,
        };
        archive.push(sealed);
        self.reader.tail().release(settled.last);
        (self.on_notice)(notice);
        Ok(())
    }

    fn write_sealed(&self, settled: &Settled, from: Predecessor) -> Result<Sealed, LogError> {
        let mut file = SealedWriter::create(&*self.disk, self.reader.archive().dir(), from)?;
        if self.reader.archive().is_erasing() {
            file = file.unchained()?;
        }
        for index in settled.first.0..=settled.last.index.0 {
            if self.full_segments.is_stopped() {
                return Err(LogError::Closed);
            }
            file.push(&self.reader.read_payload(RaftIndex(index))?)?;
        }
        file.finish()
    }

    fn release_segment(&self, segment: FullSegment) {
        self.reader.close_segment(segment.first_commit);
        self.full_segments.release(segment);
    }

    /// Deletes the oldest files that exceed the retention policy.
    fn drop_oldest(&self) -> Result<(), LogError> {
        let Some(covered) = self.full_segments.covered().all else { return Ok(()) };
        // Raft may still send entries that are not purged to another machine.
        let Some(purged) = self.reader.tail().state().purged else { return Ok(()) };
        let superfluous = covered.min(purged.index);
        if !self.reader.continues_archive() {
            return Ok(());
        }
        let archive = self.reader.archive();
        let _sealing = archive.sealing();
        self.pruner.drop_excess(superfluous)
    }
}

fn is_out_of_room(error: &LogError) -> bool {
    let LogError::Io(error) = error else { return false };
    matches!(error.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::archive::retention::Retain;
    use crate::storage::{LogStorage as _, Write};
    use crate::testing::fixtures::{entry, options, wait_for_archiver, write};
    use crate::types::{Batch, Entry, LogTime, Payload, Vote};
    use crate::wal::Wal;
    use crate::wal::options::WalOptions;

    /// A log with this many entries, each in its own commit, about five per segment.
    fn filled(entries: u64) -> (TempDir, Wal) {
        let dir = TempDir::new().unwrap();
        let (wal, _) = Wal::open(&options(dir.path(), 1024)).unwrap();
        for index in 0..entries {
            write(&wal, Write::Append(vec![entry(index, 1, "v")])).unwrap();
        }
        (dir, wal)
    }

    /// Returns the last sealed entry, once the archiver is idle.
    fn sealed(wal: &Wal) -> Option<RaftIndex> {
        wait_for_archiver(wal);
        wal.reader().last_archived().map(|id| id.index)
    }

    #[test]
    fn file_that_is_sealed_during_an_erasure_has_no_hash_of_another() {
        let (_dir, wal) = filled(20);
        wal.note_checkpoints(Some(RaftIndex(19)), None);
        let is_chained = |committed| {
            wal.note_committed(entry(committed, 1, "").id);
            wait_for_archiver(&wal);
            wal.reader().archive().newest().unwrap().footer.is_chained()
        };
        assert!(is_chained(11));
        wal.end_segment().unwrap();
        assert!(!is_chained(19));
    }

    #[test]
    fn only_committed_entries_are_sealed() {
        let (_dir, wal) = filled(20);
        wal.note_checkpoints(Some(RaftIndex(19)), None);
        assert_eq!(sealed(&wal), None);
        wal.note_committed(entry(11, 1, "").id);
        let last = sealed(&wal).unwrap();
        assert!((RaftIndex(3)..=RaftIndex(11)).contains(&last), "{last}");
    }

    #[test]
    fn only_entries_in_a_checkpoint_are_sealed() {
        let (_dir, wal) = filled(20);
        wal.note_committed(entry(19, 1, "").id);
        assert_eq!(sealed(&wal), None);
        wal.note_checkpoints(Some(RaftIndex(11)), None);
        let last = sealed(&wal).unwrap();
        assert!((RaftIndex(3)..=RaftIndex(11)).contains(&last), "{last}");
    }

    #[test]
    fn allowed_entries_are_sealed_without_a_checkpoint() {
        let (_dir, wal) = filled(20);
        wal.note_committed(entry(19, 1, "").id);
        wal.allow_sealing(RaftIndex(11));
        let last = sealed(&wal).unwrap();
        assert!((RaftIndex(3)..=RaftIndex(11)).contains(&last), "{last}");
    }

    #[test]
    fn segment_that_is_being_written_is_not_sealed() {
        let (_dir, wal) = filled(2);
        wal.note_committed(entry(1, 1, "").id);
        wal.note_checkpoints(Some(RaftIndex(1)), None);
        assert_eq!(sealed(&wal), None);
    }

    #[test]
    fn entries_without_a_command_are_not_sealed_alone() {
        let dir = TempDir::new().unwrap();
        let (wal, _) = Wal::open(&options(dir.path(), 1024)).unwrap();
        let blank = |index: u64| {
            let payload = Payload::Blank;
            Arc::new(Entry { id: entry(index, 1, "").id, payload })
        };
        for index in 0..20 {
            write(&wal, Write::Append(vec![blank(index)])).unwrap();
        }
        write(&wal, Write::Vote(Vote::default())).unwrap();
        wal.note_committed(blank(19).id);
        wal.note_checkpoints(Some(RaftIndex(19)), None);
        assert_eq!(sealed(&wal), None);
    }

    #[test]
    fn entries_needed_by_a_checkpoint_are_kept() {
        let dir = TempDir::new().unwrap();
        let options = WalOptions { retain: Retain::Bytes(0), ..options(dir.path(), 1024) };
        let (wal, _) = Wal::open(&options).unwrap();
        for index in 0..40 {
            write(&wal, Write::Append(vec![entry(index, 1, "v")])).unwrap();
        }
        wal.note_committed(entry(39, 1, "").id);
        write(&wal, Write::Purge { upto: entry(39, 1, "").id }).unwrap();
        wal.note_checkpoints(Some(RaftIndex(39)), None);
        sealed(&wal).unwrap();
        assert_eq!(wal.first(), RaftIndex(0));
        wal.note_checkpoints(Some(RaftIndex(39)), Some(RaftIndex(17)));
        wait_for_archiver(&wal);
        let first = wal.first();
        assert!((RaftIndex(1)..=RaftIndex(18)).contains(&first), "{first}");
        // All files except the newest are deleted if nothing needs them.
        wal.note_checkpoints(Some(RaftIndex(39)), Some(RaftIndex(39)));
        wait_for_archiver(&wal);
        assert_eq!(wal.reader().archived().0, 1);
    }

    /// Files that are old only by the logged time are kept, because a clock may have jumped.
    #[test]
    fn age_depends_on_logged_and_local_time() {
        let dir = TempDir::new().unwrap();
        let retain = Retain::Age(Duration::from_hours(30 * 24));
        let options = WalOptions { retain, ..options(dir.path(), 1024) };
        let (wal, _) = Wal::open(&options).unwrap();
        // All entries are from 1970, except the last.
        let write_at = |index, time| {
            let mut last = (*entry(index, 1, "v")).clone();
            last.payload = Payload::Batch(Arc::new(Batch::new(time, Vec::new())));
            write(&wal, Write::Append(vec![Arc::new(last)])).unwrap();
        };
        for index in 0..40 {
            write(&wal, Write::Append(vec![entry(index, 1, "v")])).unwrap();
        }
        write_at(40, LogTime(1_800_000_000_000_000_000));
        let last = entry(40, 1, "").id;
        wal.note_committed(last);
        write(&wal, Write::Purge { upto: last }).unwrap();
        wal.note_checkpoints(Some(last.index), Some(last.index));
        wait_for_archiver(&wal);
        assert_eq!(wal.first(), RaftIndex(0));
        let files = wal.reader().archive().sealed();
        assert!(files.len() > 3, "{} files", files.len());
        for file in &files[..2] {
            let file = std::fs::File::options().write(true).open(&file.path).unwrap();
            file.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
        }
        wait_for_archiver(&wal);
        assert_eq!(wal.first(), files[2].footer.first);
    }
}

//! Reading of the log from any index, while it is being written.
//!
//! ```text
//! archive: sealed files │ segments │ the tail, in memory
//! ───────────────────────────────────────────────────────▶ one sequence of entries
//! ```
//!
//! The boundaries are invisible to the caller, even if entries move to the archive during the read.
//! Starting at any index takes a lookup in memory and the read of one block, preceded by the footer
//! of its file if that is not open yet.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::fs::File;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::task::spawn_blocking;

use crate::archive::Archive;
use crate::archive::damaged::DamagedFiles;
use crate::archive::opening::LostFooter;
use crate::error::{Damage, LogError};
use crate::files::IoError;
use crate::recovery::scan;
use crate::recovery::scanned::{Recovered, Scanned, Visit};
use crate::segments::frame::{self, EntryHeader, HEADER, Record, Undecodable};
use crate::segments::segment;
use crate::segments::tail::{Found, Place, Tail};
use crate::storage::LogState;
use crate::stream::EntryStream;
use crate::types::{Entry, Index, LogId, Membership, Payload, RaftIndex};

/// The approximate size of the entries that a stream reads at once, in bytes.
const CHUNK_BYTES: usize = 1 << 20;

/// The maximum number of entries that are looked up at once.
const CHUNK_ENTRIES: u64 = 1024;

/// The number of segments kept open.
const OPEN_FILES: usize = 8;

/// A reader of a log, which may be in use by a [`Wal`](crate::Wal) or belong to a stopped machine.
/// Clones share the same state.
#[derive(Clone)]
pub struct LogReader {
    shared: Arc<Shared>,
}

struct Shared {
    dir: PathBuf,
    archive: Archive,
    damaged: DamagedFiles,
    tail: Mutex<Tail>,
    /// The segments that were opened last, the latest first.
    files: Mutex<VecDeque<(NonZeroU64, Arc<File>)>>,
    /// Copies of the segments by their numbers, if another process may reuse the files.
    copies: BTreeMap<u64, Vec<u8>>,
}

impl LogReader {
    /// Opens the log of a stopped machine without modifying it. Verifies all segments and calls
    /// `visit` for each of their records. Verifies only the footers of the archive; see
    /// [`Self::verify_archive`].
    ///
    /// # Errors
    ///
    /// If a file is damaged, written by a later version, or cannot be read.
    pub fn open(
        dir: &Path,
        archive: &Path,
        visit: &mut dyn FnMut(&Visit<'_>),
    ) -> Result<(Self, Recovered), LogError> {
        // Nothing is cached, so memory use does not depend on the size of the log.
        let mut scanned = scan::scan(dir, 0, Some(visit))?;
        let archive = scanned.join(archive, LostFooter::Refuse)?;
        let Scanned { tail, recovered, .. } = scanned;
        Ok((Self::new(dir, archive, tail), recovered))
    }

    /// Opens a log as [`Self::open`] does, and also returns the range of entries that are certain
    /// to be committed: all synced entries if the group has a single voter, otherwise those
    /// recorded as committed.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub fn open_settled(
        dir: &Path,
        archive: &Path,
    ) -> Result<(Self, Recovered, Range<RaftIndex>), LogError> {
        let mut membership = None;
        let (log, recovered) = Self::open(dir, archive, &mut |visit| {
            if let Record::Entry(entry) = visit.record
                && let Payload::Membership(members) = &entry.payload
            {
                membership = Some(members.clone());
            }
        })?;
        let settled = log.settled(membership);
        Ok((log, recovered, settled))
    }

    /// Returns the entries that are certain to be committed, given the last membership in the
    /// segments.
    pub(crate) fn settled(&self, membership: Option<Membership>) -> Range<RaftIndex> {
        let membership = membership.or_else(|| self.archived_membership()).unwrap_or_default();
        let voters = membership.voters.iter().flatten().count();
        let LogState { last, committed, .. } = self.state();
        self.first()..self.end(if voters == 1 { last } else { committed })
    }

    /// Returns the index after `last`; for `None`, the first entry in the log.
    pub fn end(&self, last: Option<LogId>) -> RaftIndex {
        last.map_or(self.first(), |id| id.index.next())
    }

    /// Returns the first entry that is not committed or not on this disk yet. A leader's entries
    /// can be committed by other machines first.
    pub fn settled_end(&self) -> RaftIndex {
        self.end(self.state().committed).min(self.tail().unwritten())
    }

    pub(crate) fn new(dir: &Path, archive: Archive, tail: Tail) -> Self {
        Self::with_copies(dir, archive, tail, BTreeMap::new())
    }

    pub(crate) fn with_copies(
        dir: &Path,
        archive: Archive,
        tail: Tail,
        copies: BTreeMap<u64, Vec<u8>>,
    ) -> Self {
        let shared = Shared {
            dir: dir.to_owned(),
            archive,
            damaged: DamagedFiles::default(),
            tail: Mutex::new(tail),
            files: Mutex::new(VecDeque::new()),
            copies,
        };
        Self { shared: Arc::new(shared) }
    }

    pub(crate) fn tail(&self) -> MutexGuard<'_, Tail> {
        lock(&self.shared.tail)
    }

    /// Returns the directory of the segments.
    pub fn dir(&self) -> &Path {
        &self.shared.dir
    }

    /// Returns the state of the log besides its entries.
    pub fn state(&self) -> LogState {
        let state = self.tail().state();
        let purged = state.purged.map_or(RaftIndex(0), |upto| upto.index.next());
        let oldest = match self.first_archived(state.first) {
            Some(_) => self.shared.archive.oldest().unwrap_or(state.oldest),
            None => state.oldest,
        };
        LogState { first: oldest.0.max(purged), oldest, ..state }
    }

    pub(crate) fn archive(&self) -> &Archive {
        &self.shared.archive
    }

    /// Returns the first entry in the log; if there is none, the index of the next one.
    pub fn first(&self) -> RaftIndex {
        let next = self.tail().first();
        self.first_archived(next).unwrap_or(next)
    }

    /// Returns the first entry in the archive, if the segments, which begin with `next`, continue
    /// the archive without a gap.
    fn first_archived(&self, next: RaftIndex) -> Option<RaftIndex> {
        let last = self.shared.archive.last()?;
        if last.index.next() < next {
            return None;
        }
        self.shared.archive.first()
    }

    /// Returns whether the segments continue the archive without a gap.
    pub(crate) fn continues_archive(&self) -> bool {
        let last = self.shared.archive.last();
        let tail = self.tail();
        last.map_or(tail.missing().is_none(), |last| last.index.next() == tail.first())
    }

    /// Returns the membership at the end of the archive, if it contains one.
    pub fn archived_membership(&self) -> Option<Membership> {
        self.shared.archive.newest()?.footer.membership.clone()
    }

    /// Returns the last entry in the archive, if there is one.
    pub fn last_archived(&self) -> Option<LogId> {
        self.shared.archive.last()
    }

    /// Returns the number of sealed files and their total size in bytes.
    pub fn archived(&self) -> (usize, u64) {
        let files = self.shared.archive.sealed();
        (files.len(), files.iter().map(|file| file.bytes).sum())
    }

    /// Returns the list of damaged sealed files.
    pub(crate) fn damaged(&self) -> &DamagedFiles {
        &self.shared.damaged
    }

    /// Returns the newest damaged sealed file, if there is one.
    pub(crate) fn damaged_file(&self) -> Option<PathBuf> {
        self.shared.damaged.newest(self.first())
    }

    /// Returns the first entry after all known damage, and the last command before it.
    pub(crate) fn intact_since(&self) -> (RaftIndex, Index) {
        let oldest = self.state().oldest;
        self.shared.damaged.end().map_or(oldest, |end| oldest.max(end))
    }

    /// Returns the last entry of the sealed file that contains `index`; `None` if the entry is in a
    /// segment.
    pub(crate) fn sealed_upto(&self, index: RaftIndex) -> Option<RaftIndex> {
        let is_in_segment = index >= self.tail().first();
        let file = self.shared.archive.file_of(index).filter(|_| !is_in_segment);
        file.map(|file| file.footer.last.index)
    }

    /// Reads the whole archive and verifies its hashes.
    ///
    /// # Errors
    ///
    /// Returns the error of the first file that is damaged or cannot be read.
    pub fn verify_archive(&self) -> Result<(), LogError> {
        self.shared.archive.sealed().iter().try_for_each(|file| file.verify(|| false))
    }

    /// Returns the index of the last command in the log, committed or not.
    pub fn last_command(&self) -> Index {
        self.tail().index()
    }

    /// Returns the entry that contains the command `index`, and the last command before that entry.
    ///
    /// If the log no longer has the command, this is the first entry. If the command does not exist
    /// yet, it is the next entry.
    ///
    /// # Errors
    ///
    /// If the archive is damaged or cannot be read.
    pub fn find(&self, index: Index) -> Result<(RaftIndex, Index), LogError> {
        loop {
            let next = self.tail().first();
            if self.first_archived(next).is_some()
                && let Some(found) = self.shared.archive.find(index)?
            {
                return Ok(found);
            }
            // The entries may have moved to the archive meanwhile.
            let tail = self.tail();
            if tail.first() == next {
                return Ok(tail.find(index));
            }
        }
    }

    /// Returns entries from the beginning of a range, in order, up to about `max_bytes`, possibly
    /// fewer. Returns at least one entry if there is one.
    ///
    /// # Errors
    ///
    /// If the range begins before the first entry in the log, or an entry is damaged or cannot be
    /// read.
    pub fn entries(
        &self,
        range: Range<RaftIndex>,
        max_bytes: usize,
    ) -> Result<Vec<Arc<Entry>>, LogError> {
        let Some(found) = self.look_up(range.clone()) else {
            return self.archived_entries(range, max_bytes);
        };
        let mut entries = Vec::with_capacity(found.len());
        let mut bytes = 0;
        for (found, index) in found.into_iter().zip(range.start.0..) {
            let entry = match found {
                Found::Cached(entry) => entry,
                Found::OnDisk(place, first) => match self.read_entry(place, first) {
                    Ok(entry) => Arc::new(entry),
                    // The entry moved to the archive, and its segment was reused.
                    Err(_) if RaftIndex(index) < self.tail().first() => {
                        if entries.is_empty() {
                            return self.archived_entries(range, max_bytes);
                        }
                        break;
                    }
                    Err(error) => return Err(error),
                },
            };
            bytes += entry.size();
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    fn archived_entries(
        &self,
        range: Range<RaftIndex>,
        max_bytes: usize,
    ) -> Result<Vec<Arc<Entry>>, LogError> {
        let found = self.shared.archive.entries(range.start);
        let first = self.first();
        if range.start < first {
            return Err(LogError::NoLongerKept { wanted: range.start, first });
        }
        let mut entries = found.inspect_err(|_| {
            if let Some(file) = self.shared.archive.file_of(range.start) {
                self.shared.damaged.suspect(&file);
            }
        })?;
        entries.retain(|entry| entry.id.index < range.end);
        let mut bytes = 0;
        let fits = |entry: &Arc<Entry>| {
            bytes += entry.size();
            bytes <= max_bytes
        };
        let count = entries.iter().map(fits).take_while(|fits| *fits).count();
        entries.truncate(count.max(1));
        Ok(entries)
    }

    /// Streams the entries of a range. The stream ends early at the end of the log.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn read(&self, range: Range<RaftIndex>) -> EntryStream {
        let reader = self.clone();
        EntryStream::new(range, move |range| {
            let reader = reader.clone();
            let read = spawn_blocking(move || reader.entries(range, CHUNK_BYTES));
            // The read fails only if the runtime shuts down, which also drops the stream.
            async { read.await.unwrap_or(Err(LogError::Closed)) }
        })
    }

    /// Returns a blocking iterator over the entries of a range, like [`Self::read`]. It ends after
    /// the first error.
    pub fn iter(
        &self,
        range: Range<RaftIndex>,
    ) -> impl Iterator<Item = Result<Arc<Entry>, LogError>> + use<> {
        let reader = self.clone();
        let mut next = range.start;
        let mut chunk = Vec::new().into_iter();
        let mut failed = false;
        std::iter::from_fn(move || {
            if let Some(entry) = chunk.next() {
                return Some(Ok(entry));
            }
            if next >= range.end || failed {
                return None;
            }
            match reader.entries(next..range.end, CHUNK_BYTES) {
                Ok(entries) => {
                    next = RaftIndex(next.0 + entries.len() as u64);
                    chunk = entries.into_iter();
                    chunk.next().map(Ok)
                }
                Err(error) => {
                    failed = true;
                    Some(Err(error))
                }
            }
        })
    }

    /// Returns whether an entry must be read from disk.
    pub(crate) fn reads_disk(&self, index: RaftIndex) -> bool {
        let tail = self.tail();
        index < tail.first() || matches!(tail.get(index), Some(Found::OnDisk(..)))
    }

    /// Looks up the entries of a range; `None` if it begins before the segments.
    fn look_up(&self, range: Range<RaftIndex>) -> Option<Vec<Found>> {
        let tail = self.tail();
        if range.start < tail.first() {
            return None;
        }
        let end = range.end.0.min(range.start.0.saturating_add(CHUNK_ENTRIES));
        Some((range.start.0..end).map_while(|index| tail.get(RaftIndex(index))).collect())
    }

    /// Reads the payload of an entry's frame from its segment.
    ///
    /// # Errors
    ///
    /// If it cannot be read, or the entry is no longer in a segment.
    pub(crate) fn read_payload(&self, index: RaftIndex) -> Result<Vec<u8>, LogError> {
        let place = self.tail().place(index);
        let (place, before) =
            place.ok_or_else(|| LogError::NoLongerKept { wanted: index, first: self.first() })?;
        let mut bytes = self.read_frame(place)?;
        let found = frame::check(&bytes).and_then(|_| EntryHeader::read(&bytes[HEADER..]));
        let what = match found {
            Ok(header) if header.id.index == index => {
                bytes.drain(..HEADER);
                return Ok(bytes);
            }
            Ok(header) => format!("expected entry {index}, found {}", header.id),
            Err(what) => what,
        };
        let path = segment::path(&self.shared.dir, place.segment.get());
        Err(Damage::at(&path, place.offset.into(), (index, before.next()), what))
    }

    /// Reads an entry and verifies its identity.
    fn read_entry(&self, place: Place, first: (RaftIndex, Index)) -> Result<Entry, LogError> {
        let bytes = self.read_frame(place)?;
        let header = frame::check(&bytes).map_err(Undecodable::Damaged);
        let record = header.and_then(|header| frame::decode(&header, &bytes[HEADER..]));
        let wrong = match record {
            Ok(Record::Entry(entry)) if entry.id.index == first.0 => return Ok(entry),
            Ok(Record::Entry(entry)) => {
                Undecodable::Damaged(format!("expected entry {}, found {}", first.0, entry.id))
            }
            Ok(_) => {
                Undecodable::Damaged(format!("expected entry {}, found another record", first.0))
            }
            Err(wrong) => wrong,
        };
        let path = segment::path(&self.shared.dir, place.segment.get());
        Err(wrong.at(&path, place.offset.into(), first))
    }

    fn read_frame(&self, place: Place) -> Result<Vec<u8>, LogError> {
        if let Some(copy) = self.shared.copies.get(&place.segment.get()) {
            return Ok(copy[place.offset as usize..][..place.length as usize].to_vec());
        }
        let path = segment::path(&self.shared.dir, place.segment.get());
        let file = self.file(place.segment, &path)?;
        let mut bytes = vec![0; place.length as usize];
        file.read_exact_at(&mut bytes, place.offset.into()).map_err(IoError::at("read", &path))?;
        Ok(bytes)
    }

    /// Closes a segment before okaywal reuses it.
    pub(crate) fn close_segment(&self, segment: u64) {
        lock(&self.shared.files).retain(|(open, _)| open.get() != segment);
    }

    fn file(&self, segment: NonZeroU64, path: &Path) -> Result<Arc<File>, LogError> {
        let mut files = lock(&self.shared.files);
        if let Some((_, file)) = files.iter().find(|(open, _)| *open == segment) {
            return Ok(Arc::clone(file));
        }
        let file = Arc::new(File::open(path).map_err(IoError::at("open", path))?);
        files.push_front((segment, Arc::clone(&file)));
        files.truncate(OPEN_FILES);
        Ok(file)
    }
}

impl fmt::Debug for LogReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogReader").field("dir", &self.shared.dir).finish_non_exhaustive()
    }
}

/// A lock is poisoned only by a panic, which ends the process, so no thread uses an inconsistent
/// state.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

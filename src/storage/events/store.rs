//! The event store: a single view of the files and of the records in memory.
//!
//! Files are used only up to the first pending record. The recorder compares the rest with the
//! records in memory before those are dropped, so the files never override what this machine has
//! applied.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use etcd_base::memory::Memory;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::files::{paths_in, unnamed_files_place};
use etcd_base::util::lock::lock;
use etcd_log::{ClusterId, EventNumber, Index, IoError, LogTime};
use etcd_projections::{KeyTree, Mirror, Position};
use prometheus::Histogram;
use tokio::sync::Notify;

use super::MIN_FILE_BYTES;
use super::block::BlockPlace;
use super::block_cache::{BlockCache, Caching};
use super::expired::Expired;
use super::file::{EventFile, FileFault};
use super::files::{Files, Run};
use super::index::Runs;
use super::large_events::LargeEvents;
use super::mask::Masks;
use super::open_files::OpenFiles;
use super::pending::{Batch, NextBlock, Pending};
use super::reader::EventReader;
use super::record::{Interest, Record};
use super::verified::VerifiedIndex;

/// A machine's event store, for reading. Clones refer to the same store.
#[derive(Clone, Debug)]
pub struct EventStore {
    pub(super) dir: Arc<Path>,
    pub(super) cluster: ClusterId,
    pub(super) open_files: OpenFiles,
    pub(super) cache: Arc<BlockCache>,
    pub(super) large: Arc<LargeEvents>,
    /// Wakes the background work.
    pub(super) upkeep: Arc<Notify>,
    pub(super) masks: Arc<Mutex<Masks>>,
    /// Held while the expired files are compacted.
    pub(super) compacting: Arc<Mutex<()>>,
    files: Arc<Mutex<Files>>,
    pending: Arc<Mutex<Pending>>,
    verified: Arc<VerifiedIndex>,
    /// Whether the last write failed.
    is_failing: Arc<AtomicBool>,
    /// Records how long it takes to write a block.
    pub(super) write_times: Option<Histogram>,
    /// The least size at which a file is closed.
    pub(super) min_file_bytes: u64,
}

/// The result of adding records.
#[derive(Clone, Copy, Debug)]
pub(super) struct PushResult {
    /// Whether there was space for them. If not, they were dropped.
    pub(super) is_accepted: bool,
    /// Whether there are now enough records for a block.
    pub(super) has_block: bool,
}

/// The place of the records next to a position.
pub(super) enum RecordLocation {
    /// In memory.
    Memory(Arc<Batch>),
    /// In a file.
    File(EventFile, BlockPlace),
    /// There are none: the position is the newest one, or the beginning.
    End,
    /// Not in the store.
    Nowhere,
}

impl EventStore {
    /// Opens the store of a cluster for a machine at the position `newest`. Creates the directory
    /// if necessary. Unusable files are logged and removed.
    ///
    /// # Errors
    ///
    /// If the directory cannot be created or read.
    pub fn open(dir: &Path, cluster: ClusterId, newest: Position) -> Result<Self, IoError> {
        fs::create_dir_all(dir).map_err(IoError::at("create", dir))?;
        let verified = Arc::new(VerifiedIndex::open(dir, cluster, newest.index)?);
        let (mut found, open_files) = (Vec::new(), OpenFiles::default());
        let mut files = Files::default();
        let mut unusable = Vec::new();
        let is_ours = |path: &&PathBuf| path.extension().is_some_and(|it| it == "events");
        let paths = paths_in(dir)?;
        for path in paths.iter().filter(is_ours) {
            match EventFile::open(path, &open_files, cluster) {
                Ok(file) => found.push(file),
                // The file may be intact. The next start tries again.
                Err(error @ FileFault::Io(_)) => {
                    tracing::warn!(
                        "ignoring a file of events, they will be restored from the log: {}",
                        ErrorChain(&error)
                    );
                    files.strays.push(path.clone());
                }
                Err(error) => unusable.push((path.clone(), ErrorChain(&error).to_string())),
            }
        }
        found.sort_by_key(|found| found.before);
        for found in found {
            let run = Run { file: found.file, blocks: found.blocks };
            if let Err(file) = files.add(found.before, run) {
                let why = "other files hold all of its events";
                unusable.push((file.path().to_owned(), why.to_owned()));
            }
        }
        files.index = Runs::open(&paths, cluster, &files.spans());
        files.expired = Expired::open(&paths, &open_files, cluster);
        let outdated = files.expired.outdated_among(&paths);

        let store = Self::with(dir, cluster, open_files, files, verified, newest);
        for (path, why) in unusable {
            tracing::warn!(
                "removing event file {}, its events will be restored from the log: {why}",
                path.display()
            );
            store.try_to_delete(&path);
        }
        for path in outdated {
            store.try_to_delete(path);
        }
        Ok(store)
    }

    /// Returns an empty store for the events after a position, whose files have no names.
    pub fn unnamed(position: Position) -> Self {
        // No other store can take its files for its own.
        let cluster = ClusterId(0);
        let verified = Arc::new(VerifiedIndex::unused(cluster));
        let dir = unnamed_files_place();
        Self::with(&dir, cluster, OpenFiles::unnamed(), Files::default(), verified, position)
    }

    fn with(
        dir: &Path,
        cluster: ClusterId,
        open_files: OpenFiles,
        files: Files,
        verified: Arc<VerifiedIndex>,
        newest: Position,
    ) -> Self {
        let (files, pending) = (Arc::new(Mutex::new(files)), Pending::new(newest));
        let (dir, pending) = (Arc::from(dir), Arc::new(Mutex::new(pending)));
        let (cache, large, upkeep, masks, compacting, is_failing) = Default::default();
        Self {
            dir,
            cluster,
            open_files,
            cache,
            large,
            upkeep,
            masks,
            compacting,
            files,
            pending,
            verified,
            is_failing,
            write_times: None,
            min_file_bytes: MIN_FILE_BYTES,
        }
    }

    /// Returns a store that closes its files from this size on, for a simulation in which all sizes are smaller.
    #[must_use]
    pub fn with_min_file_bytes(self, min_file_bytes: u64) -> Self {
        Self { min_file_bytes, ..self }
    }

    /// Returns a store that records how long it takes to write each block.
    pub fn timed(self, write_times: Histogram) -> Self {
        Self { write_times: Some(write_times), ..self }
    }

    /// Lets its buffers keep to their pools.
    pub fn use_memory(&self, memory: &Memory) {
        self.pending().use_memory(memory);
        self.cache.use_memory(memory);
    }

    /// Returns whether the store has no gap between a command and the newest record.
    pub fn reaches_back_to(&self, index: Index) -> bool {
        let newest = self.newest();
        let last = self.ranges().pop().filter(|range| range.end == newest);
        last.map_or(newest, |range| range.start).index < index
    }

    /// Returns the ranges of positions without gaps, oldest first. The start of a range is the
    /// position before its first record.
    pub fn ranges(&self) -> Vec<Range<Position>> {
        let (first, pending) = {
            let pending = self.pending();
            (pending.first(), pending.ranges().collect::<Vec<_>>())
        };
        let files: Vec<_> = self.files().ranges().collect();
        let written = files.into_iter().map(|range| range.start..range.end.min(first));
        let written = written.filter(|range| range.start < range.end);
        let mut ranges: Vec<Range<Position>> = Vec::new();
        for range in written.chain(pending) {
            match ranges.last_mut() {
                Some(last) if last.end == range.start => last.end = range.end,
                _ => ranges.push(range),
            }
        }
        ranges
    }

    /// Returns whether events can be written to the files.
    pub fn is_written(&self) -> bool {
        !self.is_failing.load(Ordering::Relaxed)
    }

    /// Notes whether the last events were written to the files.
    pub(super) fn note_written(&self, is_written: bool) {
        self.is_failing.store(!is_written, Ordering::Relaxed);
    }

    /// Returns the approximate size of all files.
    pub fn bytes(&self) -> u64 {
        self.files().bytes()
    }

    /// Returns a reader of the records after a position, oldest first.
    pub fn after(&self, position: Position, interest: Interest) -> EventReader {
        EventReader::new(self.clone(), position, interest, true)
    }

    /// Returns a reader of the records up to a position, newest first.
    pub fn before(&self, position: Position, interest: Interest) -> EventReader {
        EventReader::new(self.clone(), position.min(self.newest()), interest, false)
    }

    /// Returns the position of the last applied record.
    pub fn newest(&self) -> Position {
        self.pending().newest()
    }

    /// Returns the position after a command and all of its events, before any expiry that follows;
    /// `None` if it is not in the store. Reads at most two blocks, except for a restore with many
    /// events.
    pub fn position_at_index(&self, index: Index) -> Option<Position> {
        if index == Index(0) {
            return Some(Position::default());
        }
        self.around_index(index).and_then(|(_, first)| self.end_of_command(first))
    }

    /// Returns the position after a command whose first record ends at `first`. A restore has
    /// several records.
    fn end_of_command(&self, first: Position) -> Option<Position> {
        let (mut end, mut reader) = (first, self.after(first, Interest::All));
        while let Some(chunk) = reader.next(1).ok()? {
            for stored in chunk.stored {
                // A record without an index of its own belongs to the same command, or to the
                // clock.
                if stored.position.index > first.index || stored.is_from_clock() {
                    return Some(end);
                }
                end = stored.position;
            }
        }
        Some(end)
    }

    /// Returns the position before a command, after the expiries that precede it; for the next
    /// command, the newest position. Returns `None` if it is not in the store. Reads at most one
    /// block.
    pub fn position_before_index(&self, index: Index) -> Option<Position> {
        let newest = self.newest();
        if index == newest.index.next() {
            return Some(newest);
        }
        self.around_index(index).map(|(before, _)| before)
    }

    /// Returns the position before an event, as [`Self::position_before_index`] does.
    pub fn position_before_event(&self, number: EventNumber) -> Option<Position> {
        let newest = self.newest();
        if number == newest.event.next() {
            return Some(newest);
        }
        let file = |files: &Files| files.at_event(number);
        let around = self.around(|position| position.event >= number, file);
        around.map(|(before, _)| before)
    }

    fn around_index(&self, index: Index) -> Option<(Position, Position)> {
        self.around(|position| position.index >= index, |files| files.at_index(index))
    }

    /// Returns the position of the first record for which `has_reached` holds, and the position
    /// before it. `has_reached` must hold for all later positions too.
    fn around(
        &self,
        has_reached: impl Fn(&Position) -> bool,
        find: impl Fn(&Files) -> Option<(EventFile, BlockPlace)>,
    ) -> Option<(Position, Position)> {
        let (batch, limit) = {
            let pending = self.pending();
            (pending.first_that(|batch| has_reached(&batch.after)), pending.first())
        };
        if let Some(batch) = batch.filter(|batch| !has_reached(&batch.before)) {
            let at = batch.records().partition_point(|record| !has_reached(&record.position));
            let before = at.checked_sub(1).map_or(batch.before, |at| batch.records()[at].position);
            return Some((before, batch.records()[at].position));
        }
        let (file, block) = find(&self.files())?;
        let block = self.open_block(&file, &block, Caching::Outline)?.decoded;
        let at = block.heads().partition_point(|head| !has_reached(&head.position));
        let position = block.heads().get(at)?.position;
        (position <= limit).then(|| (block.before(at), position))
    }

    /// Returns the last position at or before a logged time; `None` if it is not in the store.
    /// Reads at most one block.
    pub fn position_at_time(&self, time: LogTime) -> Option<Position> {
        let (batch, first) = {
            let pending = self.pending();
            if pending.newest().time <= time {
                return Some(pending.newest());
            }
            let batch = pending.first_that(|batch| time < batch.after.time);
            (batch.filter(|batch| batch.before.time <= time), pending.first())
        };
        let is_then = |position: &Position| position.time <= time;
        if let Some(batch) = batch {
            let positions = batch.records().iter().map(|record| record.position);
            return Some(positions.take_while(is_then).last().unwrap_or(batch.before));
        }
        let (file, block) = self.files().at_time(time)?;
        let block = self.open_block(&file, &block, Caching::Outline)?.decoded;
        let last = block.before(block.heads().partition_point(|head| is_then(&head.position)));
        (last <= first).then_some(last)
    }

    /// Deletes the files whose records all precede a command, except for the values that later records
    /// refer to.
    pub fn remove_before(&self, index: Index) {
        let repairs = self.files().remove_before(index);
        self.repair(repairs);
        self.remove_dropped_runs();
        self.note_upkeep();
    }

    /// Records the last state check that succeeded, if there was one.
    pub(super) fn confirm(&self, checked: Option<Index>) {
        self.verified.raise(checked.unwrap_or_default());
    }

    /// Writes the verified index to the disk.
    pub(super) fn save_verified(&self) {
        if let Err(error) = self.verified.save() {
            // The next process starts from a lower verified index, which is safe.
            tracing::debug!("cannot store how far events are confirmed: {}", ErrorChain(&error));
        }
    }

    /// Discards the records that no state check has verified: the state that they came from may be
    /// wrong. A replay of the log restores them.
    pub(super) fn discard_unverified(&self) {
        self.discard_after_index(self.verified.get());
    }

    /// Discards the records after a command.
    pub(super) fn discard_after_index(&self, index: Index) {
        self.pending().discard_after_index(index);
        self.files().discard_after_index(index);
    }

    /// Adds records that follow `before`. Does not access the disk.
    pub(super) fn push(&self, before: Position, records: Vec<Record>) -> PushResult {
        let (was_full, is_accepted, has_block) = {
            let pending = &mut self.pending();
            (pending.is_full(), pending.push(before, records), pending.has_block())
        };
        if !is_accepted && !was_full {
            // Files may contain records for this position from before a restart. With the new ones
            // dropped, they cannot be compared.
            self.files().discard_after(before);
        }
        PushResult { is_accepted, has_block }
    }

    /// Returns the pending records after a position for the next block.
    pub(super) fn next_block(&self, position: Position) -> NextBlock {
        let epoch = self.files().epoch();
        let pending = self.pending();
        pending.next_block(position.max(pending.first()), epoch)
    }

    /// Returns the number of times that events were discarded because they may be wrong.
    pub fn epoch(&self) -> u64 {
        self.files().epoch()
    }

    /// Returns the source of the record after a position, and the position up to which files are
    /// used.
    pub(super) fn following(&self, position: Position) -> (RecordLocation, Position) {
        let (batch, first, newest) = {
            let pending = self.pending();
            (pending.following(position), pending.first(), pending.newest())
        };
        let source = if position >= newest {
            RecordLocation::End
        } else if let Some(batch) = batch {
            RecordLocation::Memory(batch)
        } else {
            let block = self.files().following(position).filter(|_| position < first);
            block.map_or(RecordLocation::Nowhere, |(file, block)| RecordLocation::File(file, block))
        };
        (source, first)
    }

    /// Returns the source of the record that ends at a position.
    pub(super) fn leading_to(&self, position: Position) -> RecordLocation {
        let (batch, first) = {
            let pending = self.pending();
            (pending.leading_to(position), pending.first())
        };
        if position == Position::default() {
            RecordLocation::End
        } else if let Some(batch) = batch {
            RecordLocation::Memory(batch)
        } else {
            let block = self.files().leading_to(position).filter(|_| position <= first);
            block.map_or(RecordLocation::Nowhere, |(file, block)| RecordLocation::File(file, block))
        }
    }

    /// Returns a store of the same files with its own pending records, for a replay that starts at
    /// a position.
    pub(super) fn for_replay(&self, position: Position) -> Self {
        let pending = self.pending().for_replay(position);
        Self { pending: Arc::new(Mutex::new(pending)), ..self.clone() }
    }

    /// Locks the index of files. Hold it only briefly: readers wait for it.
    pub(super) fn files(&self) -> MutexGuard<'_, Files> {
        lock(&self.files)
    }

    /// Locks the pending records. Hold it only briefly: the apply path waits for it.
    pub(super) fn pending(&self) -> MutexGuard<'_, Pending> {
        lock(&self.pending)
    }

    /// Notes the listings of a mirror, before their records arrive. A listed value is in the record of its listing,
    /// and not of its own revision, so it cannot be referred to.
    pub fn note_listings(&self, tree: &KeyTree) {
        if let Some(listing) = tree.mirror().and_then(Mirror::last_listing) {
            self.files().stop_referring_to(listing.end.map_or(tree.revision(), |it| it.revision));
        }
    }
}

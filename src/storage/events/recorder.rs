//! The recorder: writes pending records to event files, one block at a time.
//!
//! ```text
//! next pending record is     action
//! ─────────────────────────────────────────────────────────────────────────────
//! already in a file           compare: skip it if equal, else discard the rest of the file
//! not in a file               write a block, up to the start of the next file
//! ```
//!
//! So a machine that replays its log after a restart writes nothing twice, and a replay fills the
//! gap between two files.

use std::sync::Arc;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::rate_limit::RateLimit;
use etcd_log::IoError;
use etcd_projections::Position;
use prometheus::Histogram;

use super::FILE_BYTES;
use super::block::{BlockBuilder, BlockPlace};
use super::block_cache::Caching;
use super::decoding::Entry;
use super::file::{EventFile, HEADER};
use super::files::Repair;
use super::pending::{Batch, NextBlock};
use super::record::Record;
use super::store::EventStore;
use super::value_ref::ValueRef;
use crate::directory::disk_space::DiskSpace;

/// Writes pending records to files.
pub(super) struct Recorder {
    store: EventStore,
    disk: DiskSpace,
    builder: BlockBuilder,
    /// The position up to which records are processed.
    at: Position,
    open: Option<OpenFile>,
    file_bytes: u64,
    warning_limit: RateLimit,
}

/// The file that is being written.
struct OpenFile {
    file: EventFile,
    /// The position before its first record.
    start: Position,
    /// The offset of the next block.
    end: u64,
}

impl OpenFile {
    /// Returns what undoes a partly written block: the file is truncated, or deleted if it has no other blocks.
    fn undo_block(self) -> Repair {
        let Self { file, end, .. } = self;
        if end == HEADER as u64 { Repair::Remove(file) } else { Repair::Cut(file, end) }
    }
}

/// The next step: records to compare with a file, or to write.
struct RecordStep {
    block: NextBlock,
    /// The existing block that contains the first record, if there is one.
    known: Option<(EventFile, BlockPlace)>,
    /// The start of the next file.
    limit: Option<Position>,
}

impl Recorder {
    /// Creates a recorder for records after a position. It writes only while the disk has free
    /// space.
    pub(super) fn new(store: EventStore, disk: DiskSpace, at: Position) -> Result<Self, IoError> {
        let builder = BlockBuilder::new().map_err(IoError::at("compress", &store.dir))?;
        let warning_limit = RateLimit::default();
        Ok(Self { store, disk, builder, at, open: None, file_bytes: FILE_BYTES, warning_limit })
    }

    /// Changes the size at which files are closed.
    #[cfg(any(test, feature = "test-kits"))]
    pub(super) fn close_at(&mut self, bytes: u64) {
        self.file_bytes = bytes;
    }

    /// Writes all full blocks. If a flush was requested, writes all records.
    /// Without disk space, the records stay in memory, where
    /// they can be read, and the result is `false`: it has to run again.
    pub(super) fn run(&mut self) -> bool {
        self.store.repair_files();
        let is_flush = self.store.pending().take_flush_request();
        if is_flush {
            self.store.save_verified();
        }
        while let Some(next_step) = self.next_step() {
            match &next_step.known {
                Some((file, block)) => self.compare(&next_step.block.batches, file, block),
                None if !next_step.block.is_complete && !is_flush => return true,
                None if !self.disk.has_space_for_cache(0) => {
                    self.close();
                    if is_flush {
                        self.store.pending().request_flush();
                    }
                    return false;
                }
                None => self.write_block(&next_step),
            }
        }
        true
    }

    /// Writes all records, and closes the last file.
    pub(super) fn finish(&mut self) {
        self.store.pending().request_flush();
        self.run();
        self.close();
    }

    fn next_step(&mut self) -> Option<RecordStep> {
        let block = self.store.next_block(self.at);
        let at = self.at.max(block.batches.first()?.before);
        if at != self.at {
            // The records in between were dropped.
            self.close();
            self.at = at;
        }
        let files = self.store.files();
        let (known, limit) = (files.following(at), files.next_start(at));
        Some(RecordStep { block, known, limit })
    }

    /// Compares records with the existing block that covers their positions. If they differ,
    /// discards the block and writes the records again. The older part of the discarded block
    /// becomes a gap.
    fn compare(&mut self, batches: &[Arc<Batch>], file: &EventFile, block: &BlockPlace) {
        // The next records are in another file.
        self.close();
        let Some(known) = self.store.open_block(file, block, Caching::Bypass) else { return };
        let (at, heads) = (self.at, known.decoded.heads());
        let first = heads.partition_point(|head| head.position <= at);
        let mut known = (first..heads.len()).map(|at| known.decoded.entry(at));
        for record in batches.iter().flat_map(|batch| batch.records_after(at)) {
            match known.next().map(|known| agrees(known, record)) {
                Some(true) => self.at = record.position,
                Some(false) => {
                    let what = format!("events differ from the log after {:?}", self.at);
                    self.store.discard_damaged(file, block, &file.damaged(block.offset, what));
                    self.at = at;
                    return;
                }
                None => break,
            }
        }
        self.drop_stored();
    }

    /// Writes the next block, up to the start of the next file.
    fn write_block(&mut self, next_step: &RecordStep) {
        self.builder.begin(self.at);
        let batches = &next_step.block.batches;
        let at = self.at;
        let mut records = batches.iter().flat_map(|batch| batch.records_after(at)).peekable();
        if let Some(first) = records.next_if(|first| !can_follow(first.position, at)) {
            // The earlier events belong to another history. A gap keeps readers from joining the two.
            self.close();
            self.at = first.position;
            return self.drop_stored();
        }
        for record in records {
            if let Some(limit) = next_step.limit.filter(|limit| record.position > *limit) {
                // No record ends at the start of the next file, so that file belongs to another
                // history.
                let removed = self.store.files().remove(limit);
                self.store.remove_dropped_runs();
                self.store.repair(removed);
                return;
            }
            let previous = ValueRef::to_previous(record)
                .filter(|it| self.store.files().can_refer_to(it.revision, self.at));
            self.builder.push(record, previous.as_ref());
            if self.builder.is_full() || next_step.limit == Some(record.position) {
                break;
            }
        }
        match self.append(&next_step.block) {
            Ok(true) => {}
            // Another writer has covered these positions, or events were discarded: plan again.
            Ok(false) => return,
            Err(error) => {
                self.store.note_written(false);
                self.open = None;
                if self.warning_limit.is_due() {
                    let error = ErrorChain(&error);
                    tracing::warn!(
                        "cannot store events, they will be restored from the log: {error}"
                    );
                }
            }
        }
        self.at = self.builder.position();
        self.drop_stored();
        if next_step.limit == Some(self.at) {
            self.close();
        }
    }

    /// Appends the block to the open file, or to a new one. Returns `false` if the block was not
    /// added because it is outdated (see [`super::files::Files::add_block`]).
    fn append(&mut self, source: &NextBlock) -> Result<bool, IoError> {
        let mut open = match self.open.take() {
            Some(open) => open,
            None => OpenFile { file: self.create()?, start: self.at, end: HEADER as u64 },
        };
        let written = self.write(&open);
        let is_added = written.as_ref().is_ok_and(|block| {
            self.store.files().add_block(source, open.start, &open.file, *block)
        });
        if !is_added {
            let is_dropped = open.end > HEADER as u64
                && self.store.files().blocks(open.start, &open.file).is_none();
            self.store.repair([open.undo_block()]);
            return if is_dropped { Ok(false) } else { written.map(|_| false) };
        }
        let length = u64::from(written?.length);
        open.end += length;
        self.disk.note_used(length);
        self.store.note_written(true);
        self.store.note_upkeep();
        let share = (self.store.files().kept_bytes() / 16).max(self.store.min_file_bytes);
        let is_long = open.end >= self.file_bytes.min(share);
        self.open = Some(open);
        if is_long {
            self.close();
        }
        Ok(true)
    }

    /// Writes the block at the end of a file.
    fn write(&mut self, open: &OpenFile) -> Result<BlockPlace, IoError> {
        let _timer = self.store.write_times.as_ref().map(Histogram::start_timer);
        let finished = self.builder.finish(open.end);
        let (bytes, block) = finished.map_err(IoError::at("compress", open.file.path()))?;
        open.file.write(bytes, open.end)?;
        Ok(block)
    }

    fn create(&self) -> Result<EventFile, IoError> {
        let EventStore { dir, open_files, cluster, .. } = &self.store;
        EventFile::create(dir, open_files, *cluster, self.at)
    }

    fn close(&mut self) {
        let Some(open) = self.open.take() else { return };
        let blocks = self.store.files().blocks(open.start, &open.file).map(<[_]>::to_vec);
        // An expired file keeps its values.
        let Some(blocks) = blocks else { return };
        if let Err(error) = open.file.close(&blocks) {
            // The file is scanned when it is opened.
            tracing::debug!(
                "cannot write the block table of an event file: {}",
                ErrorChain(&error)
            );
        }
    }

    fn drop_stored(&self) {
        self.store.pending().drop_stored(self.at);
    }
}

/// Returns whether one history can lead from a position to a later one.
fn can_follow(later: Position, earlier: Position) -> bool {
    later.event >= earlier.event && later.time >= earlier.time
}

/// Returns whether a stored record says the same as an applied one. A previous value that is left out is
/// compared by its hash.
fn agrees(stored: Entry<'_>, applied: &Record) -> bool {
    let reference = stored.previous();
    let previous = applied
        .previous()
        .filter(|value| reference.is_some_and(|reference| reference.is_to(value)));
    stored.record(previous.cloned()).is_ok_and(|stored| stored.agrees_with(applied))
}

#[cfg(test)]
mod tests {
    use etcd_log::{Index, LogTime};

    use crate::events::fixtures::{fixed_history, open, push, recorder};
    use crate::events::test_store::{TestStore, put};

    #[test]
    fn file_that_is_shed_while_it_is_written_costs_no_later_event() {
        let mut test = TestStore::new(1 << 20);
        test.flush(Index(0));
        test.store.shed();
        let shed = test.state.position();
        // These take the place of its descriptor.
        for name in 0..40 {
            test.store.open_files.named(&test.store.dir.join(name.to_string())).create().unwrap();
        }
        test.apply(vec![put("/a", "1")]);
        test.flush(Index(0));
        assert_eq!(test.oldest(), shed);
    }

    #[test]
    fn records_do_not_continue_another_history() {
        let dir = tempfile::tempdir().unwrap();
        let history = fixed_history(12);
        let store = open(dir.path(), &history);
        push(&store, &history);
        let mut recorder = recorder(&store);
        recorder.at.time = LogTime::MAX;
        recorder.finish();

        let [stored] = &store.ranges()[..] else { panic!("{:?}", store.ranges()) };
        assert!(stored.start.index > Index(0) && stored.end == store.newest(), "{stored:?}");
    }

    /// Repeated attempts must not fill the directory.
    #[test]
    fn rejected_block_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let history = fixed_history(12);
        let store = open(dir.path(), &history);
        push(&store, &history);
        let mut recorder = recorder(&store);
        let next_step = recorder.next_step().unwrap();
        store.discard_after_index(Index(0));
        recorder.write_block(&next_step);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}

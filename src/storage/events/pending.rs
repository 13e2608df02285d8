//! Records that were applied but are not in a file yet.
//!
//! The *backlog* is their size without the oldest entry, which is being written and can have any size.
//!
//! ```text
//! 0 ──────────── a quarter of the limit ──────────────────────────── limit
//!    applying continues    │    applying waits, unless the disk has stalled    │    records are dropped
//! ```
//!
//! Dropping leaves a gap, and continues until half of the space is free again.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use etcd_base::memory::{Memory, Pool, Reservation};
use etcd_log::Index;
use etcd_projections::Position;
use tokio::sync::watch;

use super::BLOCK_RECORDS;
use super::block::is_block;
use super::encoding::weight;
use super::record::Record;

/// The approximate limit of the backlog on a large machine, in bytes.
const MAX_BYTES: usize = 64 << 20;

/// The consecutive records of one log entry.
#[derive(Debug)]
pub(super) struct Batch {
    /// The position before the first record.
    pub(super) before: Position,
    /// The position of the last record.
    pub(super) after: Position,
    records: Vec<Record>,
    weight: usize,
    bytes: usize,
}

impl Batch {
    /// Returns the records after a position.
    pub(super) fn records_after(&self, position: Position) -> &[Record] {
        let known = self.records().partition_point(|record| record.position <= position);
        &self.records()[known..]
    }

    /// Returns all records.
    pub(super) fn records(&self) -> &[Record] {
        &self.records
    }
}

/// Consecutive records for the next block, possibly a few more than fit.
pub(super) struct NextBlock {
    pub(super) batches: Vec<Arc<Batch>>,
    /// Whether they can be written now: they fill a block, or a gap follows.
    pub(super) is_complete: bool,
    /// The epoch before the records were read. If events are discarded after that, they may be
    /// among these, and the block must not be used.
    epoch: u64,
}

impl NextBlock {
    /// Returns the epoch, for [`super::files::Files::add_block`].
    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }
}

/// The records that are not in a file yet.
#[derive(Debug)]
pub(super) struct Pending {
    batches: VecDeque<Arc<Batch>>,
    /// The position of the last applied record, including dropped ones.
    newest: Position,
    count: usize,
    weight: usize,
    bytes: usize,
    max_bytes: usize,
    reserved: Option<Reservation>,
    is_full: bool,
    /// Notified after each block that is stored.
    progress: watch::Sender<()>,
    /// Whether a wait for the next block has timed out.
    is_stalled: bool,
    /// Whether all records are to be written to files, even if they do not fill a block.
    flush_request: bool,
}

impl Pending {
    /// Creates an empty buffer for a machine at this position.
    pub(super) fn new(newest: Position) -> Self {
        Self {
            batches: VecDeque::new(),
            newest,
            count: 0,
            weight: 0,
            bytes: 0,
            max_bytes: MAX_BYTES,
            reserved: None,
            is_full: false,
            progress: watch::Sender::default(),
            is_stalled: false,
            flush_request: false,
        }
    }

    /// Keeps to its pool, and counts there.
    pub(super) fn use_memory(&mut self, memory: &Memory) {
        self.max_bytes = memory.share(Pool::PendingEvents);
        self.reserved = Some(memory.take(Pool::PendingEvents, self.bytes));
    }

    /// Returns an empty buffer with the same limit, for a replay that starts at a position.
    pub(super) fn for_replay(&self, position: Position) -> Self {
        Self { max_bytes: self.max_bytes, ..Self::new(position) }
    }

    fn set_bytes(&mut self, bytes: usize) {
        self.bytes = bytes;
        if let Some(reserved) = &mut self.reserved {
            reserved.set(bytes as u64);
        }
    }

    /// Changes the limit.
    #[cfg(test)]
    pub(super) fn set_limit(&mut self, bytes: usize) {
        self.max_bytes = bytes;
    }

    /// Adds records that follow `before`. Returns `false` if they were dropped because the buffer
    /// is full; the rest must be written to files soon.
    pub(super) fn push(&mut self, before: Position, records: Vec<Record>) -> bool {
        let Some(last) = records.last() else { return true };
        let after = last.position;
        self.newest = after;
        let max = if self.is_full { self.max_bytes / 2 } else { self.max_bytes };
        self.is_full = self.backlog() > max;
        if self.is_full {
            // Files are used only up to the first pending record, so none may stay here before a
            // gap.
            self.request_flush();
            return false;
        }
        // In one pass: millions of records do not stay in the processor's cache.
        let (weight, bytes) = records.iter().fold((0, 0), |(weights, sizes), record| {
            (weights + weight(record), sizes + record.size())
        });
        if bytes > MAX_BYTES / 4 {
            // All of them stay in memory as long as the last few wait for a full block.
            self.request_flush();
        }
        self.count += records.len();
        self.weight += weight;
        self.set_bytes(self.bytes + bytes);
        self.batches.push_back(Arc::new(Batch { before, after, records, weight, bytes }));
        true
    }

    /// Returns whether the last records were dropped.
    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Moves to a position without records.
    pub(super) fn jump(&mut self, position: Position) {
        self.newest = position;
        if !self.batches.is_empty() {
            // Files are used only up to the first pending record.
            self.request_flush();
        }
    }

    fn backlog(&self) -> usize {
        self.bytes - self.batches.front().map_or(0, |oldest| oldest.bytes)
    }

    /// Returns whether the next entry can be added without waiting for the files.
    pub(super) fn has_room(&self) -> bool {
        self.backlog() <= self.max_bytes / 4
    }

    /// Returns a receiver that is notified of the next stored block; `None` if a wait for it has timed
    /// out already.
    pub(super) fn progress(&self) -> Option<watch::Receiver<()>> {
        (!self.is_stalled).then(|| self.progress.subscribe())
    }

    /// Notes that a wait for the next stored block has timed out.
    pub(super) fn note_stalled(&mut self) {
        self.is_stalled = true;
    }

    /// Removes the records up to a position, once they are in files.
    pub(super) fn drop_stored(&mut self, position: Position) {
        self.is_stalled = false;
        self.progress.send_replace(());
        while let Some(batch) = self.batches.pop_front_if(|batch| batch.after <= position) {
            self.count -= batch.records().len();
            self.weight -= batch.weight;
            self.set_bytes(self.bytes - batch.bytes);
        }
    }

    /// Discards every batch with a record after a command.
    pub(super) fn discard_after_index(&mut self, index: Index) {
        while let Some(batch) = self.batches.pop_back_if(|batch| batch.after.index > index) {
            self.count -= batch.records().len();
            self.weight -= batch.weight;
            self.set_bytes(self.bytes - batch.bytes);
        }
    }

    /// Requests that all records are written to files.
    pub(super) fn request_flush(&mut self) {
        self.flush_request = true;
    }

    /// Returns whether that was requested since the last call.
    pub(super) fn take_flush_request(&mut self) -> bool {
        std::mem::take(&mut self.flush_request)
    }

    /// Returns whether there are enough records for a block.
    pub(super) fn has_block(&self) -> bool {
        is_block(self.count, self.weight)
    }

    /// Returns the position of the last applied record.
    pub(super) fn newest(&self) -> Position {
        self.newest
    }

    /// Returns the position up to which files are used. Later parts of files have not been compared
    /// with the pending records yet.
    pub(super) fn first(&self) -> Position {
        self.batches.front().map_or(self.newest, |batch| batch.before)
    }

    /// Returns the records after a position for the next block. `epoch` is the current one of the
    /// files: it has to be read first.
    pub(super) fn next_block(&self, position: Position, epoch: u64) -> NextBlock {
        let (mut count, mut bytes) = (0, 0);
        let mut batches: Vec<Arc<Batch>> = Vec::new();
        for batch in &self.batches {
            let follows = batches.last().is_none_or(|last| last.after == batch.before);
            if !follows || is_block(count, bytes) {
                return NextBlock { batches, is_complete: true, epoch };
            }
            let new = batch.records_after(position);
            count += new.len();
            bytes += if new.len() < batch.records().len() {
                // An entry can fill thousands of blocks.
                new.iter().take(BLOCK_RECORDS).map(weight).sum()
            } else {
                batch.weight
            };
            batches.push(Arc::clone(batch));
        }
        NextBlock { batches, is_complete: is_block(count, bytes), epoch }
    }

    /// Returns the batch with the record after a position.
    pub(super) fn following(&self, position: Position) -> Option<Arc<Batch>> {
        let at = self.batches.partition_point(|batch| batch.after <= position);
        self.batches.get(at).filter(|batch| batch.before <= position).cloned()
    }

    /// Returns the batch with the record that ends at a position.
    pub(super) fn leading_to(&self, position: Position) -> Option<Arc<Batch>> {
        let at = self.batches.partition_point(|batch| batch.after < position);
        self.batches.get(at).filter(|batch| batch.before < position).cloned()
    }

    /// Returns the first batch that `fits`, which must hold for all later ones too.
    pub(super) fn first_that(&self, fits: impl Fn(&Batch) -> bool) -> Option<Arc<Batch>> {
        let at = self.batches.partition_point(|batch| !fits(batch));
        self.batches.get(at).cloned()
    }

    /// Returns the ranges of positions without gaps, oldest first.
    pub(super) fn ranges(&self) -> impl Iterator<Item = Range<Position>> {
        self.batches.iter().map(|batch| batch.before..batch.after)
    }
}

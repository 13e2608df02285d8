//! Reading the event store in chunks, forward or backward from a position.
//!
//! ```text
//! positions    p0 ──o1── p1 ──o2── p2 ──o3── p3        after p1: o2, o3
//!                                                      before p2: o2, o1
//! ```
//!
//! A reader keeps at most one decoded block in memory. Its methods block on disk reads.

use std::collections::VecDeque;

use etcd_projections::Position;

use super::BLOCK_RECORDS;
use super::record::{Interest, Record};
use super::store::{EventStore, RecordLocation};

/// The number of blocks without results after which a reader reports its progress.
const MAX_BLOCKS: usize = 64;

/// The number of chunks that are joined at most. Readers that take turns share that many blocks, so
/// these have to fit into the cache.
const MANY_CHUNKS: usize = 16;

/// A part of the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The records of interest, in reading order; possibly none.
    pub stored: Vec<Record>,
    /// The position up to which, or down to which, everything has been read.
    pub reached: Position,
}

/// The next records are not in the store. Replaying the log restores them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the events at command {}, event {} are not stored", at.index, at.event)]
pub struct EventGap {
    /// The position at which the gap begins, in reading order.
    pub at: Position,
}

/// A reader of the event store.
#[derive(Debug)]
pub struct EventReader {
    store: EventStore,
    interest: Interest,
    is_forward: bool,
    reached: Position,
    /// The unread records of the current block in reading order, each with the position reached
    /// after it.
    rest: VecDeque<(Position, Record)>,
    /// The position reached at the end of the current block.
    end: Position,
}

impl EventReader {
    pub(super) fn new(
        store: EventStore,
        from: Position,
        interest: Interest,
        is_forward: bool,
    ) -> Self {
        let rest = VecDeque::new();
        Self { store, interest, is_forward, reached: from, rest, end: from }
    }

    /// Returns the next records, of about `max_bytes` in total; at least one, unless many blocks
    /// contain none of interest. Returns `None` at the end; when reading forward, more may follow
    /// later.
    ///
    /// # Errors
    ///
    /// If the next records are not in the store, or cannot be read.
    pub fn next(&mut self, max_bytes: usize) -> Result<Option<Chunk>, EventGap> {
        let begun = self.reached;
        for _ in 0..MAX_BLOCKS {
            if !self.rest.is_empty() {
                break;
            }
            self.reached = self.end;
            let has_reached = self.reached != begun;
            match self.load() {
                Ok(true) => {}
                // Report the progress before the gap: the caller may need nothing beyond it.
                Ok(false) | Err(_) if has_reached => break,
                Ok(false) => return Ok(None),
                Err(gap) => return Err(gap),
            }
        }
        Ok(Some(self.take(max_bytes)))
    }

    /// As [`Self::next`], and goes on for a few blocks while the records are fewer than `max_bytes`.
    ///
    /// # Errors
    ///
    /// As [`Self::next`].
    pub fn next_many(&mut self, max_bytes: usize) -> Result<Option<Chunk>, EventGap> {
        let Some(mut all) = self.next(max_bytes)? else { return Ok(None) };
        let size = |chunk: &Chunk| chunk.stored.iter().map(Record::size).sum::<usize>();
        let mut last = size(&all);
        let mut left = max_bytes.saturating_sub(last);
        for _ in 1..MANY_CHUNKS {
            // A gap is reported by the next call.
            let next = (last > 0 && left > 0).then(|| self.next(left));
            let Some(Ok(Some(mut next))) = next else { break };
            last = size(&next);
            left = left.saturating_sub(last);
            all.stored.append(&mut next.stored);
            all.reached = next.reached;
        }
        Ok(Some(all))
    }

    fn take(&mut self, max_bytes: usize) -> Chunk {
        let (mut stored, mut bytes) = (Vec::new(), 0);
        while bytes < max_bytes || stored.is_empty() {
            // A large record comes alone, so that it never waits for a client to take others.
            let fits = |(_, next): &mut (_, Record)| stored.is_empty() || next.size() <= max_bytes;
            let Some((reached, next)) = self.rest.pop_front_if(fits) else { break };
            bytes += next.size();
            stored.push(next);
            self.reached = reached;
        }
        if self.rest.is_empty() {
            self.reached = self.end;
        }
        Chunk { stored, reached: self.reached }
    }

    /// Loads the next block, or as much of a batch: one may have millions of records. Returns `false` at the end.
    fn load(&mut self) -> Result<bool, EventGap> {
        let mask = self.store.mask();
        let is_loaded = if self.is_forward { self.load_forward() } else { self.load_backward() }?;
        let hidden = self.rest.iter_mut().try_for_each(|(_, it)| self.store.hide(&mask, it));
        if hidden.is_err() {
            // The next call loads the block again.
            self.rest.clear();
            self.end = self.reached;
        }
        hidden.map(|()| is_loaded)
    }

    fn load_forward(&mut self) -> Result<bool, EventGap> {
        let at = self.reached;
        let gap = EventGap { at };
        match self.store.following(at) {
            (RecordLocation::End, _) => return Ok(false),
            (RecordLocation::Nowhere, _) => return Err(gap),
            (RecordLocation::Memory(batch), _) => {
                let records = batch.records_after(at);
                let records = &records[..records.len().min(BLOCK_RECORDS)];
                let stored = records.iter().filter(|stored| self.interest.wants(stored));
                self.rest = stored.map(|stored| (stored.position, stored.clone())).collect();
                self.end = records.last().map_or(batch.after, |last| last.position);
            }
            (RecordLocation::File(file, block), limit) => {
                let end = block.after.min(limit);
                let read = self.store.read(&file, &block, &self.interest, at..end).ok_or(gap)?;
                self.rest = read.into_iter().map(|(_, stored)| (stored.position, stored)).collect();
                self.end = end;
            }
        }
        Ok(true)
    }

    fn load_backward(&mut self) -> Result<bool, EventGap> {
        let at = self.reached;
        let gap = EventGap { at };
        match self.store.leading_to(at) {
            RecordLocation::End => return Ok(false),
            RecordLocation::Nowhere => return Err(gap),
            RecordLocation::Memory(batch) => {
                let records = batch.records();
                let upto = records.partition_point(|record| record.position <= at);
                let first = upto.saturating_sub(BLOCK_RECORDS);
                let before =
                    |at: usize| records[..at].last().map_or(batch.before, |it| it.position);
                let found = (first..upto).rev().filter(|at| self.interest.wants(&records[*at]));
                self.rest = found.map(|at| (before(at), records[at].clone())).collect();
                self.end = before(first);
            }
            RecordLocation::File(file, block) => {
                let read = self.store.read(&file, &block, &self.interest, block.before..at);
                self.rest = read.ok_or(gap)?.into_iter().rev().collect();
                self.end = block.before;
            }
        }
        Ok(true)
    }
}

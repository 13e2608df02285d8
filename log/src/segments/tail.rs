//! The tail: the index of all entries in the segments, and a cache of the latest ones.
//!
//! ```text
//!       released       on disk only          cached
//!  ────────────────┬───────────────────┬──────────────────┐
//!  in the archive  │ place             │ place, and entry │ … not yet written:
//!                  first               cached             last    entry only
//! ```
//!
//! Entries are removed at the front when they are *released*, because the archive contains them.
//! Purging is independent of this: it says what Raft no longer needs, and removes nothing, unless
//! the log continues after a checkpoint whose entries it never had.
//!
//! The cache is limited by size and count, but an entry stays cached until it is on disk.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::Arc;

use crate::segments::frame::{Base, Truncation};
use crate::storage::{LogFile, LogState, Write};
use crate::types::{Entry, Index, LogId, NodeId, RaftIndex, Term, Vote};

/// The most entries and commands in the cache. Small ones take several times their size in memory.
const MAX_CACHED_ENTRIES: usize = 512;
const MAX_CACHED_COMMANDS: u64 = 4096;

/// The position of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    /// The number in the segment's name. okaywal counts from 1.
    pub(crate) segment: NonZeroU64,
    /// The offset of the frame in the file.
    pub(crate) offset: u32,
    /// The length, including the header.
    pub(crate) length: u32,
}

/// The result of a lookup.
#[derive(Clone, Debug)]
pub(crate) enum Found {
    Cached(Arc<Entry>),
    /// The position on disk, and the index of the entry and of its first command.
    OnDisk(Place, (RaftIndex, Index)),
}

#[derive(Debug)]
struct Slot {
    term: Term,
    node: NodeId,
    /// The index of the last command up to and including this entry.
    index: Index,
    place: Option<Place>,
    entry: Option<Arc<Entry>>,
}

/// The entries in the segments, and the other state of the log.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    vote: Option<Vote>,
    purged: Option<LogId>,
    committed: Option<LogId>,
    /// The last entry before the first slot.
    released: Option<LogId>,
    /// The last entry whose history was deleted.
    forgotten: Option<LogId>,
    /// The last entry of an installed checkpoint, while the history before it has not been fetched.
    missing: Option<LogId>,
    /// The index of the last command before the first slot.
    index_before: Index,
    first: RaftIndex,
    slots: VecDeque<Slot>,
    /// The number of slots at the front whose entries are no longer cached.
    uncached: usize,
    cached_bytes: usize,
    max_cached_bytes: usize,
    /// The bytes that were written to the segments since the log was opened.
    pub(crate) written_bytes: u64,
}

impl Tail {
    /// Creates an empty tail whose cache holds about `max_cached_bytes` bytes.
    pub(crate) fn new(max_cached_bytes: usize) -> Self {
        Self { max_cached_bytes, ..Self::default() }
    }

    /// Resets the commit index if it is beyond the last entry. Earlier versions wrote it before
    /// the entries. The remaining last entries may then be uncommitted.
    pub(crate) fn clamp_committed(&mut self) {
        if self.committed > self.last() {
            self.committed = self.purged;
        }
    }

    /// Returns the state of the log besides its entries.
    pub(crate) fn state(&self) -> LogState {
        LogState {
            vote: self.vote,
            purged: self.purged,
            forgotten: self.forgotten,
            missing: self.missing,
            committed: self.committed,
            first: self.first(),
            last: self.last(),
            oldest: (self.first(), self.index_before),
        }
    }

    /// Returns the index of the last command before the first entry.
    pub(crate) fn index_before_first(&self) -> Index {
        self.index_before
    }

    /// Returns the last entry whose history was deleted.
    pub(crate) fn forgotten(&self) -> Option<LogId> {
        self.forgotten
    }

    /// Returns the id of the last entry; if there is none, that of the last released one.
    pub(crate) fn last(&self) -> Option<LogId> {
        match self.slots.back() {
            Some(slot) => {
                Some(LogId { term: slot.term, node: slot.node, index: self.last_raft_index() })
            }
            None => self.released,
        }
    }

    /// Returns the index of the last command.
    pub(crate) fn index(&self) -> Index {
        self.slots.back().map_or(self.index_before, |slot| slot.index)
    }

    /// Returns the first entry; if there is none, the index of the next one.
    pub(crate) fn first(&self) -> RaftIndex {
        if self.slots.is_empty() { self.next().unwrap_or_default() } else { self.first }
    }

    /// Returns the index that the next entry must have; `None` if the log is empty and accepts any.
    pub(crate) fn next(&self) -> Option<RaftIndex> {
        self.last().map(|last| last.index.next())
    }

    /// Returns the first entry that is not on disk yet; if all are, the index of the next one.
    pub(crate) fn unwritten(&self) -> RaftIndex {
        let waiting = self.slots.iter().rev().take_while(|slot| slot.place.is_none()).count();
        RaftIndex(self.next().unwrap_or_default().0 - waiting as u64)
    }

    /// Sets the initial state from the base frame of a segment.
    pub(crate) fn start_from(&mut self, base: &Base) {
        self.vote = base.vote;
        self.committed = base.committed;
        self.index_before = base.index;
        self.purged = base.purged;
        self.released = base.last;
        self.forgotten = base.forgotten;
        self.missing = base.missing;
    }

    /// Applies a write.
    ///
    /// # Panics
    ///
    /// If the appended entries do not follow the last one.
    pub(crate) fn apply(&mut self, write: &Write) {
        match write {
            Write::Append(entries) => {
                for entry in entries {
                    self.push(Arc::clone(entry));
                }
            }
            Write::Vote(vote) => self.set_vote(*vote),
            Write::Truncate { since } => self.truncate(*since),
            Write::Purge { upto } => self.purge(*upto),
            Write::Install { upto, index } => self.install(*upto, *index),
            Write::Backfill { upto } => self.backfill(*upto),
            Write::Forget { upto } => self.forget(*upto),
        }
        self.check();
    }

    /// Checks the invariants: released entries precede the first slot, and no recorded position
    /// is after the last entry. Only `committed` may, because a leader announces it before the
    /// entries arrive.
    fn check(&self) {
        let at = |id: Option<LogId>| id.map(|id| id.index);
        let (released, last) = (at(self.released), at(self.last()));
        let follows = released.is_none_or(|released| released.next() == self.first);
        assert!(self.slots.is_empty() || follows, "{:?} does not follow {released:?}", self.first);
        assert!(at(self.missing) <= released, "{:?} is missing, not {released:?}", self.missing);
        assert!(at(self.purged).max(at(self.forgotten)) <= last, "beyond {last:?}: {self:?}");
        assert!(self.index_before <= self.index(), "{} goes back", self.index());
        assert!(self.uncached <= self.slots.len(), "{} of {last:?}", self.uncached);
    }

    pub(crate) fn set_vote(&mut self, vote: Vote) {
        self.vote = Some(vote);
    }

    pub(crate) fn set_committed(&mut self, upto: LogId) {
        self.committed = self.committed.max(Some(upto));
    }

    /// Appends an entry that is not on disk yet.
    ///
    /// # Panics
    ///
    /// If it does not follow the last one, because a gap would corrupt the history.
    pub(crate) fn push(&mut self, entry: Arc<Entry>) {
        self.cached_bytes += entry.size();
        self.push_slot(entry.id, entry.commands(), None, Some(entry));
        self.evict();
    }

    /// Appends an entry that is on disk and is not cached.
    ///
    /// # Panics
    ///
    /// As [`Self::push`], and if an earlier entry is cached.
    pub(crate) fn push_written(&mut self, id: LogId, commands: u64, place: Place) {
        assert_eq!(self.uncached, self.slots.len(), "{id} on disk after entries in memory");
        self.push_slot(id, commands, Some(place), None);
        self.uncached += 1;
    }

    fn push_slot(
        &mut self,
        id: LogId,
        commands: u64,
        place: Option<Place>,
        entry: Option<Arc<Entry>>,
    ) {
        let next = self.next().unwrap_or(id.index);
        assert_eq!(id.index, next, "entry {id} does not follow {:?}", self.last());
        if self.slots.is_empty() {
            self.first = id.index;
        }
        let index = Index(self.index().0 + commands);
        self.slots.push_back(Slot { term: id.term, node: id.node, index, place, entry });
    }

    /// Records the position of a written entry, unless the entry has been truncated meanwhile.
    pub(crate) fn set_place(&mut self, entry: &Arc<Entry>, place: Place) {
        if let Some(slot) = self.position(entry.id.index).map(|at| &mut self.slots[at])
            && slot.entry.as_ref().is_some_and(|cached| Arc::ptr_eq(cached, entry))
        {
            slot.place = Some(place);
            self.evict();
        }
    }

    /// Removes the entries from `since` on.
    pub(crate) fn truncate(&mut self, since: RaftIndex) {
        while !self.slots.is_empty() && self.last_raft_index() >= since {
            self.drop_slot(VecDeque::pop_back);
        }
        self.uncached = self.uncached.min(self.slots.len());
    }

    /// Repeats a recorded truncation. The removed entries may have been in deleted segments. In
    /// that case the remaining ones are in the archive.
    pub(crate) fn restore_truncated(&mut self, truncation: &Truncation) {
        self.truncate(truncation.since);
        if self.slots.is_empty() {
            self.released = truncation.last;
            self.index_before = truncation.index;
        }
    }

    /// Records that Raft no longer needs the entries up to `upto`. They are kept.
    pub(crate) fn purge(&mut self, upto: LogId) {
        self.purged = self.purged.max(Some(upto));
    }

    /// Continues the log after a checkpoint. Only purges if the log already contains the last entry
    /// of the checkpoint or later ones.
    pub(crate) fn install(&mut self, upto: LogId, index: Index) {
        self.purge(upto);
        if self.last_kept().is_some_and(|last| last.index > upto.index || last == upto) {
            return;
        }
        self.release(upto);
        self.committed = self.committed.max(Some(upto));
        self.index_before = index;
        self.missing = Some(upto);
    }

    /// Records that the missing history up to this entry was fetched. Another checkpoint may have
    /// been installed meanwhile, so that more is missing.
    pub(crate) fn backfill(&mut self, upto: LogId) {
        self.missing = self.missing.filter(|missing| *missing != upto);
    }

    /// Returns the last entry of the missing history.
    pub(crate) fn missing(&self) -> Option<LogId> {
        self.missing
    }

    /// The last entry, including released ones.
    fn last_kept(&self) -> Option<LogId> {
        self.slots.back().map_or(self.released, |_| self.last())
    }

    /// Sets the initial state for an archive without segments.
    pub(crate) fn start_after(&mut self, last: LogId, index: Index) {
        self.released = Some(last);
        self.committed = Some(last);
        self.index_before = index;
    }

    /// Returns the last released entry.
    pub(crate) fn released(&self) -> Option<LogId> {
        self.released
    }

    /// Records that the history up to `upto` was deleted.
    pub(crate) fn forget(&mut self, upto: LogId) {
        // Only the indices are compared, because the term of an entry before fetched history is
        // unknown.
        if self.forgotten.is_none_or(|forgotten| forgotten.index < upto.index) {
            self.forgotten = Some(upto);
        }
    }

    /// Removes the entries up to `upto`, because the archive contains them.
    pub(crate) fn release(&mut self, upto: LogId) {
        self.released = self.released.max(Some(upto));
        while !self.slots.is_empty() && self.first <= upto.index {
            self.index_before = self.slots[0].index;
            self.drop_slot(VecDeque::pop_front);
            self.first = self.first.next();
            self.uncached = self.uncached.saturating_sub(1);
        }
    }

    /// Returns the last entry in this segment or an older one, and its last command; `None` if
    /// there is none.
    pub(crate) fn last_in(&self, segment: u64) -> Option<(LogId, Index)> {
        let is_at = |slot: &Slot| slot.place.is_some_and(|place| place.segment.get() <= segment);
        let at = self.slots.partition_point(is_at).checked_sub(1)?;
        let Slot { term, node, index, .. } = self.slots[at];
        let raft_index = RaftIndex(self.first.0 + at as u64);
        Some((LogId { term, node, index: raft_index }, index))
    }

    /// Returns the segments with written entries, oldest first.
    pub(crate) fn files(&self) -> Vec<LogFile> {
        let (mut files, mut start) = (Vec::new(), 0);
        while let Some(first) = self.slots.get(start).and_then(|slot| slot.place) {
            let is_within = |slot: &Slot| slot.place.is_some_and(|it| it.segment <= first.segment);
            let end = self.slots.partition_point(is_within).max(start + 1);
            let last = self.slots[end - 1].place.unwrap_or(first);
            let entry = |at: usize| RaftIndex(self.first.0 + at as u64);
            files.push(LogFile {
                entries: entry(start)..entry(end),
                before: self.index_before(start),
                bytes: (last.offset + last.length).saturating_sub(first.offset).into(),
                sealed: None,
            });
            start = end;
        }
        files
    }

    /// Returns the id of an entry.
    pub(crate) fn id(&self, index: RaftIndex) -> Option<LogId> {
        let slot = &self.slots[self.position(index)?];
        Some(LogId { term: slot.term, node: slot.node, index })
    }

    /// Returns the position of an entry, and the last command before it.
    pub(crate) fn place(&self, index: RaftIndex) -> Option<(Place, Index)> {
        let at = self.position(index)?;
        Some((self.slots[at].place?, self.index_before(at)))
    }

    /// Looks up an entry.
    pub(crate) fn get(&self, index: RaftIndex) -> Option<Found> {
        let at = self.position(index)?;
        let slot = &self.slots[at];
        match (&slot.entry, slot.place) {
            (Some(entry), _) => Some(Found::Cached(Arc::clone(entry))),
            (None, Some(place)) => {
                Some(Found::OnDisk(place, (index, self.index_before(at).next())))
            }
            (None, None) => unreachable!("{index} left the cache before it was written"),
        }
    }

    /// Returns the entry that contains the command `index`, or the next entry after it, and the
    /// last command before that entry.
    pub(crate) fn find(&self, index: Index) -> (RaftIndex, Index) {
        let at = self.slots.partition_point(|slot| slot.index < index);
        (RaftIndex(self.first().0 + at as u64), self.index_before(at))
    }

    /// Returns the entry at which an archive with this last command can end, if the segments continue it.
    pub(crate) fn last_entry_of(&self, command: Index) -> Option<LogId> {
        let last = if command > self.index_before {
            self.id(self.find(command).0)
        } else {
            self.released.filter(|_| command == self.index_before)
        };
        last.filter(|_| self.missing.is_none())
    }

    /// The index of the last command before a slot.
    fn index_before(&self, at: usize) -> Index {
        if at == 0 { self.index_before } else { self.slots[at - 1].index }
    }

    fn last_raft_index(&self) -> RaftIndex {
        RaftIndex(self.first.0 + self.slots.len() as u64 - 1)
    }

    fn position(&self, index: RaftIndex) -> Option<usize> {
        let at = usize::try_from(index.0.checked_sub(self.first.0)?).ok()?;
        (at < self.slots.len()).then_some(at)
    }

    fn drop_slot(&mut self, pop: impl Fn(&mut VecDeque<Slot>) -> Option<Slot>) {
        if let Some(entry) = pop(&mut self.slots).and_then(|slot| slot.entry) {
            self.cached_bytes -= entry.size();
        }
    }

    fn is_cache_overfull(&self) -> bool {
        let Some(oldest) = self.slots.get(self.uncached) else { return false };
        self.cached_bytes > self.max_cached_bytes
            || self.slots.len() - self.uncached > MAX_CACHED_ENTRIES
            || self.index().0 - oldest.index.0 > MAX_CACHED_COMMANDS
    }

    /// Removes the oldest entries from the cache until it is within its limit.
    fn evict(&mut self) {
        while self.is_cache_overfull() {
            match self.slots.get_mut(self.uncached) {
                Some(slot) if slot.place.is_some() => {
                    self.cached_bytes -= slot.entry.take().map_or(0, |entry| entry.size());
                    self.uncached += 1;
                }
                Some(_) | None => break,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixtures::entry;

    /// An entry may be truncated before its write completes. Its position must not be assigned to
    /// the new entry at the same index, or readers would get the old one.
    #[test]
    fn position_of_a_truncated_entry_is_ignored() {
        let mut tail = Tail::new(0);
        let (overruled, kept) = (entry(0, 1, "old"), entry(0, 2, "new"));
        tail.push(Arc::clone(&overruled));
        tail.truncate(RaftIndex(0));
        tail.push(Arc::clone(&kept));
        let place = Place { segment: NonZeroU64::MIN, offset: 0, length: 1 };
        tail.set_place(&overruled, place);
        assert!(matches!(tail.get(RaftIndex(0)), Some(Found::Cached(found)) if found == kept));
        tail.set_place(&kept, place);
        assert!(matches!(tail.get(RaftIndex(0)), Some(Found::OnDisk(..))));
    }

    #[test]
    fn few_small_entries_are_cached() {
        let mut tail = Tail::new(usize::MAX);
        for entry in (0..=MAX_CACHED_ENTRIES as u64).map(|index| entry(index, 1, "v")) {
            tail.push(Arc::clone(&entry));
            tail.set_place(&entry, Place { segment: NonZeroU64::MIN, offset: 0, length: 1 });
        }
        assert!(matches!(tail.get(RaftIndex(0)), Some(Found::OnDisk(..))));
        assert!(matches!(tail.get(RaftIndex(1)), Some(Found::Cached(_))));
    }

    /// A leader's entries may be committed before they are on its own disk. Readers of settled
    /// entries must wait for that.
    #[test]
    fn first_unwritten_entry_is_known() {
        let mut tail = Tail::new(0);
        assert_eq!(tail.unwritten(), RaftIndex(0), "there is nothing yet");
        let entries = [0, 1, 2].map(|index| entry(index, 1, "v"));
        for entry in &entries {
            tail.push(Arc::clone(entry));
        }
        let place = Place { segment: NonZeroU64::MIN, offset: 0, length: 1 };
        for (entry, unwritten) in entries.iter().zip(1..) {
            assert_eq!(tail.unwritten(), entry.id.index);
            tail.set_place(entry, place);
            assert_eq!(tail.unwritten(), RaftIndex(unwritten));
        }
    }
}

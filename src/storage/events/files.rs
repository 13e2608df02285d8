//! The index of event files by position. No two files contain the same record.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use etcd_log::{EventNumber, Index, LogTime, Revision};
use etcd_projections::Position;

use super::block::BlockPlace;
use super::expired::Expired;
use super::file::{EventFile, end_of};
use super::index::{EventSpan, Runs};
use super::pending::NextBlock;

/// The maximum number of blocks of a revision whose values are referred to. Each reference may have to
/// read all of their filters.
const MAX_REFERRED_BLOCKS: usize = 32;

/// The event files, by the position before their first record.
#[derive(Debug, Default)]
pub(super) struct Files {
    runs: BTreeMap<Position, Run>,
    /// The number of times that events were discarded because they may be wrong. A block that was
    /// started in an earlier epoch may be wrong too.
    epoch: u64,
    /// Pending repairs of files from which events were discarded. They need disk access, and are
    /// left to a thread that may block.
    repairs: Vec<Repair>,
    /// The files that are not used, because they could not be opened or deleted. The next erasure deletes them.
    pub(super) strays: Vec<PathBuf>,
    /// The files that could not be truncated, each with the length that it should have. The next erasure does that.
    pub(super) uncut: Vec<(EventFile, u64)>,
    /// The index of the keys in these files.
    pub(super) index: Runs,
    pub(super) expired: Expired,
    /// The newest revision of which a value was lost, or never stored. New records do not refer to it or an older
    /// one, so that a restored block is readable.
    lost: Revision,
    /// The id of the file that is being rewritten, and takes no further blocks.
    frozen: Option<u64>,
}

/// An event file that is not empty, and its blocks.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) file: EventFile,
    pub(super) blocks: Vec<BlockPlace>,
}

impl Run {
    /// Returns the position of the last record.
    pub(super) fn after(&self) -> Position {
        self.blocks.last().expect("empty files are not added").after
    }

    /// Returns the revision after the last record; 0 if it is not known.
    pub(super) fn revision(&self) -> Revision {
        self.blocks.last().map_or(Revision(0), |block| block.revisions.after)
    }

    pub(super) fn bytes(&self) -> u64 {
        end_of(&self.blocks)
    }

    /// Returns the blocks that may have changes of a revision, unless it is before all of them.
    fn with_revision(&self, revision: Revision) -> &[BlockPlace] {
        let first = self.blocks.partition_point(|block| block.revisions.after < revision);
        let last = self.blocks.partition_point(|block| block.revisions.after <= revision);
        self.blocks.get(first..self.blocks.len().min(last + 1)).unwrap_or_default()
    }
}

/// A change that removes discarded events from the disk.
#[derive(Debug)]
pub(super) enum Repair {
    /// Truncate the file to this length.
    Cut(EventFile, u64),
    /// Delete the file.
    Remove(EventFile),
}

impl Files {
    /// Adds an existing file. Returns it as the error if it is empty, or overlaps with another one.
    pub(super) fn add(&mut self, before: Position, run: Run) -> Result<(), EventFile> {
        let fits = run.blocks.last().is_some_and(|last| {
            self.run_before(last.after).is_none_or(|(_, other)| other.after() <= before)
        });
        if !fits {
            return Err(run.file);
        }
        self.runs.insert(before, run);
        Ok(())
    }

    /// Returns the current epoch.
    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Adds a block with the records of `source` to the file that begins at `start`. Returns
    /// `false` if the block must not be used: because events were discarded since, the file has
    /// changed, or other blocks cover its positions.
    pub(super) fn add_block(
        &mut self,
        source: &NextBlock,
        start: Position,
        file: &EventFile,
        block: BlockPlace,
    ) -> bool {
        if source.epoch() != self.epoch || self.frozen == Some(file.id()) {
            return false;
        }
        let is_taken = self
            .run_before(block.after)
            .is_some_and(|(other, run)| *other > block.before || run.after() > block.before);
        if is_taken {
            return false;
        }
        match self.runs.get_mut(&start) {
            Some(run) if run.file.is(file) && end_of(&run.blocks) == block.offset => {
                run.blocks.push(block);
                true
            }
            None if start == block.before => {
                self.runs.insert(start, Run { file: file.clone(), blocks: vec![block] });
                true
            }
            Some(_) | None => false,
        }
    }

    /// Returns the last file that begins before an event, and adds no more blocks to it.
    pub(super) fn freeze_before(&mut self, event: EventNumber) -> Option<Run> {
        let run = self.runs.values().rfind(|run| run.blocks[0].before.event < event)?;
        self.frozen = Some(run.file.id());
        Some(Run { file: run.file.clone(), blocks: run.blocks.clone() })
    }

    /// Replaces a file by one with the same events. Returns `false` if it has changed meanwhile.
    pub(super) fn replace(&mut self, old: &Run, new: Run) -> bool {
        let run = self.runs.get_mut(&old.blocks[0].before);
        run.filter(|run| run.file.is(&old.file) && run.blocks == old.blocks)
            .map(|run| *run = new)
            .is_some()
    }

    /// Returns the blocks of the file that begins at a position; `None` if it is no longer kept.
    pub(super) fn blocks(&self, start: Position, file: &EventFile) -> Option<&[BlockPlace]> {
        self.runs.get(&start).filter(|run| run.file.is(file)).map(|run| &*run.blocks)
    }

    /// Returns the block with the record after a position.
    pub(super) fn following(&self, position: Position) -> Option<(EventFile, BlockPlace)> {
        let (_, run) = self.runs.range(..=position).next_back()?;
        run.find(|block| block.before <= position, |block| position < block.after)
    }

    /// Returns the block with the record that ends at a position, or with the last record before
    /// it.
    pub(super) fn leading_to(&self, position: Position) -> Option<(EventFile, BlockPlace)> {
        let (_, run) = self.run_before(position)?;
        run.find(|block| block.before < position, |block| position <= block.after)
    }

    /// Returns the block with the command of an index.
    pub(super) fn at_index(&self, index: Index) -> Option<(EventFile, BlockPlace)> {
        // The lowest position that has this index.
        let lowest = Position { index, ..Position::default() };
        let (_, run) = self.run_before(lowest)?;
        run.find(|block| block.before.index < index, |block| index <= block.after.index)
    }

    /// Returns the block with an event.
    pub(super) fn at_event(&self, number: EventNumber) -> Option<(EventFile, BlockPlace)> {
        let run = self.runs.values().rev().find(|run| run.blocks[0].before.event < number)?;
        run.find(|block| block.before.event < number, |block| number <= block.after.event)
    }

    /// Returns the block in which the log clock passed a time.
    pub(super) fn at_time(&self, time: LogTime) -> Option<(EventFile, BlockPlace)> {
        let run = self.runs.values().rev().find(|run| run.blocks[0].before.time <= time)?;
        run.find(|block| block.before.time <= time, |block| time < block.after.time)
    }

    /// Returns the last known event up to a revision, and the first known one after it, with its revision.
    /// They are the ends of blocks up to a position.
    pub(super) fn around_revision(
        &self,
        revision: Revision,
        limit: Position,
    ) -> (Option<EventNumber>, Option<(EventNumber, Revision)>) {
        let mut earlier = None;
        for run in self.runs.values() {
            let blocks = &run.blocks[..run.blocks.partition_point(|block| block.after <= limit)];
            let (upto, after) =
                blocks.split_at(blocks.partition_point(|block| block.revisions.after <= revision));
            let known = upto.last().filter(|block| block.revisions.after > Revision(0));
            earlier = known.map(|block| block.after.event).or(earlier);
            if let Some(later) = after.first() {
                return (earlier, Some((later.after.event, later.revisions.after)));
            }
        }
        (earlier, None)
    }

    /// Returns the blocks that may have the values of a revision, including expired ones.
    pub(super) fn with_revision(&self, revision: Revision) -> Vec<(EventFile, BlockPlace)> {
        let mut found = Vec::new();
        let mut search = |runs: &mut dyn Iterator<Item = &Run>| {
            for run in runs {
                found.extend(run.with_revision(revision).iter().map(|it| (run.file.clone(), *it)));
                if run.revision() > revision {
                    break;
                }
            }
        };
        // Separately, since history that was fetched again can be older than expired files.
        search(&mut self.expired.base.iter());
        search(&mut self.expired.files.iter());
        search(&mut self.runs.values());
        found
    }

    /// Returns whether a block that begins at a position may refer to the values of a revision: all of
    /// them are in one file, or continue in that block.
    pub(super) fn can_refer_to(&self, revision: Revision, next: Position) -> bool {
        let begins_before = |run: &&Run| {
            let known = run.blocks.partition_point(|block| block.revisions.after == Revision(0));
            run.blocks.get(known).is_some_and(|first| first.revisions.after < revision)
        };
        let run = self.runs.range(..next).map(|(_, run)| run).rfind(begins_before);
        revision > self.lost
            && run.is_some_and(|run| {
                (revision < run.revision() || (revision == run.revision() && run.after() == next))
                    && run.with_revision(revision).len() <= MAX_REFERRED_BLOCKS
            })
    }

    /// Returns whether one kept file has all values of a revision.
    pub(super) fn keeps_revision(&self, revision: Revision) -> bool {
        let run = self.runs.values().find(|run| revision < run.revision());
        run.is_some_and(|run| (Revision::FIRST..revision).contains(&run.blocks[0].revisions.after))
    }

    /// Notes that a value of a revision is not in the store.
    pub(super) fn stop_referring_to(&mut self, revision: Revision) {
        self.lost = self.lost.max(revision);
    }

    /// Returns the kept blocks that refer to values of a revision or of older ones.
    pub(super) fn referring_upto(&self, revision: Revision) -> Vec<(EventFile, BlockPlace)> {
        let all = self.runs.values().flat_map(|run| run.blocks.iter().map(move |it| (run, it)));
        let referring =
            all.filter(|(_, it)| it.revisions.oldest_referred().is_some_and(|it| it <= revision));
        referring.map(|(run, block)| (run.file.clone(), *block)).collect()
    }

    /// Returns whether the expired files certainly have no value of the file that begins at a position, or of a
    /// later one. They do have such values once deleted history has been fetched again.
    pub(super) fn is_after_expired(&self, start: Position) -> bool {
        let expired = self.expired.base.iter().chain(&self.expired.files);
        expired.map(Run::revision).max() < self.run_before(start).map(|(_, run)| run.revision())
    }

    /// Returns the start of the next file after a position.
    pub(super) fn next_start(&self, position: Position) -> Option<Position> {
        let next = self.runs.keys().find(|start| **start > position);
        next.copied()
    }

    /// Returns the ranges of positions without gaps, oldest first.
    pub(super) fn ranges(&self) -> impl Iterator<Item = Range<Position>> {
        self.runs.iter().map(|(start, run)| *start..run.after())
    }

    /// Returns the spans of events without gaps, oldest first.
    pub(super) fn spans(&self) -> Vec<EventSpan> {
        let mut spans: Vec<EventSpan> = Vec::new();
        for span in self.ranges().map(|range| EventSpan::between(&range)) {
            match spans.last_mut() {
                Some(last) if last.upto == span.after => last.upto = span.upto,
                _ => spans.push(span),
            }
        }
        spans
    }

    /// Returns the approximate size of the files with the history that is kept.
    pub(super) fn kept_bytes(&self) -> u64 {
        self.runs.values().map(Run::bytes).sum()
    }

    /// Returns the approximate size of all files.
    pub(super) fn bytes(&self) -> u64 {
        self.kept_bytes() + self.expired.bytes() + self.index.bytes()
    }

    /// Discards a block and all later ones in its file. Returns the repair that the file needs;
    /// `None` if the block was discarded already.
    pub(super) fn cut(&mut self, file: &EventFile, block: &BlockPlace) -> Option<Repair> {
        let (start, run) = self.runs.range_mut(..=block.before).next_back()?;
        let at = run.blocks.iter().position(|other| other == block)?;
        if !run.file.is(file) {
            return None;
        }
        if at > 0 {
            self.index.discard(EventSpan::between(&(block.before..run.after())));
            run.blocks.truncate(at);
            return Some(Repair::Cut(run.file.clone(), block.offset));
        }
        let start = *start;
        self.remove(start)
    }

    /// Discards the file that begins at a position. Returns the repair that it needs.
    pub(super) fn remove(&mut self, start: Position) -> Option<Repair> {
        let run = self.runs.remove(&start)?;
        self.index.discard(EventSpan::between(&(start..run.after())));
        Some(Repair::Remove(run.file))
    }

    /// Expires the files whose records all precede a command. Returns the repairs for those that no
    /// kept record refers to.
    pub(super) fn remove_before(&mut self, index: Index) -> Vec<Repair> {
        while let Some(old) = self.runs.first_entry().filter(|run| run.get().after().index < index)
        {
            let old = old.remove();
            self.index.remove_upto(old.after().event);
            self.expired.files.push(old);
        }
        if self.expired.bytes() == 0 {
            return Vec::new();
        }
        // A gap among the expired files may have been filled since.
        self.expired.files.sort_by_key(Run::after);
        let blocks = self.runs.values().flat_map(|run| &run.blocks);
        self.expired.release(blocks.filter_map(|block| block.revisions.oldest_referred()).min())
    }

    /// Discards the expired files, or if there are none, the older half of the others.
    pub(super) fn shed(&mut self) -> Vec<Repair> {
        if self.expired.bytes() > 0 {
            return self.expired.release(None);
        }
        let starts: Vec<_> = self.runs.keys().copied().take(self.runs.len().div_ceil(2)).collect();
        starts.into_iter().filter_map(|start| self.remove(start)).collect()
    }

    /// Takes the pending repairs.
    pub(super) fn take_repairs(&mut self) -> Vec<Repair> {
        std::mem::take(&mut self.repairs)
    }

    /// Discards every block with a record after a command.
    pub(super) fn discard_after_index(&mut self, index: Index) {
        self.discard_where(|block| block.after.index > index);
    }

    /// Discards every block with a record after a position.
    pub(super) fn discard_after(&mut self, position: Position) {
        self.discard_where(|block| block.after > position);
    }

    /// Discards, in each file, the first block that may be wrong and all later ones.
    fn discard_where(&mut self, may_be_wrong: impl Fn(&BlockPlace) -> bool) {
        self.epoch += 1;
        let first = |run: &Run| {
            let first = run.blocks.iter().find(|block| may_be_wrong(block));
            first.map(|block| (run.file.clone(), *block))
        };
        let cuts: Vec<_> = self.runs.values().filter_map(first).collect();
        for (file, block) in cuts {
            let repair = self.cut(&file, &block);
            self.repairs.extend(repair);
        }
    }

    fn run_before(&self, position: Position) -> Option<(&Position, &Run)> {
        self.runs.range(..position).next_back()
    }
}

impl Run {
    /// Returns the last block that `begins` accepts, if `ends` accepts it too.
    fn find(
        &self,
        begins: impl Fn(&BlockPlace) -> bool,
        ends: impl Fn(&BlockPlace) -> bool,
    ) -> Option<(EventFile, BlockPlace)> {
        let at = self.blocks.partition_point(begins).checked_sub(1)?;
        let block = self.blocks[at];
        ends(&block).then(|| (self.file.clone(), block))
    }
}

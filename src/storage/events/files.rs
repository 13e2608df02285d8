//! The index of event files by position. No two files contain the same record.

use std::collections::BTreeMap;
use std::ops::Range;

use etcd_log::{EventNumber, Index, LogTime};
use etcd_projections::Position;

use super::block::BlockPlace;
use super::file::{EventFile, end_of};
use super::pending::NextBlock;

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
}

/// An event file that is not empty, and its blocks.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) file: EventFile,
    pub(super) blocks: Vec<BlockPlace>,
}

impl Run {
    /// Returns the position of the last record.
    fn after(&self) -> Position {
        self.blocks.last().expect("empty files are not added").after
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
        if source.epoch() != self.epoch {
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

    /// Returns the blocks of the file that begins at a position.
    pub(super) fn blocks(&self, start: Position) -> &[BlockPlace] {
        self.runs.get(&start).map_or(&[], |run| &run.blocks)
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

    /// Returns the start of the next file after a position.
    pub(super) fn next_start(&self, position: Position) -> Option<Position> {
        let next = self.runs.keys().find(|start| **start > position);
        next.copied()
    }

    /// Returns the ranges of positions without gaps, oldest first.
    pub(super) fn ranges(&self) -> impl Iterator<Item = Range<Position>> {
        self.runs.iter().map(|(start, run)| *start..run.after())
    }

    /// Returns the approximate size of all files.
    pub(super) fn bytes(&self) -> u64 {
        self.runs.values().map(|run| end_of(&run.blocks)).sum()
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
            run.blocks.truncate(at);
            return Some(Repair::Cut(run.file.clone(), block.offset));
        }
        let start = *start;
        self.remove(start)
    }

    /// Discards the file that begins at a position. Returns the repair that it needs.
    pub(super) fn remove(&mut self, start: Position) -> Option<Repair> {
        self.runs.remove(&start).map(|run| Repair::Remove(run.file))
    }

    /// Discards the files whose records all precede a command. Returns the repairs that they need.
    pub(super) fn remove_before(&mut self, index: Index) -> Vec<Repair> {
        let old = self.runs.iter().take_while(|(_, run)| run.after().index < index);
        let old: Vec<_> = old.map(|(start, _)| *start).collect();
        old.into_iter().filter_map(|start| self.remove(start)).collect()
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

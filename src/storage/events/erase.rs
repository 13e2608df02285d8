//! Removing erased values from the event files.
//!
//! The files are taken from the newest to the oldest, since a value goes if a later change replaces it. So
//! the record that refers to a value is also rewritten before the one that holds it. Before a gap, it is not
//! known what was replaced: those files are discarded, and restored from the redacted log.
//!
//! A file whose replacement does not fit on the disk is discarded too. Waiting for space would not help, since an
//! idle cluster frees none.

use std::collections::BTreeSet;
use std::fs::File;

use etcd_base::util::files::{if_found, paths_in};
use etcd_base::util::lock::lock;
use etcd_log::{EventNumber, Index, IoError, KeyPath, sync_dir};
use etcd_projections::{Erasures, Position};

use super::block::{BlockBuilder, BlockPlace};
use super::block_cache::Caching;
use super::file::{EventFile, end_of};
use super::files::Run;
use super::record::{Record, RecordKind};
use super::store::EventStore;
use super::value_ref::ValueRef;
use crate::directory::disk_space::DiskSpace;

/// The number of erased directories up to which the filters of blocks are worth reading.
const MAX_FILTERS: usize = 16;

/// A pass over the files.
struct FileEraser<'e, E> {
    store: &'e EventStore,
    erasures: &'e Erasures,
    disk: &'e DiskSpace,
    /// The directories that contain all erased keys; `None` if no block can be skipped.
    directories: Option<BTreeSet<KeyPath>>,
    floor: Index,
    /// The keys whose last earlier value is erased.
    replaced: BTreeSet<KeyPath>,
    pause: &'e mut dyn FnMut() -> Result<(), E>,
}

/// The changes that a file needs.
#[derive(Default)]
struct Needed {
    /// The events that lose their values.
    values: BTreeSet<EventNumber>,
    has_previous_values: bool,
}

impl EventStore {
    /// Returns whether all events that some erasures cover have left the memory.
    pub fn has_written(&self, erasures: &Erasures) -> bool {
        self.pending().first().event >= last_covered(erasures)
    }

    /// Removes the values of some erasures from all files. Before the command `floor`, only those are left that
    /// later ones replace. The events must be [written](Self::has_written), and no gap may be filled meanwhile.
    pub fn erase<E: From<IoError>>(
        &self,
        erasures: &Erasures,
        floor: Index,
        disk: &DiskSpace,
        pause: &mut dyn FnMut() -> Result<(), E>,
    ) -> Result<(), E> {
        let directories: BTreeSet<_> = erasures.iter().map(|it| it.range.directory()).collect();
        let directories = Some(directories)
            .filter(|it| it.len() <= MAX_FILTERS && !it.iter().any(KeyPath::is_top));
        let mut eraser = FileEraser {
            store: self,
            erasures,
            disk,
            directories,
            floor,
            replaced: BTreeSet::new(),
            pause,
        };
        let ended_at = eraser.run()?;
        self.erase_expired(ended_at, disk)?;
        self.repair_files();
        self.repeat_failed_repairs()?;
        Ok(self.sync_files()?)
    }

    /// Syncs all files, and their names. Otherwise a power loss could bring back what was truncated, also by an
    /// earlier process, or deleted.
    fn sync_files(&self) -> Result<(), IoError> {
        for path in paths_in(&self.dir)? {
            let synced = File::open(&path).and_then(|file| file.sync_all());
            if_found(synced).map_err(IoError::at("sync", &path))?;
        }
        sync_dir(&self.dir)
    }

    /// Removes the erased values from the expired files, after a pass that has ended at a position, or has
    /// reached the oldest file.
    fn erase_expired(&self, ended_at: Option<Position>, disk: &DiskSpace) -> Result<(), IoError> {
        // A compaction that has begun before the references were removed still copies their values.
        drop(lock(&self.compacting));
        let is_clean = {
            let files = self.files();
            files.expired.bytes() == 0 || ended_at.is_some_and(|at| files.is_after_expired(at))
        };
        if !is_clean && !self.replace_expired(disk, &|| false)? {
            self.discard_expired();
        }
        Ok(())
    }
}

impl<E: From<IoError>> FileEraser<'_, E> {
    /// Returns the position before which no file needs a change; `None` if it has found none.
    fn run(&mut self) -> Result<Option<Position>, E> {
        let (mut reached, mut has_gap) = (last_covered(self.erasures), false);
        loop {
            let Some(run) = self.store.files().freeze_before(reached) else { return Ok(None) };
            let start = run.blocks[0].before;
            has_gap = has_gap || run.after().event < reached || !self.erase_in(&run)?;
            if has_gap {
                self.discard(&run);
            } else if start.index < self.floor && self.replaced.is_empty() {
                return Ok(Some(start));
            }
            reached = start.event;
        }
    }

    fn discard(&self, run: &Run) {
        let removal = self.store.files().remove(run.blocks[0].before);
        self.store.repair(removal);
    }

    /// Replaces or discards a file, if it has erased values. Returns `false` if it is damaged, or has changed.
    fn erase_in(&mut self, run: &Run) -> Result<bool, E> {
        let mut needed = Needed::default();
        for place in run.blocks.iter().rev() {
            (self.pause)()?;
            if self.survey(&run.file, place, &mut needed).is_none() {
                return Ok(false);
            }
        }
        if needed.values.is_empty() && !needed.has_previous_values {
            return Ok(true);
        }
        if !self.disk.has_space_for_checkpoint(run.bytes()) {
            self.discard(run);
            return Ok(true);
        }
        let EventStore { dir, open_files, cluster, .. } = self.store;
        let file = EventFile::create(dir, open_files, *cluster, run.blocks[0].before)?;
        let is_replaced = self.copy(run, &file, &needed).map(|blocks| {
            blocks.is_some_and(|blocks| {
                self.store.files().replace(run, Run { file: file.clone(), blocks })
            })
        });
        let unused = if matches!(is_replaced, Ok(true)) { &run.file } else { &file };
        self.store.delete(unused.path())?;
        is_replaced
    }

    /// Notes what the block before the last one needs; `None` if it is damaged.
    fn survey(&mut self, file: &EventFile, place: &BlockPlace, needed: &mut Needed) -> Option<()> {
        let lacks =
            |directory| self.store.may_hold(file, place, directory, Caching::Bypass) == Some(false);
        if self.directories.as_ref().is_some_and(|directories| directories.iter().all(lacks)) {
            return Some(());
        }
        let records = self.records(file, place)?;
        for change in records.iter().rev().filter_map(|(record, _)| record.change()) {
            let event = change.event();
            if self.erasures.of_event(event).is_none() {
                continue;
            }
            if event
                .change
                .value()
                .is_some_and(|value| self.replaced.remove(&event.key) && !value.is_erased())
            {
                needed.values.insert(event.number);
            }
            if let Some(prev) =
                event.change.prev().filter(|prev| event.index >= self.floor || !prev.is_erased())
            {
                needed.has_previous_values |= !prev.is_erased();
                self.replaced.insert(event.key.clone());
            }
        }
        Some(())
    }

    /// Writes the blocks of a file to another one, without the erased values; `None` if one is damaged.
    fn copy(
        &mut self,
        run: &Run,
        to: &EventFile,
        needed: &Needed,
    ) -> Result<Option<Vec<BlockPlace>>, E> {
        let mut builder = BlockBuilder::new().map_err(IoError::at("compress", to.path()))?;
        let mut blocks = Vec::new();
        for place in &run.blocks {
            (self.pause)()?;
            let Some(records) = self.records(&run.file, place) else { return Ok(None) };
            builder.begin(place.before);
            for (mut record, mut previous) in records {
                if let RecordKind::Change(change) = &mut record.kind
                    && let Some(erasure) = self.erasures.of_event(change.event())
                {
                    *change = change
                        .erase(&erasure.command, needed.values.contains(&change.event().number));
                    previous = None;
                }
                builder.push(&record, previous.as_ref());
            }
            let (bytes, place) =
                builder.finish(end_of(&blocks)).map_err(IoError::at("compress", to.path()))?;
            to.write(bytes, place.offset)?;
            blocks.push(place);
        }
        to.close(&blocks)?;
        Ok(Some(blocks))
    }

    /// Returns the records of a block, with the references that stand for previous values.
    fn records(
        &self,
        file: &EventFile,
        place: &BlockPlace,
    ) -> Option<Vec<(Record, Option<ValueRef>)>> {
        let block = self.store.open_block(file, place, Caching::Bypass)?;
        let record =
            |at| Some((self.store.record(&block, at, false)?, block.decoded.entry(at).previous()));
        (0..block.decoded.heads().len()).map(record).collect()
    }
}

fn last_covered(erasures: &Erasures) -> EventNumber {
    erasures.iter().map(|erasure| erasure.upto.event).max().unwrap_or_default()
}

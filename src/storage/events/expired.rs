//! Expired files: those that retention has dropped, while kept records still refer to values in them.
//!
//! ```text
//! base file │ expired │ expired │ kept │ kept │ kept          compaction    base file │ kept │ kept │ kept
//!     ▲          ▲         ▲       │      │                   ─────────▶        ▲       │      │
//!     └──────────┴─────────┴───────┴──────┘ previous values                     └───────┴──────┘
//! ```
//!
//! Such a file is deleted once nothing refers to it. If the expired files grow large before that, the
//! values that are still needed are copied to a new *base file*, `events/base-….values`. It has at most
//! one value for each key. Its format is that of an event file, with a set for each value, in the order
//! of revisions, at positions that mean nothing.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etcd_base::util::lock::lock;
use etcd_log::{ClusterId, IoError, LogTime, NodeId, Revision, Value};
use etcd_projections::{EventRevisions, KeyChange, Position, TreeChange, TreeEvent, Undo};

use super::block::BlockBuilder;
use super::block_cache::Caching;
use super::file::{EventFile, end_of};
use super::files::{Repair, Run};
use super::open_files::OpenFiles;
use super::origin::Origin;
use super::record::{Record, RecordKind};
use super::store::EventStore;
use super::value_ref::ValueRef;
use crate::directory::disk_space::DiskSpace;

/// The extension of a base file, and of one that is being written.
const BASE: &str = "values";
const DRAFT: &str = "draft";

/// The files that are only kept for their values.
#[derive(Debug, Default)]
pub(super) struct Expired {
    pub(super) base: Option<Run>,
    /// The expired event files, oldest first.
    pub(super) files: Vec<Run>,
}

impl Expired {
    /// Opens the newest base file among some files.
    pub(super) fn open(paths: &[PathBuf], open_files: &OpenFiles, cluster: ClusterId) -> Self {
        let bases = paths.iter().filter(|path| has(path, BASE));
        let bases = bases.filter_map(|path| open_base(path, open_files, cluster));
        Self { base: bases.max_by_key(Run::revision), files: Vec::new() }
    }

    /// Returns the drafts and the other base files among some files.
    pub(super) fn outdated_among<'p>(&self, paths: &'p [PathBuf]) -> Vec<&'p Path> {
        let is_used = |path: &Path| self.base.as_ref().is_some_and(|base| base.file.path() == path);
        let is_outdated = |path: &&Path| (has(path, BASE) || has(path, DRAFT)) && !is_used(path);
        paths.iter().map(PathBuf::as_path).filter(is_outdated).collect()
    }

    /// Returns the approximate size of all files.
    pub(super) fn bytes(&self) -> u64 {
        self.base.iter().chain(&self.files).map(Run::bytes).sum()
    }

    /// Drops the files that end before the oldest revision that is referred to, if there is one.
    pub(super) fn release(&mut self, referred: Option<Revision>) -> Vec<Repair> {
        let is_unused = |run: &mut Run| referred.is_none_or(|oldest| run.revision() < oldest);
        let unused = self.base.take_if(is_unused).into_iter();
        let unused = unused.chain(self.files.extract_if(.., is_unused));
        unused.map(|run| Repair::Remove(run.file)).collect()
    }

    /// Returns whether a compaction is worth its writes, beside kept files of this size.
    fn is_due(&self, kept: u64) -> bool {
        let base = self.base.as_ref().map_or(0, Run::bytes);
        self.bytes() - base > (kept / 8).max(base / 2)
    }
}

fn has(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|it| it == extension)
}

fn open_base(path: &Path, open_files: &OpenFiles, cluster: ClusterId) -> Option<Run> {
    let opened = EventFile::open(path, open_files, cluster).ok()?;
    (!opened.blocks.is_empty()).then_some(Run { file: opened.file, blocks: opened.blocks })
}

impl EventStore {
    /// Returns the size that the files will have once a compaction that is due has ended. `values` is the size
    /// of one value of each key.
    pub fn lasting_bytes(&self, values: u64) -> u64 {
        let files = self.files();
        let (kept, expired) = (files.kept_bytes(), &files.expired);
        let passing = expired.bytes().saturating_sub(values.min(kept));
        files.bytes() - if expired.is_due(kept) { passing } else { 0 }
    }

    /// Frees space without needing any. What is lost is restored from the log when it is read.
    pub fn shed(&self) {
        let _compacting = lock(&self.compacting);
        let repairs = self.files().shed();
        self.repair(repairs);
        self.remove_dropped_runs();
    }

    /// Deletes the expired files. A record that refers to one is restored from the log when it is read.
    pub(super) fn discard_expired(&self) {
        let _compacting = lock(&self.compacting);
        let repairs = self.files().expired.release(None);
        self.repair(repairs);
    }

    /// Replaces the expired files by a new base file, if that is due and there is space. Returns whether
    /// it did. Gives up soon once `must_stop` holds.
    pub(super) fn compact_expired(
        &self,
        disk: &DiskSpace,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<bool, IoError> {
        let is_due = {
            let files = self.files();
            files.expired.is_due(files.kept_bytes())
        };
        Ok(is_due && self.replace_expired(disk, must_stop)?)
    }

    /// As [`Self::compact_expired`], whether it is due or not.
    pub(super) fn replace_expired(
        &self,
        disk: &DiskSpace,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<bool, IoError> {
        let _compacting = lock(&self.compacting);
        let (replaced, newest, referring) = {
            let files = self.files();
            let expired = &files.expired;
            if !disk.has_space_for_cache(expired.bytes().min(files.kept_bytes())) {
                return Ok(false);
            }
            let all = || expired.base.iter().chain(&expired.files);
            let newest = all().map(Run::revision).max().unwrap_or_default();
            let replaced: Vec<_> = all().map(|run| run.file.clone()).collect();
            (replaced, newest, files.referring_upto(newest))
        };
        let mut needed = BTreeSet::new();
        for (file, place) in referring {
            if must_stop() {
                return Ok(false);
            }
            let Some(block) = self.open_block(&file, &place, Caching::Bypass) else { continue };
            let entries = (0..block.decoded.heads().len()).map(|at| block.decoded.entry(at));
            let references = entries.filter_map(|entry| entry.previous());
            // History that was fetched again can be older than the expired files.
            needed.extend(
                references.filter(|it| {
                    it.revision <= newest && !self.files().keeps_revision(it.revision)
                }),
            );
        }
        let path = self.dir.join(format!("base-{:016x}.{BASE}", NodeId::random().0));
        let draft = path.with_extension(DRAFT);
        let must_stop = || must_stop() || !disk.has_space_for_cache(0);
        let written = self.write_base(&draft, needed, &must_stop).and_then(|is_complete| {
            let rename = || fs::rename(&draft, &path).map_err(IoError::at("rename", &draft));
            is_complete.then(rename).transpose()
        });
        if !matches!(written, Ok(Some(()))) {
            self.try_to_delete(&draft);
            return written.map(|_| false);
        }
        let base = open_base(&path, &self.open_files, self.cluster);
        if base.is_none() {
            self.try_to_delete(&path);
        }
        {
            let expired = &mut self.files().expired;
            expired.files.retain(|run| !replaced.iter().any(|file| file.is(&run.file)));
            expired.base = base;
        }
        self.repair(replaced.into_iter().map(Repair::Remove));
        Ok(true)
    }

    /// Writes a base file. Returns `false` if it had to stop.
    fn write_base(
        &self,
        path: &Path,
        needed: BTreeSet<ValueRef>,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<bool, IoError> {
        let mut position = Position::default();
        let file = EventFile::create_at(path, &self.open_files, self.cluster, position)?;
        let mut builder = BlockBuilder::new().map_err(IoError::at("compress", path))?;
        // A lost value is left out: the record that refers to it is restored when it is read.
        let values = needed.into_iter().filter_map(|it| self.value(&it).map(|value| (it, value)));
        let (mut values, mut blocks) = (values.peekable(), Vec::new());
        while values.peek().is_some() {
            if must_stop() {
                return Ok(false);
            }
            builder.begin(position);
            while let Some((reference, value)) = values.next_if(|_| !builder.is_full()) {
                position = position.after_command(LogTime(0), true);
                builder.push(&set(position, reference, value), None);
            }
            let finished = builder.finish(end_of(&blocks));
            let (bytes, place) = finished.map_err(IoError::at("compress", path))?;
            file.write(bytes, place.offset)?;
            blocks.push(place);
        }
        file.close(&blocks)?;
        Ok(true)
    }
}

/// Returns the record that holds a value in a base file.
fn set(position: Position, ValueRef { revision, key, .. }: ValueRef, value: Value) -> Record {
    let Position { index, event: number, time } = position;
    let change = TreeChange::Set { value, prev: None, deadline: None };
    let event = Arc::new(TreeEvent { number, index, time, key, change, by: None });
    let revisions = EventRevisions { revision, ..EventRevisions::default() };
    let kind = RecordKind::Change(KeyChange::new(event, Undo::default(), revisions));
    Record { position, kind, origin: Origin::default() }
}

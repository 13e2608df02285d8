//! Making runs from the blocks of event files, and merging them.

use std::sync::Arc;

use etcd_log::{EventNumber, IoError, KeyRange};

use super::EventSpan;
use super::builder::RunBuilder;
use super::cursor::MergedCursor;
use super::keys::{Bounds, FILE};
use super::run::{self, DamagedRun, Run};
use crate::directory::disk_space::DiskSpace;
use crate::events::block_cache::Caching;
use crate::events::files::Files;
use crate::events::store::EventStore;

/// A run is made of this many blocks or events, whichever is reached first. Each read of an old
/// revision may have to scan that many.
const RUN_BLOCKS: usize = 32;
const RUN_EVENTS: u64 = 16 << 10;

/// The number of merged entries after which the indexer checks whether it has to stop.
const STEP_ENTRIES: u64 = 1 << 16;

/// Why a merge failed.
enum MergeError {
    Read(DamagedRun),
    Write(IoError),
}

impl EventStore {
    /// Makes or merges one run. Returns `false` if there is nothing to do, or no space for it. Gives
    /// up soon once `must_stop` holds.
    pub(in crate::events) fn index_next(
        &self,
        disk: &DiskSpace,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<bool, IoError> {
        self.index_by(RUN_BLOCKS, disk, must_stop)
    }

    /// As [`Self::index_next`], with another number of blocks in a new run.
    pub(in crate::events) fn index_by(
        &self,
        blocks: usize,
        disk: &DiskSpace,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<bool, IoError> {
        let compared = self.pending().first().event;
        let (epoch, oldest, merged, new) = {
            let files = self.files();
            let oldest = files.ranges().next().map_or(EventNumber(0), |range| range.start.event);
            let merged = files.index.next_merge().map(<[_]>::to_vec);
            (files.index.epoch(), oldest, merged, next_span(&files, compared, blocks))
        };
        let bytes = merged.iter().flatten().map(|run| run.bytes()).sum::<u64>();
        // Merging comes first: each run has an open file.
        let run = match (merged, new) {
            _ if !disk.has_space_for_cache(bytes) => return Ok(false),
            (Some(runs), _) => match self.merge(&runs, oldest, must_stop) {
                Ok(run) => run,
                Err(MergeError::Write(error)) => return Err(error),
                Err(MergeError::Read(damaged)) => {
                    self.discard_run(&damaged);
                    return Ok(true);
                }
            },
            (None, Some(span)) => self.make_run(span)?,
            (None, None) => return Ok(false),
        };
        let Some(run) = run else { return Ok(false) };
        self.files().index.add(run, epoch);
        self.remove_dropped_runs();
        Ok(true)
    }

    /// Deletes the files of the runs that were dropped.
    pub(in crate::events) fn remove_dropped_runs(&self) {
        let paths = self.files().index.take_dropped();
        for path in paths {
            run::remove(&path, self.open_files.naming);
        }
    }

    /// Drops a damaged run.
    pub(super) fn discard_run(&self, damaged: &DamagedRun) {
        if self.files().index.discard_file(&damaged.path) {
            tracing::warn!("discarding a part of the key index, it will be rebuilt: {damaged}");
        }
        self.remove_dropped_runs();
        self.note_upkeep();
    }

    /// Makes the run of some events; `None` if they are no longer stored.
    fn make_run(&self, span: EventSpan) -> Result<Option<Run>, IoError> {
        // The keys share one buffer, so that sorting them stays in the processor's cache.
        let (mut rest, mut keys, mut entries) = (span, Vec::new(), Vec::new());
        while rest.after < rest.upto {
            let Some(part) = self.part_with(rest.after.next(), Caching::Bypass) else {
                return Ok(None);
            };
            rest.after = part.visit_changes(rest, &KeyRange::all(), |key, event, impact| {
                impact.visit_entries(key, |first, key, effect| {
                    let start = keys.len();
                    keys.push(first);
                    keys.extend_from_slice(key);
                    entries.push((start..keys.len(), event, effect));
                });
            });
        }
        // Stable, so the events of a key keep their order.
        entries.sort_by_key(|(key, ..)| &keys[key.clone()]);
        let mut builder = RunBuilder::create(&self.dir, self.open_files.naming)?;
        for (key, event, effect) in entries {
            builder.push(&keys[key], event, effect)?;
        }
        builder.finish(self.cluster, span).map(Some)
    }

    /// Merges adjacent runs, without the events up to `oldest`, which are deleted. Returns `None` if it
    /// had to stop.
    fn merge(
        &self,
        runs: &[Arc<Run>],
        oldest: EventNumber,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<Option<Run>, MergeError> {
        let (first, last) = (runs[0].span, runs[runs.len() - 1].span);
        // It overlaps all of them, and so replaces them.
        let after = oldest.clamp(first.after, EventNumber(first.upto.0 - 1));
        let span = EventSpan { after, upto: last.upto };
        let parts: Vec<_> = runs.iter().map(|run| (Arc::clone(run), span)).collect();
        let mut cursor =
            MergedCursor::new(&parts, &Bounds::from(FILE)).map_err(MergeError::Read)?;
        let mut builder =
            RunBuilder::create(&self.dir, self.open_files.naming).map_err(MergeError::Write)?;
        let mut count = 0;
        while let Some((key, event, effect)) = cursor.entry() {
            if count % STEP_ENTRIES == 0 && must_stop() {
                return Ok(None);
            }
            builder.push(key, event, effect).map_err(MergeError::Write)?;
            cursor.advance().map_err(MergeError::Read)?;
            count += 1;
        }
        builder.finish(self.cluster, span).map(Some).map_err(MergeError::Write)
    }

    /// Returns the number of runs, and of the nodes that were read from them.
    #[cfg(any(test, feature = "test-kits"))]
    pub(crate) fn index_usage(&self) -> (usize, usize) {
        let files = self.files();
        let read = |run: &Arc<Run>| run.nodes_read.load(std::sync::atomic::Ordering::Relaxed);
        (files.index.all().len(), files.index.all().iter().map(read).sum())
    }
}

/// Returns the events for the next run, up to the event `compared`. Recent ones come first, since more
/// reads need them.
fn next_span(files: &Files, compared: EventNumber, blocks: usize) -> Option<EventSpan> {
    let stored = files.spans().into_iter();
    let usable = stored.map(|span| EventSpan { upto: span.upto.min(compared), ..span });
    usable.flat_map(|span| files.index.uncovered(span)).rev().find_map(|uncovered| {
        let EventSpan { after, upto: end } = uncovered;
        let (mut upto, mut count) = (after, 0);
        while upto < end {
            upto = files.at_event(upto.next())?.1.after.event.min(end);
            count += 1;
            if count >= blocks || upto.0 - after.0 >= RUN_EVENTS {
                return Some(EventSpan { after, upto });
            }
        }
        // No further events can join those before a run.
        files.index.all().iter().any(|run| run.span.after == end).then_some(uncovered)
    })
}

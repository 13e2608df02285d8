//! The runs of the index: which events they cover, and which of them are merged next.
//!
//! No two runs overlap. A run is dropped with any block whose events it covers, except by retention:
//! those events may have been wrong.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etcd_log::{ClusterId, EventNumber};

use super::EventSpan;
use super::run::{self, EXTENSION, Run};
use crate::events::open_files::Naming;

/// The number of runs that are merged at once.
const FAN_IN: usize = 8;

/// Beyond this number of runs, even those of very different sizes are merged. Each is an open file.
const MANY_RUNS: usize = 48;

/// The maximum number of entries in a merged run: merging them takes some seconds.
const MAX_ENTRIES: u64 = 64 << 20;

/// The runs, oldest first.
#[derive(Debug, Default)]
pub(in crate::events) struct Runs {
    by_age: Vec<Arc<Run>>,
    /// The number of times that runs or events were discarded. A run that was started in an earlier
    /// epoch may be wrong.
    epoch: u64,
    /// The files of dropped runs, which are left to a thread that may block.
    dropped: Vec<PathBuf>,
}

impl Runs {
    /// Opens the runs among some files. `stored` are the spans of the event files, oldest first, and
    /// adjacent ones joined. Runs are removed unless they are intact, and all their events are stored
    /// or were deleted by retention.
    pub(in crate::events) fn open(
        paths: &[PathBuf],
        cluster: ClusterId,
        stored: &[EventSpan],
    ) -> Self {
        let oldest = stored.first().map_or(EventNumber(0), |span| span.after);
        let is_stored = |run: &Run| {
            let kept = EventSpan { after: run.span.after.max(oldest), ..run.span };
            kept.after < kept.upto && stored.iter().any(|span| span.covers(kept))
        };
        let mut found = Vec::new();
        for path in paths.iter().filter(|path| path.extension().is_some_and(|it| it == EXTENSION)) {
            match Run::open(path, cluster).filter(is_stored) {
                Some(run) => found.push(run),
                None => run::remove(path, Naming::Named),
            }
        }
        // After a crash, a merged run may exist beside its parts.
        found.sort_by_key(|run| (run.span.after, Reverse(run.span.upto)));
        let mut runs: Vec<Arc<Run>> = Vec::new();
        for run in found {
            if runs.last().is_some_and(|last| last.span.overlaps(run.span)) {
                run::remove(run.path(), Naming::Named);
            } else {
                runs.push(Arc::new(run));
            }
        }
        Self { by_age: runs, ..Self::default() }
    }

    pub(super) fn all(&self) -> &[Arc<Run>] {
        &self.by_age
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the approximate size of all files.
    pub(in crate::events) fn bytes(&self) -> u64 {
        self.by_age.iter().map(|run| run.bytes()).sum()
    }

    /// Adds a run that was started in an epoch, in place of those that it covers.
    pub(super) fn add(&mut self, run: Run, epoch: u64) {
        if epoch != self.epoch {
            return self.dropped.push(run.path().to_owned());
        }
        self.drop_where(|other| other.span.overlaps(run.span));
        let at = self.by_age.partition_point(|other| other.span.after < run.span.after);
        self.by_age.insert(at, Arc::new(run));
    }

    /// Drops the runs that cover any of some events.
    pub(in crate::events) fn discard(&mut self, span: EventSpan) {
        self.epoch += 1;
        self.drop_where(|run| run.span.overlaps(span));
    }

    /// Drops a run. Returns `false` if it was dropped already.
    pub(super) fn discard_file(&mut self, path: &Path) -> bool {
        let before = self.by_age.len();
        self.drop_where(|run| run.path() == path);
        self.by_age.len() < before
    }

    /// Drops the runs that end with an event or before it.
    pub(in crate::events) fn remove_upto(&mut self, event: EventNumber) {
        self.drop_where(|run| run.span.upto <= event);
    }

    /// Takes the files of the dropped runs.
    pub(super) fn take_dropped(&mut self) -> Vec<PathBuf> {
        std::mem::take(&mut self.dropped)
    }

    /// Returns the parts of a span that no run covers, oldest first.
    pub(super) fn uncovered(&self, span: EventSpan) -> Vec<EventSpan> {
        let (mut after, mut parts) = (span.after, Vec::new());
        for run in self.by_age.iter().filter(|run| run.span.overlaps(span)) {
            parts.push(EventSpan { after, upto: run.span.after });
            after = run.span.upto;
        }
        parts.push(EventSpan { after, ..span });
        parts.retain(|part| part.after < part.upto);
        parts
    }

    /// Returns the adjacent runs to merge next. None of them has more than a third of their entries,
    /// so each entry is rewritten only a few times; unless there are too many runs.
    pub(super) fn next_merge(&self) -> Option<&[Arc<Run>]> {
        let size = |run: &Arc<Run>| run.entries.max(1);
        let total = |runs: &&[Arc<Run>]| runs.iter().map(size).sum::<u64>();
        let is_mergeable = |runs: &&[Arc<Run>]| {
            let total = total(runs);
            total <= MAX_ENTRIES
                && (self.by_age.len() > MANY_RUNS || runs.iter().all(|run| size(run) <= total / 3))
                && runs.is_sorted_by(|one, next| one.span.upto == next.span.after)
        };
        self.by_age.windows(FAN_IN).filter(is_mergeable).min_by_key(total)
    }

    fn drop_where(&mut self, is_dropped: impl Fn(&Run) -> bool) {
        let dropped = self.by_age.extract_if(.., |run| is_dropped(run));
        self.dropped.extend(dropped.map(|run| run.path().to_owned()));
    }
}

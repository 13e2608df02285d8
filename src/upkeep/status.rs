//! What the tasks share with each other, and with readers.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_log::{Index, RaftIndex};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::handle::Upkeep;
use super::plan::Loss;
use crate::redaction::Progress;
use crate::retention::{HistoryLimit, HistoryStatus, Point};
use crate::util::lock::lock;

/// What other parts need to know of the last plan.
#[derive(Debug, Default)]
pub(super) struct Kept {
    pub(super) status: Mutex<HistoryStatus>,
    pub(super) refused: Mutex<Option<Loss>>,
    pub(super) points: Mutex<Vec<Point>>,
    /// The opposite of [`super::plan::Plan::restores_events`].
    pub(super) is_short_of_space: AtomicBool,
    /// Whether history before the base is on its way.
    pub(super) is_fetching: AtomicBool,
    /// Notified when events were restored, by which the directory grows without any write.
    pub(super) restored: Notify,
}

impl Upkeep {
    /// Returns how far back this machine can read, and why not further.
    pub(crate) fn history_status(&self) -> HistoryStatus {
        let status = lock(&self.kept.status).clone();
        HistoryStatus {
            limit: if self.is_fetching() { HistoryLimit::Fetching } else { status.limit },
            ..status
        }
    }

    /// Returns what a planned deletion would lose, while it is refused for that.
    pub(crate) fn refused_deletion(&self) -> Option<Loss> {
        *lock(&self.kept.refused)
    }

    /// Returns whether older history is on its way, so that nothing is known to be gone.
    pub(crate) fn is_fetching(&self) -> bool {
        self.log.missing().is_some() || self.kept.is_fetching.load(Ordering::Relaxed)
    }
}

/// What readers need to know of the eraser.
#[derive(Debug, Default)]
pub(super) struct ErasureState {
    pub(super) progress: Mutex<Progress>,
    /// Why the last pass has failed.
    pub(super) failure: Mutex<Option<String>>,
    /// When a postponed pass is due.
    pub(super) due: Mutex<Option<Instant>>,
    /// The newest postponed erasure that all current streams have passed.
    pub(super) passed: Mutex<Index>,
    /// The newest erasure that something waits for.
    pub(super) hurried: Mutex<Index>,
    /// The newest erasure of the last pass that has begun to rewrite files, and the last entry that it has purged.
    pub(super) begun: Mutex<(Index, RaftIndex)>,
    /// Held by a pass, and while older history is added to a log without a gap.
    pub(super) log_files: tokio::sync::Mutex<()>,
    /// Held while a gap is filled, or values are removed. A replay may have read them before they were erased.
    pub(super) event_files: tokio::sync::Mutex<()>,
}

impl Upkeep {
    /// Returns the newest erasure whose values are in no file of this machine.
    pub(crate) fn erased(&self) -> Index {
        lock(&self.erasure.progress).done
    }

    /// Returns the newest erasure before which a stream must not take commits from memory.
    pub(crate) fn settled_erasure(&self) -> Index {
        self.erased().max(*lock(&self.erasure.passed))
    }

    /// Returns why a later erasure is not done, if it has failed.
    pub(crate) fn erasure_failure(&self) -> Option<String> {
        lock(&self.erasure.failure).clone()
    }

    /// Returns whether another machine has to wait for old entries. It may have redacted ones already, which
    /// must not be followed by originals. After a failure, this machine may be the only source for long.
    pub(crate) fn is_rewriting(&self) -> bool {
        self.is_mixed() || (self.has_pending_erasure() && self.erasure_failure().is_none())
    }

    /// See [`Progress::is_mixed`].
    pub(crate) fn is_mixed(&self) -> bool {
        lock(&self.erasure.progress).is_mixed
    }

    fn has_pending_erasure(&self) -> bool {
        self.published.erasures().last() > self.erased()
    }

    /// Returns the erasure up to which the files are redacted, if that is the same for all of them.
    pub(crate) fn redacted_upto(&self) -> Option<Index> {
        let progress = lock(&self.erasure.progress);
        (!progress.is_rewriting && !progress.is_mixed).then_some(progress.done)
    }

    /// Returns the time until the next pass, while that is postponed.
    pub(crate) fn erasure_due(&self) -> Option<Duration> {
        lock(&self.erasure.due).map(|due| due.saturating_duration_since(Instant::now()))
    }

    /// Lets the pass for the pending erasures begin soon.
    pub(crate) fn hurry_erasure(&self) {
        *lock(&self.erasure.hurried) = self.published.erasures().last();
    }

    /// Returns whether old entries may be fetched. During an erasure they may be redacted, so the eraser
    /// first has to record that the log is mixed.
    pub(crate) fn may_fetch_entries(&self) -> bool {
        self.is_mixed() || !self.has_pending_erasure()
    }

    /// Returns whether a pass is running or about to begin, and has not failed.
    pub(crate) fn is_erasing(&self) -> bool {
        self.has_pending_erasure()
            && self.erasure_failure().is_none()
            && self.erasure_due().is_none()
    }
}

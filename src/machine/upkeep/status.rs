//! The one status that the task publishes, and what the rest of the machine concludes from it.
//!
//! It is published before a job starts, so no reader sees a file change that the status does not announce.

use std::time::Duration;

use etcd_base::health::DiskForData;
use etcd_base::retention_types::{HistoryLimit, HistoryStatus, Point};
use etcd_log::Index;
use etcd_storage::erasure_pass::LogFiles;
use tokio::time::Instant;

use super::handle::Upkeep;
use super::phase::{Erasing, Phase};
use super::plan::Loss;

/// What readers need to know of the files.
#[derive(Debug)]
pub(super) struct Status {
    /// The history according to the last plan.
    pub(super) history: HistoryStatus,
    /// Its points; none before the first plan.
    pub(super) points: Vec<Point>,
    pub(super) disk_for_data: Option<DiskForData>,
    /// What a planned deletion would have lost.
    pub(super) refused: Option<Loss>,
    pub(super) erasing: Erasing,
    /// Whether history before the base is on its way.
    pub(super) expects_older_history: bool,
}

impl Status {
    pub(super) fn before_first_plan(phase: &Phase) -> Self {
        Self {
            history: HistoryStatus::default(),
            points: Vec::new(),
            disk_for_data: None,
            refused: None,
            erasing: phase.erasing.clone(),
            expects_older_history: false,
        }
    }
}

impl Upkeep {
    /// Returns how far back this machine can read, and why not further.
    pub(crate) fn history_status(&self) -> HistoryStatus {
        let mut history = self.status.borrow().history.clone();
        if self.is_fetching() {
            history.limit = HistoryLimit::Fetching;
        }
        history
    }

    /// Returns the disk space for the data alone; `None` before the first plan.
    pub(crate) fn disk_for_data(&self) -> Option<DiskForData> {
        self.status.borrow().disk_for_data
    }

    /// Returns what a planned deletion would lose, while it is refused for that.
    pub(crate) fn refused_deletion(&self) -> Option<Loss> {
        self.status.borrow().refused
    }

    /// Returns whether older history is on its way, so that nothing is known to be gone.
    pub(crate) fn is_fetching(&self) -> bool {
        self.log.missing().is_some() || self.status.borrow().expects_older_history
    }

    /// Returns the newest erasure whose values are in no file of this machine.
    pub(crate) fn erased(&self) -> Index {
        self.status.borrow().erasing.recorded.done
    }

    /// Returns the newest erasure before which a stream must not take commits from memory.
    pub(crate) fn settled_erasure(&self) -> Index {
        let erasing = &self.status.borrow().erasing;
        erasing.recorded.done.max(erasing.passed_by_streams)
    }

    /// Returns why a later erasure is not done, if it has failed.
    pub(crate) fn erasure_failure(&self) -> Option<String> {
        self.status.borrow().erasing.failure.clone()
    }

    /// Returns the time until the next pass, while that is postponed.
    pub(crate) fn erasure_due(&self) -> Option<Duration> {
        let due = self.status.borrow().erasing.postponed_until()?;
        Some(due.saturating_duration_since(Instant::now()))
    }

    /// Returns whether a pass is running or about to begin, and has not failed.
    pub(crate) fn is_erasing(&self) -> bool {
        self.expects_pass() && self.erasure_due().is_none()
    }

    /// Returns whether another machine has to wait for old entries. It may have redacted ones already, which
    /// must not be followed by originals. After a failure, this machine may be the only source for long.
    pub(super) fn withholds_entries(&self) -> bool {
        self.is_mixed() || self.expects_pass()
    }

    /// See [`LogFiles::Mixed`].
    pub(super) fn is_mixed(&self) -> bool {
        self.status.borrow().erasing.recorded.files == LogFiles::Mixed
    }

    /// Returns the erasure up to which the files are redacted, if that is the same for all of them.
    pub(super) fn redacted_upto(&self) -> Option<Index> {
        let recorded = self.status.borrow().erasing.recorded;
        (recorded.files == LogFiles::Uniform).then_some(recorded.done)
    }

    /// See [`Erasing::may_fetch_entries`].
    pub(super) fn may_fetch_entries(&self) -> bool {
        let last_erasure = self.published.erasures().last();
        self.status.borrow().erasing.may_fetch_entries(last_erasure)
    }

    /// Returns whether an erasure is pending, and has not failed. The task may not have seen it yet.
    fn expects_pass(&self) -> bool {
        self.published.erasures().last() > self.erased() && self.erasure_failure().is_none()
    }
}

//! What the writer of a continuous backup, its upkeep and the status of the machine know of each other.

use std::sync::{Mutex, MutexGuard};

use etcd_base::util::lock::lock;
use etcd_log::{Index, LogTime};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::layout::Series;
use super::rollback::Comparison;

/// How far a continuous backup is with the erasures.
#[derive(Clone, Debug, Default)]
pub struct Cleanliness {
    /// The newest erasure whose values have left it, and the backups of removed machines beside it.
    pub done: Index,
    /// Whether its files are being replaced. A further erasure would make that start again.
    pub is_rewriting: bool,
    /// Why a later one is not done, if waiting does not help.
    pub obstacle: Option<String>,
    /// Whether it has only obstacles that return with later erasures, however often an operator cleans it.
    pub is_recurring: bool,
}

/// What the last check has found.
#[derive(Clone, Debug, Default)]
pub struct Checked {
    /// The oldest command that a restore reaches; `None` if there is none, or before the first check.
    pub oldest: Option<Index>,
    /// Its logged time, if that is recorded.
    pub oldest_time: Option<LogTime>,
    /// Since when each file of the newest chain has been read back.
    pub verified: Option<Instant>,
    /// Why the newest state cannot be restored.
    pub unusable: Option<String>,
    /// Why earlier states cannot be.
    pub damage: Option<String>,
    /// Why no series has the oldest states that the backup has had, and that its settings would keep.
    pub loss: Option<String>,
    /// Why the last round of upkeep has failed.
    pub failure: Option<String>,
}

/// The series that the writer continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ownership {
    pub(super) series: Series,
    pub(super) token: String,
}

/// How the writer has to go on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum WriterAction {
    #[default]
    Continue,
    /// The series lacks its newest parts.
    Resume,
    /// The series cannot be made restorable.
    NewSeries,
    /// The destination has no room for the log up to the next checkpoint, so a new series begins there.
    SkipAhead,
}

#[derive(Debug, Default)]
pub(super) struct Facts {
    /// `None` while no series is known to have the history of this machine.
    pub(super) ownership: Option<Ownership>,
    /// The last command in that series.
    pub(super) copied: Index,
    /// The last command of its newest base.
    pub(super) newest_base: Index,
    /// The size of the parts that were stored since the last round of upkeep.
    pub(super) new_bytes: u64,
    /// Whether the destination has refused a file since room was last made.
    pub(super) is_full: bool,
    pub(super) action: WriterAction,
    pub(super) checked: Checked,
    pub(super) cleanliness: Cleanliness,
}

#[derive(Debug, Default)]
pub(super) struct BackupState {
    facts: Mutex<Facts>,
    /// Makes the writer copy at once.
    pub(super) wake: Notify,
    /// When the last round of the writer that has ended began.
    pub(super) rounds: watch::Sender<Option<Instant>>,
    /// How far a sole member is with comparing its log with the backup.
    pub(super) comparison: watch::Sender<Comparison>,
    /// Allows one backup on demand at a time.
    pub(super) turn: Mutex<()>,
}

impl BackupState {
    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        lock(&self.facts)
    }

    /// Makes the writer take this action at once.
    pub(super) fn redirect(&self, action: WriterAction) {
        self.facts().action = action;
        self.wake.notify_one();
    }
}

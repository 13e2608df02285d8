//! Backfill: fetching old entries that the local log is missing.

use std::fmt;
use std::sync::Arc;

use etcd_log::{Backfill, BackfillError, Index, RaftIndex};

/// Creates the writer for missing history, or `None` if the log is complete.
#[derive(Clone)]
pub struct BackfillSource(pub Arc<dyn Fn() -> Option<Box<dyn FillHistory>> + Send + Sync>);

/// A writer of missing history. [`Backfill`] implements it for a log on disk.
pub trait FillHistory: Send {
    /// Returns the first and the last entry that are still missing.
    fn missing_range(&self) -> (RaftIndex, RaftIndex);

    /// Sets the oldest entry of the source. This may change which entries are requested.
    fn skip_to(&mut self, next: RaftIndex, before: Index) -> Result<(), BackfillError>;

    /// Appends the next entry. Returns whether it was the last missing one.
    fn push(&mut self, entry: Vec<u8>) -> Result<bool, BackfillError>;

    /// Ends the backfill early: no source has more entries.
    fn give_up(&mut self) -> Result<(), BackfillError>;
}

impl FillHistory for Backfill {
    fn missing_range(&self) -> (RaftIndex, RaftIndex) {
        Self::missing_range(self)
    }

    fn skip_to(&mut self, next: RaftIndex, before: Index) -> Result<(), BackfillError> {
        Self::skip_to(self, next, before)
    }

    fn push(&mut self, entry: Vec<u8>) -> Result<bool, BackfillError> {
        Self::push(self, entry)
    }

    fn give_up(&mut self) -> Result<(), BackfillError> {
        Self::give_up(self)
    }
}

impl fmt::Debug for BackfillSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BackfillSource")
    }
}

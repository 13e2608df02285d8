//! The key index: which events have changed a key, the keys of a range, or a directory.
//!
//! A key at an earlier revision is what its first later change has replaced. Without such a change,
//! it is what it is now. The index finds that change, so a read does not pay for all the others.
//!
//! ```text
//! events   ├──────────── run ────────────┼─── run ───┼ run ┼ run ┼ blocks ┼ pending ┤
//!                                                                 └ read directly ──┘
//! ```
//!
//! It is a log-structured merge tree without a memtable. A *run* is a file with the key, the number
//! and the [`Effect`] of consecutive events, sorted by key and number (`run.rs`). Runs are made from
//! the event files in the background, and merged, so that there are few (`indexer.rs`). So the
//! apply path does no work for the index, a start reads one trailer for each run, and the memory does
//! not grow with the history.
//!
//! Events that no run covers are read from their blocks (`lookup.rs`). A damaged or missing run
//! therefore costs only time, until it is made again.

mod builder;
mod cursor;
mod indexer;
mod keys;
mod lookup;
mod node;
mod run;
mod runs;

use std::ops::Range;

use etcd_log::EventNumber;

pub(super) use keys::Impact;
pub use lookup::{ChangeCursor, ChangedKey, ChangedKeys, KeyEvent, LookupError, Subject};
pub(super) use runs::Runs;

/// What a change does to the existence of its key or directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The key did not exist before.
    Created,
    /// The key exists before and after.
    Updated,
    /// The key was deleted, or has expired.
    Deleted,
}

impl Effect {
    /// Returns by how much the number of keys grows.
    fn growth(self) -> i64 {
        match self {
            Self::Created => 1,
            Self::Updated => 0,
            Self::Deleted => -1,
        }
    }
}

/// Consecutive events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventSpan {
    /// The event before the first one.
    pub after: EventNumber,
    /// The last event.
    pub upto: EventNumber,
}

impl EventSpan {
    /// Returns the events between two positions.
    pub(super) fn between(positions: &Range<etcd_projections::Position>) -> Self {
        Self { after: positions.start.event, upto: positions.end.event }
    }

    pub(super) fn contains(self, event: EventNumber) -> bool {
        self.after < event && event <= self.upto
    }

    fn overlaps(self, other: Self) -> bool {
        self.after.max(other.after) < self.upto.min(other.upto)
    }

    fn covers(self, other: Self) -> bool {
        self.after <= other.after && other.upto <= self.upto
    }
}

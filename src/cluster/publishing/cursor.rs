//! The position of a reader in the history.

use std::fmt;
use std::ops::Range;

use etcd_log::{EventNumber, Index};
use etcd_projections::Position;

/// The next event that a watch looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cursor {
    /// The first event with this index or a later one.
    Index(Index),
    /// The event with this number, or a later one.
    Number(EventNumber),
}

impl Cursor {
    /// Returns whether all events up to a position are before the cursor.
    pub fn is_after(self, position: Position) -> bool {
        match self {
            Self::Index(index) => index > position.index,
            Self::Number(number) => number > position.event,
        }
    }

    /// Returns whether the event is between two positions, if it exists.
    pub fn is_within(self, part: &Range<Position>) -> bool {
        match self {
            Self::Index(index) => part.start.index < index && index <= part.end.index,
            Self::Number(number) => part.start.event < number && number <= part.end.event,
        }
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Index(index) => write!(f, "command {index}"),
            Self::Number(number) => write!(f, "event {number}"),
        }
    }
}

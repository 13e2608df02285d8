//! Positions in the history of a state, and bookmarks, which also identify that history.

use std::fmt;
use std::str::FromStr;

use etcd_log::{Digest, EventNumber, Index, LogTime, SkipLengths};
use serde::{Deserialize, Serialize};

/// A position in the history of a state.
///
/// Positions are ordered: none of the fields ever decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Position {
    /// The index of the last command; 0 before the first.
    pub index: Index,
    /// The number of the last event; 0 before the first.
    pub event: EventNumber,
    /// The logged time.
    pub time: LogTime,
}

impl Position {
    /// Returns the position after the next command.
    pub fn after_command(self, time: LogTime, makes_event: bool) -> Self {
        let index = self.index.next();
        Self { index, ..self.after_clock(time, makes_event) }
    }

    /// Returns the position after a [skip](etcd_log::Batch::skip).
    pub fn after_skip_by(self, lengths: SkipLengths, time: LogTime) -> Self {
        Self {
            index: Index(self.index.0.saturating_add(lengths.indexes.get())),
            event: EventNumber(self.event.0.saturating_add(lengths.events.get())),
            time,
        }
    }

    /// Returns the position after the clock advances, with an expiry or without.
    pub fn after_clock(self, time: LogTime, makes_event: bool) -> Self {
        let event = if makes_event { self.event.next() } else { self.event };
        Self { index: self.index, event, time }
    }
}

/// A position and the digest of the history up to it: where a read model resumes. A log with another
/// history does not contain it. The default is the start of every log.
///
/// Its text form, which can be stored, is `INDEX-EVENT-TIME-DIGEST`, with the time in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bookmark {
    /// The position.
    pub position: Position,
    /// The digest of the state there.
    pub digest: Digest,
}

impl Bookmark {
    /// Returns whether two bookmarks are equal, as far as their digests are not erased.
    pub fn agrees_with(self, other: Self) -> bool {
        self.position == other.position && self.digest.agrees_with(other.digest)
    }
}

/// The error of a text that is not a [`Bookmark`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid bookmark: expected INDEX-EVENT-TIME-DIGEST")]
pub struct InvalidBookmark;

impl fmt::Display for Bookmark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { index, event, time } = self.position;
        write!(f, "{}-{}-{}-{}", index.0, event.0, time.0, self.digest)
    }
}

impl FromStr for Bookmark {
    type Err = InvalidBookmark;

    fn from_str(text: &str) -> Result<Self, InvalidBookmark> {
        let mut parts = text.trim().splitn(4, '-');
        let mut number = || parts.next().and_then(|part| part.parse().ok()).ok_or(InvalidBookmark);
        let position = Position {
            index: Index(number()?),
            event: EventNumber(number()?),
            time: LogTime(number()?),
        };
        let digest = parts.next().and_then(|part| part.parse().ok()).ok_or(InvalidBookmark)?;
        Ok(Self { position, digest })
    }
}

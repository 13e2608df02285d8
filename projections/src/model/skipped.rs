//! Skipped numbers: where a restored cluster has continued the history of a lost one.
//!
//! ```text
//! lost       … #40 #41 │ #42 #43          its clients have seen these
//! restored   … #40 #41 │ skip, #42 to #5041 │ sync, #5042 …
//!
//! /_etcd/skipped = times=1 index=5041 event=5041 indexes=5000 events=5003 revisions=5030 unusedIndexes=4999 unusedEvents=5002
//! ```
//!
//! The value is part of the digest. While all skips have had the default lengths, it ends after `event`.

use std::fmt;
use std::num::NonZeroU64;

use etcd_log::{Command, EventNumber, Index, KeyPath, SkipLengths};

use super::position::Position;
use super::system_keys::SKIPPED_KEY;

/// The skips of a history. The default is that of a history without any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Skipped {
    /// How many there were.
    pub times: u64,
    /// The last skipped index.
    pub index: Index,
    /// The last skipped event number.
    pub event: EventNumber,
    /// The lengths of the last one.
    pub lengths: SkipLengths,
    /// By how much the last index exceeds the number of commands.
    pub unused_indexes: u64,
    /// By how much the last event number exceeds the number of events.
    pub unused_events: u64,
}

impl Skipped {
    /// Returns the skips after another one, which ends at a position.
    pub(crate) fn with(self, lengths: SkipLengths, end: Position) -> Self {
        Self {
            times: self.times + 1,
            index: end.index,
            event: end.event,
            lengths,
            unused_indexes: self.unused_indexes.saturating_add(lengths.indexes.get() - 1),
            unused_events: self.unused_events.saturating_add(lengths.events.get() - 1),
        }
    }

    /// Returns the lengths of the skip that has given a key this value; `None` for the event of anything else.
    pub(crate) fn lengths_in(key: &KeyPath, value: Option<&str>) -> Option<SkipLengths> {
        if key.as_bytes() != SKIPPED_KEY.as_bytes() {
            return None;
        }
        Some(Self::parse(value?)?.lengths)
    }

    pub(crate) fn parse(value: &str) -> Option<Self> {
        let number = |field: &str| field.split_once('=')?.1.parse().ok();
        let numbers: Vec<u64> = value.split(' ').map(number).collect::<Option<_>>()?;
        let (&[times, index, event], rest) = numbers.split_first_chunk()?;
        let short = Self::of_default_lengths(times, Index(index), EventNumber(event));
        let &[indexes, events, revisions, unused_indexes, unused_events] = rest else {
            return rest.is_empty().then_some(short);
        };

        let lengths = SkipLengths {
            indexes: NonZeroU64::new(indexes)?,
            events: NonZeroU64::new(events)?,
            revisions: NonZeroU64::new(revisions)?,
        };
        Some(Self { lengths, unused_indexes, unused_events, ..short })
    }

    fn of_default_lengths(times: u64, index: Index, event: EventNumber) -> Self {
        let unused = times.saturating_mul(Command::SKIPPED - 1);
        let lengths = SkipLengths::default();
        Self { times, index, event, lengths, unused_indexes: unused, unused_events: unused }
    }
}

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { times, index, event, lengths, unused_indexes, unused_events } = *self;
        write!(f, "times={times} index={} event={}", index.0, event.0)?;
        if *self == Self::of_default_lengths(times, index, event) {
            return Ok(());
        }

        let SkipLengths { indexes, events, revisions } = lengths;
        write!(f, " indexes={indexes} events={events} revisions={revisions}")?;
        write!(f, " unusedIndexes={unused_indexes} unusedEvents={unused_events}")
    }
}

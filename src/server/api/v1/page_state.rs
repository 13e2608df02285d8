//! The state that all pages of a listing show, as `X-Etcd-Next` and `start=` carry it.
//!
//! ```text
//! ~41.39.1799550000000000000.1799550007000000000~app/port
//!  │  │  │                   │                   └ the next entry
//!  │  │  │                   └ the time from which each `ttl` counts
//!  └──┴──┴ the position: index, event and logged time
//! ```
//!
//! No part of the position suffices: an index omits later expiries, and several batches can have one time.
//! No machine keeps anything for a client, so any machine serves the next page.

use std::fmt;

use etcd_base::util::point_in_time::PointInTime;
use etcd_log::{EventNumber, Index, LogFormat, LogTime};
use etcd_projections::Position;

/// The state of the first page of a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) struct PageState {
    pub(super) position: Position,
    /// The time from which each `ttl` counts. The logged time stands still while nothing is written.
    pub(super) time: LogTime,
}

impl PageState {
    /// The first log format whose members all read it. The others would take it for the name of a key.
    pub(super) const FORMAT: LogFormat = LogFormat(11);

    /// Splits a `start=` into the state and the entry; `None` if it names only an entry.
    pub(super) fn split(start: &[u8]) -> Option<(Self, &[u8])> {
        let (numbers, entry) = str::from_utf8(start.strip_prefix(b"~")?).ok()?.split_once('~')?;
        let numbers: Option<Vec<u64>> = numbers.split('.').map(|it| it.parse().ok()).collect();
        let [index, event, logged, time] = numbers?.try_into().ok()?;
        let position =
            Position { index: Index(index), event: EventNumber(event), time: LogTime(logged) };
        Some((Self { position, time: LogTime(time) }, entry.as_bytes()))
    }

    /// Returns whether a client that sends this `at=` too means this state. It may repeat the duration of its first
    /// request, or send the index or the time of the first page.
    pub(super) fn is_meant_by(self, at: PointInTime) -> bool {
        match at {
            PointInTime::Ago(_) => true,
            PointInTime::Index(index) => index == self.position.index,
            PointInTime::Time(time) => time == self.position.time,
            PointInTime::Revision(_) => false,
        }
    }

    /// Returns whether the keys at a position are those of this state.
    pub(super) fn has_keys_of(self, other: Position) -> bool {
        self.position.index == other.index && self.position.event == other.event
    }
}

impl fmt::Display for PageState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { index, event, time: logged } = self.position;
        write!(f, "~{}.{}.{}.{}~", index.0, event.0, logged.0, self.time.0)
    }
}

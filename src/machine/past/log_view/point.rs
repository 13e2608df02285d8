//! The points of a log: one for each command, and one for the expiries of each logged time.
//!
//! ```text
//! 6        command 6
//! 6.9      expiries after it, of which the last is event 9
//! ```

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use etcd_log::{EventNumber, Index, LogTime};
use etcd_projections::Position;

/// A point, or a bound between two. They are ordered as in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPoint {
    /// The command; for expiries, the last one before them.
    pub index: Index,
    /// The last event of the expiries.
    pub(super) expiries: Option<EventNumber>,
}

impl LogPoint {
    pub(super) fn of_command(index: Index) -> Self {
        Self { index, expiries: None }
    }

    /// Returns the first bound after all that a state contains.
    pub(super) fn after_state(position: Position) -> Self {
        Self { index: position.index, expiries: Some(position.event.next()) }
    }

    /// Returns the first bound after this point.
    pub(super) fn next(self) -> Self {
        Self { expiries: Some(self.expiries.map_or(EventNumber(0), EventNumber::next)), ..self }
    }

    /// Returns the latest position of a state from which a replay meets something before this point, if there is one.
    pub(super) fn start(self) -> Option<Position> {
        let (index, event) = match self.expiries.and_then(|event| event.0.checked_sub(2)) {
            Some(event) => (self.index, event),
            None => (Index(self.index.0.checked_sub(1)?), u64::MAX),
        };
        Some(Position { index, event: EventNumber(event), time: LogTime::MAX })
    }
}

impl fmt::Display for LogPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.expiries {
            Some(event) => write!(f, "{}.{}", self.index.0, event.0),
            None => self.index.0.fmt(f),
        }
    }
}

impl FromStr for LogPoint {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let Some((index, event)) = text.split_once('.') else {
            return Ok(Self::of_command(Index(text.parse()?)));
        };
        Ok(Self { index: Index(index.parse()?), expiries: Some(EventNumber(event.parse()?)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiries_are_between_two_commands() {
        let texts = ["6", "6.0", "6.9", "6.10", "7"];
        let points = texts.map(|text| text.parse::<LogPoint>().unwrap());
        assert!(points.is_sorted());
        assert_eq!(points.map(|point| point.to_string()), texts);
        assert_eq!([points[0].next(), points[2].next()], [points[1], points[3]]);
    }
}

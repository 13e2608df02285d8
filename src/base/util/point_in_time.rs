//! Points in time: an index, a revision, a time, or a duration before now.
//!
//! Resolving them to a position needs a log, and is left to its users. Local times need the
//! time zone of the user, and are left to the command line and the page.

use std::fmt;
use std::str::FromStr;

use etcd_log::{Index, LogTime, Revision};

/// A point in the history of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PointInTime {
    /// After a command, before any expiry that follows it.
    Index(Index),
    /// At a logged time.
    Time(LogTime),
    /// This many nanoseconds before now; in the log of a stopped machine, before its end.
    Ago(u64),
    /// After the changes that made a revision of etcd v3.
    Revision(Revision),
}

/// A point in time that does not depend on the current time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fixed {
    /// After a command.
    Index(Index),
    /// At a logged time.
    Time(LogTime),
    /// After the changes of a revision.
    Revision(Revision),
}

/// A point at which the replay of a log can stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// After a command.
    Index(Index),
    /// At a logged time.
    Time(LogTime),
}

/// The text is not a point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "neither an index, nor a revision (rev:376), nor a time (RFC 3339), nor a duration before now like -10m"
)]
pub struct InvalidPointInTime;

impl FromStr for PointInTime {
    type Err = InvalidPointInTime;

    /// Parses an index (`41`), a revision (`rev:376`), a time (RFC 3339) or a duration before now (`-1h30m`).
    fn from_str(text: &str) -> Result<Self, InvalidPointInTime> {
        if let Some(span) = text.strip_prefix('-') {
            return span_of(span).map(Self::Ago).ok_or(InvalidPointInTime);
        }
        if let Some(digits) = text.strip_prefix("rev:") {
            // To clients of etcd v3, revision 0 means the newest.
            let number = digits.parse().ok().filter(|it| *it > 0 && !digits.starts_with('+'));
            return number.map(|it| Self::Revision(Revision(it))).ok_or(InvalidPointInTime);
        }
        if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
            return text
                .parse()
                .map(|index| Self::Index(Index(index)))
                .map_err(|_| InvalidPointInTime);
        }
        // An unencoded plus sign in a query arrives as a space.
        text.replace(' ', "+").parse().map(Self::Time).map_err(|_| InvalidPointInTime)
    }
}

/// Parses a duration such as `10m` or `1h30m` (s, m, h, d, w) into nanoseconds.
pub fn span_of(text: &str) -> Option<u64> {
    // The library has more units, such as `M` for months, which is easily typed for minutes.
    const UNITS: [char; 5] = ['s', 'm', 'h', 'd', 'w'];
    let is_known = |character: char| character.is_ascii_digit() || UNITS.contains(&character);
    if !text.chars().all(is_known) || !text.ends_with(UNITS) || text.contains("ms") {
        return None;
    }
    match humantime::parse_duration(text) {
        Ok(span) => Some(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)),
        Err(humantime::DurationError::NumberOverflow) => Some(u64::MAX),
        Err(_) => None,
    }
}

impl fmt::Display for PointInTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Index(index) => index.0.fmt(f),
            Self::Time(time) => time.fmt(f),
            Self::Revision(revision) => write!(f, "rev:{}", revision.0),
            Self::Ago(nanos) => write!(f, "-{}s", nanos / 1_000_000_000),
        }
    }
}

/// Where a feed begins. With all but the first, it begins with a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartPoint {
    /// At the first commit of the history.
    Beginning,
    /// At the oldest state that is kept.
    Oldest,
    /// At the state at a point in time.
    At(PointInTime),
    /// At the newest state.
    Now,
}

impl FromStr for StartPoint {
    type Err = InvalidPointInTime;

    fn from_str(text: &str) -> Result<Self, InvalidPointInTime> {
        match text.to_ascii_lowercase().as_str() {
            "beginning" => Ok(Self::Beginning),
            "oldest" => Ok(Self::Oldest),
            "now" => Ok(Self::Now),
            _ => text.parse().map(Self::At),
        }
    }
}

impl fmt::Display for StartPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Beginning => f.write_str("beginning"),
            Self::Oldest => f.write_str("oldest"),
            Self::At(point) => point.fmt(f),
            Self::Now => f.write_str("now"),
        }
    }
}

impl PointInTime {
    /// Returns whether both are indices or both are revisions, and this one is later.
    pub fn is_number_after(self, other: Self) -> bool {
        match (self, other) {
            (Self::Index(this), Self::Index(other)) => this > other,
            (Self::Revision(this), Self::Revision(other)) => this > other,
            _ => false,
        }
    }

    /// Returns what this refers to at the time `now`.
    pub fn fixed(self, now: LogTime) -> Fixed {
        match self {
            Self::Index(index) => Fixed::Index(index),
            Self::Time(time) => Fixed::Time(time),
            Self::Ago(nanos) => Fixed::Time(LogTime(now.0.saturating_sub(nanos))),
            Self::Revision(revision) => Fixed::Revision(revision),
        }
    }

    /// Returns the logged time that this refers to at the time `now`; `None` for an index or a revision.
    pub fn time(self, now: LogTime) -> Option<LogTime> {
        match self.fixed(now) {
            Fixed::Index(_) | Fixed::Revision(_) => None,
            Fixed::Time(time) => Some(time),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_in_time_are_parsed() {
        let second = 1_000_000_000;
        for (text, point) in [
            ("41", PointInTime::Index(Index(41))),
            ("0", PointInTime::Index(Index(0))),
            ("1970-01-01T00:00:07Z", PointInTime::Time(LogTime(7 * second))),
            ("1970-01-01T01:00:07+01:00", PointInTime::Time(LogTime(7 * second))),
            ("1970-01-01T01:00:07 01:00", PointInTime::Time(LogTime(7 * second))),
            ("rev:376", PointInTime::Revision(Revision(376))),
            ("-0s", PointInTime::Ago(0)),
            ("-10m", PointInTime::Ago(600 * second)),
            ("-2h", PointInTime::Ago(7200 * second)),
            ("-1d", PointInTime::Ago(86_400 * second)),
            ("-1w", PointInTime::Ago(7 * 86_400 * second)),
            ("-1h30m", PointInTime::Ago(5400 * second)),
            ("-99999999999999d1s", PointInTime::Ago(u64::MAX)),
            ("-99999999999999d", PointInTime::Ago(u64::MAX)),
        ] {
            assert_eq!(text.parse(), Ok(point), "{text}");
        }
        for text in [
            "",
            "-",
            "yesterday",
            "rev:",
            "rev:0",
            "rev:+1",
            "rev:-1",
            "-m",
            "-1",
            "-1y",
            "-1M",
            "-1ms",
            "-0",
            "-1h30",
            "-1h-30m",
            "-1hm",
            "--1m",
            "-+1m",
            "4.5",
            "1e3",
            "+5",
            "-1é",
            "99999999999999999999",
            "2026-11-29",
            "1969-12-31T23:59:59Z",
            "９",
        ] {
            assert_eq!(text.parse::<PointInTime>(), Err(InvalidPointInTime), "{text}");
        }
    }
}

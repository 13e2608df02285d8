//! Retention: how much history is kept.
//!
//! A file expires by age only if it is too old by both measures:
//!
//! ```text
//! logged time    from the file's last logged time to that of the newest entry
//! local time     from when this machine wrote the file to now; now is the system clock when the
//!                log was opened, plus the time elapsed since
//! ```
//!
//! So a clock that jumps ahead, the leader's or this machine's, does not empty the archive. At
//! worst, files are kept too long.
//!
//! Limit: if a machine starts while its clock is ahead, and the logged time is ahead as well, files
//! expire too early.

use std::str::FromStr;
use std::time::Duration;

use bytesize::ByteSize;

use crate::types::LogTime;

/// The smallest number that is accepted as a size without a unit. `30` would keep almost no
/// history, which is rarely intended.
const MIN_BYTES: u64 = 1 << 20;

/// The smallest number with the unit `m` that is accepted as megabytes. Smaller ones may mean months.
const MIN_MEGABYTES: u64 = 100;

/// The retention policy: a maximum size such as `10GiB`, a maximum age such as `30d`, or `forever`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retain {
    /// Keep all history.
    Forever,
    /// Keep the newest sealed files up to this total size, in bytes.
    Bytes(u64),
    /// Keep files written within this time. A file expires when it is older by logged time and by
    /// this machine's time.
    Age(Duration),
}

/// The properties of a sealed file that retention depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Aged {
    /// The length in bytes.
    pub(crate) bytes: u64,
    /// The last logged time in the file.
    pub(crate) logged: LogTime,
    /// When this machine wrote the file.
    pub(crate) written: LogTime,
}

/// The current time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    /// The logged time of the newest entry.
    pub(crate) logged: LogTime,
    /// This machine's time.
    pub(crate) here: LogTime,
}

impl Retain {
    /// The default: 10 GiB.
    pub const DEFAULT: Self = Self::Bytes(10 << 30);

    /// Returns how many of the oldest files exceed the policy.
    pub(crate) fn excess(self, files: &[Aged], now: Now) -> usize {
        match self {
            Self::Forever => 0,
            Self::Bytes(max) => {
                let mut kept = 0;
                let fits = |file: &&Aged| {
                    kept += file.bytes;
                    kept <= max
                };
                files.len() - files.iter().rev().take_while(fits).count()
            }
            Self::Age(age) => {
                let age = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
                let is_over = |since: LogTime, now: LogTime| now.0.saturating_sub(since.0) > age;
                let is_old = |file: &&Aged| {
                    is_over(file.logged, now.logged) && is_over(file.written, now.here)
                };
                files.iter().take_while(is_old).count()
            }
        }
    }
}

/// The error of a text that is not a valid retention policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidRetain {
    /// A small number without a unit, which could mean a size or an age.
    #[error("missing unit: use {0}GiB for a size, {0}d, {0}h or {0}w for an age, or forever")]
    NoUnit(u64),
    /// A small number with the unit `m`, which could mean megabytes, minutes or months.
    #[error(
        "ambiguous unit m: use {number}MB for a size, or {days}d for {number} months; the shortest unit of an age is h"
    )]
    Ambiguous {
        /// The number as it was written.
        number: String,
        /// The days in that many months.
        days: String,
    },
    /// Any other invalid text.
    #[error("expected a size like 10GiB, an age like 30d, 12h or 2w, or forever")]
    Unknown,
}

impl FromStr for Retain {
    type Err = InvalidRetain;

    fn from_str(text: &str) -> Result<Self, InvalidRetain> {
        if text == "forever" {
            return Ok(Self::Forever);
        }
        if let Some(age) = parse_age(text) {
            return Ok(Self::Age(age));
        }
        if let Ok(number) = text.parse() {
            let is_size = number == 0 || number >= MIN_BYTES;
            return if is_size {
                Ok(Self::Bytes(number))
            } else {
                Err(InvalidRetain::NoUnit(number))
            };
        }
        let size: ByteSize = text.parse().map_err(|_| InvalidRetain::Unknown)?;
        if let Some(number) = text.strip_suffix('m').map(str::trim_end)
            && size < ByteSize::mb(MIN_MEGABYTES)
        {
            let months: f64 = number.parse().map_err(|_| InvalidRetain::Unknown)?;
            let days = (months * 30.0).ceil().to_string();
            return Err(InvalidRetain::Ambiguous { number: number.to_owned(), days });
        }
        Ok(Self::Bytes(size.as_u64()))
    }
}

/// Parses a whole number of hours, days or weeks.
fn parse_age(text: &str) -> Option<Duration> {
    let hours = match text.as_bytes().last()? {
        b'h' => 1,
        b'd' => 24,
        b'w' => 24 * 7,
        _ => return None,
    };
    let count: u64 = text[..text.len() - 1].parse().ok()?;
    Some(Duration::from_secs(count.checked_mul(hours * 3600)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_policies_are_parsed() {
        let day = Duration::from_hours(24);
        for (text, retain) in [
            ("forever", Retain::Forever),
            ("10GiB", Retain::DEFAULT),
            ("1500B", Retain::Bytes(1500)),
            ("10737418240", Retain::DEFAULT),
            ("1048576", Retain::Bytes(1 << 20)),
            ("0", Retain::Bytes(0)),
            ("2MB", Retain::Bytes(2_000_000)),
            ("100m", Retain::Bytes(100_000_000)),
            ("30d", Retain::Age(30 * day)),
            ("12h", Retain::Age(day / 2)),
            ("2w", Retain::Age(14 * day)),
        ] {
            assert_eq!(text.parse(), Ok(retain), "{text}");
        }
    }

    const HOUR: u64 = 3_600_000_000_000;

    /// Five files, one per hour, written when they were logged.
    fn files() -> Vec<Aged> {
        let file = |hour| Aged { bytes: 100, logged: LogTime(hour), written: LogTime(hour) };
        (1..=5).map(|hour| file(hour * HOUR)).collect()
    }

    fn at(logged: u64, here: u64) -> Now {
        Now { logged: LogTime(logged * HOUR), here: LogTime(here * HOUR) }
    }

    fn hours(hours: u64) -> Retain {
        Retain::Age(Duration::from_hours(hours))
    }

    #[test]
    fn oldest_files_expire_first() {
        for (retain, excess) in [
            (Retain::Forever, 0),
            (Retain::Bytes(500), 0),
            (Retain::Bytes(499), 1),
            (Retain::Bytes(0), 5),
            (hours(9), 0),
            (hours(4), 0),
            (hours(3), 1),
            (hours(0), 4),
        ] {
            assert_eq!(retain.excess(&files(), at(5, 5)), excess, "{retain:?}");
        }
    }

    /// Either clock jumps by a year.
    #[test]
    fn clock_jump_expires_no_files() {
        let year = 365 * 24;
        assert_eq!(hours(9).excess(&files(), at(year, 5)), 0);
        assert_eq!(hours(9).excess(&files(), at(5, year)), 0);
        assert_eq!(hours(3).excess(&files(), at(year, 5)), 1);
        assert_eq!(hours(9).excess(&files(), at(year, year)), 5);
    }

    #[test]
    fn unit_m_is_ambiguous() {
        for (text, size, age) in
            [("6m", "6MB", "180d"), ("6 m", "6MB", "180d"), ("1.5m", "1.5MB", "45d")]
        {
            let error = text.parse::<Retain>().unwrap_err().to_string();
            assert!(error.contains(&format!("use {size} for a size, or {age} for")), "{error}");
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", "d", "-1d", "30 days", "GiB", "10XB", "99999999999999999w", "é", "-1"] {
            assert_eq!(text.parse::<Retain>(), Err(InvalidRetain::Unknown), "{text}");
        }
        let error = "10".parse::<Retain>().unwrap_err().to_string();
        assert_eq!(
            error,
            "missing unit: use 10GiB for a size, 10d, 10h or 10w for an age, or forever"
        );
    }
}

//! Points in time as people type them. Every argument of the type [`PointInTime`] is parsed here.
//!
//! | text | means |
//! |---|---|
//! | `41`, `rev:376`, `-1h30m`, `2026-12-26T01:00:00Z` | the same as in the API |
//! | `now` | `-0s` |
//! | `2026-12-26`, `today`, `yesterday` | the start of that day |
//! | any of these days, then `02:00` or `02:00:30.5` | that local time |
//! | `02:00` alone | that local time today |
//! | the same, then `Z`, `UTC` or `+01:00` | that time at this offset |
//!
//! Local time is that of this computer; a machine only gets the instant. The web page accepts the same
//! forms, in `src/server/page/when.js`.

#[cfg(test)]
mod tests;

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::io::{self, Write as _};

use chrono::format::{Parsed, StrftimeItems, parse};
use chrono::{
    DateTime, FixedOffset, Local, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat, TimeDelta,
    TimeZone as _, Utc,
};
use clap::builder::{StringValueParser, TypedValueParser};
use clap::{Arg, Command};
use etcd_base::util::point_in_time::{PointInTime, StartPoint};
use etcd_log::{LogTime, Revision};

use super::scanner::{Flag, Scanner};

/// The reason why a text is not a point in time.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum WhenError {
    #[error(
        "expected an index (41), a revision (rev:376), a date (2026-12-26, yesterday), a time (02:00, \"2026-12-26 02:00\"), or a duration (-1h30m)"
    )]
    Unknown,
    #[error("the time is not between the years 1970 and 2262")]
    OutOfRange,
    #[error("this local time occurs twice, because the clocks go back; write {}", either(.0))]
    Repeated([DateTime<FixedOffset>; 2]),
    #[error("this local time does not exist, because the clocks go forward; write {}", either(.0))]
    Skipped([DateTime<FixedOffset>; 2]),
}

/// Parses a point in time. For a date, it prints the instant to standard error.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WhenParser;

impl TypedValueParser for WhenParser {
    type Value = PointInTime;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<PointInTime, clap::Error> {
        StringValueParser::new().try_map(|text| point(text.trim())).parse_ref(command, arg, value)
    }
}

/// Returns the point in time of `--rev`. As in etcdctl, revision 0 is like no flag.
pub(crate) fn revision(rev: Option<u64>) -> Option<PointInTime> {
    rev.filter(|rev| *rev > 0).map(|rev| PointInTime::Revision(Revision(rev)))
}

/// Returns whether a text has the form of a point in time.
pub(crate) fn reads_as_point(text: &str) -> bool {
    text.eq_ignore_ascii_case("now")
        || text.parse::<PointInTime>().is_ok()
        || local_instant(text) != Err(WhenError::Unknown)
}

/// Parses the start of a feed.
pub(crate) fn start_point(text: &str) -> Result<StartPoint, String> {
    let text = text.trim();
    if let Ok(start) = text.parse() {
        return Ok(start);
    }
    match point(text) {
        Ok(point) => Ok(StartPoint::At(point)),
        Err(error @ WhenError::Unknown) => Err(format!("{error}; or beginning, oldest or now")),
        Err(error) => Err(error.to_string()),
    }
}

fn point(text: &str) -> Result<PointInTime, WhenError> {
    if text.eq_ignore_ascii_case("now") {
        return Ok(PointInTime::Ago(0));
    }
    if let Ok(point) = text.parse() {
        return Ok(point);
    }
    let time = local_instant(text)?;
    let nanos = time.timestamp_nanos_opt().and_then(|nanos| u64::try_from(nanos).ok());
    let nanos = nanos.ok_or(WhenError::OutOfRange)?;
    let has_no_offset = time.offset().local_minus_utc() == 0;
    let in_utc =
        if has_no_offset { String::new() } else { format!(" ({})", rfc3339(time.to_utc().into())) };
    // If standard error is closed, the command can run nevertheless.
    let _written = writeln!(io::stderr(), "etcd: {text:?} is {}{in_utc}", rfc3339(time));
    Ok(PointInTime::Time(LogTime(nanos)))
}

fn local_instant(text: &str) -> Result<DateTime<FixedOffset>, WhenError> {
    instant(text, Local::now().date_naive(), |utc| Local.offset_from_utc_datetime(&utc))
}

/// Returns the instant of a day with an optional time. `offset_at` gives the local offset at a time in
/// UTC.
fn instant(
    text: &str,
    today: NaiveDate,
    offset_at: impl Fn(NaiveDateTime) -> FixedOffset,
) -> Result<DateTime<FixedOffset>, WhenError> {
    let text = text.to_ascii_uppercase();
    let text = if time_of_day(&text).is_some() { format!("TODAY {text}") } else { text };
    let (day, rest) = split_day(&text, today).ok_or(WhenError::Unknown)?;
    let (time, offset) = match rest.strip_prefix([' ', 'T']) {
        None if rest.is_empty() => (NaiveTime::MIN, None),
        clock => clock.and_then(time_of_day).ok_or(WhenError::Unknown)?,
    };
    let local = day.and_time(time);
    let at = |offset| DateTime::<FixedOffset>::from_naive_utc_and_offset(local - offset, offset);
    if let Some(offset) = offset {
        return Ok(at(offset));
    }
    // The offsets before and after a change of the clocks, if there is one. Unlike chrono's
    // `from_local_datetime`, this also gives the alternatives to a time that does not exist.
    let [before, after] = [-1, 1].map(|days| at(offset_at(local + TimeDelta::days(days))));
    match [before, after].map(|time| offset_at(time.naive_utc()) == *time.offset()) {
        [false, true] => Ok(after),
        [true, false] => Ok(before),
        // A day has a first instant, also where the clocks change at midnight.
        _ if before == after || rest.is_empty() => Ok(before),
        [true, true] => Err(WhenError::Repeated([before, after])),
        [false, false] => Err(WhenError::Skipped([after, before])),
    }
}

/// Splits a text in upper case after the day with which it begins.
fn split_day(text: &str, today: NaiveDate) -> Option<(NaiveDate, &str)> {
    if let Some(rest) = text.strip_prefix("TODAY") {
        return Some((today, rest));
    }
    if let Some(rest) = text.strip_prefix("YESTERDAY") {
        return Some((today.pred_opt()?, rest));
    }
    // chrono would read 26-12-01 as a day of the year 26.
    text.get(..4).filter(|year| year.bytes().all(|byte| byte.is_ascii_digit()))?;
    NaiveDate::parse_and_remainder(text, "%Y-%m-%d").ok()
}

/// Parses a time of day in upper case, and its offset if it has one.
fn time_of_day(text: &str) -> Option<(NaiveTime, Option<FixedOffset>)> {
    let read = |format| NaiveTime::parse_and_remainder(text, format).ok();
    let (time, zone) = read("%H:%M:%S%.f").or_else(|| read("%H:%M"))?;
    let offset = match zone.trim_start() {
        "" => return Some((time, None)),
        "Z" | "UTC" => *DateTime::<Utc>::UNIX_EPOCH.fixed_offset().offset(),
        zone => {
            let mut parsed = Parsed::new();
            parse(&mut parsed, zone, StrftimeItems::new("%#z")).ok()?;
            parsed.to_fixed_offset().ok()?
        }
    };
    Some((time, Some(offset)))
}

fn rfc3339(time: DateTime<FixedOffset>) -> String {
    time.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

fn either([earlier, later]: &[DateTime<FixedOffset>; 2]) -> String {
    format!(
        "{} for the earlier instant, or {} for the later one",
        rfc3339(*earlier),
        rfc3339(*later)
    )
}

/// Joins a day and a time that follow a flag without quotes: `--at 2026-12-26 02:00`. Otherwise the time
/// would be taken for a key.
pub(crate) fn join_day_and_time(command: &Command, mut line: Vec<OsString>) -> Vec<OsString> {
    let days =
        Scanner::new(command, &line).filter(|argument| argument.flags().iter().any(has_only_day));
    let places_after_days: Vec<_> =
        days.map(|argument| argument.place + argument.words.len()).collect();
    // From the end, so that the other places stay valid.
    for place in places_after_days.into_iter().rev() {
        let word = line.get(place).and_then(|word| word.to_str());
        if word.is_some_and(|word| time_of_day(&word.to_ascii_uppercase()).is_some()) {
            let time = line.remove(place);
            line[place - 1].extend([OsStr::new(" "), &time]);
        }
    }
    line
}

/// Returns whether the value of a flag is a point in time that is a day without a time.
fn has_only_day(flag: &Flag<'_>) -> bool {
    let Some(value) = flag.value.and_then(OsStr::to_str) else { return false };
    let value = value.to_ascii_uppercase();
    is_point(flag.definition)
        && split_day(&value, NaiveDate::MAX).is_some_and(|(_, rest)| rest.is_empty())
}

fn is_point(arg: &Arg) -> bool {
    let parsed = arg.get_value_parser().type_id();
    parsed == TypeId::of::<PointInTime>() || parsed == TypeId::of::<StartPoint>()
}

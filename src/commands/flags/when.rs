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

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::io::{self, Write as _};

use chrono::format::{Parsed, StrftimeItems, parse};
use chrono::{
    DateTime, FixedOffset, Local, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat, TimeDelta,
    TimeZone as _, Utc,
};
use clap::builder::{StringValueParser, TypedValueParser, ValueParserFactory};
use clap::{Arg, Command};
use etcd_log::{LogTime, Revision};

use super::scanner::{Flag, Scanner};
use crate::base::util::point_in_time::{PointInTime, StartPoint};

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
pub struct WhenParser;

impl ValueParserFactory for PointInTime {
    type Parser = WhenParser;

    fn value_parser() -> WhenParser {
        WhenParser
    }
}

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
    let days = Scanner::new(command, &line).filter(|part| part.flags().iter().any(has_only_day));
    let places_after_days: Vec<_> = days.map(|part| part.place + part.words.len()).collect();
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

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::commands::command_line::Cli;

    /// Parses a text on 27 December 2026, in a zone with summer time between two times in UTC.
    fn in_zone(text: &str, summer: [&str; 2]) -> Result<String, String> {
        let [begin, end] = summer.map(|time| time.parse::<NaiveDateTime>().unwrap());
        let hours = |utc| if (begin..end).contains(&utc) { 2 } else { 1 };
        let offset_at = |utc| FixedOffset::east_opt(3600 * hours(utc)).unwrap();
        let time = instant(text, "2026-12-27".parse().unwrap(), offset_at);
        time.map(rfc3339).map_err(|error| error.to_string())
    }

    fn in_berlin(text: &str) -> Result<String, String> {
        in_zone(text, ["2026-03-29T01:00:00", "2026-10-25T01:00:00"])
    }

    #[test]
    fn days_and_times_are_local_unless_they_have_an_offset() {
        for (text, time) in [
            ("2026-12-26", "2026-12-26T00:00:00+01:00"),
            ("2026-7-1", "2026-07-01T00:00:00+02:00"),
            ("2026-12-26 02:00", "2026-12-26T02:00:00+01:00"),
            ("2026-12-26T02:00:30", "2026-12-26T02:00:30+01:00"),
            ("2026-12-26 2:00:30.5", "2026-12-26T02:00:30.500+01:00"),
            ("2026-12-26 02:00Z", "2026-12-26T02:00:00Z"),
            ("2026-12-26 02:00 utc", "2026-12-26T02:00:00Z"),
            ("2026-12-26 02:00:00 -0530", "2026-12-26T02:00:00-05:30"),
            ("2026-10-25 02:30+02:00", "2026-10-25T02:30:00+02:00"),
            ("today", "2026-12-27T00:00:00+01:00"),
            ("02:00", "2026-12-27T02:00:00+01:00"),
            ("Yesterday", "2026-12-26T00:00:00+01:00"),
            ("yesterday 14:05", "2026-12-26T14:05:00+01:00"),
            ("2026-03-29 01:59", "2026-03-29T01:59:00+01:00"),
            ("2026-03-29 03:00", "2026-03-29T03:00:00+02:00"),
            ("2026-10-25 01:59", "2026-10-25T01:59:00+02:00"),
            ("2026-10-25 03:00", "2026-10-25T03:00:00+01:00"),
        ] {
            assert_eq!(in_berlin(text).as_deref(), Ok(time), "{text}");
        }
    }

    #[test]
    fn other_texts_are_refused() {
        let times = ["", "02", "24:00", "02:60", "02:00:", "02:00 CET", "02:00+99:00", "02:00+01x"];
        let days =
            ["", "24:00", "26-12-01", "2026-02-30", "2026-12", "26.12.2026", "todays", "éé-"];
        for text in
            times.map(|time| format!("2026-12-26 {time}")).iter().map(|it| &**it).chain(days)
        {
            assert_eq!(in_berlin(text), Err(WhenError::Unknown.to_string()), "{text}");
        }
        for text in ["1969-12-30", "0000-01-01", "9999-12-31", "1969-12-31T23:59:59Z"] {
            assert_eq!(point(text), Err(WhenError::OutOfRange), "{text}");
        }
    }

    #[test]
    fn time_at_a_change_of_the_clocks_needs_an_offset() {
        let skipped = in_berlin("2026-03-29 02:00").unwrap_err();
        let choice =
            "2026-03-29T02:00:00+02:00 for the earlier instant, or 2026-03-29T02:00:00+01:00";
        assert!(skipped.contains("does not exist") && skipped.contains(choice), "{skipped}");
        let repeated = in_berlin("2026-10-25 02:00").unwrap_err();
        let choice =
            "2026-10-25T02:00:00+02:00 for the earlier instant, or 2026-10-25T02:00:00+01:00";
        assert!(repeated.contains("occurs twice") && repeated.contains(choice), "{repeated}");
    }

    /// As in Cuba: the clocks go from 00:00 to 01:00, and from 01:00 back to 00:00.
    #[test]
    fn day_begins_at_its_first_instant_if_the_clocks_change_at_midnight() {
        let summer = ["2026-03-07T23:00:00", "2026-10-31T23:00:00"];
        assert_eq!(in_zone("2026-03-08", summer).unwrap(), "2026-03-08T00:00:00+01:00");
        assert_eq!(in_zone("2026-11-01", summer).unwrap(), "2026-11-01T00:00:00+02:00");
    }

    #[test]
    fn time_is_joined_only_to_the_day_of_a_point_in_time() {
        let joined = |line: &str| {
            let line =
                join_day_and_time(&Cli::command(), line.split(' ').map(Into::into).collect());
            line.join(OsStr::new("|")).into_string().unwrap()
        };
        assert_eq!(
            joined("etcd log show --since 2026-12-26 02:00 --to=today 3:00 --json"),
            "etcd|log|show|--since|2026-12-26 02:00|--to=today 3:00|--json"
        );
        for line in [
            "etcd set 2026-12-26 02:00",
            "etcd set --if-value today 02:00",
            "etcd get --at 41 02:00",
            "etcd get --at today /02:00",
            "etcd get --at today -- 02:00",
            "etcd get --at",
            "etcd watch --exec report --from today 02:00",
            "etcd watch --sync report --from today 02:00",
        ] {
            assert_eq!(joined(line), line.replace(' ', "|"));
        }
    }

    /// Otherwise `--at -1w` would be taken for two flags.
    #[test]
    fn every_point_in_time_may_begin_with_a_hyphen() {
        let (mut commands, mut points) = (vec![Cli::command()], 0);
        while let Some(command) = commands.pop() {
            for arg in command.get_arguments().filter(|arg| is_point(arg)) {
                assert!(
                    arg.is_allow_hyphen_values_set(),
                    "{} {}",
                    command.get_name(),
                    arg.get_id()
                );
                points += 1;
            }
            commands.extend(command.get_subcommands().cloned());
        }
        assert!(points >= 16, "{points}");
    }
}

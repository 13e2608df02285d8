//! Points in time, and the arguments of all commands that take one.

use clap::CommandFactory as _;

use super::*;
use crate::command_line::Cli;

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
    let days = ["", "24:00", "26-12-01", "2026-02-30", "2026-12", "26.12.2026", "todays", "éé-"];
    for text in times.map(|time| format!("2026-12-26 {time}")).iter().map(|it| &**it).chain(days) {
        assert_eq!(in_berlin(text), Err(WhenError::Unknown.to_string()), "{text}");
    }
    for text in ["1969-12-30", "0000-01-01", "9999-12-31", "1969-12-31T23:59:59Z"] {
        assert_eq!(point(text), Err(WhenError::OutOfRange), "{text}");
    }
}

#[test]
fn time_at_a_change_of_the_clocks_needs_an_offset() {
    let skipped = in_berlin("2026-03-29 02:00").unwrap_err();
    let choice = "2026-03-29T02:00:00+02:00 for the earlier instant, or 2026-03-29T02:00:00+01:00";
    assert!(skipped.contains("does not exist") && skipped.contains(choice), "{skipped}");
    let repeated = in_berlin("2026-10-25 02:00").unwrap_err();
    let choice = "2026-10-25T02:00:00+02:00 for the earlier instant, or 2026-10-25T02:00:00+01:00";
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
        let line = join_day_and_time(&Cli::command(), line.split(' ').map(Into::into).collect());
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

/// Otherwise `--at -1w` would be taken for two flags, or an argument would know only the forms of the API.
#[test]
fn every_point_in_time_may_begin_with_a_hyphen_or_be_a_date() {
    let (mut commands, mut points) = (vec![Cli::command()], 0);
    while let Some(command) = commands.pop() {
        for arg in command.get_arguments().filter(|arg| is_point(arg)) {
            assert!(arg.is_allow_hyphen_values_set(), "{} {}", command.get_name(), arg.get_id());
            let alone = Arg::new("point").value_parser(arg.get_value_parser().clone());
            let parsed =
                Command::new("etcd").arg(alone).try_get_matches_from(["etcd", "yesterday"]);
            assert!(parsed.is_ok(), "{} {} lacks WhenParser", command.get_name(), arg.get_id());
            points += 1;
        }
        commands.extend(command.get_subcommands().cloned());
    }
    assert!(points >= 16, "{points}");
}

//! Points in time as people type them, in the time zone of the command and not that of the machine.

use chrono::{DateTime, FixedOffset, SecondsFormat, TimeDelta, Utc};
use tempfile::TempDir;

use crate::support::{Server, etcd};

/// Time zones in the notation of POSIX, which needs no database.
const NEPAL: &str = "NPT-5:45";
const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

/// Runs a command in a time zone. Returns its exit status, its output and its standard error.
fn run(zone: &str, args: &[&str]) -> (i32, String, String) {
    let output = etcd(args).env("TZ", zone).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

fn in_nepal(time: DateTime<Utc>) -> DateTime<FixedOffset> {
    time.with_timezone(&FixedOffset::east_opt(345 * 60).unwrap())
}

#[test]
fn local_time_is_that_of_the_command_and_is_printed() {
    let dir = TempDir::new().unwrap();
    let mut command = etcd(&["-c", "0", "-s", "0", "-d"]);
    let server = Server::start_command(command.arg(dir.path()).env("TZ", "HST10"));
    let logged: DateTime<Utc> =
        server.anonymous_client().set("/port", "80").header("x-etcd-time").parse().unwrap();
    server.anonymous_client().set("/port", "443");
    let local = in_nepal(logged);
    let (day, time) = (local.format("%F").to_string(), local.format("%T%.f").to_string());
    let typed = format!("{day} {time}");
    let [local, utc] =
        [local, logged.into()].map(|time| time.to_rfc3339_opts(SecondsFormat::AutoSi, true));
    let expected = (0, "80\n".to_owned(), format!("etcd: \"{typed}\" is {local} ({utc})\n"));
    let get =
        |at: &[&str]| run(NEPAL, &[&["get", "-u", &server.url, "--at"], at, &["/port"]].concat());
    assert_eq!(get(&[&typed]), expected);
    assert_eq!(get(&[&day, &time]), expected, "without quotes");
    let mut configured = etcd(&["get", "/port", "--at", &typed]);
    let configured = configured.env("TZ", NEPAL).env("ETCD_CLI_URL", &server.url).output().unwrap();
    assert_eq!(String::from_utf8(configured.stderr).unwrap(), expected.2, "with variables");
    // These mean the same everywhere, so nothing is printed.
    assert_eq!(get(&[&local]), (0, "80\n".to_owned(), String::new()));
    assert_eq!(get(&["now"]), (0, "443\n".to_owned(), String::new()));
}

#[test]
fn yesterday_is_the_start_of_the_previous_local_day() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.anonymous_client().set("/port", "80");
    let yesterday = || (in_nepal(Utc::now()) - TimeDelta::days(1)).format("%FT00:00:00+05:45");
    let before = yesterday();
    let (status, output, note) =
        run(NEPAL, &["diff", "/port", "--from", "yesterday", "-u", &server.url]);
    assert_eq!((status, &*output), (0, "+ /port = \"80\"\n"), "{note}");
    // The day may have changed meanwhile.
    let is_named = |day| note.starts_with(&format!("etcd: \"yesterday\" is {day} ("));
    assert!(is_named(before) || is_named(yesterday()), "{note}");
}

#[test]
fn every_command_takes_dates_and_durations() {
    let dir = TempDir::new().unwrap();
    let mut running = Vec::new();
    for line in [
        "get /a --at WHEN -d DIR",
        "list --at WHEN -d DIR",
        "history --from WHEN --to WHEN -d DIR",
        "diff --from WHEN --to WHEN -d DIR",
        "top --from WHEN --to WHEN -d DIR",
        "undo /a --at WHEN -d DIR",
        "watch --from WHEN -d DIR",
        "restore DIR --at WHEN -d DIR",
        "log show --from WHEN --to WHEN -d DIR",
        "log history /a --since WHEN --until WHEN -d DIR",
        "log diff WHEN WHEN -d DIR",
        "log export --from WHEN --to WHEN -d DIR",
        "log replay --at WHEN -d DIR",
        "log import DIR --at WHEN -d DIR",
        "log fork DIR --at WHEN -d DIR",
    ] {
        for (when, is_printed) in [("2026-07-01 02:00", true), ("-1w", false), ("-1h30m", false)] {
            // Nothing is there: each command fails after it has accepted its arguments. An import creates
            // the directory for a moment, so none is shared.
            let missing = dir.path().join(format!("missing-{}", running.len()));
            let word = |word| match word {
                "WHEN" => when,
                "DIR" => missing.to_str().unwrap(),
                word => word,
            };
            let args: Vec<_> = line.split(' ').map(word).collect();
            let notes = if is_printed { line.matches("WHEN").count() } else { 0 };
            running.push((line, notes, etcd(&args).env("TZ", BERLIN).spawn().unwrap()));
        }
    }
    for (line, notes, command) in running {
        let error = String::from_utf8(command.wait_with_output().unwrap().stderr).unwrap();
        assert!(error.contains("missing") && !error.contains("--help"), "{line}: {error}");
        let printed = error.matches("is 2026-07-01T02:00:00+02:00 (2026-07-01T00:00:00Z)\n");
        assert_eq!(printed.count(), notes, "{line}: {error}");
    }
}

/// The error names both instants, and each of them is accepted.
#[test]
fn local_time_at_a_change_of_the_clocks_is_refused() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let diff = |from: &str| run(BERLIN, &["diff", "--from", from, "-u", &server.url]);
    for (day, why) in [("2020-03-29", "does not exist"), ("2020-10-25", "occurs twice")] {
        let (status, _, error) = diff(&format!("{day} 02:30"));
        assert!(status == 2 && error.contains(why), "{error}");
        for offset in ["+01:00", "+02:00"] {
            let advised = format!("{day}T02:30:00{offset}");
            assert!(error.contains(&advised), "{error}");
            assert_eq!(diff(&advised).0, 0, "{advised}");
        }
    }
}

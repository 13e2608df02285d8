//! Points in time as people type them, in the time zone of the browser.

use chrono::{DateTime, FixedOffset, TimeDelta, Utc};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::page::browser::{Browser, Window};
use crate::page::{WIDE, assert_accessible};
use crate::support::Server;

/// Returns what the page sends for a text, or its error.
fn parse(window: &Window<'_>, text: &str) -> String {
    let script = format!(
        "return import('/page/when.js').then(({{ parse }}) => parse({}).at).catch((error) => error.message)",
        Value::from(text)
    );
    window.run(&script).as_str().unwrap().to_owned()
}

#[test]
#[ignore = "page: needs Chromium"]
fn typed_time_is_shown_and_selects_the_state() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let first = server.anonymous_client().set("/port", "80");
    let logged: DateTime<Utc> = first.header("x-etcd-time").parse().unwrap();
    server.anonymous_client().set("/port", "443");
    let window = browser.open(&format!("{}/?key=/port", server.url), WIDE);
    window.set_time_zone("Asia/Kathmandu");
    let nepal = FixedOffset::east_opt(345 * 60).unwrap();
    window.click("Go to…");
    window.write("#moment", "soon");
    window.until("document.querySelector('#moment-meaning').textContent.includes('Expected')");
    window.until("!document.querySelector('dialog form').checkValidity()");
    window.run("document.querySelector('#moment').value = ''");
    window.write("#moment", &logged.with_timezone(&nepal).format("%F %T%.9f").to_string());
    window.write("#other-moment", "-1w");
    let instant = logged.format("%FT%T%.9fZ");
    let shows = |id| format!("document.querySelector('#{id}').textContent.includes('{instant}')");
    window.until(&shows("moment-meaning"));
    assert_accessible(&window, "go to");
    window.click("dialog .main");
    window.until("document.querySelector('#detail pre').textContent === '80'");
    window.until(&shows("message"));
    let address = format!("?key=%2Fport&at={}&from=0", first.number("x-etcd-index"));
    assert_eq!(window.run("return location.search"), json!(address));
    // The address takes them too.
    window.go(&format!("{}/?key=/port&at=yesterday", server.url));
    window.until("location.search === '?key=%2Fport&at=0'");
    let yesterday = || {
        let day = Utc::now().with_timezone(&nepal) - TimeDelta::days(2);
        day.format("%FT18:15:00Z").to_string()
    };
    // The day may change meanwhile.
    let (before, parsed, after) = (yesterday(), parse(&window, "yesterday"), yesterday());
    assert!(parsed == before || parsed == after, "{parsed}");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn page_takes_the_forms_of_the_command_line() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let window = browser.open(&server.url, WIDE);
    window.set_time_zone("Europe/Berlin");
    for (text, at) in [
        (" 41 ", "41"),
        ("rev:376", "rev:376"),
        ("now", "-0s"),
        ("-1h30m", "-1h30m"),
        ("2026-12-26", "2026-12-25T23:00:00Z"),
        ("2026-7-1", "2026-06-30T22:00:00Z"),
        ("2026-12-26 02:00", "2026-12-26T01:00:00Z"),
        ("2026-12-26T2:00:30.5", "2026-12-26T01:00:30.5Z"),
        ("2026-12-26 02:00 UTC", "2026-12-26T02:00:00Z"),
        ("2026-12-26 02:00:00 -0530", "2026-12-26T07:30:00Z"),
        ("2020-10-25T02:30:00+01:00", "2020-10-25T01:30:00Z"),
        ("2020-03-29 03:00", "2020-03-29T01:00:00Z"),
        ("2020-10-25 03:00", "2020-10-25T02:00:00Z"),
    ] {
        assert_eq!(parse(&window, text), at, "{text}");
    }
    for (text, error) in [
        ("2020-03-29 02:00", "does not exist"),
        ("2020-10-25 02:00", "occurs twice"),
        (
            "2020-10-25 02:00",
            "02:00:00+02:00 for the earlier instant, or 2020-10-25T02:00:00+01:00",
        ),
        ("1969-12-30", "between the years"),
        ("2026-02-30", "Expected"),
        ("2026-12-26 24:00", "Expected"),
        ("-1h30", "Expected"),
    ] {
        assert!(parse(&window, text).contains(error), "{text}");
    }
    assert!(parse(&window, "02:00 UTC").ends_with("T02:00:00Z"));
    // There, the clocks change at midnight.
    window.set_time_zone("America/Havana");
    assert_eq!(parse(&window, "2020-03-08"), "2020-03-08T05:00:00Z");
    assert_eq!(parse(&window, "2020-11-01"), "2020-11-01T04:00:00Z");
}

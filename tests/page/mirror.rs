//! The page of a mirror: its state, its gaps, and the command that writes an undo to etcd.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::clients::mirror::Pair;
use crate::clients::mirror::checks::{compact, fill, put};
use crate::page::browser::{Browser, Window};
use crate::page::users::log_in;
use crate::page::{WIDE, assert_accessible, assert_usable, shows};
use crate::support::users::{ROOT, enable_auth};
use crate::support::{eventually, program};

/// Returns the texts of the visible elements that match a selector.
fn texts(window: &Window<'_>, selector: &str) -> Value {
    window.run(&format!(
        "return [...document.querySelectorAll('{selector}')] \
         .filter((it) => it.checkVisibility()).map((it) => it.textContent)"
    ))
}

/// The errors of the page, but for reads in a gap, and those while the mirror restarts or lists.
fn errors(window: &Window<'_>) -> Vec<String> {
    let expected = ["410 (Gone)", "503 (Service Unavailable)", "net::ERR_"];
    let is_unexpected = |error: &String| !expected.iter().any(|text| error.contains(text));
    window.errors().into_iter().filter(is_unexpected).collect()
}

/// Runs the command of the dialog in a shell, with the password of `root` as its input, and returns it.
fn run_command(window: &Window<'_>) -> String {
    window.until("document.querySelector('#command pre')");
    let command = texts(window, "#command pre")[0].as_str().unwrap().to_owned();
    let script = format!("etcd() {{ echo \"{ROOT}\" | \"$0\" \"$@\"; }}; {command}");
    let args = ["-c", script.as_str(), env!("CARGO_BIN_EXE_etcd")];
    let output = program(Path::new("sh"), &args).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    command
}

#[test]
#[ignore = "page: needs Chromium and etcd 3.4"]
fn mirror_shows_its_state_and_edits_nothing() {
    let browser = Browser::take();
    let mut pair = Pair::start();
    pair.etcd().succeed("lease/grant", &json!({"ID": 7, "TTL": 7200}));
    let (key, value) = (STANDARD.encode("/app/port"), STANDARD.encode("80"));
    pair.etcd().succeed("kv/put", &json!({"key": key, "value": value, "lease": 7}));
    pair.catch_up();
    assert_eq!(pair.server().post("/v1/mirror/verify", &[]).status, 200);
    let window = browser.open(&pair.server().url, WIDE);
    shows(&window, "#source", &format!("Read-only mirror of {} · following", pair.source.url));
    shows(&window, "#progress", "Revision2 of 2");
    shows(&window, "#progress", "equal at rev:2");
    shows(&window, "#gaps", "First copy");
    assert_eq!(texts(&window, "#new, #first, #detail .actions, #conditions p"), json!([]));
    assert_usable(&window, "mirror");

    window.click("#view-leases");
    shows(&window, "#leases", "unknown/app/port");
    pair.source.kill();
    shows(&window, "#conditions", "the mirror does not follow");
    window.click("#leases td div button");
    shows(&window, "#then", "80");
    shows(&window, "#revisions", "Version1");
    assert_eq!(texts(&window, "textarea, #delete"), json!([]));
    assert_usable(&window, "interrupted mirror");

    // With an empty directory, etcd has the same ids and an earlier revision.
    pair.source.dir = pair.dir.path().join("empty");
    pair.source.start();
    shows(&window, "#conditions", "its source has another history");
    assert_eq!(errors(&window), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium and etcd 3.4"]
fn open_page_shows_a_gap_and_steps_over_it() {
    let browser = Browser::take();
    let mut pair = Pair::start();
    pair.etcd().put("/app/port", "80");
    pair.etcd().put("/app/gone", "last");
    pair.catch_up();
    let window = browser.open(&format!("{}/?key=/app/port", pair.server().url), WIDE);
    shows(&window, "#then", "80");
    pair.leave_gap(|etcd| {
        etcd.put("/app/port", "unseen");
        etcd.succeed("kv/deleterange", &json!({"key": STANDARD.encode("/app/gone")}));
        etcd.put("/app/port", "443");
    });
    shows(&window, "#then", "443");
    for history in ["#changes", "#events"] {
        shows(&window, history, "Gap: etcd had compacted the changes");
        shows(&window, history, "found by listing");
    }
    shows(&window, "#time svg", "Gap: etcd had compacted the changes");
    assert_usable(&window, "gap");

    // The command that has found the value is inside the gap, so its link leads to the end.
    let url = &pair.server().url;
    window.go(&format!("{url}/?key=/app/port"));
    window.click("#changes button");
    shows(&window, "#detail .then", "State after");
    shows(&window, "#then", "443");
    let end = window.run("return Number(new URLSearchParams(location.search).get('at'))");
    window.click("[aria-label=\"Previous change\"]");
    shows(&window, "#then", "80");
    window.click("[aria-label=\"Next change\"]");
    shows(&window, "#then", "443");

    window.go(&format!("{url}/?key=/app/port&at={}", end.as_u64().unwrap() - 1));
    shows(&window, "#detail", "is in a gap of the mirror");
    window.go(&format!("{url}/?key=/app"));
    shows(&window, "#children", "found by listing");
    window.go(&format!("{url}/?key=/app/gone"));
    window.click("Show the last value");
    shows(&window, "#then", "last");
    assert_eq!(errors(&window), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium and etcd 3.4"]
fn previews_end_with_a_command_that_reverts_any_key_in_etcd() {
    let browser = Browser::take();
    let pair = Pair::start();
    let (etcd, url) = (pair.etcd(), &pair.server().url);
    let odd = STANDARD.encode(b"-it's $(exit) `a` \\*\"\r\x1b\xe2\x80\xae\xff\n");
    let put_odd = |value: &str| {
        etcd.succeed("kv/put", &json!({"key": odd, "value": STANDARD.encode(value)}));
    };
    let value =
        |key: &str| etcd.succeed("kv/range", &json!({"key": key}))["kvs"][0]["value"].clone();
    put_odd("old");
    pair.catch_up();
    let at = pair.server().get("/v1/keys/").header("x-etcd-index").to_owned();
    put_odd("new");
    etcd.put("/kept", "1");
    pair.catch_up();

    let window = browser.open(&format!("{url}/?at={at}"), WIDE);
    window.click("#children button");
    shows(&window, "#then", "old");
    window.click("#restore");
    shows(&window, "dialog", "will change");
    assert_eq!(texts(&window, "dialog button"), json!(["Copy", "Close"]));
    assert_accessible(&window, "revert on a mirror");
    let command = run_command(&window);
    let begin = format!("etcd undo --exact --at {at} --plan ");
    let rest = format!(" --write-to {} -u {url} -- '", pair.source.url);
    assert!(command.starts_with(&begin) && command.contains(&rest), "{command}");
    assert!(!command.contains(['\r', '\x1b', '\u{202e}']), "{command:?}");
    assert_eq!(value(&odd), STANDARD.encode("old"));

    // The last hour begins before the first copy.
    pair.catch_up();
    window.go(url);
    shows(&window, "#children", "/kept");
    window.click("#revert");
    window.write("[name=from]", "-1h");
    window.click("Preview");
    shows(&window, "#found", "2 keys to undo");
    shows(&window, "#command", "etcd undo --all --from");
    window.click("#found [value='/kept']");
    shows(&window, "#command", "--skip /kept --plan");
    assert_eq!(texts(&window, "dialog button"), json!(["Preview", "Copy", "Close"]));
    assert_accessible(&window, "selection on a mirror");
    run_command(&window);
    assert_eq!(value(&odd), Value::Null);
    assert_eq!(value(&STANDARD.encode("/kept")), STANDARD.encode("1"));
    assert_eq!(errors(&window), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium and etcd 3.4"]
fn command_names_the_user_of_the_mirror() {
    let browser = Browser::take();
    let pair = Pair::start();
    pair.etcd().put("/a", "1");
    pair.catch_up();
    enable_auth(pair.server());
    let window = browser.open(&pair.server().url, WIDE);
    log_in(&window, "root", ROOT);
    shows(&window, "#children", "/a");
    window.click("#revert");
    window.write("[name=from]", "-1h");
    window.click("Preview");
    let command = run_command(&window);
    assert!(command.contains(" --user root "), "{command}");
    let left = pair.etcd().succeed("kv/range", &json!({"key": STANDARD.encode("/a")}));
    assert_eq!(left["kvs"], Value::Null);
}

#[test]
#[ignore = "page: needs Chromium and etcd 3.4"]
fn neighbouring_gaps_are_one_line() {
    let browser = Browser::take();
    let pair = Pair::start();
    let window = browser.open(&pair.server().url, WIDE);
    shows(&window, "#events", "No changes.");
    let gap = |cause: &str, since: u32| json!({"action": "GAP", "cause": cause, "since": since});
    let set = json!({"action": "SET"});
    let lines =
        json!([gap("late", 5), gap("late", 4), gap("backlog", 3), set, set, gap("late", 1)]);
    let joined =
        window.run(&format!("return import('/page/mirror.js').then((it) => it.joinGaps({lines}))"));
    let mut both = gap("late", 4);
    both["count"] = json!(2);
    assert_eq!(joined, json!([both, gap("backlog", 3), set, set, gap("late", 1)]));
}

#[test]
#[ignore = "page: needs Chromium and etcd 3.4"]
fn step_into_a_listing_that_has_not_ended_leads_to_the_present() {
    let browser = Browser::take();
    let mut pair = Pair::start();
    pair.etcd().put("/a", "before");
    pair.catch_up();
    let at = pair.server().get("/v1/keys/a").header("x-etcd-index").to_owned();
    pair.kill_mirror();
    // The listing records the first pages, and stops at the reserved key.
    fill(&pair.etcd(), "/A", 200, 16 << 10);
    compact(&pair.etcd(), put(&pair.etcd(), "/_etcd/unsupported", "x"));
    pair.start_mirror(&[]);
    eventually("a key is listed", || pair.server().get("/v1/history/A/000").body.contains("SET"));
    let window = browser.open(&format!("{}/?at={at}", pair.server().url), WIDE);
    shows(&window, "#source", "Read-only mirror");
    shows(&window, "#children", "before");
    window.click("[aria-label=\"Next change\"]");
    window.until("location.search === ''");
}

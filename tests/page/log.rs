//! The view of the log: its rows, filters and links, the projections of a replay, and the undo of a cluster.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;

use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::key::{DOWN, END, ENTER, HOME, LEFT, PAGE_DOWN, TAB, UP};
use crate::page::browser::{Browser, Window};
use crate::page::replay::LOCK;
use crate::page::users::{errors, log_in};
use crate::page::{PHONE, WIDE, assert_accessible, assert_usable, has_focus, server, shows, value};
use crate::support::replay::Replay;
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Server, eventually};

/// Waits until exactly the rows of these points are listed, from top to bottom.
fn lists(window: &Window<'_>, points: &str) {
    let listed = "[...document.querySelectorAll('#commands .rows > *')].map((row) => row.id)";
    window.until(&format!("{listed}.join(' ').replaceAll('point-', '') === '{points}'"));
}

/// Waits until a point is selected, visible in the list, and in the URL.
fn is_at(window: &Window<'_>, point: &str) {
    window.until(&format!(
        "(() => {{ const row = document.getElementById('point-{point}'); \
         const {{ x, y, width, height }} = row.getBoundingClientRect(); \
         return row.ariaSelected === 'true' \
         && row.contains(document.elementFromPoint(x + width / 2, y + height / 2)) \
         && new URLSearchParams(location.search).get('point') === '{point}' \
         && !document.querySelector('#detail[aria-busy=true], #detail [aria-busy=true]') }})()"
    ));
}

/// `UPDATE_GOLDENFILES=1` takes the screenshot of the README again.
#[test]
#[ignore = "page: needs Chromium"]
fn arrow_keys_step_through_a_recording_and_its_projections() {
    let browser = Browser::take();
    let replay = Replay::serve(Path::new(LOCK), &[]);
    let window = browser.open(&replay.url, (1280, 700));
    lists(&window, "1 2 3 4 5 6 6.6");
    shows(&window, "#key-tree", "/lockexpired− bob");
    shows(&window, "#expiry-index", "Nothing expires.");

    window.press(&[UP]);
    is_at(&window, "6");
    shows(&window, "#key-tree", "/lockset+ bob");
    shows(&window, "#watch-ring .changed", "#6set/lockbob");
    shows(&window, "#expiry-index .changed", "/lockin 1 s");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        window.run("document.activeElement.blur()");
        std::fs::write("tests/page/log.png", window.picture()).unwrap();
    }
    assert_usable(&window, "the log of a replay");

    // A refused command only lets time pass.
    window.press(&[UP, LEFT]);
    is_at(&window, "4");
    shows(&window, "#point-4", "127.0.0.1refused key already exists: /lock");
    shows(&window, "#key-tree", "A refused command changes nothing.");
    shows(&window, "#watch-ring li:last-child:not(.changed)", "#3set/lockalice");
    shows(&window, "#expiry-index", "/lockin 59 s");

    for (key, point) in [(HOME, "1"), (DOWN, "2"), (PAGE_DOWN, "6.6"), ("[", "6"), (END, "6.6")] {
        window.press(&[key]);
        is_at(&window, point);
    }
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn each_point_has_a_link_and_leads_to_its_keys() {
    let browser = Browser::take();
    let replay = Replay::serve(Path::new(LOCK), &[]);
    let window = browser.open(&format!("{}/?view=log&point=6.6", replay.url), PHONE);
    is_at(&window, "6.6");
    shows(&window, "#point", "Expiry after #6");

    window.click("#previous");
    window.click("#point-3");
    is_at(&window, "3");
    shows(&window, "#key-tree", "+ alice");
    assert_accessible(&window, "the log on a phone");
    window.click("#key-tree button");
    shows(&window, "#detail", "State after #3");
    shows(&window, "#then", "alice");
    window.ask("back", &json!({}));
    is_at(&window, "3");

    window.go(&format!("{}/?view=log&point=5.99", replay.url));
    shows(&window, "#message", "The log has no #5.99.");
    is_at(&window, "6");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn recording_says_where_it_begins_and_a_failed_search_can_be_repeated() {
    let browser = Browser::take();
    let replay = Replay::serve(Path::new("examples/logs/incident.jsonl"), &[]);
    let window = browser.open(&replay.url, WIDE);
    shows(&window, "#log-status", "The recording begins at #4.");
    shows(&window, "#key-tree", "− 80+ oops");

    window.run("window.real = fetch; window.fetch = () => Promise.reject(new Error('Offline.'))");
    window.click("#result-done");
    shows(&window, "#log-status", "Offline.");
    window.run("window.fetch = real");
    window.click("Try again");
    lists(&window, "4");
}

/// The keys of a mirror cannot be read while it copies, but its commands can.
#[test]
#[ignore = "page: needs Chromium"]
fn go_to_reaches_a_command_without_reading_its_keys() {
    let browser = Browser::take();
    let replay = Replay::serve(Path::new("tests/recorded/mirror.jsonl"), &["--without-end"]);
    let window = browser.open(&replay.url, WIDE);
    window.click("#go-to");
    window.write("#moment", "5");
    window.click("dialog .main");
    is_at(&window, "5");
}

#[test]
#[ignore = "page: needs Chromium"]
fn selected_command_stays_when_its_filter_is_removed() {
    let browser = Browser::take();
    let replay = Replay::serve(Path::new(LOCK), &[]);
    let window = browser.open(&replay.url, WIDE);
    window.write("#log-prefix", "/lo");
    lists(&window, "3 4 5 6 6.6");
    window.click("#result-expired");
    lists(&window, "6.6");
    window.click("#result-refused");
    lists(&window, "4");
    window.click("#point-4");
    window.until("location.search === '?view=log&prefix=%2Flo&result=refused&point=4'");

    window.click("#result-all");
    lists(&window, "3 4 5 6 6.6");
    is_at(&window, "4");
    window.write("#log-prefix", "g");
    shows(&window, "#log-status", "No command matches.");
    has_focus(&window, "#log-prefix", "");
    assert_usable(&window, "an empty list");
    assert_eq!(window.errors(), Vec::<String>::new());
}

/// Writes a log in which #2 sets `/needle`, and each other command one of a hundred keys.
fn write_haystack(path: &Path, commands: usize) {
    let mut file = BufWriter::new(File::create(path).unwrap());
    for first in (1..=commands).step_by(100) {
        let set = |index: usize| {
            let key = if index == 2 { "/needle".into() } else { format!("/hay/{}", index % 100) };
            format!(r#"{{"set":{{"key":"{key}","value":"{index}"}}}}"#)
        };
        let batch = (first..first + 100).map(set).collect::<Vec<_>>().join(",");
        let time = "2027-01-01T00:00:00Z";
        writeln!(file, r#"{{"index":{first},"time":"{time}","commands":[{batch}]}}"#).unwrap();
    }
    file.flush().unwrap();
}

#[test]
#[ignore = "page: needs Chromium"]
fn million_commands_are_scrolled_and_searched_with_few_rows() {
    let dir = TempDir::new().unwrap();
    let log = dir.path().join("log.jsonl");
    write_haystack(&log, 1_000_000);
    let replay = Replay::serve(&log, &["--without-end"]);
    let browser = Browser::take();
    let window = browser.open(&replay.url, WIDE);
    shows(&window, "#point", "Command #1000000");

    window.press(&["g"]);
    window.write("#moment", "500000");
    window.press(&[ENTER]);
    is_at(&window, "500000");
    shows(&window, "#key-tree", "− 499900+ 500000");

    // That is more than the page keeps, so it loads the rows again on the way back.
    let scroll = |to: &str, arrived: &str| {
        window.until(&format!(
            "(() => {{ const list = document.querySelector('#commands'); list.scrollTop = {to}; \
             const indexes = [...list.querySelectorAll('.rows > [aria-selected=false]')] \
             .map((row) => Number(row.id.slice('point-'.length))); return {arrived} }})()"
        ));
    };
    scroll("list.scrollHeight", "indexes[0] > 506000");
    scroll("0", "indexes[0] < 500000 && indexes.every((it, n) => it === indexes[0] + n)");
    let rendered = window.run("return document.querySelectorAll('.command').length");
    assert!(rendered.as_u64().unwrap() < 60, "{rendered} rows");

    window.write("#log-prefix", "/needle");
    is_at(&window, "2");
    lists(&window, "2");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn command_of_a_cluster_is_undone_from_its_row() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    server.delete("/v1/keys/app?recursive=true");
    assert_eq!(server.delete("/v1/keys/missing").status, 404);
    let window = browser.open(&format!("{}/?view=log", server.url), WIDE);
    lists(&window, "9 8 7 6 5 4 3 2 1");
    shows(&window, "#point-9", "refused");
    let undoable = "return [...document.querySelectorAll('#commands button')] \
                    .map((it) => it.ariaLabel.slice('Undo '.length)).join(' ')";
    assert_eq!(window.run(undoable), json!("#8 #7 #6 #5 #4 #3"));

    window.press(&[DOWN, DOWN]);
    is_at(&window, "8");
    assert_usable(&window, "the log of a cluster");
    window.press(&[TAB, ENTER]);
    shows(&window, "dialog", "/app/port will come back");
    window.click("dialog .main");
    lists(&window, "10 9 8 7 6 5 4 3 2 1");
    has_focus(&window, "#point-8 button", "Undo");
    assert_eq!(value(&server, "app/port"), "443");

    server.put("/v1/keys/later", &[("value", "1")]);
    window.click("#newest.main");
    is_at(&window, "11");
    window.resize(PHONE);
    window.click("#point-11 button");
    shows(&window, "dialog", "/later will be deleted");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn undo_of_an_expiry_leaves_the_command_before_it_alone() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.put("/v1/keys/other", &[("value", "1")]);
    server.put("/v1/keys/brief", &[("value", "back"), ("ttl", "1")]);
    server.delete("/v1/keys/other");
    eventually("the key expires", || server.get("/v1/keys/brief").status == 404);

    let window = browser.open(&format!("{}/?view=log", server.url), WIDE);
    window.click("#commands .expired button");
    shows(&window, "dialog h2", "Undo the expiry after #");
    shows(&window, "dialog", "/brief");
    let is_named = "return document.querySelector('dialog').textContent.includes('/other')";
    assert_eq!(window.run(is_named), json!(false));
    shows(&window, "dialog", "then expires again");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn undo_of_an_expiry_does_not_undo_a_later_deletion() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.put("/v1/keys/brief", &[("value", "old"), ("ttl", "1")]);
    eventually("the key expires", || server.get("/v1/keys/brief").status == 404);
    server.put("/v1/keys/brief", &[("value", "new")]);
    server.delete("/v1/keys/brief");

    let window = browser.open(&format!("{}/?view=log", server.url), WIDE);
    window.click("#commands .expired button");
    shows(&window, "#message", "/brief was changed by");
    shows(&window, "#message", "“Find and undo…”");
    assert_eq!(window.run("return document.querySelector('dialog[open]')"), json!(null));
}

#[test]
#[ignore = "page: needs Chromium"]
fn only_root_sees_the_log_of_a_cluster_and_filters_it_by_user() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    enable_auth(&server);
    let set = server.client_as("alice", ALICE).set("/app/port", "80").number("x-etcd-index");
    server.client_as("root", ROOT).set("/app/port", "443");
    let page = format!("{}/?view=log", server.url);

    let limited = browser.open(&page, WIDE);
    log_in(&limited, "alice", ALICE);
    shows(&limited, "#detail", "alice may not see the log.");

    let window = browser.open(&page, WIDE);
    log_in(&window, "root", ROOT);
    shows(&window, "#commands", "443");
    window.write("#log-prefix", "/app");
    window.write("#log-by", "alice");
    lists(&window, &set.to_string());
    assert_eq!(errors(&window), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn log_shows_markup_as_text_and_no_secret() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let secret = r#"{"data":{"password":"aHVudGVyMg=="},"kind":"Secret"}"#;
    server.put("/v1/keys/secret", &[("value", secret)]);
    server.put("/v1/keys/%3Cimg%20src=x%3E%E2%80%AE", &[("value", "<img src=y>  z")]);
    assert!(server.stop("-TERM").0.success());

    let replay = Replay::serve(dir.path(), &[]);
    let window = browser.open(&format!("{}/?view=log&point=4", replay.url), WIDE);
    for part in ["#point-4", "#point", "#key-tree", "#watch-ring"] {
        shows(&window, part, "<img src=x>");
        shows(&window, part, "<img src=y>");
    }
    shows(&window, "#key-tree", "U+202E");
    window.until("document.querySelector('#point-4').innerText.includes('y>  z')");
    assert_eq!(window.run("return document.images.length"), json!(1), "only the icon is an image");

    window.press(&[UP]);
    shows(&window, "#key-tree", "(Kubernetes object)");
    let is_revealed = "return document.querySelector('#log').textContent.includes('aHVudGVy')";
    assert_eq!(window.run(is_revealed), json!(false));
    assert_eq!(window.errors(), Vec::<String>::new());
}

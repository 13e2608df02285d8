//! The page on a served replay: it only reads, and its present is the time of the log.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::{Browser, Window};
use crate::page::leases::{call, grant};
use crate::page::{DETAIL, WIDE, assert_usable, has_focus, has_loaded, shows};
use crate::support::Server;
use crate::support::replay::Replay;
use crate::support::users::enable_auth;

/// A lock is taken, refused, released, taken again, and expires.
pub(super) const LOCK: &str = "examples/logs/lock.jsonl";

const WITH_AUTHENTICATION: &str = "tests/recorded/format10.jsonl";

/// Puts the clock of the browser far ahead of any log.
const YEARS_LATER: &str = "{ const Real = Date; const later = Real.UTC(2200, 5, 1); \
    window.Date = class extends Real { static now() { return later } \
    constructor(...parts) { super(...(parts.length > 0 ? parts : [later])) } } }";

/// Checks that nothing is visible that writes, logs in, or reports on a running cluster.
fn assert_read_only(window: &Window<'_>) {
    let offered = "return [...document.querySelectorAll('button, textarea, #machines, #rate, #cluster')] \
        .filter((it) => it.checkVisibility()) \
        .filter((it) => !it.matches('button') || /undo|new key|delete$|create|log in/i.test(it.textContent)) \
        .map((it) => it.outerHTML)";
    assert_eq!(window.run(offered), json!([]));
}

#[test]
#[ignore = "page: needs Chromium"]
fn replay_opens_on_its_log_and_offers_no_write() {
    let browser = Browser::take();
    let replay = Replay::serve(Path::new(LOCK), &["--at", "4"]);
    let window = browser.open(&replay.url, WIDE);
    shows(&window, "#replay", "Read-only replay up to #4.");
    window.until("document.querySelector('#replay time').dateTime.includes('08:45:24.209')");
    shows(&window, "#point", "Command #4");
    assert_read_only(&window);

    // The view of the keys has a link of its own.
    window.click("#view-keys");
    shows(&window, "#children", "alice");
    window.go(window.run("return location.href").as_str().unwrap());
    shows(&window, "#children", "alice");
    shows(&window, "#events", "/lock");
    assert_read_only(&window);
    assert_usable(&window, "the keys of a replay");

    for page in ["?key=/lock", "?key=/lock&at=3", "?key=/missing", "?key=/_etcd"] {
        window.go(&format!("{}/{page}", replay.url));
        has_loaded(&window);
        assert_read_only(&window);
    }
    window.press(&["r", "n", "5"]);
    has_focus(&window, "h1", "Log");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn times_refer_to_the_replay_and_not_to_the_browser() {
    let browser = Browser::take();
    let replay = Replay::serve(Path::new(LOCK), &["--at", "4"]);
    let window = browser.open("about:blank", WIDE);
    window.set_time_zone("UTC");
    window.run_first(YEARS_LATER);
    window.go(&format!("{}/?key=/lock", replay.url));
    shows(&window, "#deadline", "Expires in 59 s, at 8:46:23");
    shows(&window, "#changes", "alice");

    window.press(&["g"]);
    window.write("#moment", "-1s");
    shows(&window, "#moment-meaning", "January 1, 2027");
    window.click("dialog .main");
    shows(&window, "#detail", "State after #3");
    shows(&window, "#deadline", "Expires in 1 min");

    window.click("#view-top");
    shows(&window, "#writes-keys", "/lock");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn replay_with_users_and_leases_opens_with_its_printed_address() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    grant(&server, 10);
    call(&server, "kv/put", &json!({"key": STANDARD.encode("/worker"), "lease": 10}));
    enable_auth(&server);
    assert!(server.stop("-TERM").0.success());

    let replay = Replay::serve(dir.path(), &[]);
    let window = browser.open("about:blank", WIDE);
    window.run_first(YEARS_LATER);
    window.go(&replay.for_browser);
    window.click("#expiry-index button");
    assert_eq!(window.run("return location.hash"), "", "a copied link has no token");
    shows(&window, "#attached", "/worker");
    window.until("document.querySelector('#lease').textContent.match(/Left(2 h|1 h 59 min)/)");

    window.click("#view-users");
    shows(&window, "#users", "alice");
    window.until(&format!("{DETAIL}.includes('These permissions do not apply to a replay.')"));
    assert_read_only(&window);
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn protected_replay_asks_for_its_token_if_the_address_lacks_it() {
    let browser = Browser::take();
    let replay = Replay::serve(Path::new(WITH_AUTHENTICATION), &["--without-end"]);
    let window = browser.open(&replay.url, WIDE);
    shows(&window, "dialog", "This replay needs the token");
    window.write("dialog input", replay.token.as_ref().unwrap());
    window.click("dialog .main");
    shows(&window, "#replay", "Read-only replay");

    // The printed address also works in a tab that has the page already.
    window.run("sessionStorage.clear()");
    window.go(&replay.url);
    shows(&window, "dialog", "This replay needs the token");
    window.go(&replay.for_browser);
    shows(&window, "#replay", "Read-only replay");
}

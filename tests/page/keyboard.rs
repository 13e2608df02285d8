//! The page without a mouse: few stops for Tab, arrow keys in lists, and shortcuts.

use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::key::{DOWN, END, ENTER, ESCAPE, HOME, LEFT, PAGE_DOWN, RIGHT, TAB, UP};
use crate::page::browser::{Browser, Window};
use crate::page::{WIDE, assert_usable, has_focus, has_loaded, server, set_many, shows, value};
use crate::support::Server;

/// The most stops for Tab that a view may have, however long its lists are.
const MAX_STOPS: usize = 24;

/// Presses Tab until the focus is on an element that matches a selector.
fn tab_to(window: &Window<'_>, selector: &str) {
    let has_arrived = format!("return document.activeElement.matches({})", json!(selector));
    for _ in 0..MAX_STOPS {
        window.press(&[TAB]);
        if window.run(&has_arrived) == json!(true) {
            return;
        }
    }
    panic!("{MAX_STOPS} Tabs do not reach {selector}");
}

/// Checks that the next Tab leaves a list.
fn assert_one_stop(window: &Window<'_>, list: &str) {
    window.press(&[TAB]);
    let is_inside = format!("return document.activeElement.closest('{list}') !== null");
    assert_eq!(window.run(&is_inside), json!(false), "{list} has another stop");
}

#[test]
#[ignore = "page: needs Chromium"]
fn keys_activity_and_timeline_are_one_stop_each() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    set_many(&server, 70);
    let window = browser.open(&format!("{}/?key=/many", server.url), WIDE);
    has_loaded(&window);

    tab_to(&window, "#children button");
    for (key, name) in [(DOWN, "001"), (PAGE_DOWN, "011"), (END, "069"), (UP, "068"), (HOME, "000")]
    {
        window.press(&[key]);
        has_focus(&window, "#children button", name);
    }
    window.press(&[RIGHT]);
    has_focus(&window, "#children td", "x");
    assert_one_stop(&window, "#children");

    tab_to(&window, "#events button");
    for (key, name) in [(DOWN, "/many/068"), (END, "/many/010"), (HOME, "/many/069")] {
        window.press(&[key]);
        has_focus(&window, "#events button", name);
    }
    assert_one_stop(&window, "#events");

    has_focus(&window, "#time button", "◀");
    window.press(&[END, LEFT]);
    has_focus(&window, "#time button", "Go to…");
    assert_one_stop(&window, "#time .bar");
    window.press(&[LEFT]);
    shows(&window, "#detail", "State after #71");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn histories_comparisons_and_rankings_are_one_stop_each() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    set_many(&server, 30);
    let window = browser.open(&format!("{}/?key=/app/port", server.url), WIDE);
    has_loaded(&window);

    // Moving over a version does not select it; Space does.
    tab_to(&window, "#changes input");
    window.press(&[RIGHT, DOWN]);
    has_focus(&window, "[aria-label='With #3']:not(:checked)", "");
    window.press(&[" "]);
    shows(&window, "#difference", "Compare #3 with #3");
    window.until("!document.querySelector('[aria-label=\"With #4\"]').checked");
    assert_one_stop(&window, "#changes");

    for (page, list) in [("?key=/many&from=7", "#changed table"), ("?view=top", "#writes-keys")] {
        window.go(&format!("{}/{page}", server.url));
        has_loaded(&window);
        tab_to(&window, &format!("{list} button"));
        window.press(&[END]);
        has_focus(&window, &format!("{list} tr:last-child button"), "/");
        window.press(&[HOME]);
        assert_one_stop(&window, list);
    }
}

#[test]
#[ignore = "page: needs Chromium"]
fn deletion_is_found_and_reverted_with_few_keys() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    set_many(&server, 40);
    server.delete("/v1/keys/many?recursive=true");
    let window = browser.open(&server.url, WIDE);
    has_loaded(&window);

    window.press(&[TAB, TAB, ENTER]);
    has_focus(&window, "dialog [name=keys]", "");
    tab_to(&window, "[name=from]");
    window.press(&["-1h"]);
    tab_to(&window, "[name=deleted]");
    window.press(&[" ", TAB, ENTER]);
    shows(&window, "#found", "40 keys to undo");

    tab_to(&window, "#found li input");
    window.press(&[DOWN, " "]);
    shows(&window, "#found", "39 keys to undo");
    has_focus(&window, "[value='/many/001']", "");
    assert_one_stop(&window, "#found");
    window.press(&[TAB, ENTER]);
    shows(&window, "#message", "Undid 39 keys");
    assert_eq!(value(&server, "many/000"), "x");
    assert_eq!(value(&server, "many/001"), "");

    window.press(&["u", ENTER]);
    shows(&window, "#message", "Undone.");
}

#[test]
#[ignore = "page: needs Chromium"]
fn shortcuts_lead_to_each_part_and_are_listed() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&format!("{}/?key=/app/port", server.url), WIDE);
    has_loaded(&window);

    for (keys, selector, text) in [
        (&["t"][..], "#tree", ""),
        (&["v"], "h1", "/app/port"),
        (&["e"], "#value", ""),
        (&[ESCAPE], "h1", "/app/port"),
        (&["l"], "#time input", ""),
        (&["r"], "dialog [name=keys]", ""),
        (&[ESCAPE], "#time input", ""),
        (&["2"], "h1", "Top"),
        (&["3"], "h1", "Leases"),
        (&["4"], "h1", "Users"),
        (&["1"], "h1", "/app/port"),
        (&["2"], "h1", "Top"),
        (&["a"], "#events button", "/app/config"),
        (&["/", ESCAPE], "#events button", "/app/config"),
        (&["/", DOWN], "#tree", ""),
    ] {
        window.press(keys);
        has_focus(&window, selector, text);
        window.until("!document.querySelector('dialog:not([open])')");
    }

    window.press(&["?"]);
    for line in ["rFind and undo", "aGo to the activity", "Home EndFirst or last row"] {
        shows(&window, "dialog", line);
    }
    assert_usable(&window, "shortcuts");
    assert_eq!(window.errors(), Vec::<String>::new());
}

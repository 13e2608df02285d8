//! Each part of the page says that it is loading, to the eye and to a screen reader.

use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::{Browser, Window};
use crate::page::{WIDE, assert_accessible, has_loaded, server, shows};

/// Holds the requests whose URL contains the text of `hold(text)`, until `release()`. At first, it holds all.
const HOLD: &str = "const real = fetch; let pattern = ''; const held = []; \
    window.hold = (text) => { pattern = text }; \
    window.release = () => { pattern = null; held.splice(0).forEach((go) => go()) }; \
    window.isHolding = () => held.length > 0; \
    window.fetch = async (url, options) => { \
    if (pattern !== null && url.includes(pattern)) await new Promise((go) => held.push(go)); \
    return real(url, options) }";

/// Waits until an element is marked as busy, and visibly says so.
fn is_loading(window: &Window<'_>, selector: &str) {
    let element = format!("document.querySelector('{selector}')");
    window.until(&format!(
        "{element}.ariaBusy === 'true' && {element}.innerText.includes('Loading…')"
    ));
}

/// Lets the requests pass, and waits until no sign of loading is left.
fn release(window: &Window<'_>) {
    window.run("release()");
    has_loaded(window);
    window.until("!document.body.textContent.includes('Loading')");
}

#[test]
#[ignore = "page: needs Chromium"]
fn first_load_and_each_later_one_is_shown() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open("about:blank", WIDE);
    window.run_first(&format!("{{ {HOLD} }}"));
    window.go(&server.url);
    for part in ["#detail", "#tree", "#entries", "#time"] {
        is_loading(&window, part);
    }
    assert_accessible(&window, "first load");
    release(&window);

    for (held, clicked, parts) in [
        ("", "app", &["#detail", "#tree", "#time"][..]),
        ("/v1/decode", "config", &["#difference > div"]),
        ("", "#changes button", &["#detail", "#tree", "#entries"]),
        ("", "#action [value=DELETE]", &["#entries"]),
        ("", "#view-top", &["#detail"]),
        ("", "#refresh", &["#detail"]),
        ("", "#view-keys", &["#detail"]),
    ] {
        window.run(&format!("hold('{held}')"));
        window.click(clicked);
        for part in parts {
            is_loading(&window, part);
        }
        release(&window);
    }

    window.click("#revert");
    window.write("[name=from]", "-1h");
    window.run("hold('')");
    window.click("Preview");
    is_loading(&window, ".preview");
    release(&window);
    shows(&window, "#found", "to undo");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn live_change_of_the_shown_key_does_not_flicker() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&format!("{}/?key=/app/port", server.url), WIDE);
    has_loaded(&window);

    window.run(&format!("{HOLD}; hold('/v1/keys/app/port')"));
    server.put("/v1/keys/app/port", &[("value", "8443")]);
    window.until("isHolding()");
    assert_eq!(window.run("return document.querySelector('#detail').ariaBusy"), json!("false"));
    release(&window);
    shows(&window, "#changes", "8443");
}

//! The focus when a view is opened, closed or drawn again: it is never dropped to the body.

use tempfile::TempDir;

use crate::page::browser::key::{DOWN, END, ENTER, ESCAPE, TAB};
use crate::page::browser::{Browser, Window};
use crate::page::{WIDE, has_focus, has_loaded, server, set_many, shows};
use crate::support::Server;

/// Puts the focus on an element, as some Tabs would.
fn start_at(window: &Window<'_>, selector: &str) {
    window.until(&format!("document.querySelector('{selector}')"));
    window.run(&format!("document.querySelector('{selector}').focus()"));
}

#[test]
#[ignore = "page: needs Chromium"]
fn opened_view_gets_the_focus_and_going_back_returns_it() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&format!("{}/?key=/app", server.url), WIDE);
    start_at(&window, "#children tr:last-child button");
    window.press(&[ENTER]);
    has_focus(&window, "h1", "/app/port");
    window.run("history.back()");
    has_focus(&window, "#children button", "port");

    // A button that sets an option keeps the focus. A link leads to a heading.
    window.click("#view-top");
    start_at(&window, "#sort-bytes");
    window.press(&[ENTER]);
    has_focus(&window, "#sort-bytes[aria-pressed=true]", "");
    start_at(&window, "#data-keys button");
    window.press(&[ENTER]);
    has_focus(&window, "h1", "/app/config");
    window.run("history.back()");
    has_focus(&window, "#data-keys button", "/app/config");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn live_changes_leave_the_focus_on_its_row() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&format!("{}/?key=/app", server.url), WIDE);
    has_loaded(&window);

    start_at(&window, "#children tr:nth-child(2) button");
    server.put("/v1/keys/app/first", &[("value", "1")]);
    shows(&window, "#children", "first");
    has_focus(&window, "#children button", "name");

    // The row that takes the place of a deleted one gets the focus.
    server.delete("/v1/keys/app/name");
    has_focus(&window, "#children button", "port");

    start_at(&window, ".curl button");
    server.put("/v1/keys/app/second", &[("value", "2")]);
    shows(&window, "#children", "second");
    has_focus(&window, ".curl button", "Copy");

    // The entry stays, although there are more newer ones than the activity lists.
    shows(&window, "#events", "/app/second");
    start_at(&window, "#events button");
    set_many(&server, 70);
    shows(&window, "#events", "/many/069");
    has_focus(&window, "#events button", "/app/second");
}

#[test]
#[ignore = "page: needs Chromium"]
fn dialog_and_message_return_the_focus() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&format!("{}/?key=/app", server.url), WIDE);

    // The button is replaced while its dialog is open.
    start_at(&window, "#delete");
    window.press(&[ENTER]);
    has_focus(&window, "dialog button", "Cancel");
    server.put("/v1/keys/app/later", &[("value", "1")]);
    shows(&window, "#children", "later");
    window.press(&[ESCAPE]);
    has_focus(&window, "#delete", "");

    // The button is gone with its key.
    window.go(&format!("{}/?key=/app/port", server.url));
    start_at(&window, "#delete");
    window.press(&[ENTER, TAB, ENTER]);
    shows(&window, "#detail", "This key does not exist.");
    has_focus(&window, "h1", "/app/port");

    start_at(&window, "#tree");
    start_at(&window, "#undo");
    window.press(&[ENTER]);
    shows(&window, "#message", "Undone.");
    has_focus(&window, "#tree", "");
}

#[test]
#[ignore = "page: needs Chromium"]
fn button_that_is_disabled_or_removed_passes_the_focus_on() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    set_many(&server, 102);
    let window = browser.open(&format!("{}/?key=/many&at=104", server.url), WIDE);
    has_loaded(&window);

    start_at(&window, "#time button:nth-child(3)");
    has_focus(&window, "button", "Now");
    window.press(&[ENTER]);
    has_focus(&window, "#time button", "Go to…");
    window.until("!document.querySelector('#detail .then')");

    start_at(&window, "#more");
    window.press(&[ENTER]);
    window.until("!document.querySelector('#more')");
    window.press(&[DOWN]);
    has_focus(&window, "#children button", "100");
    window.press(&[END]);
    has_focus(&window, "#children button", "101");
}

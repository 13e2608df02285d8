//! The results of a search, in the main pane.

use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::Browser;
use crate::page::browser::key::{DOWN, ENTER};
use crate::page::{
    PHONE, WIDE, assert_usable, has_focus, has_loaded, server, set_many, shows, value,
};
use crate::support::Server;

#[test]
#[ignore = "page: needs Chromium"]
fn results_mark_the_text_and_open_by_keyboard() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let long = format!("{} <img src=x> Shop {}", "a".repeat(500), "z".repeat(500));
    server.put("/v1/keys/long", &[("value", &long)]);
    server.put("/v1/keys/workshop", &[("value", r#"{"kind":"Secret","data":"hunter2"}"#)]);
    let window = browser.open(&server.url, WIDE);
    has_loaded(&window);

    window.press(&["/", "shop", ENTER]);
    has_focus(&window, "#results button", "/app/name");
    let marked =
        "return [...document.querySelectorAll('#results mark')].map((it) => it.textContent)";
    assert_eq!(window.run(marked), json!(["shop", "Shop", "shop"]));
    shows(&window, "#results", "<img src=x> Shop");
    assert_eq!(window.run("return document.body.textContent.includes('hunter2')"), json!(false));
    assert_usable(&window, "results");

    window.press(&[DOWN, ENTER]);
    has_focus(&window, "h1", "/long");
    window.run("history.back()");
    has_focus(&window, "#results button", "/long");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn results_come_in_parts_and_from_the_past_on_a_phone() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    set_many(&server, 120);
    let window = browser.open(&format!("{}/?match=many", server.url), PHONE);
    shows(&window, "#detail", "The first 100 keys");
    window.click("#more");
    shows(&window, "#detail", "120 keys");

    window.go(&format!("{}/?match=many&at=4", server.url));
    shows(&window, "#detail", "State after #4");
    shows(&window, "#detail [role=status]", "2 keys");
    window.write("#search", "(");
    shows(&window, "#detail", "No key or value contains this text.");
}

#[test]
#[ignore = "page: needs Chromium"]
fn unsaved_changes_survive_a_search() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&format!("{}/?key=/app/name", server.url), WIDE);
    window.write("#value", "s");
    window.write("#search", "4");
    shows(&window, "#results", "/app/port");

    window.run("history.back()");
    window.click("#save");
    shows(&window, "#message", "Saved.");
    assert_eq!(value(&server, "app/name"), "shops");
}

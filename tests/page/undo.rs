//! Undo where the mistake is seen: on the entries of the activity. The dialog begins with nothing selected.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::Browser;
use crate::page::browser::key::{DOWN, ENTER, ESCAPE, RIGHT};
use crate::page::users::log_in;
use crate::page::{PHONE, WIDE, assert_usable, has_focus, has_loaded, server, shows, value};
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Server, WAIT_TIMEOUT};

#[test]
#[ignore = "page: needs Chromium"]
fn entry_shows_its_plan_and_is_undone_by_keyboard() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&server.url, WIDE);
    has_loaded(&window);

    // The key of the second entry has a later change.
    window.press(&["a", RIGHT, DOWN, ENTER]);
    shows(&window, "dialog", "/app/config will be left alone: changed in #7");
    window.until("document.querySelector('dialog .main').disabled");
    window.press(&[ESCAPE]);
    has_focus(&window, "[aria-label='Undo #6']", "Undo");

    window.press(&[DOWN, ENTER]);
    shows(&window, "dialog", "/app/name will be deleted");
    assert_usable(&window, "plan of an entry");
    assert_eq!(value(&server, "app/name"), "shop");
    window.write("dialog .main", ENTER);
    shows(&window, "#message", "Undid 1 key");
    assert_eq!([value(&server, "app/name"), value(&server, "app/port")], ["", "443"]);
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn deleted_directory_comes_back_on_a_phone() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    server.delete("/v1/keys/app?recursive=true");
    let window = browser.open(&server.url, PHONE);
    has_loaded(&window);

    window.click("[aria-label='Undo #8']");
    window.click("Undo 3 keys");
    shows(&window, "#events", "set by an undo to #7");
    assert_eq!(value(&server, "app/port"), "443");
}

/// The keys of a lease are deleted with the index of the command before, which must stay.
#[test]
#[ignore = "page: needs Chromium"]
fn undo_of_an_expiry_leaves_the_command_before_it() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let grant = json!({"ID": 1, "TTL": 5});
    let put = json!({"key": STANDARD.encode("/leased"), "value": STANDARD.encode("x"), "lease": 1});
    for (method, message) in [("lease/grant", grant), ("kv/put", put)] {
        let request = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/{method}", server.url));
        assert_eq!(request.send(message.to_string()).unwrap().status(), 200);
    }
    server.put("/v1/keys/kept", &[("value", "1")]);
    let window = browser.open(&server.url, WIDE);
    shows(&window, "#events > li", "deleted");

    window.click("#events .undo");
    shows(&window, "dialog", "Undo the expiry after #5");
    window.click("#include-lease");
    window.click("Undo 1 key");
    shows(&window, "#message", "Undid 1 key");
    assert_eq!([value(&server, "leased"), value(&server, "kept")], ["x", "1"]);
}

#[test]
#[ignore = "page: needs Chromium"]
fn entries_offer_undo_only_to_root() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    enable_auth(&server);
    server.client_as("alice", ALICE).set("/app/port", "80");
    for (user, password, offers) in [("alice", ALICE, 0), ("root", ROOT, 1)] {
        let window = browser.open(&server.url, WIDE);
        log_in(&window, user, password);
        shows(&window, "#events", "/app/port");
        let count = window.run("return document.querySelectorAll('#events .undo').length");
        assert_eq!(count, json!(offers), "{user}");
    }
}

#[test]
#[ignore = "page: needs Chromium"]
fn dialog_begins_with_nothing_selected_and_says_undo() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&server.url, WIDE);
    has_loaded(&window);

    window.press(&["r", ENTER]);
    shows(&window, "#found", "Nothing is selected");
    has_focus(&window, "[name=from]", "");
    assert_eq!(window.run("return document.querySelector('dialog .main').disabled"), json!(true));
    assert_usable(&window, "nothing selected");

    window.press(&["7", ENTER]);
    shows(&window, "#found", "1 key to undo");
    let refusal = "return import('/page/api.js').then((api) => api.ask('POST', '/v1/undo', \
                   { all: true, dry_run: true })).catch((error) => error.message)";
    assert_eq!(window.run(refusal), json!("undo: at required"));
}

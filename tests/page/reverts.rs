//! Finding changes and deleted keys, and reverting them.

use std::fs;

use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::{self, Browser};
use crate::page::users::{errors, log_in};
use crate::page::{WIDE, assert_accessible};
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Server, etcd};

#[test]
fn changes_of_a_user_and_deleted_keys_are_previewed_and_reverted() {
    if !browser::is_installed() {
        return;
    }
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    enable_auth(&server);
    let (root, alice) = (server.client_as("root", ROOT), server.client_as("alice", ALICE));
    for key in ["/app/%3Cb%3E", "/app/port", "/old/*", "/old/b"] {
        root.set(key, "first");
    }
    alice.set("/app/%3Cb%3E", "wrong");
    alice.set("/app/port", "wrong");
    root.set("/app/port", "fixed");
    root.delete("/v1/keys/old?recursive=true");
    let value = |key: &str| root.get(&format!("/v1/keys{key}?raw=true"));
    let browser = Browser::open(&server.url, WIDE);
    let shows = |what: &str, text: &str| {
        browser.until(&format!("document.querySelector('{what}').textContent.includes('{text}')"));
    };
    log_in(&browser, "root", ROOT);
    browser.click("#revert");
    browser.write("[name=by]", "alice");
    browser.click("Preview");
    shows("#found", "/app/<b> will change");
    shows("#found", "/app/port will be left alone: changed by root");
    browser.click("#found summary");
    shows("#found .add", "first");
    assert_accessible(&browser, "revert");
    root.set("/unrelated", "1");
    browser.click("Revert 1 key");
    shows("#message", "Reverted 1 key, 1 left alone");
    assert_eq!([value("/app/%3Cb%3E").body, value("/app/port").body], ["first", "fixed"]);
    browser.click("#undo");
    shows("#message", "Reverted 1 key, 0 left alone");
    assert_eq!(value("/app/%3Cb%3E").body, "wrong");

    browser.click("#revert");
    browser.write("[name=keys]", "/*/**");
    browser.click("[name=deleted]");
    browser.click("Preview");
    shows("#found", "2 keys to revert");
    browser.click("#found [value='/old/b']");
    browser.click("Revert 1 key");
    shows("#message", "Reverted 1 key");
    assert_eq!((&*value("/old/*").body, value("/old/b").status), ("first", 404));
    assert_eq!(errors(&browser), Vec::<String>::new());
}

/// Starts a machine with the history of an etcd, which has set `/a` and `/b`, and deleted `/gone`.
fn taken_over(dir: &TempDir) -> Server {
    let put = |key| json!({"put": {"key": key, "value": "old", "created": 2, "version": 1}});
    let commands = json!([
        {"sync": {"cluster": "00000000000000c1", "format": 9}},
        {"takeOver": {"revision": 2, "changes": [put("/a"), put("/b"), put("/gone")]}},
        {"takeOver": {"revision": 3, "changes": [{"delete": "/gone"}]}},
    ]);
    let batch = json!({"index": 1, "time": chrono::Utc::now(), "commands": commands});
    fs::write(dir.path().join("log"), format!("{batch}\n")).unwrap();
    let import = etcd(&["log", "import", "log", "--without-end", "-d", "data"])
        .current_dir(dir)
        .output()
        .unwrap();
    assert!(import.status.success(), "{import:?}");
    Server::start(&dir.path().join("data"))
}

#[test]
fn span_of_time_brings_back_no_key_that_was_deleted_before_the_takeover() {
    let dir = TempDir::new().unwrap();
    let server = taken_over(&dir);
    server.delete("/v1/keys/b");
    let preview = |from| {
        server.post("/v1/restore?all=true&deleted=true&dry_run=true", &[("from", from)]).body
    };
    assert_eq!(preview("-1h"), "{\"key\":\"/b\",\"to\":\"old\"}\n");
    assert!(preview("rev:3").contains("/gone"));
}

#[test]
fn default_span_leaves_the_takeover_alone_and_the_button_counts_deletions() {
    if !browser::is_installed() {
        return;
    }
    let dir = TempDir::new().unwrap();
    let server = taken_over(&dir);
    for key in ["/v1/keys/a", "/v1/keys/new"] {
        server.put(key, &[("value", "new")]);
    }
    let browser = Browser::open(&server.url, WIDE);
    let preview = || {
        browser.click("Preview");
        browser.until("document.querySelector('#found').textContent");
        browser.run("return [...document.querySelectorAll('#found li, dialog .main')].map((it) => it.textContent)")
    };
    browser.click("#revert");
    let since = json!(["/a will change", "/new will be deleted", "Revert 1 key and delete 1 key"]);
    assert_eq!(preview(), since);
    assert_accessible(&browser, "revert that deletes");
    browser.run("document.querySelector('[name=from]').value = '1'");
    assert_eq!(preview()[3], "Revert: delete 3 keys");
    browser.run("document.querySelector('[name=from]').value = 'yesterday'");
    assert_eq!(preview(), since);
    browser.click("#found [value='/a']");
    browser.click("Revert: delete 1 key");
    browser.until("document.querySelector('#undo')");
    assert_eq!(["a", "b", "new"].map(|key| crate::page::value(&server, key)), ["new", "old", ""]);
}

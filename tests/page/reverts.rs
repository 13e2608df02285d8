//! Finding changes and deleted keys, and undoing them.

use std::fs;

use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::Browser;
use crate::page::users::{errors, log_in};
use crate::page::{WIDE, assert_accessible};
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Server, etcd};

#[test]
#[ignore = "page: needs Chromium"]
fn changes_of_a_user_and_deleted_keys_are_previewed_and_reverted() {
    let browser = Browser::take();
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
    let window = browser.open(&server.url, WIDE);
    let shows = |what: &str, text: &str| {
        window.until(&format!("document.querySelector('{what}').textContent.includes('{text}')"));
    };
    log_in(&window, "root", ROOT);
    window.click("#revert");
    window.write("[name=by]", "alice");
    window.write("[name=from]", "-1h");
    window.click("Preview");
    shows("#found", "/app/<b> will change");
    shows("#found", "/app/port will be left alone: changed by root");
    window.click("#found summary");
    shows("#found .add", "first");
    assert_accessible(&window, "revert");
    root.set("/unrelated", "1");
    window.click("Undo 1 key");
    shows("#message", "Undid 1 key, 1 left alone");
    assert_eq!([value("/app/%3Cb%3E").body, value("/app/port").body], ["first", "fixed"]);
    window.click("#undo");
    shows("#message", "Undone.");
    assert_eq!(value("/app/%3Cb%3E").body, "wrong");

    window.click("#revert");
    window.write("[name=keys]", "/*/**");
    window.write("[name=from]", "-1h");
    window.click("[name=deleted]");
    window.click("Preview");
    shows("#found", "2 keys to undo");
    window.click("#found [value='/old/b']");
    window.click("Undo 1 key");
    shows("#message", "Undid 1 key");
    assert_eq!((&*value("/old/*").body, value("/old/b").status), ("first", 404));
    assert_eq!(errors(&window), Vec::<String>::new());

    window.click("#revert");
    window.write("[name=from]", "999");
    window.click("Preview");
    shows("#found", "No changes since then.");
}

#[test]
#[ignore = "page: needs Chromium"]
fn exactly_the_shown_plan_is_applied_however_long_it_is() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for key in 0..302 {
        server.anonymous_client().set(&format!("/app/{key:03}"), "first");
    }
    server.put("/v1/keys/app/session", &[("value", "1"), ("ttl", "900")]);
    server.delete("/v1/keys/app?recursive=true");
    let window = browser.open(&server.url, WIDE);
    let shows = |what: &str, text: &str| {
        window.until(&format!("document.querySelector('{what}').textContent.includes('{text}')"));
    };
    let preview = || {
        window.click("#revert");
        window.write("[name=from]", "-1h");
        window.click("[name=deleted]");
        window.click("Preview");
        shows("#found", "/app/session will be left alone: it has or had a lease or TTL");
    };
    let keys = || server.get("/v1/keys/app?recursive=true").body.matches("first").count();

    preview();
    server.anonymous_client().set("/app/301", "hotfix");
    window.click("Undo 302 keys");
    shows("body", "The plan was outdated");
    shows("dialog", "301 keys to undo");
    window.click("Cancel");
    assert_eq!(keys(), 0);

    preview();
    window.click("#found [value='/app/000']");
    shows("#found", "300 keys to undo, 1 to leave alone");
    window.click("#include-lease");
    window.click("Undo 301 keys");
    shows("#message", "Undid 301 keys, 0 left alone");
    assert_eq!(keys(), 300);
    assert_eq!(server.get("/v1/keys/app/000").status, 404);
    assert!(server.get("/v1/keys/app/session").body.contains("expiration"));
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
        let plan = server.post("/v1/undo?all=true&deleted=true&dry_run=true", &[("from", from)]);
        plan.body.split_once('\n').unwrap().1.to_owned()
    };
    assert_eq!(preview("-1h"), "{\"key\":\"/b\",\"to\":\"old\"}\n");
    assert!(preview("rev:3").contains("/gone"));
}

#[test]
#[ignore = "page: needs Chromium"]
fn last_hour_leaves_the_takeover_alone_and_the_button_counts_deletions() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = taken_over(&dir);
    for key in ["/v1/keys/a", "/v1/keys/new"] {
        server.put(key, &[("value", "new")]);
    }
    let window = browser.open(&server.url, WIDE);
    let preview = || {
        window.click("Preview");
        window.until("document.querySelector('#found').textContent");
        window.run("return [...document.querySelectorAll('#found li, dialog .main')].map((it) => it.textContent)")
    };
    window.click("#revert");
    window.write("[name=from]", "-1h");
    let since = json!(["/a will change", "/new will be deleted", "Undo 1 key and delete 1 key"]);
    assert_eq!(preview(), since);
    assert_accessible(&window, "revert that deletes");
    window.run("document.querySelector('[name=from]').value = '1'");
    assert_eq!(preview()[3], "Undo: delete 3 keys");
    window.run("document.querySelector('[name=from]').value = 'yesterday'");
    assert_eq!(preview(), since);
    window.click("#found [value='/a']");
    window.click("Undo: delete 1 key");
    window.until("document.querySelector('#undo')");
    assert_eq!(["a", "b", "new"].map(|key| crate::page::value(&server, key)), ["new", "old", ""]);
}

#[test]
#[ignore = "page: needs Chromium"]
fn undo_of_a_deletion_shows_a_hazard_and_names_what_did_not_stay() {
    const NAMESPACE: &str = "/registry/namespaces/shop";
    const POD: &str = "/registry/pods/shop/web";
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for key in [NAMESPACE, POD] {
        let object = json!({"apiVersion": "v1", "kind": "Thing", "metadata": {"uid": key}});
        server.post(&format!("/v1/keys{key}"), &[("value", &object.to_string())]);
    }
    let delete = |key| server.delete(&format!("/v1/keys{key}")).status;
    let window = browser.open(&format!("{}/?key={POD}", server.url), WIDE);
    let shows = |what: &str, text: &str| {
        window.until(&format!("document.querySelector('{what}').textContent.includes('{text}')"));
    };
    window.click("#delete");
    window.click("dialog .main");
    shows("#message", "Deleted");
    delete(NAMESPACE);

    window.click("#undo");
    shows("dialog", "will be left alone: its namespace");
    window.click("#include-orphan");
    shows("dialog", "1 key to undo");

    // The page reads the keys again when this test lets it.
    window.run("const real = setTimeout; window.held = [];
        window.setTimeout = (later, delay) => (delay === 3000 ? held.push(later) : real(later, delay))");
    window.click("dialog .main");
    shows("#message", "Undid 1 key");
    assert_eq!(delete(POD), 200);
    window.run("held.forEach((later) => later())");
    shows("#message", "did not stay: /registry/pods/shop/web was deleted again");
}

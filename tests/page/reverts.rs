//! Finding changes and deleted keys, and reverting them.

use tempfile::TempDir;

use crate::browser::{self, Browser};
use crate::support::Server;
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::users::{errors, log_in};
use crate::{WIDE, assert_accessible};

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
    shows("#found", "/app/<b> changes");
    shows("#found", "/app/port is left alone: changed by root");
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

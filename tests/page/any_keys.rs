//! Keys of etcd v3 that no path names: the page shows, follows, edits and restores them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::{self, Browser};
use crate::page::{DETAIL, WIDE, value};
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Server, WAIT_TIMEOUT};

/// They are written with the indexes 3 to 8.
const KEYS: [&str; 6] = ["service/web/1", "/a//b", "/routes/", "foo", "foo/bar", "/foo"];

fn put(server: &Server, key: &str, value: &str) {
    let request = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/put", server.url));
    let body = json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)});
    assert_eq!(request.send(body.to_string()).unwrap().status(), 200);
}

fn with_keys(dir: &TempDir) -> Server {
    let server = Server::start(dir.path());
    for key in KEYS {
        put(&server, key, "old");
    }
    server
}

fn shows(browser: &Browser, selector: &str, text: &str) {
    browser.until(&format!("document.querySelector('{selector}').textContent.includes('{text}')"));
}

#[test]
fn page_without_a_key_follows_compares_and_restores_all_keys() {
    if !browser::is_installed() {
        return;
    }
    let dir = TempDir::new().unwrap();
    let server = with_keys(&dir);
    let browser = Browser::open(&server.url, WIDE);
    let listed = "[...document.querySelectorAll('#children button')].map((it) => it.textContent)";
    browser.until(&format!("{listed}.join(' ') === '/a/ /foo /routes/ foo/ service/'"));
    browser.until("document.querySelectorAll('#children time').length === 5");
    browser.until("document.querySelector('#time output').textContent === 'Now, after #8'");
    put(&server, "service/web/1", "new");
    put(&server, "fresh", "new");
    for part in ["#tree", "#children", "#events"] {
        shows(&browser, part, "fresh");
    }
    browser.write("#search", "web/");
    shows(&browser, "#tree", "service/web/1");
    browser.go(&format!("{}/?at=8&from=10", server.url));
    shows(&browser, "#changed", "service/web/1");
    browser.click("#restore");
    browser.write("#confirm", "all keys");
    browser.click("Change 1 key and delete 1 key");
    shows(&browser, "#message", "Restored.");
    assert_eq!(["?exact=service/web/1", "?exact=fresh"].map(|it| value(&server, it)), ["old", ""]);
    browser.click("#undo");
    shows(&browser, "#message", "Undone.");
    assert_eq!(value(&server, "?exact=fresh"), "new");
    assert_eq!(browser.errors(), Vec::<String>::new());
}

#[test]
fn any_key_is_edited_deleted_and_restored() {
    if !browser::is_installed() {
        return;
    }
    let dir = TempDir::new().unwrap();
    let server = with_keys(&dir);
    let browser = Browser::open(&server.url, WIDE);
    for key in &KEYS[..4] {
        let stored = || value(&server, &format!("?exact={key}"));
        browser.go(&format!("{}/?key={key}", server.url));
        browser.until(&format!("document.querySelector('#detail h1').textContent === '{key}'"));
        shows(&browser, "#tree [aria-selected=true]", "old");
        browser.write("#value", "er");
        browser.click("#save");
        shows(&browser, "#changes", "older");
        assert_eq!(stored(), "older");
        browser.click("#delete");
        browser.click("dialog .main");
        shows(&browser, "#message", "Deleted");
        assert_eq!(stored(), "");
        browser.go(&format!("{}/?key={key}&at=8", server.url));
        browser.click("#restore");
        browser.click("Change 1 key");
        shows(&browser, "#message", "Restored.");
        assert_eq!(stored(), "old");
    }
    // `foo` has a value and a key below it.
    shows(&browser, "#children", "bar");
    browser.click("New key here");
    browser.run("document.querySelector('#new-key').value += 'made'");
    browser.write("#new-value", "x");
    browser.click("Create");
    browser.until(&format!("{DETAIL}.startsWith('foo/made')"));
    assert_eq!(["?exact=foo/made", "foo"].map(|it| value(&server, it)), ["x", "old"]);
    assert_eq!(browser.errors(), Vec::<String>::new());
}

#[test]
fn user_who_may_read_only_the_root_sees_its_keys() {
    if !browser::is_installed() {
        return;
    }
    let dir = TempDir::new().unwrap();
    let server = with_keys(&dir);
    enable_auth(&server);
    let root = server.client_as("root", ROOT);
    root.ask("PUT", "/v1/auth/roles/dev/grants", &[("right", "read"), ("key", "/")]);
    let browser = Browser::open(&server.url, WIDE);
    browser.write("dialog [autocomplete=username]", "alice");
    browser.write("dialog [type=password]", ALICE);
    browser.click("dialog .main");
    shows(&browser, "#events", "/routes/");
    assert_eq!(root.set("/later", "x").status, 200);
    for part in ["#tree", "#children", "#events"] {
        shows(&browser, part, "later");
    }
    browser.until("!document.body.textContent.includes('service')");
}

//! Keys of etcd v3 that no path names: the page shows, follows, edits and restores them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::Browser;
use crate::page::{DETAIL, WIDE, shows, value};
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

#[test]
#[ignore = "page: needs Chromium"]
fn page_without_a_key_follows_compares_and_restores_all_keys() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = with_keys(&dir);
    let window = browser.open(&server.url, WIDE);
    let listed = "[...document.querySelectorAll('#children button')].map((it) => it.textContent)";
    window.until(&format!("{listed}.join(' ') === '/a/ /foo /routes/ foo/ service/'"));
    window.until("document.querySelectorAll('#children time').length === 5");
    window.until("document.querySelector('#time output').textContent === 'Now, after #8'");
    put(&server, "service/web/1", "new");
    put(&server, "fresh", "new");
    for part in ["#tree", "#children", "#events"] {
        shows(&window, part, "fresh");
    }
    window.write("#search", "web/");
    shows(&window, "#tree", "service/web/1");
    window.go(&format!("{}/?at=8&from=10", server.url));
    shows(&window, "#changed", "service/web/1");
    window.click("#restore");
    window.write("#confirm", "all keys");
    window.click("Undo 1 key and delete 1 key");
    shows(&window, "#message", "Undid");
    assert_eq!(["?exact=service/web/1", "?exact=fresh"].map(|it| value(&server, it)), ["old", ""]);
    window.click("#undo");
    shows(&window, "#message", "Undone.");
    assert_eq!(value(&server, "?exact=fresh"), "new");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn any_key_is_edited_deleted_and_restored() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = with_keys(&dir);
    let window = browser.open(&server.url, WIDE);
    for key in &KEYS[..4] {
        let stored = || value(&server, &format!("?exact={key}"));
        window.go(&format!("{}/?key={key}", server.url));
        window.until(&format!("document.querySelector('#detail h1').textContent === '{key}'"));
        shows(&window, "#tree [aria-selected=true]", "old");
        window.write("#value", "er");
        window.click("#save");
        shows(&window, "#changes", "older");
        assert_eq!(stored(), "older");
        window.click("#delete");
        window.click("dialog .main");
        shows(&window, "#message", "Deleted");
        assert_eq!(stored(), "");
        window.go(&format!("{}/?key={key}&at=8", server.url));
        window.click("#restore");
        window.click("Undo 1 key");
        shows(&window, "#message", "Undid");
        assert_eq!(stored(), "old");
    }
    // `foo` has a value and a key below it.
    shows(&window, "#children", "bar");
    window.click("New key here");
    window.run("document.querySelector('#new-key').value += 'made'");
    window.write("#new-value", "x");
    window.click("Create");
    window.until(&format!("{DETAIL}.startsWith('foo/made')"));
    assert_eq!(["?exact=foo/made", "foo"].map(|it| value(&server, it)), ["x", "old"]);
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn user_who_may_read_only_the_root_sees_its_keys() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = with_keys(&dir);
    enable_auth(&server);
    let root = server.client_as("root", ROOT);
    root.ask("PUT", "/v1/auth/roles/dev/grants", &[("right", "read"), ("key", "/")]);
    let window = browser.open(&server.url, WIDE);
    window.write("dialog [autocomplete=username]", "alice");
    window.write("dialog [type=password]", ALICE);
    window.click("dialog .main");
    shows(&window, "#events", "/routes/");
    assert_eq!(root.set("/later", "x").status, 200);
    for part in ["#tree", "#children", "#events"] {
        shows(&window, part, "later");
    }
    window.until("!document.body.textContent.includes('service')");
}

//! The activity: all changes of one command are one entry, which opens to list its keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::page::browser::key::{DOWN, ENTER, LEFT, PAGE_DOWN, RIGHT};
use crate::page::browser::{Browser, Window};
use crate::page::{WIDE, assert_usable, has_focus, has_loaded, shows};
use crate::support::{Server, WAIT_TIMEOUT};

fn call(server: &Server, method: &str, message: &Value) {
    let request = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/{method}", server.url));
    assert_eq!(request.send(message.to_string()).unwrap().status(), 200);
}

fn put(key: &str, lease: i64) -> Value {
    json!({"request_put": {"key": STANDARD.encode(key), "value": "eA==", "lease": lease}})
}

/// Sets the keys `00000` and so on in a directory, in one transaction.
fn fill(server: &Server, directory: &str, count: usize, lease: i64) {
    let puts: Vec<_> = (0..count).map(|it| put(&format!("{directory}/{it:05}"), lease)).collect();
    call(server, "kv/txn", &json!({"success": puts}));
}

/// Starts a machine that accepts large transactions.
fn start(dir: &TempDir) -> Server {
    Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--max-txn-ops", "20000"])
}

/// Waits until the activity has exactly these entries. Each is its title and what has happened.
fn has_entries(window: &Window<'_>, entries: &[&str]) {
    let listed = "[...document.querySelectorAll('#events > li')].map((it) => \
        `${it.querySelector('button').textContent}: ${it.querySelector('.value').textContent.trim()}`)";
    window.until(&format!("{listed}.join('|') === {}", json!(entries.join("|"))));
}

#[test]
#[ignore = "page: needs Chromium"]
fn deletion_revert_and_transaction_are_one_entry_each() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = start(&dir);
    server.put("/v1/keys/before", &[("value", "1")]);
    fill(&server, "/many/deep", 450, 0);
    let window = browser.open(&server.url, WIDE);
    has_loaded(&window);

    let deleted = server.delete("/v1/keys/many?recursive=true").number("x-etcd-index");
    let at = (deleted - 1).to_string();
    assert_eq!(server.post("/v1/undo/many", &[("at", &at)]).status, 200);
    let delete = json!({"request_delete_range": {"key": STANDARD.encode("/before")}});
    call(&server, "kv/txn", &json!({"success": [put("/a", 0), put("b", 0), delete]}));
    let deletion = "450 keys in /many/deep: deleted";
    has_entries(
        &window,
        &[
            "3 keys: 2 set, 1 deleted",
            &format!("450 keys in /many/deep: set by an undo to #{at}"),
            deletion,
            "450 keys in /many/deep: set",
            "/before: set 1",
        ],
    );

    window.click("#action [value=DELETE]");
    has_entries(&window, &["/before: deleted", deletion]);
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn entry_opens_to_list_its_keys_as_text_and_stays_open() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = start(&dir);
    fill(&server, "/<img src=x>", 150, 0);
    let window = browser.open(&server.url, WIDE);
    has_entries(&window, &["150 keys in /<img src=x>: set"]);

    window.press(&["a", RIGHT, DOWN]);
    has_focus(&window, "#events li li button", "/<img src=x>/00000");
    server.put("/v1/keys/later", &[("value", "1")]);
    shows(&window, "#events", "/later");
    window.press(&[&PAGE_DOWN.repeat(10), ENTER]);
    has_focus(&window, "#events li li button", "/<img src=x>/00100");
    assert_usable(&window, "open entry");

    window.press(&[ENTER]);
    shows(&window, "#detail h1", "/<img src=x>/00100");
    window.press(&[LEFT]);
    has_focus(&window, "[aria-expanded=false]", "150 keys");
    window.until("!document.querySelector('#events li li')");
    assert_eq!(window.run("return document.images.length"), json!(1), "only the icon is an image");
    assert_eq!(window.errors(), Vec::<String>::new());
}

/// An expiry has the index of the command before it.
#[test]
#[ignore = "page: needs Chromium"]
fn keys_that_expire_together_are_an_entry_apart_from_the_last_command() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = start(&dir);
    call(&server, "lease/grant", &json!({"ID": 1, "TTL": 5}));
    fill(&server, "/leased", 120, 1);
    let window = browser.open(&server.url, WIDE);
    has_entries(&window, &["120 keys in /leased: deleted", "120 keys in /leased: set"]);
}

#[test]
#[ignore = "page: needs Chromium"]
fn huge_deletion_is_counted_up_to_a_limit_and_hides_nothing() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = start(&dir);
    fill(&server, "/huge/a", 10_100, 0);
    fill(&server, "/huge/b", 10_100, 0);
    server.delete("/v1/keys/huge?recursive=true");
    let window = browser.open(&server.url, WIDE);
    shows(&window, "#events > li", "At least 19,99");
    shows(&window, "#events > li:nth-child(2)", "10,100 keys in /huge/b");
    shows(&window, "#events > li:nth-child(3)", "10,100 keys in /huge/a");
}

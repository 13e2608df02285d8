//! The revisions and the lease of a key, and the leases with their keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::page::browser::key::ENTER;
use crate::page::browser::{Browser, Window};
use crate::page::{WIDE, assert_usable, shows, value};
use crate::support::{Server, WAIT_TIMEOUT};

pub(super) fn call(server: &Server, method: &str, message: &Value) {
    let request = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/{method}", server.url));
    assert_eq!(request.send(message.to_string()).unwrap().status(), 200);
}

pub(super) fn grant(server: &Server, id: i64) {
    call(server, "lease/grant", &json!({"ID": id, "TTL": 7200}));
}

fn put(key: &str, lease: i64) -> Value {
    json!({"key": STANDARD.encode(key), "value": STANDARD.encode("v"), "lease": lease})
}

fn has_rows(window: &Window<'_>, table: &str, count: usize) {
    window.until(&format!("document.querySelectorAll('{table} tbody tr').length === {count}"));
}

#[test]
#[ignore = "page: needs Chromium"]
fn key_shows_its_revisions_and_leads_to_its_lease() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    grant(&server, -2);
    for key in ["/other", "/a/ä %", "/a/ä %"] {
        call(&server, "kv/put", &put(key, -2));
    }
    let window = browser.open(&format!("{}/?view=leases", server.url), WIDE);
    shows(&window, "#leases", "/a/ä %");
    window.click("#leases td div button");
    shows(&window, "#revisions", "Revision4Created3Version2Leasefffffffffffffffe");
    window.write(".numbers summary", ENTER);
    window.until("document.querySelector('.numbers').innerText.includes('The index, such as #41')");
    assert_usable(&window, "index and revision");
    window.click("#revisions button");
    shows(&window, "#lease", "TTL2 h");
    has_rows(&window, "#attached", 2);
    call(&server, "lease/revoke", &json!({"ID": -2}));
    window.click("#refresh");
    shows(&window, "#detail", "The lease fffffffffffffffe does not exist.");
    window.click("All leases");
    shows(&window, "#detail", "There are no leases.");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn leases_and_their_keys_have_pages() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for id in 1..=52 {
        grant(&server, id);
    }
    // The second lease has more keys than one response of the page.
    for part in 0..3 {
        let request = |number| json!({"request_put": put(&format!("/many/{part}{number:02}"), 2)});
        call(&server, "kv/txn", &json!({"success": (0..70).map(request).collect::<Vec<_>>()}));
    }
    call(&server, "kv/put", &put("/last", 52));
    let window = browser.open(&format!("{}/?view=leases", server.url), WIDE);
    has_rows(&window, "#leases", 50);
    shows(&window, "#leases tr:nth-child(2)", "/many/002and many more");
    assert_usable(&window, "leases");
    window.click("#next-page");
    has_rows(&window, "#leases", 2);
    shows(&window, "#leases", "/last");
    window.until("document.querySelector('#next-page').disabled");
    window.write("#lease-id", "2");
    window.click("Find");
    shows(&window, "#attached", "/many/258");
    window.click("#next-page");
    has_rows(&window, "#attached", 11);
    shows(&window, "#attached tbody tr", "/many/259");
    assert_usable(&window, "a lease");
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn without_the_gateway_keys_are_saved_but_no_lease_is_dropped() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    grant(&server, 1);
    call(&server, "kv/put", &put("/leased", 1));
    call(&server, "kv/put", &put("/plain", 0));
    assert!(server.stop("-TERM").0.success());
    let args = ["-c", "0", "-s", "0", "--enable-grpc-gateway=false"];
    let server = Server::start_with(dir.path(), &args);
    let window = browser.open(&format!("{}/?key=/plain", server.url), WIDE);
    shows(&window, "#revisions", "--enable-grpc-gateway=false");
    window.write("#value", "2");
    window.click("#save");
    shows(&window, "#message", "Saved.");
    window.go(&format!("{}/?view=leases", server.url));
    window.click("#leases td div button");
    window.write("#value", "2");
    window.click("#save");
    shows(&window, "#message", "Keeping a lease or a deadline needs the JSON gateway");
    assert_eq!([value(&server, "plain"), value(&server, "leased")], ["v2", "v"]);
    window.write("#ttl", "900");
    window.click("#save");
    shows(&window, "#message", "Saved.");
}

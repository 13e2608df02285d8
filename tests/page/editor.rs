//! The editor changes only what the user has changed, and warns before a mistake or a loss.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::page::browser::{Browser, Window};
use crate::page::users::log_in;
use crate::page::{WIDE, assert_accessible, assert_usable, server, shows, value};
use crate::support::users::{ALICE, enable_auth};
use crate::support::{Server, WAIT_TIMEOUT};

/// Clicks a button, and waits for the message about its result.
fn press(window: &Window<'_>, button: &str, message: &str) {
    window.click(button);
    window.until(&format!(
        "document.querySelector('#message span').textContent.startsWith('{message}')"
    ));
}

#[test]
#[ignore = "page: needs Chromium"]
fn format_changes_only_whitespace() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let dense = r#"{"id":1234567890123456789,"2":[1.0,-0,1E400,{ }],"2":"\u00e4 \"{,:\\"}"#;
    server.put("/v1/keys/a", &[("value", dense)]);
    let window = browser.open(&format!("{}/?key=/a", server.url), WIDE);
    window.click("Format");
    press(&window, "#save", "Saved");
    let indented = r#"{
  "id": 1234567890123456789,
  "2": [
    1.0,
    -0,
    1E400,
    {}
  ],
  "2": "\u00e4 \"{,:\\"
}"#;
    assert_eq!(value(&server, "a"), indented);
}

/// Delays each write until `resume()` is called, and counts them.
const DELAYED: &str = "const real = fetch; window.puts = 0; \
    window.fetch = async (url, options) => { \
    if (options.method === 'PUT') await new Promise((go) => { puts++; window.resume = go }); \
    return real(url, options) }";

#[test]
#[ignore = "page: needs Chromium"]
fn slow_save_loses_no_input() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.put("/v1/keys/a", &[("value", "1")]);
    server.put("/v1/keys/next", &[("value", "2")]);
    let window = browser.open(&format!("{}/?key=/a", server.url), WIDE);
    window.run(DELAYED);
    window.write("#value", "x");
    window.click("#save");
    window.click("#save");
    window.until("puts === 1 && document.querySelector('#value').readOnly");

    window.click("next");
    window.click("Discard");
    window.until("document.querySelector('#value').value === '2'");
    window.write("#value", "y");
    window.run("resume()");
    shows(&window, "#message", "Saved");
    window.click("#view-top");
    shows(&window, "dialog", "Your changes to /next are not saved.");
    window.click("Discard");
    assert_eq!(value(&server, "a"), "1x");
    assert_eq!(window.run("return puts"), json!(1));
}

#[test]
#[ignore = "page: needs Chromium"]
fn carriage_returns_and_the_deadline_stay() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let window = browser.open(&server.url, WIDE);
    let json = |text: String| serde_json::from_str::<Value>(&text).unwrap();
    for (before, added) in [("a\r\nb", "\r\nz"), ("a\r\nb\nc\rd", "\nz"), ("↵\rb", "\nz")] {
        let set = json(server.put("/v1/keys/a", &[("value", before), ("ttl", "900")]).body);
        window.go(&format!("{}/?key=/a", server.url));
        window.write("#value", "\nz");
        press(&window, "#save", "Saved");
        let saved = json(server.get("/v1/keys/a").body);
        assert_eq!(saved["value"], format!("{before}{added}"));
        assert_eq!(saved["expiration"], set["expiration"]);
    }
}

/// A user other than root cannot ask for an undo, so the page takes changes back in another way.
#[test]
#[ignore = "page: needs Chromium"]
fn lease_stays_until_a_ttl_is_entered() {
    let browser = Browser::take();
    for has_users in [false, true] {
        let dir = TempDir::new().unwrap();
        let server = Server::start(dir.path());
        let login = format!("Basic {}", STANDARD.encode(format!("alice:{ALICE}")));
        let call = |path: &str, message: Value| -> Value {
            let request = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/{path}", server.url));
            let request = if has_users { request.header("authorization", &login) } else { request };
            let mut response = request.send(message.to_string()).unwrap();
            serde_json::from_str(&response.body_mut().read_to_string().unwrap()).unwrap()
        };
        if has_users {
            enable_auth(&server);
        }
        let key = STANDARD.encode(b"/app/\xc3\xa4\xff");
        call("lease/grant", json!({"ID": i64::MAX, "TTL": 900}));
        call("kv/put", json!({"key": key, "value": STANDARD.encode("a"), "lease": i64::MAX}));
        let window = browser.open(&format!("{}/?key=/app/ä␛FF", server.url), WIDE);
        if has_users {
            log_in(&window, "alice", ALICE);
        }
        let assert_stored = |value: &str, has_lease: bool| {
            let found = &call("kv/range", json!({"key": key}))["kvs"][0];
            assert_eq!(found["value"], STANDARD.encode(value));
            assert_eq!(found["lease"], json!(has_lease.then(|| i64::MAX.to_string())));
            let shown = if has_lease { "its lease" } else { "no expiry" };
            window.until(&format!("document.querySelector('#ttl').placeholder === '{shown}'"));
            window.until(&format!("document.querySelector('#value').value === '{value}'"));
        };
        for (field, typed, value, has_lease) in
            [("#value", "b", "ab", true), ("#ttl", "0", "a", false)]
        {
            window.write(field, typed);
            press(&window, "#save", "Saved");
            assert_stored(value, has_lease);
            press(&window, "#undo", "Undone");
            assert_stored("a", true);
        }
        window.click("#delete");
        press(&window, "dialog .main", "Deleted");
        press(&window, "#undo", "Undone");
        assert_stored("a", true);
    }
}

#[test]
#[ignore = "page: needs Chromium"]
fn editor_grows_with_its_text_and_keeps_its_buttons_visible() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.put("/v1/keys/a", &[("value", &"setting: value\n".repeat(33))]);
    let window = browser.open(&format!("{}/?key=/a", server.url), (1920, 1080));
    let area = "document.querySelector('#value')";
    window.until(&format!("{area}.scrollHeight <= {area}.clientHeight"));
    window.resize((1280, 800));
    window
        .until(&format!("{area}.scrollHeight > {area}.clientHeight && {area}.clientHeight > 400"));
    let edge = |id: &str| format!("document.querySelector('#{id}').getBoundingClientRect().bottom");
    window.until(&format!("{} <= {}", edge("save"), edge("detail")));
}

#[test]
#[ignore = "page: needs Chromium"]
fn broken_json_is_saved_only_after_a_warning() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let before = value(&server, "app/config");
    let window = browser.open(&format!("{}/?key=/app/config", server.url), WIDE);
    window.write("#value", ",");
    shows(&window, ".warning", "Not valid JSON");
    assert_usable(&window, "broken JSON");
    window.click("#save");
    window.click("Keep editing");
    window.until("!document.querySelector('dialog')");
    assert_eq!(value(&server, "app/config"), before);
    window.click("#save");
    press(&window, "Save anyway", "Saved");
    assert_eq!(value(&server, "app/config"), format!("{before},"));
    // Other formats may begin with a bracket too.
    server.put("/v1/keys/ini", &[("value", "[section]")]);
    window.go(&format!("{}/?key=/ini", server.url));
    window.write("#value", "\na=1");
    press(&window, "#save", "Saved");
}

#[test]
#[ignore = "page: needs Chromium"]
fn unsaved_changes_are_lost_only_after_a_warning() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&format!("{}/?key=/app/port", server.url), WIDE);
    let has = |text: &str| {
        window.until("!document.querySelector('dialog')");
        window.until(&format!("document.querySelector('#value').value === '{text}'"));
    };
    // The driver would accept the dialog of the browser unseen.
    let closes = "return dispatchEvent(new Event('beforeunload', { cancelable: true }))";
    window.click("name");
    has("shop");
    assert_eq!(window.run(closes), json!(true));
    window.write("#value", "s");
    assert_eq!(window.run(closes), json!(false));
    for way_out in ["port", "#view-leases", "#discard"] {
        window.click(way_out);
        shows(&window, "dialog", "Your changes to /app/name are not saved.");
        window.click("Keep editing");
        has("shops");
    }
    window.run("history.back()");
    shows(&window, "dialog", "Discard unsaved changes?");
    assert_accessible(&window, "unsaved changes");
    window.click("Keep editing");
    window.until("location.search === '?key=%2Fapp%2Fname'");
    server.delete("/v1/keys/app/name");
    shows(&window, "#detail", "This key does not exist.");
    has("shops");
    window.click("port");
    window.click("Discard");
    has("443");
    window.write("#value", "0");
    window.click("#discard");
    window.click("Discard");
    has("443");
    assert_eq!(window.run(closes), json!(true));
}

#[test]
#[ignore = "page: needs Chromium"]
fn text_of_a_new_key_survives_cancelling_and_a_refusal() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&format!("{}/?key=/app", server.url), WIDE);
    window.click("New key here");
    window.run("document.querySelector('#new-key').value += 'port'");
    window.write("#new-value", "typed");
    window.click("Cancel");
    window.click("Keep editing");
    window.until("document.querySelector('#new-value')");
    window.click("Create");
    shows(&window, "dialog [role=alert]", "key already exists");
    window.run("document.querySelector('#new-key').value += 's'");
    press(&window, "Create", "Created");
    assert_eq!(value(&server, "app/ports"), "typed");
}

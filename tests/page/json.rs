//! JSON is shown indented and coloured, and stays as it is stored.

use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::{Browser, Window};
use crate::page::{PHONE, WIDE, assert_usable, shows, value};
use crate::support::Server;

/// Parsing it would lose digits, an escape and a repeated name.
const DENSE: &str = r#"{"id":1234567890123456789, "a":1.0, "a":"\u00e4 <img src=x>", "b":{ }}"#;
const INDENTED: &str = r#"{
  "id": 1234567890123456789,
  "a": 1.0,
  "a": "\u00e4 <img src=x>",
  "b": {}
}"#;

/// Selects a text in the editor, and types another one.
fn replace(window: &Window<'_>, old: &str, new: &str) {
    window.until("document.querySelector('#value')");
    window.run(&format!(
        "const area = document.querySelector('#value'); const at = area.value.indexOf({}); \
         area.focus(); area.setSelectionRange(at, at + {})",
        json!(old),
        old.len()
    ));
    window.press(&[new]);
}

#[test]
#[ignore = "page: needs Chromium"]
fn json_is_indented_and_coloured_now_and_in_the_past() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.put("/v1/keys/a", &[("value", DENSE)]);
    let window = browser.open(&server.url, WIDE);
    for (page, element) in [("?key=/a&at=3", "#then"), ("?key=/a", ".colours")] {
        window.go(&format!("{}/{page}", server.url));
        shows(&window, element, "1234567890123456789");
        let text = format!("return document.querySelector('{element}').textContent.trim()");
        assert_eq!(window.run(&text), json!(INDENTED));
        let colours = format!(
            "return new Set([...document.querySelectorAll('{element} span')] \
             .map((it) => getComputedStyle(it).color)).size"
        );
        assert_eq!(window.run(&colours), json!(3), "names, strings and numbers differ");
        assert_eq!(window.run("return document.images.length"), json!(1), "the icon");
        assert_usable(&window, page);
    }
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn saving_json_changes_only_what_was_edited() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let window = browser.open(&server.url, WIDE);
    for (stored, typed, saved) in [
        (DENSE, "1.0", DENSE.to_owned()),
        (DENSE, "2.50", DENSE.replace("1.0", "2.50")),
        (DENSE, "1.0,\"new\" : [1,2]", DENSE.replace("1.0", r#"1.0, "new":[1, 2]"#)),
        ("[1.0]\n", "1, 2", "[1,2]\n".to_owned()),
        ("[\n\t1.0 ]", "1, 2", "[\n\t1, 2 ]".to_owned()),
    ] {
        server.put("/v1/keys/a", &[("value", stored)]);
        window.go(&format!("{}/?key=/a", server.url));
        replace(&window, "1.0", typed);
        window.click("#save");
        shows(&window, "#message", "Saved.");
        assert_eq!(value(&server, "a"), saved);
    }
}

#[test]
#[ignore = "page: needs Chromium"]
fn editor_grows_with_dense_json_and_its_colours_stay_on_their_text() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let lines = vec!["a text that is too long for one line of a phone"; 20];
    server.put("/v1/keys/a", &[("value", &json!(lines).to_string())]);
    let window = browser.open(&format!("{}/?key=/a", server.url), WIDE);
    let area = "document.querySelector('#value')";
    window
        .until(&format!("{area}.clientHeight > 400 && {area}.scrollHeight <= {area}.clientHeight"));

    window.resize(PHONE);
    window.run(&format!("{area}.scrollTop = 200"));
    let copy = "document.querySelector('.colours')";
    window
        .until(&format!("{copy}.scrollTop === 200 && {copy}.scrollHeight === {area}.scrollHeight"));
}

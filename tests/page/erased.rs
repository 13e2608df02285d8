//! An erased value is shown as erased, and never as an empty value or a directory.

use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::Browser;
use crate::page::{WIDE, has_loaded, server, shows};

#[test]
#[ignore = "page: needs Chromium"]
fn erased_value_is_named_in_every_view() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    assert_eq!(server.post("/v1/erase/app/port", &[]).status, 200);

    let window = browser.open(&server.url, WIDE);
    for (page, selector, text) in [
        ("key=/app&at=3", "#children", "(erased in #8)"),
        ("key=/app/port&at=3", "#tree", "(erased in #8)"),
        ("key=/app", "#events", "set (erased in #8)"),
        ("key=/app&at=4&from=3", "#changed", "(erased in #8)"),
        ("key=/app/port", "#changes", "set (erased in #8)"),
        ("key=/app/port", "#difference", "An erased value cannot be compared."),
    ] {
        window.go(&format!("{}/?{page}", server.url));
        has_loaded(&window);
        shows(&window, selector, text);
        assert_eq!(
            window.run("return document.body.textContent.includes('(empty)')"),
            json!(false)
        );
    }
}

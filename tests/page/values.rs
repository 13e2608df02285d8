//! Decoded values: Kubernetes objects by field, and Secrets masked.

use serde_json::json;
use tempfile::TempDir;

use crate::page::WIDE;
use crate::page::browser::Browser;
use crate::support::Server;
use crate::support::kubernetes_values::stored;

#[test]
#[ignore = "page: needs Chromium"]
fn objects_are_decoded_and_secrets_masked_until_asked_for() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let set = |key: &str, value: &str| {
        assert_eq!(server.put(&format!("/v1/keys/{key}"), &[("value", value)]).status, 200);
    };
    for name in ["pod", "pod-changed", "secret", "secret-changed"] {
        set(name.trim_end_matches("-changed"), stored(name));
    }
    set("manifest", r#"{"stringData":{"<img src=x>":"hunter2"},"kind":"Secret"}"#);
    let window = browser.open(&format!("{}/?key=/pod", server.url), WIDE);
    let shows = |element: &str, text: &str| {
        window
            .until(&format!("document.querySelector('{element}')?.textContent.includes('{text}')"));
    };
    let reveals = "return /hunter|aHVudGVy|base64/.test(document.body.textContent) \
                   || document.querySelector('#value') !== null";
    shows("#decoded", "memory: 128Mi");
    shows("#difference", "+ spec.containers[name=web].image: shop:2");

    window.click("secret");
    shows("#decoded", "password: (masked)");
    shows("#difference", "+ data.password: (masked)");
    assert_eq!(window.run(reveals), json!(false));
    window.click("#difference button");
    shows("#difference", "+ data.password: aHVudGVyMw==");

    window.click("manifest");
    shows("#decoded", r#""<img src=x>": "(masked)""#);
    assert_eq!(window.run(reveals), json!(false));
    window.click("Edit");
    window.until("document.querySelector('#value')?.value.includes('hunter2')");

    window.go(&format!("{}/?key=/&from=3", server.url));
    shows("#changed", "+ spec.containers[name=web].image: shop:2");
    assert_eq!(window.run(reveals), json!(false));
    assert_eq!(window.errors(), Vec::<String>::new());
}

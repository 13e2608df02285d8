//! What the page shows: a new machine, the cluster, directories, the past, and an undone deletion.

use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::Browser;
use crate::page::{DETAIL, WIDE, server, shows, value};
use crate::support::cluster::Cluster;
use crate::support::{Server, eventually};

/// The text of the activity beside the shown key.
const EVENTS: &str = "document.querySelector('#events').textContent";

/// A new machine shows how to set a key. After that, it lists the key, but not those of the system.
#[test]
#[ignore = "page: needs Chromium"]
fn new_machine_shows_how_to_set_first_key() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let window = browser.open(&server.url, WIDE);
    let command = format!("curl {}/v1/keys/message --data-urlencode", server.url);
    window
        .until(&format!("document.querySelector('#first pre')?.textContent.includes('{command}')"));
    window.run("document.querySelector('#first-value').value = ''");
    window.write("#first-value", "1 + 1 & more");
    window.click("Set key");
    window.until("document.querySelector('#value')?.value === '1 + 1 & more'");
    assert_eq!(value(&server, "message"), "1 + 1 & more");
    window.go(&server.url);
    window.until("document.querySelector('#children')?.textContent.includes('message')");
    let listed = "return [...document.querySelectorAll('#children tbody tr')].length";
    assert_eq!(window.run(listed), json!(1), "system keys are not listed");
    window.until("document.querySelector('#tree [role=treeitem]:last-child .name').textContent === 'System keys'");
    window.until(&format!("{EVENTS}.includes('/message') && !{EVENTS}.includes('/_etcd')"));
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn cluster_is_shown_with_roles_sizes_and_latest_changes() {
    let browser = Browser::take();
    let cluster = Cluster::start(3, &[]);
    assert_eq!(cluster.server(1).put("/v1/keys/app/port", &[("value", "80")]).status, 200);
    let window = browser.open(&cluster.server(0).url, WIDE);
    for role in ["leader", "follower"] {
        window.until(&format!("document.querySelector('#cluster .role.{role}')"));
        window.until(&format!(
            "document.querySelector('#machines .{role}').textContent.includes('{role}')"
        ));
    }
    window.until("document.querySelectorAll('#cluster tbody tr').length === 3");
    window.until("document.querySelector('#cluster td time + div')?.textContent === 'complete'");
    window.until("document.querySelector('#cluster .facts').textContent.match(/Data\\d+ B/)");
    window.until("document.querySelector('#children tbody tr time')");
    window.until(&format!("{EVENTS}.includes('/app/port')"));
    assert_eq!(window.errors(), Vec::<String>::new());
}

/// Children are listed in parts, so that a directory may have any number of them.
#[test]
#[ignore = "page: needs Chromium"]
fn large_directory_is_listed_in_parts() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for number in 0..450 {
        let key = format!("/v1/keys/many/{number:03}");
        assert_eq!(server.put(&key, &[("value", "x")]).status, 200);
    }
    let window = browser.open(&format!("{}/?key=/many", server.url), WIDE);
    window.until("document.querySelectorAll('#children tbody tr').length === 100");
    // Its last change is older than those that are read for the whole directory.
    window.until("document.querySelector('#children tbody tr time')");
    window.click("#more");
    window.until("document.querySelectorAll('#children tbody tr').length === 450");
    window.until("!document.querySelector('#more')");
}

/// At #3, everything shows #3: the value, its history, the difference, the activity, the timeline.
#[test]
#[ignore = "page: needs Chromium"]
fn past_is_shown_consistently() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    assert_eq!(server.put("/v1/keys/app/port", &[("value", "8443")]).status, 200);
    let window = browser.open(&format!("{}/?key=/app/port&at=4", server.url), WIDE);
    window.until(&format!("{DETAIL}.includes('State after #4')"));
    window.until("document.querySelector('#changes .current').textContent.includes('#4')");
    window.until("document.querySelector('[aria-label=\"With #4\"]').checked");
    window
        .until("document.querySelector('#difference').textContent.includes('Compare #3 with #4')");
    window.until("document.querySelector('#span').textContent === 'up to #4'");
    window.until(&format!("{EVENTS}.includes('#4') && !{EVENTS}.includes('#5')"));
    window.until("document.querySelector('#tree').textContent.includes('443') && !document.querySelector('#tree').textContent.includes('8443')");
    let year = "new Date().toLocaleDateString(undefined, { day: 'numeric', month: 'short' })";
    window.until(&format!("document.querySelector('#time li div').textContent.startsWith({year})"));
    // Both handles of a comparison are on one line, below their names.
    window.click("Compare");
    window.until("[...document.querySelectorAll('.track .name')].map((name) => name.textContent).join() === 'from #3,to #4'");
    let tops = "return new Set([...document.querySelectorAll('#time input')].map((one) => one.getBoundingClientRect().top)).size";
    assert_eq!(window.run(tops), json!(1));
    window.until("document.querySelector('#span').textContent === '#3 to #4'");
    assert_eq!(window.errors(), Vec::<String>::new());
}

/// The message that confirms a deletion brings the key back, with its time to live.
#[test]
#[ignore = "page: needs Chromium"]
fn deletion_can_be_undone() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let form = [("value", "alice"), ("ttl", "600")];
    assert_eq!(server.put("/v1/keys/session", &form).status, 200);
    let window = browser.open(&format!("{}/?key=/session", server.url), WIDE);
    window.click("#delete");
    let red = "const [red, green, blue] = getComputedStyle(document.querySelector('dialog .main')).backgroundColor.match(/\\d+/g); \
               return Number(red) > 2 * Math.max(green, blue)";
    assert_eq!(window.run(red), json!(true), "the button that deletes is red");
    window.click("dialog .main");
    window.until("document.querySelector('#message').textContent.includes('Deleted /session.')");
    assert_eq!(server.get("/v1/keys/session").status, 404);
    window.click("#undo");
    window.until("document.querySelector('#value')?.value === 'alice'");
    let found = server.get("/v1/keys/session").body;
    assert!(found.contains(r#""value":"alice""#) && found.contains(r#""ttl":5"#), "{found}");
}

/// Data from other stores has empty and binary values, which a form cannot contain.
#[test]
#[ignore = "page: needs Chromium"]
fn empty_and_binary_values_can_be_changed_and_deleted() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let binary = "data:;base64,AP8=";
    assert_eq!(server.put("/v1/keys/a", &[("value", binary)]).status, 200);
    let has =
        |value: &str| server.get("/v1/keys/a").body.contains(&format!("\"value\":\"{value}\","));
    let window = browser.open(&format!("{}/?key=/a", server.url), WIDE);
    let save = |value: &str| {
        window.until("document.querySelector('#value')");
        window.run(&format!("document.querySelector('#value').value = '{value}'"));
        window.click("#save");
        window.until("document.querySelector('#message').textContent.includes('Saved.')");
        assert!(has(value), "{value:?} is saved");
        window.go(&format!("{}/?key=/a", server.url));
    };
    let choose = |bytes: &str| {
        window.until("document.querySelector('#binary a[download=a]')?.search === '?raw=true'");
        assert_eq!(window.run("return document.querySelector('#value')"), json!(null));
        window.run(&format!(
            "const files = new DataTransfer(); files.items.add(new File([{bytes}], 'a')); \
             const input = document.querySelector('#file'); input.files = files.files; \
             input.dispatchEvent(new Event('change'))"
        ));
        window.click("#save");
        window.until("document.querySelector('#message').textContent.includes('Saved.')");
        window.go(&format!("{}/?key=/a", server.url));
    };
    choose("new Uint8Array([1, 255])");
    assert!(has("data:;base64,Af8="), "the file is saved");
    choose("'text'");
    save("");
    window.click("#delete");
    window.click("dialog .main");
    window.until("document.querySelector('#message').textContent.includes('Deleted /a.')");
    window.click("#undo");
    eventually("the empty value is there again", || has(""));
    window.go(&format!("{}/?key=/a", server.url));
    save(binary);
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn search_ignores_case() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    server.put("/v1/keys/WorkShop", &[("value", "1")]);
    let window = browser.open(&server.url, WIDE);
    shows(&window, "#tree", "app");
    window.write("#search", "sHOP");
    shows(&window, "#tree", "/app/name");
    shows(&window, "#tree", "/WorkShop");
}

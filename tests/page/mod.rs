//! The web page in a real browser: current keys, past states and restores.

mod activity;
mod any_keys;
mod banner;
mod browser;
mod editor;
mod erased;
mod files;
mod focus;
mod json;
mod keyboard;
mod leases;
mod loading;
mod log;
mod long_directories;
mod machines;
mod mirror;
mod points_in_time;
mod replay;
mod reverts;
mod search;
mod top;
mod undo;
mod users;
mod values;
mod views;

use serde_json::json;
use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::require::{Tool, named_by, require};
use crate::support::{self, Server, etcd};
use browser::{Browser, Window};

const WIDE: (u32, u32) = (1440, 900);
const PHONE: (u32, u32) = (390, 844);

/// Starts a machine with some keys that have a history.
fn server(dir: &TempDir) -> Server {
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "-n", "node1"]);
    for (key, value) in [
        ("app/port", "80"),
        ("app/port", "443"),
        ("app/name", "shop"),
        ("app/config", r#"{"port":80,"tls":false}"#),
        ("app/config", r#"{"port":443,"tls":true}"#),
    ] {
        assert_eq!(server.put(&format!("/v1/keys/{key}"), &[("value", value)]).status, 200);
    }
    server
}

fn value(server: &Server, key: &str) -> String {
    let body = server.get(&format!("/v1/keys/{key}")).body;
    let line: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
    line["value"].as_str().unwrap_or_default().to_owned()
}

/// Waits until the element of a selector contains a text.
fn shows(window: &Window<'_>, selector: &str, text: &str) {
    window.until(&format!("document.querySelector('{selector}').textContent.includes('{text}')"));
}

/// Waits until the element with the focus matches a selector, and its text begins with `text`.
fn has_focus(window: &Window<'_>, selector: &str, text: &str) {
    let focused = "document.activeElement";
    let selector = json!(selector);
    let text = json!(text);
    window.until(&format!(
        "{focused}.matches({selector}) && {focused}.textContent.startsWith({text})"
    ));
}

/// Waits until the page shows a view and its activity, and nothing is loading.
fn has_loaded(window: &Window<'_>) {
    window.until(
        "document.querySelector('#detail h1') && document.querySelector('#events li') \
         && !document.querySelector('[aria-busy=true]')",
    );
}

/// Sets the keys `/many/000` and so on, each with a command of its own.
fn set_many(server: &Server, count: usize) {
    for number in 0..count {
        assert_eq!(
            server.put(&format!("/v1/keys/many/{number:03}"), &[("value", "x")]).status,
            200
        );
    }
}

/// The text in the middle of the page.
const DETAIL: &str = "document.querySelector('#detail').textContent";

#[test]
#[ignore = "page: needs Chromium"]
fn key_can_be_changed_and_restored_and_other_windows_follow() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let (one, other) = (browser.open(&server.url, WIDE), browser.open(&server.url, WIDE));
    for window in [&one, &other] {
        window.click("app");
        window.click("port");
        window.until("document.querySelector('#value')?.value === '443'");
    }
    one.run("document.querySelector('#value').value = ''");
    one.write("#value", "8443");
    one.click("#save");
    // The other window updates itself.
    other.until("document.querySelector('#value')?.value === '8443'");
    assert_eq!(value(&server, "app/port"), "8443");
    // Moves the time slider, as with the mouse.
    one.run(
        "const time = document.querySelector('#time input'); time.value = 3; \
         time.dispatchEvent(new Event('input', { bubbles: true }))",
    );
    one.until(&format!("{DETAIL}.includes('State after #3')"));
    one.until("document.querySelector('#detail pre')?.textContent === '80'");
    assert_eq!(one.run("return location.search"), json!("?key=%2Fapp%2Fport&at=3"));
    // The URL shows the same state to others.
    let address = one.run("return location.href");
    other.go(address.as_str().unwrap());
    other.until("document.querySelector('#detail pre')?.textContent === '80'");
    one.click("Undo later changes…");
    one.click("Undo 1 key");
    one.until("document.querySelector('#value')?.value === '80'");
    assert_eq!(value(&server, "app/port"), "80");
    one.click("#undo");
    one.until("document.querySelector('#value')?.value === '8443'");
    assert_eq!(one.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn states_can_be_compared_and_a_directory_restored() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&format!("{}/?key=/app&at=4&from=6", server.url), WIDE);
    window.until("document.querySelector('#changed')?.textContent.includes('/app/config')");
    window.click("Undo later changes…");
    window.until("document.querySelector('dialog .main')?.disabled");
    window.write("#confirm", "/app");
    window.click("dialog .main");
    window.until("document.querySelector('#message').textContent.includes('Undid')");
    assert_eq!(server.get("/v1/keys/app/config").status, 404);
    // Compares two versions of a key by their JSON structure.
    window.go(&format!("{}/?key=/app/config", server.url));
    window.click("Show the last value");
    window.until("document.querySelector('#detail pre')?.textContent.includes('443')");
    window.click("[aria-label='Compare #6']");
    window.click("[aria-label='With #7']");
    window.until("document.querySelector('#difference').textContent.includes('+ port: 443')");
    assert_eq!(window.errors(), Vec::<String>::new());
}

/// Saving does not overwrite a value that changed since it was shown.
#[test]
#[ignore = "page: needs Chromium"]
fn concurrent_change_is_shown_before_overwriting() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&format!("{}/?key=/app/name", server.url), WIDE);
    window.write("#value", "s");
    assert_eq!(server.put("/v1/keys/app/name", &[("value", "theirs")]).status, 200);
    // The change is shown, and the edited text stays.
    window.until("document.querySelector('#changes').textContent.includes('theirs')");
    window.click("#save");
    window.until("document.querySelector('dialog')?.textContent.includes('theirs')");
    window.click("Cancel");
    window.until("document.querySelector('#value').value === 'shops'");
    window.click("#save");
    window.until("document.querySelector('dialog')?.textContent.includes('theirs')");
    assert_eq!(value(&server, "app/name"), "theirs");
    window.click("Overwrite");
    window.until("document.querySelector('#message').textContent.includes('Saved.')");
    assert_eq!(value(&server, "app/name"), "shops");
}

/// Markup, bidirectional controls and invisible characters are shown as plain text.
#[test]
#[ignore = "page: needs Chromium"]
fn markup_in_keys_and_values_is_shown_as_text() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let evil = "<img src=x onerror=document.title='owned'><script>document.title='owned'</script>";
    let key = format!("/v1/keys/{}", "%3Cimg%20src=x%20onerror=alert(1)%3E%E2%80%AEgnp");
    assert_eq!(server.put(&key, &[("value", evil)]).status, 200);
    assert_eq!(server.put("/v1/keys/long", &[("value", &"\u{1}".repeat(300_000))]).status, 200);
    let deep = "/v1/keys".to_owned() + &"/d".repeat(127);
    assert_eq!(server.put(&deep, &[("value", "x")]).status, 200);
    let window = browser.open(&server.url, WIDE);
    window.until("document.querySelector('#tree').textContent.includes('U+202E')");
    window.click("[role=treeitem][aria-level='1']");
    window.click("long");
    window.until("document.querySelector('#value')?.value.length === 300000");
    window.go(&format!("{}/?key={}", server.url, &deep["/v1/keys".len()..]));
    window.until("document.querySelector('#value')?.value === 'x'");
    assert_eq!(window.run("return document.images.length"), json!(1), "only the icon is an image");
    assert!(window.run("return document.title").as_str().unwrap().ends_with("etcd"));
    assert_eq!(window.errors(), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn page_works_after_the_leader_is_killed() {
    let browser = Browser::take();
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let other = (leader + 1) % 3;
    let window = browser.open(&cluster.server(other).url, WIDE);
    window.until("document.querySelectorAll('#machines li').length === 3");
    cluster.kill(leader);
    window.until("document.querySelector('#machines .unreachable')");
    window.until("document.querySelector('#machines .leader')");
    let made = || cluster.server(other).put("/v1/keys/after", &[("value", "x")]).status == 200;
    support::eventually("another machine leads", made);
    window.until("document.querySelector('#tree').textContent.includes('after')");
}

#[test]
#[ignore = "page: needs Chromium"]
fn user_can_log_in() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let password = dir.path().join("password");
    std::fs::write(&password, "secret").unwrap();
    let run = |args: &[&str]| {
        let output = etcd(args).arg("-d").arg(dir.path()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    run(&["user", "add", "root", "--new-password-file", password.to_str().unwrap()]);
    run(&["auth", "enable"]);
    let window = browser.open(&server.url, WIDE);
    window.write("dialog [autocomplete=username]", "root");
    window.write("dialog [type=password]", "secret");
    window.click("dialog .main");
    window.until("document.querySelector('#tree').textContent.includes('app')");
    // The page does not store the password, and the next page does not ask for it.
    let stored = window.run("return sessionStorage.getItem('etcd-authorization')");
    assert!(stored.as_str().unwrap().starts_with("Bearer "), "{stored}");
    window.go(&format!("{}/?key=/app/name", server.url));
    window.until("document.querySelector('#value')?.value === 'shop'");
    // The history and the directory name the user who made a change.
    window.write("#value", "s");
    window.click("#save");
    window.until("document.querySelector('#changes').textContent.includes('by root')");
    window.go(&format!("{}/?key=/app", server.url));
    window.until("document.querySelector('#children').textContent.includes('by root')");
}

static AXE: Tool =
    Tool::new("AXE_CORE, the path of axe.min.js, to check accessibility", || named_by("AXE_CORE"));

/// Checks the WCAG rules of axe-core.
fn assert_accessible(window: &Window<'_>, view: &str) {
    let axe = require(&AXE);
    window.run(&std::fs::read_to_string(axe).unwrap());
    for colours in ["dark", "light"] {
        window.prefer(colours);
        let broken = window.run(
            "return axe.run().then(({ violations }) => violations.map(({ help, nodes }) => \
             `${help}: ${nodes.map((node) => node.failureSummary + node.html).join(' ')}`))",
        );
        assert_eq!(broken, json!([]), "{view}, {colours}");
    }
}

/// Checks a view for accessibility, and that it fits a phone.
fn assert_usable(window: &Window<'_>, view: &str) {
    assert_accessible(window, view);
    window.resize(PHONE);
    let fits = "return [document.documentElement, document.querySelector('main')] \
                .every((it) => it.scrollWidth <= innerWidth)";
    assert_eq!(window.run(fits), json!(true), "{view}");
    window.resize(WIDE);
}

#[test]
#[ignore = "page: needs Chromium"]
fn page_is_accessible() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let window = browser.open(&server.url, WIDE);
    for (page, opened) in [
        ("/", ""),
        ("/?key=/app/config", ""),
        ("/?key=/app/port&at=3", ""),
        ("/?key=/app&at=6&from=3", "restore"),
        ("/?key=/none", "new"),
        ("/?key=/app&match=4", "help"),
    ] {
        window.go(&format!("{}{page}", server.url));
        window.until("document.querySelectorAll('#machines li').length === 1");
        has_loaded(&window);
        match opened {
            "" => {}
            "restore" => window.click("Undo later changes…"),
            button => window.click(&format!("#{button}")),
        }
        assert_accessible(&window, page);
    }
}

/// `UPDATE_GOLDENFILES=1` takes the screenshot of docs/start/web-page.md again.
#[test]
#[ignore = "page: needs Chromium"]
fn page_fits_windows_of_all_sizes() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = server(&dir);
    let sizes = [(1280, 800), (1440, 900), (768, 1024), (390, 844)];
    let pages = [("now", "/"), ("key", "/?key=/app/config"), ("then", "/?key=/app&at=6&from=3")];
    let window = browser.open(&server.url, sizes[0]);
    for (size, (name, page)) in sizes.iter().flat_map(|size| pages.map(|page| (size, page))) {
        window.resize(*size);
        window.go(&format!("{}{page}", server.url));
        window.until("document.querySelector('#children time, #changes')");
        window.until("document.querySelectorAll('#machines li').length === 1");
        window.until("document.querySelector('#rate svg')");
        let wide = "return document.documentElement.scrollWidth - innerWidth";
        let over = window.run(wide).as_i64().unwrap();
        assert!(over <= 0, "{name} at {size:?} is {over} pixels too wide");
        if *size == sizes[0] && name == "now" && std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            std::fs::write(format!("tests/page/{name}.png"), window.picture()).unwrap();
        }
    }
}

#[test]
fn page_is_served_to_browsers_unless_disabled() {
    let dir = TempDir::new().unwrap();
    let args = ["-c", "0", "-s", "0", "-w", "0"];
    let server = Server::start_with(dir.path(), &args);
    let page = ("accept", "text/html,application/xhtml+xml,*/*;q=0.8");
    let reply = server.ask("GET", "/", &[page]);
    assert!(reply.header("content-security-policy").starts_with("default-src 'none'; "));
    assert!(reply.body.starts_with("<!doctype html>"), "{}", reply.body);
    assert!(server.get("/").body.starts_with("etcd 0."), "{}", server.get("/").body);
    let logged = server.startup_log.iter().find_map(|line| line.split_once("page: "));
    let (_, url) = logged.expect("the address of the page is logged");
    let script = support::agent(support::WAIT_TIMEOUT).get(format!("{url}/page/main.js")).call();
    assert_eq!(script.unwrap().status(), 200);
    assert!(server.stop("-TERM").0.success());
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--no-ui"]);
    for path in ["/", "/page/main.js"] {
        assert_eq!(server.ask("GET", path, &[page]).status, 404, "{path}");
    }
}

//! The page with authentication: users who may read only some keys, and logging in and out.

use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::{Browser, Window};
use crate::page::{DETAIL, WIDE, assert_accessible, assert_usable, shows};
use crate::support::users::{ALICE, ROOT, change, enable_auth};
use crate::support::{Credentials, Server};

const TREE: &str = "document.querySelector('#tree').textContent";
const EVENTS: &str = "document.querySelector('#events').textContent";

/// Starts a machine on which `bob` may only read `/shop`, and `eve` nothing.
fn shop(dir: &TempDir) -> Server {
    let server = Server::start(dir.path());
    for key in ["/shop/price", "/secret/price", "/app/port", "/read/me"] {
        server.anonymous_client().set(key, "10");
    }
    for (method, path, form) in [
        ("POST", "users/bob", &[("password", "bob")][..]),
        ("POST", "users/eve", &[("password", "eve")]),
        ("POST", "roles/shop", &[]),
        ("PUT", "roles/shop/grants", &[("right", "read"), ("key", "/shop")]),
        ("PUT", "users/bob/roles/shop", &[]),
    ] {
        change(&server, method, &format!("/v1/auth/{path}"), form);
    }
    enable_auth(&server);
    server
}

fn send_login(window: &Window<'_>, user: &str, password: &str) {
    window.write("dialog [autocomplete=username]", user);
    window.write("dialog [type=password]", password);
    window.click("dialog .main");
}

pub(crate) fn log_in(window: &Window<'_>, user: &str, password: &str) {
    send_login(window, user, password);
    window.until(&format!("document.querySelector('#user b').textContent === '{user}'"));
}

/// The errors of the page, but for the responses that make it ask for a password.
pub(crate) fn errors(window: &Window<'_>) -> Vec<String> {
    window.errors().into_iter().filter(|error| !error.ends_with("401 (Unauthorized)")).collect()
}

#[test]
#[ignore = "page: needs Chromium"]
fn page_opens_at_the_directory_that_the_user_may_read() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = shop(&dir);
    let window = browser.open(&server.url, WIDE);
    log_in(&window, "bob", "bob");
    window.until("document.querySelector('#detail h1').textContent === '/shop'");
    window.until("document.querySelector('#children').textContent.includes('price')");
    window.until(&format!("{TREE}.includes('/shop') && {TREE}.includes('price')"));
    window.until(&format!("{EVENTS}.includes('/shop/price')"));
    let stock = server.client_as("root", ROOT).set("/shop/stock", "7").number("x-etcd-index");
    window.until(&format!("{TREE}.includes('stock') && {EVENTS}.includes('/shop/stock')"));
    assert_accessible(&window, "a limited user");
    // Nothing is offered that the user may not do.
    let buttons = "return [...document.querySelectorAll('#new, #detail .actions button, h1 button')] \
                   .filter((button) => button.checkVisibility()).length";
    assert_eq!(window.run(buttons), json!(0));
    window.write("#search", "price");
    window.until(&format!("{TREE}.includes('/shop/price') && !{TREE}.includes('stock')"));
    window.click("Go to…");
    window.write("#moment", &(stock - 1).to_string());
    window.click("dialog .main");
    window.until(&format!("{DETAIL}.includes('State after') && !{DETAIL}.includes('stock')"));
    assert_eq!(window.run("return document.querySelectorAll('.bad, #restore').length"), json!(0));
    assert_eq!(errors(&window), Vec::<String>::new());
    // The labels of the timeline fit at once, before the next frame.
    let labels_fit = "const track = document.querySelector('.track'); track.style.width = '200px'; \
        const right = (it) => it.getBoundingClientRect().right; \
        const fit = [...track.querySelectorAll('.name')].every((it) => right(it) <= right(track) + 1); \
        track.style.width = ''; return fit";
    assert_eq!(window.run(labels_fit), json!(true));
    window.resize((390, 844));
    assert_eq!(
        window.run("return document.documentElement.scrollWidth > innerWidth"),
        json!(false)
    );
    // A link to another key gives one error.
    window.go(&format!("{}/?key=/secret/price", server.url));
    window.until(&format!("{DETAIL}.includes('bob may not read') && {EVENTS}.includes('/shop')"));
    assert_eq!(window.run("return document.querySelectorAll('.bad').length"), json!(1));
}

#[test]
#[ignore = "page: needs Chromium"]
fn user_with_two_directories_sees_both() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = shop(&dir);
    let window = browser.open(&server.url, WIDE);
    log_in(&window, "alice", ALICE);
    window.click("port");
    window.write("#value", "0");
    window.click("#save");
    window.until(&format!("{EVENTS}.includes('by alice')"));
    // A narrow window has the tree too, since nothing else leads to the other directory.
    window.resize((390, 844));
    window.click("/read");
    window.until(&format!("{EVENTS}.includes('/read/me')"));
    server.client_as("root", ROOT).set("/read/later", "1");
    window.until(&format!("{TREE}.includes('later') && {DETAIL}.includes('later')"));
    assert_eq!(errors(&window), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn logging_out_revokes_the_token_and_removes_the_keys() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = shop(&dir);
    let window = browser.open(&server.url, WIDE);
    send_login(&window, "bob", "wrong");
    window.until("document.querySelector('dialog [role=alert]').textContent.includes('wrong')");
    // The dialog keeps the name.
    send_login(&window, "", "bob");
    window.until(&format!("{TREE}.includes('price')"));
    let stored = window.run("return sessionStorage.getItem('etcd-authorization')");
    let token = server.client_with(&Credentials(stored.as_str().unwrap().to_owned()));
    assert_eq!(token.get("/v1/keys/shop/price").status, 200);
    window.click("Log out");
    window.until("document.querySelector('dialog') && !document.querySelector('#user')");
    assert_eq!(token.get("/v1/keys/shop/price").status, 401);
    let left = "return [sessionStorage.length, document.body.textContent.includes('price')]";
    assert_eq!(window.run(left), json!([0, false]));
    window.click("Cancel");
    window.until("document.querySelector('main').innerText.includes('Not logged in')");
    assert_accessible(&window, "without a user");
    window.click("#log-in");
    log_in(&window, "root", ROOT);
    window.until(&format!("{TREE}.includes('secret')"));
}

#[test]
#[ignore = "page: needs Chromium"]
fn page_follows_the_permissions_of_a_user_and_of_guests() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = shop(&dir);
    let root = server.client_as("root", ROOT);
    assert_eq!(root.ask("POST", "/v1/auth/users/guest", &[]).status, 200);
    assert_eq!(root.ask("PUT", "/v1/auth/users/guest/roles/shop", &[]).status, 200);
    let window = browser.open(&server.url, WIDE);
    window.until(&format!("{TREE}.includes('price')"));
    window.click("#log-in");
    log_in(&window, "eve", "eve");
    window.until("document.querySelector('main').innerText.includes('eve may not read any')");
    assert_eq!(window.run("return document.body.innerText.includes('price')"), json!(false));
    // The key of a link needs no directory.
    let grant = [("right", "read"), ("range", "/secret/price,/secret/price%00")];
    assert_eq!(root.ask("POST", "/v1/auth/roles/prefix", &[]).status, 200);
    assert_eq!(root.ask("PUT", "/v1/auth/roles/prefix/grants", &grant).status, 200);
    assert_eq!(root.ask("PUT", "/v1/auth/users/eve/roles/prefix", &[]).status, 200);
    window.go(&format!("{}/?key=/secret/price", server.url));
    window.until("document.querySelector('#then').checkVisibility()");
    assert_eq!(root.ask("PUT", "/v1/auth/users/eve/roles/dev", &[]).status, 200);
    window.until("document.querySelector('#detail h1').innerText === '/app'");
}

#[test]
#[ignore = "page: needs Chromium"]
fn name_with_a_colon_and_markup_logs_in_and_is_shown_as_text() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let (name, escaped) = ("a:<img src=x>%41", "a%3A%3Cimg%20src=x%3E%2541");
    change(&server, "POST", &format!("/v1/auth/users/{escaped}"), &[("password", "secret")]);
    change(&server, "PUT", &format!("/v1/auth/users/{escaped}/roles/root"), &[]);
    enable_auth(&server);
    assert_eq!(server.client_as(escaped, "secret").set("/a", "1").status, 200);
    let window = browser.open(&server.url, WIDE);
    log_in(&window, name, "secret");
    window.until(&format!("{EVENTS}.includes('by {name}')"));
    assert_eq!(window.run("return document.images.length"), json!(1), "only the icon is an image");
    assert_eq!(errors(&window), Vec::<String>::new());
}

#[test]
#[ignore = "page: needs Chromium"]
fn users_and_roles_are_listed_with_their_permissions() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = shop(&dir);
    let root = server.client_as("root", ROOT);
    assert_eq!(root.ask("POST", "/v1/auth/users/a%3A%3Cb%3E", &[]).status, 200);
    let grant = [("right", "write"), ("range", "a,%C3%A4%FF")];
    assert_eq!(root.ask("PUT", "/v1/auth/roles/shop/grants", &grant).status, 200);
    let window = browser.open(&server.url, WIDE);
    log_in(&window, "root", ROOT);
    window.click("#view-users");
    shows(&window, "#users", "a:<b>");
    let row = |name: &str| {
        window.run(&format!(
            "return [...document.querySelectorAll('#detail tr')] \
             .map((row) => [...row.cells].map((cell) => cell.innerText)).find(([name]) => name === '{name}')"
        ))
    };
    let shop = "read the key /shop\nread the prefix /shop/\nwrite the keys from a to before ä␛FF";
    assert_eq!(row("shop"), json!(["shop", shop]));
    assert_eq!(row("bob"), json!(["bob", "yes", "shop", shop]));
    assert_eq!(row("a:<b>"), json!(["a:<b>", "no", "none", "none"]));
    assert_eq!(row("root")[3], "everything");
    assert_usable(&window, "users and roles");
    assert_eq!(errors(&window), Vec::<String>::new());
}

/// `etcdctl role grant-permission ROLE readwrite /app/ --prefix` does not include the key `/app`.
#[test]
#[ignore = "page: needs Chromium"]
fn user_with_a_prefix_browses_it_and_learns_what_is_not_permitted() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = shop(&dir);
    let root = server.client_as("root", ROOT);
    let grant = [("right", "readwrite"), ("range", "/app/,/app0")];
    assert_eq!(root.ask("POST", "/v1/auth/roles/prefix", &[]).status, 200);
    assert_eq!(root.ask("PUT", "/v1/auth/roles/prefix/grants", &grant).status, 200);
    assert_eq!(root.ask("PUT", "/v1/auth/users/eve/roles/prefix", &[]).status, 200);
    let window = browser.open(&server.url, WIDE);
    log_in(&window, "eve", "eve");
    shows(&window, "#children", "port");
    let later = root.set("/app/later", "1").number("x-etcd-index");
    for part in ["#tree", "#children", "#events"] {
        shows(&window, part, "later");
    }
    window.click("Go to…");
    window.write("#moment", &(later - 1).to_string());
    window.click("dialog .main");
    window.until(&format!("{DETAIL}.includes('State after') && !{DETAIL}.includes('later')"));
    shows(&window, "#children", "port");
    window.write("#search", "port");
    shows(&window, "#tree", "/app/port");
    window.click("#view-leases");
    shows(&window, ".problem", "eve may not see the leases.");
    window.click("#view-users");
    shows(&window, ".problem", "eve may not see users and roles.");
    window.click("#view-top");
    shows(&window, "#data-keys", "/app/port");
    assert_eq!(window.run("return document.body.textContent.includes('secret')"), json!(false));
}

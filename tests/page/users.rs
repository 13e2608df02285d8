//! The page with authentication: users who may read only some keys, and logging in and out.

use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::{self, Browser};
use crate::page::{DETAIL, WIDE, assert_accessible};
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

fn send_login(browser: &Browser, user: &str, password: &str) {
    browser.write("dialog [autocomplete=username]", user);
    browser.write("dialog [type=password]", password);
    browser.click("dialog .main");
}

pub(crate) fn log_in(browser: &Browser, user: &str, password: &str) {
    send_login(browser, user, password);
    browser.until(&format!("document.querySelector('#user b').textContent === '{user}'"));
}

/// The errors of the page, but for the responses that make it ask for a password.
pub(crate) fn errors(browser: &Browser) -> Vec<String> {
    browser.errors().into_iter().filter(|error| !error.ends_with("401 (Unauthorized)")).collect()
}

#[test]
fn page_opens_at_the_directory_that_the_user_may_read() {
    if !browser::is_installed() {
        return;
    }
    let dir = TempDir::new().unwrap();
    let server = shop(&dir);
    let browser = Browser::open(&server.url, WIDE);
    log_in(&browser, "bob", "bob");
    browser.until("document.querySelector('#detail h1').textContent === '/shop'");
    browser.until("document.querySelector('#children').textContent.includes('price')");
    browser.until(&format!("{TREE}.includes('/shop') && {TREE}.includes('price')"));
    browser.until(&format!("{EVENTS}.includes('/shop/price')"));
    let stock = server.client_as("root", ROOT).set("/shop/stock", "7").number("x-etcd-index");
    browser.until(&format!("{TREE}.includes('stock') && {EVENTS}.includes('/shop/stock')"));
    assert_accessible(&browser, "a limited user");
    // Nothing is offered that the user may not do.
    let buttons = "return [...document.querySelectorAll('#new, #detail .actions button, h1 button')] \
                   .filter((button) => button.checkVisibility()).length";
    assert_eq!(browser.run(buttons), json!(0));
    browser.write("#search", "price");
    browser.until(&format!("{TREE}.includes('/shop/price') && !{TREE}.includes('stock')"));
    browser.click("Go to…");
    browser.write("#moment", &(stock - 1).to_string());
    browser.click("dialog .main");
    browser.until(&format!("{DETAIL}.includes('State after') && !{DETAIL}.includes('stock')"));
    assert_eq!(browser.run("return document.querySelectorAll('.bad, #restore').length"), json!(0));
    assert_eq!(errors(&browser), Vec::<String>::new());
    browser.resize((390, 844));
    assert_eq!(
        browser.run("return document.documentElement.scrollWidth > innerWidth"),
        json!(false)
    );
    // A link to another key gives one error.
    browser.go(&format!("{}/?key=/secret/price", server.url));
    browser.until(&format!("{DETAIL}.includes('bob May Not Read') && {EVENTS}.includes('/shop')"));
    assert_eq!(browser.run("return document.querySelectorAll('.bad').length"), json!(1));
}

#[test]
fn user_with_two_directories_sees_both() {
    if !browser::is_installed() {
        return;
    }
    let dir = TempDir::new().unwrap();
    let server = shop(&dir);
    let browser = Browser::open(&server.url, WIDE);
    log_in(&browser, "alice", ALICE);
    browser.click("port");
    browser.write("#value", "0");
    browser.click("#save");
    browser.until(&format!("{EVENTS}.includes('by alice')"));
    // A narrow window has the tree too, since nothing else leads to the other directory.
    browser.resize((390, 844));
    browser.click("/read");
    browser.until(&format!("{EVENTS}.includes('/read/me')"));
    server.client_as("root", ROOT).set("/read/later", "1");
    browser.until(&format!("{TREE}.includes('later') && {DETAIL}.includes('later')"));
    assert_eq!(errors(&browser), Vec::<String>::new());
}

#[test]
fn logging_out_revokes_the_token_and_removes_the_keys() {
    if !browser::is_installed() {
        return;
    }
    let dir = TempDir::new().unwrap();
    let server = shop(&dir);
    let browser = Browser::open(&server.url, WIDE);
    send_login(&browser, "bob", "wrong");
    browser.until("document.querySelector('dialog [role=alert]').textContent.includes('Wrong')");
    // The dialog keeps the name.
    send_login(&browser, "", "bob");
    browser.until(&format!("{TREE}.includes('price')"));
    let stored = browser.run("return sessionStorage.getItem('etcd-authorization')");
    let token = server.client_with(&Credentials(stored.as_str().unwrap().to_owned()));
    assert_eq!(token.get("/v1/keys/shop/price").status, 200);
    browser.click("Log out");
    browser.until("document.querySelector('dialog') && !document.querySelector('#user')");
    assert_eq!(token.get("/v1/keys/shop/price").status, 401);
    let left = "return [sessionStorage.length, document.body.textContent.includes('price')]";
    assert_eq!(browser.run(left), json!([0, false]));
    browser.click("Cancel");
    browser.until("document.querySelector('main').innerText.includes('Not logged in')");
    assert_accessible(&browser, "without a user");
    browser.click("#log-in");
    log_in(&browser, "root", ROOT);
    browser.until(&format!("{TREE}.includes('secret')"));
}

#[test]
fn page_follows_the_permissions_of_a_user_and_of_guests() {
    if !browser::is_installed() {
        return;
    }
    let dir = TempDir::new().unwrap();
    let server = shop(&dir);
    let root = server.client_as("root", ROOT);
    assert_eq!(root.ask("POST", "/v1/auth/users/guest", &[]).status, 200);
    assert_eq!(root.ask("PUT", "/v1/auth/users/guest/roles/shop", &[]).status, 200);
    let browser = Browser::open(&server.url, WIDE);
    browser.until(&format!("{TREE}.includes('price')"));
    browser.click("#log-in");
    log_in(&browser, "eve", "eve");
    browser.until("document.querySelector('main').innerText.includes('eve may not read any')");
    assert_eq!(browser.run("return document.body.innerText.includes('price')"), json!(false));
    // The key of a link needs no directory.
    let grant = [("right", "read"), ("range", "/secret/,/secret0")];
    assert_eq!(root.ask("POST", "/v1/auth/roles/prefix", &[]).status, 200);
    assert_eq!(root.ask("PUT", "/v1/auth/roles/prefix/grants", &grant).status, 200);
    assert_eq!(root.ask("PUT", "/v1/auth/users/eve/roles/prefix", &[]).status, 200);
    browser.go(&format!("{}/?key=/secret/price", server.url));
    browser.until("document.querySelector('#then').checkVisibility()");
    assert_eq!(root.ask("PUT", "/v1/auth/users/eve/roles/dev", &[]).status, 200);
    browser.until("document.querySelector('#detail h1').innerText === '/app'");
}

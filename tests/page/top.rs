//! The view of the prefixes, keys and users that write most, and that hold most data.

use tempfile::TempDir;

use crate::page::browser::Browser;
use crate::page::{WIDE, assert_usable, shows};
use crate::support::Server;

/// Makes the next responses inexact, for which a real history would have to be huge.
const INEXACT: &str = "const real = fetch; window.fetch = async (url, options) => { \
    const response = await real(url, options); \
    if (!url.startsWith('/v1/top')) return response; \
    const top = await response.json(); top.writes.sample = 0.25; \
    top.writes.exact = top.data.exact = false; return Response.json(top) }";

#[test]
#[ignore = "page: needs Chromium"]
fn writers_are_ranked_for_a_span_an_order_and_a_prefix() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let set = |key: &str, value: &str| {
        server.put(&format!("/v1/keys/{key}"), &[("value", value)]).number("x-etcd-index")
    };
    for key in ["busy/a", "busy/a", "busy/a", "busy/%3Cb%3E"] {
        set(key, "1");
    }
    let large = set("large/a", &"x".repeat(5000));
    set("large/b", "1");
    let window = browser.open(&server.url, WIDE);
    window.click("#view-top");
    shows(&window, "#writes-keys tbody tr", "/busy/a");
    shows(&window, "#writes-keys", "/busy/<b>");
    shows(&window, "#writes-users", "(no user)");
    shows(&window, "#data-keys tbody tr", "/large/a");
    window.until("!document.querySelector('.inexact')");
    window.click("#sort-bytes");
    shows(&window, "#writes-keys tbody tr", "/large/a");

    window.click("/busy/");
    shows(&window, "#writes", "4 changes");
    shows(&window, "#data", "2 keys");
    window.until("location.search === '?view=top&sort=bytes&prefix=%2Fbusy%2F'");
    window.click("All keys");
    shows(&window, "#writes-keys", "/large/a");

    window.click("#span-other");
    window.write("#since", &large.to_string());
    window.click("dialog .main");
    window.until("!document.querySelector('#writes-keys').textContent.includes('busy')");
    window.click("#span-1h");
    shows(&window, "#writes-keys", "/busy/a");

    window.run(INEXACT);
    window.click("#refresh");
    shows(&window, "#writes .inexact", "estimates, from a sample of 25");
    shows(&window, "#data .inexact", "Rows may be too low, or missing.");
    assert_usable(&window, "top");
    window.click("/busy/a");
    window.until("document.querySelector('#value').value === '1'");
    assert_eq!(window.errors(), Vec::<String>::new());
}

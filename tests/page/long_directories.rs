//! The tree loads a long directory in pages, which show one state.

use tempfile::TempDir;

use crate::api::past::set;
use crate::page::browser::Browser;
use crate::page::{WIDE, shows};
use crate::support::Server;

/// Makes the first request for a later page name a state that the machine does not have.
const LOSE_STATE: &str = "const real = fetch; window.statuses = []; \
    window.fetch = async (url, options) => { \
    if (!url.includes('start=%7E')) return real(url, options); \
    const response = await real(statuses.length ? url : url.replace('start=%7E', 'start=%7E9'), options); \
    statuses.push(response.status); return response }";

#[test]
#[ignore = "page: needs Chromium"]
fn directory_is_read_again_if_the_state_of_its_first_page_is_gone() {
    let browser = Browser::take();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for number in 0..310 {
        set(&server, &format!("/k{number:03}"), "1");
    }
    let window = browser.open("about:blank", WIDE);
    window.run_first(&format!("{{ {LOSE_STATE} }}"));
    window.go(&server.url);
    shows(&window, "#tree", "k000");
    window.until(
        "[document.querySelector('#tree')].every((tree) => { \
         tree.scrollTop = tree.scrollHeight; return tree.textContent.includes('k309') })",
    );
    window.until("statuses[0] === 410 && statuses[1] === 200");
    window.until("document.querySelector('#tree [role=treeitem]').ariaSetSize === '311'");
}

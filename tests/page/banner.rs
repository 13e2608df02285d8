//! The banner with the conditions of the cluster.

use crate::page::browser::Browser;
use crate::page::{WIDE, assert_usable, shows};
use crate::support::cluster::Cluster;

#[test]
#[ignore = "page: needs Chromium"]
fn condition_of_another_machine_is_shown_until_it_is_over() {
    let browser = Browser::take();
    let mut cluster = Cluster::start(3, &[]);
    cluster.kill(2);
    cluster.launch(2, &["--disk-reserve", "1000PB"]);
    cluster.wait(2);

    let window = browser.open(&cluster.server(0).url, WIDE);
    shows(&window, "#conditions", "node3: disk nearly full: it forwards writes, and stops once");
    assert_usable(&window, "banner");

    cluster.restart(2);
    window.until("document.querySelector('#conditions').textContent === ''");
}

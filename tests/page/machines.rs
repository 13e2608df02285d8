//! What an operator looks for: the disk, limit and backup of each machine, and the keys without a majority.

use serde_json::json;
use tempfile::TempDir;

use crate::page::browser::Browser;
use crate::page::browser::key::{DOWN, ENTER};
use crate::page::{PHONE, WIDE, assert_usable, has_loaded, shows};
use crate::support::cluster::Cluster;

/// Lists the elements of the overview whose text does not fit.
const CUT: &str = "return [...document.querySelectorAll('#machines, #cluster, #cluster :is(th, td)')] \
    .filter((it) => it.scrollWidth > it.clientWidth).map((it) => it.textContent)";

#[test]
#[ignore = "page: needs Chromium"]
fn overview_has_disk_limit_and_backup_and_cuts_no_word() {
    let browser = Browser::take();
    let backup = TempDir::new().unwrap();
    let mut cluster = Cluster::start(3, &["--data-limit", "64MiB"]);
    cluster.kill(0);
    cluster.launch(0, &["--backup-to", backup.path().to_str().unwrap()]);
    cluster.wait(0);
    let window = browser.open(&cluster.server(0).url, WIDE);
    for (title, pattern) in [
        ("Disk", r"^[\d.,]+ [MGT]iB\sfree$"),
        ("Limit", r" of 64 MiB\slimited by --data-limit$"),
        ("Backup", r"^\d+\ss ago"),
    ] {
        let cell = format!("document.querySelector('#members [data-title={title}]')");
        window.until(&format!("/{pattern}/.test({cell}.innerText)"));
    }
    shows(&window, "#members tr:nth-child(3) [data-title=Backup]", "none");

    for size in [(1280, 800), (1024, 768), (880, 700), (768, 1024), PHONE, WIDE] {
        window.resize(size);
        assert_eq!(window.run(CUT), json!([]), "{size:?}");
    }
    assert_usable(&window, "machines");
}

#[test]
#[ignore = "page: needs Chromium"]
fn stale_keys_are_shown_and_named_until_the_majority_is_back() {
    let browser = Browser::take();
    let mut cluster = Cluster::start(3, &[]);
    assert_eq!(cluster.server(0).put("/v1/keys/port", &[("value", "80")]).status, 200);
    let url = cluster.server(0).url.clone();
    let window = browser.open(&url, WIDE);
    shows(&window, "#events", "Undo");

    cluster.kill(1);
    cluster.kill(2);
    shows(&window, "#stale", "No majority: the keys may be stale.");
    window.until("!document.querySelector('#events .undo')");

    // The same holds for a page that is opened now.
    window.go(&url);
    shows(&window, "#stale", "The page shows what this machine has, up to #5");
    for part in ["#tree", "#children", "#events"] {
        shows(&window, part, "port");
    }
    has_loaded(&window);
    assert_usable(&window, "stale keys");
    window.press(&["t", DOWN, ENTER]);
    window.until("document.querySelector('#value').value === '80'");
    shows(&window, "#revisions", "Version1");

    cluster.launch(1, &[]);
    cluster.wait(1);
    window.until("document.querySelector('#stale').textContent === ''");
    shows(&window, "#events", "Undo");
}

//! The log tools omit no key of a stopped machine: neither those of etcd v3, nor those with erased values.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::program::exact_keys::{call, noted, put, quiet, run, run_with};
use crate::support::{Server, eventually};

#[test]
fn busiest_keys_include_writes_of_etcd_v3() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for key in ["foo", "foo", "foo", "/a/b", "/a/b"] {
        put(&server, key, "1");
    }
    call(&server, "kv/deleterange", &json!({"key": "AA==", "range_end": "AA=="}));
    server.stop("-TERM");
    let stats = quiet(run_with("log stats --json -d", &[dir.path().to_str().unwrap()]));
    let stats: Value = serde_json::from_str(&stats).unwrap();
    assert_eq!(stats["busiestKeys"][0], json!({"key": "foo", "count": 4}));
    assert_eq!(stats["busiestKeys"][1], json!({"key": "/a/b", "count": 3}));
    assert_eq!(stats["busiestDirectories"][0], json!({"key": "/a/", "count": 3}));
}

#[test]
fn diff_shows_a_change_between_erased_values_of_equal_length() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for (key, value) in [("/same", "1"), ("/pw", "1"), ("/pw", "2"), ("/pw", "3"), ("/same", "2")] {
        put(&server, key, value);
    }
    quiet(run(&server, "erase --prefix /"));
    eventually("the files are clean", || run(&server, "status").1.contains(": done"));
    let running = quiet(run(&server, "diff --from 4 --to 5"));
    assert!(running.starts_with("~ /pw") && !running.contains("/same"), "{running}");
    server.stop("-TERM");
    let stopped = run_with("log diff 4 5 -d", &[dir.path().to_str().unwrap()]);
    assert_eq!(quiet(stopped), running);
}

#[test]
fn history_of_a_directory_names_the_flag_for_its_keys() {
    const HINT: &str = "only keys below /dir have changes; to show them, add --recursive";
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    put(&server, "/dir/a", "1");
    put(&server, "/other", "1");
    assert_eq!(noted(run(&server, "log history /dir"), 0, HINT), "");
    assert!(quiet(run(&server, "history /dir")).contains("set /dir/a"));

    server.stop("-TERM");
    let stopped = |line: &str| run_with(line, &["-d", dir.path().to_str().unwrap()]);
    assert_eq!(noted(stopped("log history /dir"), 0, HINT), "");
    assert!(quiet(stopped("log history /dir --recursive")).contains("set /dir/a"));
    // The flag would show nothing here.
    assert_eq!(quiet(stopped("log history /dir --from 4")), "");
}

//! `etcd lock` beside the other programs that lock the same name: `etcdctl lock`, and `etcd lock` of the
//! last release.

use std::fs;
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes};
use crate::clients::etcdctl::Etcdctl;
use crate::support::require::{ETCD_3_4, LAST_RELEASE, require};
use crate::support::users::{ROOT, enable_auth};
use crate::support::{KillOnDrop, Server, etcd, eventually, program};

/// Makes the command with which a program locks a name. The command to run is added to it.
type Locker<'a> = &'a dyn Fn(&Server, &str) -> Command;

fn this_version(server: &Server, name: &str) -> Command {
    etcd(&["lock", name, "-u", &server.url, "--"])
}

fn etcdctl(server: &Server, name: &str) -> Command {
    Etcdctl(server.url.clone()).command(&["lock", name, "--"])
}

/// Returns the number of watches, with which all of these programs wait.
fn watches(server: &Server) -> u64 {
    let metrics = server.get("/metrics").body;
    let name = "etcd_debugging_mvcc_watcher_total ";
    metrics.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap()
}

/// Checks that the second program waits while the first one holds the lock, and then gets it.
fn check_exclusion(name: &str, first: Locker<'_>, second: Locker<'_>) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let start = |locker: Locker<'_>, script: &str| {
        let mut command = locker(&server, name);
        KillOnDrop(command.args(["sh", "-c", script]).current_dir(dir.path()).spawn().unwrap())
    };
    let [held, taken] = ["held", "taken"].map(|file| dir.path().join(file));
    let mut first = start(first, "touch held; while [ -e held ]; do sleep 0.01; done");
    eventually("the first command runs", || held.exists());
    let mut second = start(second, "touch taken");
    eventually("the second program waits", || taken.exists() || watches(&server) > 0);
    assert!(!taken.exists(), "both hold {name}");
    fs::remove_file(held).unwrap();
    assert!(first.0.wait().unwrap().success() && second.0.wait().unwrap().success());
    assert!(taken.exists());
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn lock_and_etcdctl_exclude_each_other() {
    require(&ETCD_3_4);
    for name in ["/x", "/x/", "jobs/report"] {
        check_exclusion(name, &this_version, &etcdctl);
        check_exclusion(name, &etcdctl, &this_version);
    }
}

#[test]
#[ignore = "last_release: builds that release"]
fn lock_and_that_of_the_last_release_exclude_each_other() {
    let released = require(&LAST_RELEASE).as_path();
    let released =
        |server: &Server, name: &str| program(released, &["lock", name, "-u", &server.url, "--"]);
    check_exclusion("/x", &this_version, &released);
    check_exclusion("/x", &released, &this_version);
}

fn run(server: &Server, name: &str, args: &[&str]) -> (Option<i32>, String) {
    let all = [&["lock", name, "--no-wait", "-u", &server.url], args, &["--", "true"]].concat();
    let ended = etcd(&all).output().unwrap();
    (ended.status.code(), String::from_utf8(ended.stderr).unwrap())
}

#[test]
fn only_places_of_a_queue_hold_a_lock() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    caller.succeed("lease/grant", &json!({"ID": 10, "TTL": 600}));
    for key in ["app/1", "/data/1", "/queue/a"] {
        caller.succeed("kv/put", &json!({"key": bytes(key), "lease": 10}));
    }
    assert_eq!(run(&server, "app", &[]), (Some(0), String::new()));
    let (status, error) = run(&server, "/data", &[]);
    assert!(status == Some(1) && error.contains("not a file"), "{error}");
    let (status, error) = run(&server, "/queue", &[]);
    assert!(status == Some(5) && error.contains("by the client with the lease a"), "{error}");
    let leases = caller.succeed("lease/leases", &json!({}));
    assert_eq!(leases["leases"], json!([{"ID": "10"}]), "an attempt has left its lease");
}

/// Such a user could lock the name in the last release.
#[test]
fn user_who_may_not_use_a_queue_gets_the_lock_with_a_warning() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    enable_auth(&server);
    let file = dir.path().join("token");
    fs::write(&file, server.client_as("root", ROOT).add_token("alice", &[])).unwrap();
    let as_alice = ["--token-file", file.to_str().unwrap()];
    assert_eq!(run(&server, "/app/lock", &as_alice), (Some(0), String::new()));
    let (status, warning) = run(&server, "app/lock", &as_alice);
    assert!(
        status == Some(0) && warning.contains("not exclude etcdctl lock app/lock"),
        "{warning}"
    );
}

/// A place in a queue would hold the lock for a client that has released it.
#[test]
fn restore_brings_back_no_place_in_a_queue() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    caller.succeed("lease/grant", &json!({"ID": 10, "TTL": 600}));
    caller.succeed("kv/put", &json!({"key": bytes("/app/service"), "lease": 10}));
    caller.succeed("lock/lock", &json!({"name": bytes("/app/lock"), "lease": 10}));
    let held = server.get("/v1/keys/app").header("x-etcd-index").to_owned();
    caller.succeed("lease/revoke", &json!({"ID": 10}));
    assert_eq!(server.post("/v1/undo/app", &[("at", &held), ("leases", "true")]).status, 200);
    assert_eq!(server.get("/v1/keys/app/service").status, 200);
    assert_eq!(run(&server, "/app/lock", &[]), (Some(0), String::new()));
}

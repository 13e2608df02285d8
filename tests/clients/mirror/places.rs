//! A mirror behind etcd's gRPC proxy, on a Unix socket, and with a short history.

use std::mem::replace;
use std::path::Path;

use serde_json::Value;

use super::Pair;
use super::checks::{assert_follows, compact, listings, put, run};
use crate::support::etcd3::as_only_member;
use crate::support::port::kept_address;
use crate::support::require::{ETCD_3_4, ETCD_3_7, require};
use crate::support::{Server, eventually, program};

fn start_mirror_of(pair: &mut Pair, url: &str) {
    let direct = replace(&mut pair.source.url, url.to_owned());
    pair.start_mirror(&[]);
    pair.source.url = direct;
}

fn follows_through_the_proxy(folder: &Path) {
    let mut pair = Pair::without_mirror(folder);
    let address = kept_address();
    let mut proxy = program(&folder.join("etcd"), &["grpc-proxy", "start"]);
    proxy.args(["--endpoints", &pair.source.url, "--listen-addr", &address]).current_dir(&pair.dir);
    let _proxy = Server::launch(&mut proxy);
    start_mirror_of(&mut pair, &address);
    pair.catch_up();
    let first = put(&pair.etcd(), "/a", "1");
    put(&pair.etcd(), "/a", "2");
    assert_follows(&pair, first);

    pair.kill_mirror();
    put(&pair.etcd(), "/a", "3");
    start_mirror_of(&mut pair, &address);
    assert_follows(&pair, first);
    assert!(listings(pair.server()).is_empty());

    pair.kill_mirror();
    put(&pair.etcd(), "/a", "4");
    compact(&pair.etcd(), put(&pair.etcd(), "/a", "5"));
    start_mirror_of(&mut pair, &address);
    let listed = pair.catch_up();
    run(&pair, &format!("undo /a --at rev:{first} --yes --settle 0ms --write-to {address}"), 0);
    assert_follows(&pair, listed + 1);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn mirror_follows_through_the_proxy_of_etcd_3_4() {
    follows_through_the_proxy(require(&ETCD_3_4).as_path());
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn mirror_follows_through_the_proxy_of_etcd_3_7() {
    follows_through_the_proxy(require(&ETCD_3_7).as_path());
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn new_mirror_of_a_private_socket_is_closed_and_an_existing_one_warns() {
    let mut pair = Pair::start();
    put(&pair.etcd(), "/secret", "1");
    pair.catch_up();
    pair.source.kill();
    let etcd = program(&pair.source.folder.join("etcd"), &["--data-dir", "source"]);
    let mut etcd = as_only_member(etcd, "unix://localhost:1", &pair.source.peer);
    let _etcd = Server::launch(etcd.current_dir(&pair.dir));
    let socket = pair.dir.path().join("localhost:1");
    eventually("etcd listens", || socket.exists());
    let url = format!("unix://{}", socket.display());
    let is_reported = |pair: &Pair| {
        let status = pair.run(&["status", "--json", "-d", "mirror"]).stdout;
        String::from_utf8(status).unwrap().contains("mirror-open")
    };

    start_mirror_of(&mut pair, &url);
    assert!(pair.server().get("/v1/keys/secret").status == 200 && is_reported(&pair));

    pair.kill_mirror();
    std::fs::remove_dir_all(pair.mirror_dir()).unwrap();
    for _ in 0..2 {
        start_mirror_of(&mut pair, &url);
        eventually("its owner reads", || {
            pair.run(&["get", "/secret", "-d", "mirror"]).status.success()
        });
        assert!(pair.server().get("/v1/keys/secret").status == 403 && !is_reported(&pair));
    }
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn status_says_how_far_back_the_kept_history_reaches() {
    let mut pair = Pair::without_mirror(require(&ETCD_3_4).as_path());
    let first = put(&pair.etcd(), "/a", "first");
    let flags = "--segment-bytes 16KiB --checkpoint-bytes 16KiB --retain 1KiB -m 2";
    pair.start_mirror(&flags.split(' ').collect::<Vec<_>>());
    pair.catch_up();
    let oldest = || {
        let status: Value = serde_json::from_str(&pair.server().get("/v1/mirror").body).unwrap();
        status["oldest"]["revision"].as_u64().unwrap_or(0)
    };
    let read = |revision: u64| pair.server().get(&format!("/v1/keys/a?at=rev:{revision}")).status;
    assert_eq!(oldest(), first);
    eventually("history is deleted", || {
        put(&pair.etcd(), "/a", &"x".repeat(8000));
        pair.catch_up() > first + 2 && read(first + 2) == 410
    });
    eventually("the oldest revision can be read, and none long before", || {
        oldest() > first && read(oldest()) == 200 && read(oldest() - 2) == 410
    });
    let status = run(&pair, "mirror status", 0);
    assert!(status.contains("history   since #") && !status.contains("begins with"), "{status}");
}

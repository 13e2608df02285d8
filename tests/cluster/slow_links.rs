//! Slow links: a transfer takes as long as it needs, is made once, and causes no election.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use tempfile::TempDir;

use super::lasting_faults::{LONG_ELECTION, Time, post, term, write_somewhere};
use crate::support::cluster::Cluster;
use crate::support::proxy::Network;
use crate::support::{Server, etcd, eventually};

/// A value whose transfer takes longer than a heartbeat or an election timeout is sent once, and
/// causes no election.
#[test]
#[ignore = "slow_cluster"]
fn large_value_is_replicated_over_slow_links() {
    let cluster = Cluster::start_behind_proxies(3, &LONG_ELECTION);
    let leader = cluster.leader();
    let before = term(cluster.server(leader));
    let value = "v".repeat(1_000_000);
    for rate in [5 << 20, 400_000] {
        cluster.slow_down(rate);
        let all: Vec<_> = cluster.running().collect();
        let (time, sent) = (Time::of(&all), cluster.bytes_sent());
        assert_eq!(post(cluster.server(leader), "large", &value).status, 200);
        write_somewhere(&[cluster.server(leader)]);
        time.check();
        // One of the followers may still be receiving it.
        eventually("both followers have applied it", || {
            (1..3).all(|next| {
                let read = "/v1/keys/small?stale=true";
                let index = cluster.server(leader).get(read).number("x-etcd-index");
                cluster.server((leader + next) % 3).get(read).number("x-etcd-index") >= index
            })
        });
        let sent = cluster.bytes_sent() - sent;
        assert!(sent < 3 * 1_000_000, "{sent} bytes were sent for two values of 1 MB");
    }
    // A write through a follower is first forwarded to the leader.
    assert_eq!(post(cluster.server((leader + 1) % 3), "large", &value).status, 200);
    assert_eq!(term(cluster.server(leader)), before, "there was no election");
}

/// Values that JSON escapes make six times as long count with their encoded size: each is sent
/// alone and once, with small values in between.
#[test]
#[ignore = "slow_cluster"]
fn values_with_many_escapes_are_replicated_over_slow_links() {
    // Each takes a busy computer seconds, and a new leader would send the last ones again.
    let cluster = Cluster::start_behind_proxies(3, &["--election", "10000-20000"]);
    let leader = cluster.leader();
    cluster.slow_down(20 << 20);
    let sent = cluster.bytes_sent();
    let body = format!("value={}", "\u{1}".repeat((1 << 20) - 100));
    let unfinished = AtomicUsize::new(6);
    thread::scope(|scope| {
        for number in 0..6 {
            let (url, body, unfinished) = (&cluster.server(leader).url, &body, &unfinished);
            scope.spawn(move || {
                let sent = ureq::post(format!("{url}/v1/keys/escapes{number}?timeout=50"))
                    .header("Content-Type", "application/x-www-form-urlencoded")
                    .send(body);
                unfinished.fetch_sub(1, Ordering::Relaxed);
                assert_eq!(sent.unwrap().status(), 200);
            });
        }
        while unfinished.load(Ordering::Relaxed) > 0 {
            assert_eq!(post(cluster.server(leader), "small", "small").status, 200);
        }
    });
    // Two followers, and six bytes per character.
    let (max, sent) = (6 * 2 * 6 * (1 << 20) * 5 / 4, cluster.bytes_sent() - sent);
    assert!(sent < max, "{sent} bytes were sent, expected less than {max}");
}

/// The proxies accept the bytes long before they deliver them, so only the receiver sees the progress.
#[test]
#[ignore = "slow_cluster"]
fn transfer_outlasts_every_timeout_while_its_bytes_keep_arriving() {
    // A heartbeat shares the link, and may wait for half a second.
    let cluster = Cluster::start_behind_proxies(2, &["--election", "5000-9000"]);
    let leader = cluster.server(cluster.leader());
    cluster.slow_down(32_000);
    assert_eq!(post(leader, "large", &"v".repeat(400_000)).status, 200);
}

/// Starts a machine behind a link of 40 kB/s. Returns it, and its URL over that link.
fn distant_machine(dir: &Path) -> (Server, String) {
    let server = Server::start(dir);
    let mut network = Network::default();
    network.add(server.url.trim_start_matches("http://").to_owned());
    network.slow_down(40_000);
    (server, format!("http://{}", network.address(0)))
}

/// This takes longer than the timeout of a command, and of a mirror's watch.
const LARGE_BYTES: usize = 1_000_000;

#[test]
#[ignore = "slow_cluster"]
fn command_reads_a_large_value() {
    let dir = TempDir::new().unwrap();
    let (server, url) = distant_machine(dir.path());
    let value = "v".repeat(LARGE_BYTES);
    assert_eq!(post(&server, "large", &value).status, 200);
    let output = etcd(&["get", "/large", "-u", &url]).output().unwrap();
    assert!(output.stdout.trim_ascii_end() == value.as_bytes(), "{:?}", output.status);
}

#[test]
#[ignore = "slow_cluster"]
fn mirror_records_a_large_value() {
    let dir = TempDir::new().unwrap();
    let (source, url) = distant_machine(&dir.path().join("source"));
    let flags = ["-c", "0", "-s", "0", "--mirror", &url];
    let mirror = Server::start_with(&dir.path().join("mirror"), &flags);
    eventually("the mirror follows", || mirror.get("/v1/mirror").body.contains("following"));

    assert_eq!(post(&source, "large", &"v".repeat(LARGE_BYTES)).status, 200);
    eventually("the mirror has the value", || {
        mirror.get("/v1/keys/large?stale=true").status == 200
    });
    let log = mirror.new_log_lines().join("\n");
    assert!(!log.contains("does not deliver") && !log.contains("no response"), "{log}");
}

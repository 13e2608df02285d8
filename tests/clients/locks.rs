//! The services for locks and elections.

use std::io::Write as _;
use std::net::TcpStream;
use std::thread;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, number, revision, text};
use crate::support::{Server, eventually};

/// Starts a machine with the leases 1 to 4.
fn with_leases() -> (TempDir, Server, Caller) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    for id in 1..=4 {
        caller.succeed("lease/grant", &json!({"ID": id, "TTL": 600}));
    }
    (dir, server, caller)
}

fn request(lease: u64) -> Value {
    json!({"name": bytes("q"), "lease": lease})
}

fn campaign(lease: u64) -> Value {
    json!({"name": bytes("q"), "lease": lease, "value": bytes(&format!("client {lease}"))})
}

fn until_queued(caller: &Caller, count: u64) {
    let queue = json!({"key": bytes("q/"), "range_end": bytes("q0")});
    eventually("the length of the queue", || {
        number(&caller.succeed("kv/range", &queue)["count"]) == count
    });
}

/// Asks for the lock, until the connection is dropped.
fn ask(server: &Server, lease: u64) -> TcpStream {
    let (address, body) = (server.url.trim_start_matches("http://"), request(lease).to_string());
    let headers =
        format!("POST /v3/lock/lock HTTP/1.1\r\nhost: {address}\r\ncontent-length: {}", body.len());
    let mut connection = TcpStream::connect(address).unwrap();
    connection.write_all(format!("{headers}\r\n\r\n{body}").as_bytes()).unwrap();
    connection
}

#[test]
fn lock_passes_to_the_next_client_whose_lease_is_alive() {
    let (_dir, _server, caller) = with_leases();
    let held = caller.succeed("lock/lock", &request(4));
    assert_eq!(text(&held["key"]), "q/4");
    thread::scope(|scope| {
        let expired = scope.spawn(|| caller.fail("lock/lock", &request(3)));
        until_queued(&caller, 2);
        let next = scope.spawn(|| caller.succeed("lock/lock", &request(2)));
        until_queued(&caller, 3);
        caller.succeed("lease/revoke", &json!({"ID": 3}));
        assert_eq!(expired.join().unwrap(), "mutex: session is expired");
        assert_eq!(caller.succeed("lock/lock", &request(4))["key"], held["key"], "a retry");
        let released = caller.succeed("lock/unlock", &json!({"key": held["key"]}));
        assert_eq!(revision(&next.join().unwrap()), revision(&released));
    });
}

#[test]
fn client_that_stops_waiting_leaves_the_queue() {
    let (_dir, server, caller) = with_leases();
    caller.succeed("lock/lock", &request(1));
    let waiting = ask(&server, 2);
    until_queued(&caller, 2);
    drop(waiting);
    // These end at any time before they wait.
    for lease in 10..40 {
        caller.succeed("lease/grant", &json!({"ID": lease, "TTL": 600}));
        let _asking = ask(&server, lease);
        thread::sleep(std::time::Duration::from_micros((lease - 10) * 200));
    }
    until_queued(&caller, 1);
}

/// A retry may arrive before the place of the call that it replaces is removed.
#[test]
fn retry_waits_again_if_the_earlier_call_leaves() {
    let (_dir, server, caller) = with_leases();
    let held = caller.succeed("lock/lock", &request(1));
    let earlier = ask(&server, 2);
    until_queued(&caller, 2);
    let index = || server.get("/health").number("x-etcd-index");
    let before = index();
    thread::scope(|scope| {
        let retry = scope.spawn(|| caller.succeed("lock/lock", &request(2)));
        eventually("the retry", || index() > before);
        drop(earlier);
        eventually("the removal, and the new place", || index() >= before + 3);
        caller.succeed("lock/unlock", &json!({"key": held["key"]}));
        assert_eq!(text(&retry.join().unwrap()["key"]), "q/2");
    });
}

#[test]
fn observer_follows_the_leaders_and_their_values() {
    let (_dir, _server, caller) = with_leases();
    assert_eq!(caller.fail("election/leader", &request(1)), "election: no leader");
    let mut observed =
        caller.stream("election/observe", &request(1)).map(|it| text(&it["kv"]["value"]));
    let leader = caller.succeed("election/campaign", &campaign(1))["leader"].take();
    assert_eq!(observed.next().unwrap(), "client 1");
    let proclaimed = json!({"leader": leader, "value": bytes("changed")});
    thread::scope(|scope| {
        scope.spawn(|| caller.succeed("election/campaign", &campaign(2)));
        until_queued(&caller, 2);
        caller.succeed("election/proclaim", &proclaimed);
        caller.succeed("election/resign", &json!({"leader": leader}));
    });
    assert_eq!(observed.take(2).collect::<Vec<_>>(), ["changed", "client 2"]);
    assert_eq!(caller.fail("election/proclaim", &proclaimed), "election: not leader");
    assert_eq!(text(&caller.succeed("election/leader", &request(1))["kv"]["key"]), "q/2");
}

//! Expiries, as clients see them that watch from the index of their last event plus one.

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Lines, Server, WAIT_TIMEOUT, eventually};

fn next_event(stream: &mut Lines) -> String {
    let event: Value = serde_json::from_str(&stream.next().unwrap()).unwrap();
    format!("{} {} {}", event["action"], event["key"], event["index"]).replace('"', "")
}

#[test]
fn long_poll_wakes_when_a_lock_expires_and_does_not_repeat_that() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());

    // On a busy computer, the lock may expire before the watch arrives.
    eventually("a watch waits when the lock expires", || {
        let taken = server.post("/v1/keys/lock", &[("value", "a"), ("ttl", "1")]);
        let index = taken.number("x-etcd-index");
        let next = (index + 1).to_string();
        let woken = server.post("/v1/watch/lock", &[("index", &next), ("timeout", "10")]);
        if woken.status == 204 {
            return false;
        }
        let expiry = r#"{"action":"DELETE","key":"/lock","prevValue":"a","expiration":"#;
        assert!(woken.body.starts_with(expiry), "{}", woken.body);
        assert!(woken.body.ends_with(&format!("\"index\":{index}}}\n")), "{}", woken.body);

        let again = server.post("/v1/watch/lock", &[("index", &next), ("timeout", "0")]);
        assert_eq!(again.status, 204, "{}", again.body);
        assert_eq!(again.number("x-etcd-event"), woken.number("x-etcd-event"));
        true
    });
}

/// A machine that lags has not applied the client's last write when the watch arrives.
#[test]
fn watch_that_arrives_before_the_write_sees_only_its_expiry() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let streams = ["", "&action=set,expire,refresh"]
        .map(|actions| server.lines(&format!("/v1/watch/lock?stream=true&index=4{actions}"), &[]));

    server.post("/v1/keys/lock", &[("value", "a"), ("ttl", "1")]);
    for mut stream in streams {
        assert_eq!(next_event(&mut stream), "EXPIRE /lock 3");
    }
}

#[test]
fn waiting_watch_sees_the_key_of_a_lease_that_expires() {
    check_expiry_of_a_lease("1000", "delete");
}

#[test]
fn waiting_watch_finds_the_key_of_an_expired_lease_in_the_event_store() {
    for ring_size in ["1", "3"] {
        check_expiry_of_a_lease(ring_size, "delete");
    }
    check_expiry_of_a_lease("1000", "delete,refresh");
}

fn check_expiry_of_a_lease(ring_size: &str, actions: &str) {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "-m", ring_size]);
    let call = |method: &str, request: &str| {
        let url = format!("{}/v3/{method}", server.url);
        server.agent(WAIT_TIMEOUT).post(url).send(request).unwrap().status() == 200
    };

    // On a busy computer, the leader may extend the lease, which takes an index.
    eventually("the lease expires directly after the put", || {
        let put = server.get("/v1/list/").number("x-etcd-index") + 2;
        let path = format!("/v1/watch/a?stream=true&action={actions}&index={}", put + 1);
        let mut stream = server.lines(&path, &[]);
        call("lease/grant", r#"{"ID":7,"TTL":2}"#)
            && call("kv/put", r#"{"key":"L2E=","value":"MQ==","lease":7}"#)
            && next_event(&mut stream) == format!("DELETE /a {put}")
    });
}

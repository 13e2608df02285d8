//! Leases: the revisions in their responses, the permissions on their keys, and their end after an
//! election.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use etcd_log::LeaseId;
use etcd_projections::lease_key;
use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, number, revision};
use crate::support::cluster::Cluster;
use crate::support::users::{ALICE, enable_auth};
use crate::support::{Server, StopOnDrop, etcd, eventually};

/// A client that takes a later revision for that of its write sees writes in an impossible order.
#[test]
fn revocation_has_the_revision_of_its_deletion() {
    let cluster = Cluster::start(2, &[]);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let _over = StopOnDrop(&is_over);
        for server in cluster.running().chain(cluster.running()) {
            let (caller, is_over) = (Caller::of(&server.url), &is_over);
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    caller.put("other", "");
                }
            });
        }
        // A leader and a follower get their results in different ways.
        for server in cluster.running() {
            (1..=10).for_each(|id| check_revocation(&Caller::of(&server.url), id));
        }
    });
}

fn check_revocation(caller: &Caller, id: u64) {
    caller.succeed("lease/grant", &json!({"ID": id, "TTL": 600}));
    let put = revision(&caller.succeed("kv/put", &json!({"key": bytes("key"), "lease": id})));
    let revoked = revision(&caller.succeed("lease/revoke", &json!({"ID": id})));
    let watch = json!({"create_request": {"key": bytes("key"), "start_revision": put + 1}});
    let deletion = caller.stream("watch", &watch).nth(1).unwrap();
    assert_eq!(revoked, number(&deletion["events"][0]["kv"]["mod_revision"]));
}

#[test]
fn lease_is_listed_and_kept_alive_only_with_a_permission_on_its_keys() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let [root, alice] = Caller::of(&server.url).enable_auth();
    let lease = json!({"ID": 7, "TTL": 600});
    root.succeed("lease/grant", &lease);
    let is_permitted = || {
        let is_denied = |method| alice.first_line(method, &lease).contains("permission denied");
        [!is_denied("lease/leases"), !is_denied("lease/keepalive")]
    };
    assert_eq!(is_permitted(), [true, true], "the lease has no keys");
    root.succeed("kv/put", &json!({"key": bytes("lock/7"), "lease": 7}));
    let index = || server.client_as("root", "secret").get("/v1/keys/").number("x-etcd-index");
    let before = index();
    assert_eq!(is_permitted(), [false, false]);
    assert_eq!(index(), before, "the lease was extended");
    root.succeed("auth/role/add", &json!({"name": "dev"}));
    root.succeed("auth/user/grant", &json!({"user": "alice", "role": "dev"}));
    for (right, expected) in [("READ", [true, false]), ("WRITE", [false, true])] {
        let perm = json!({"key": bytes("lock/7"), "permType": right});
        root.succeed("auth/role/grant", &json!({"name": "dev", "perm": perm}));
        assert_eq!(is_permitted(), expected, "{right}");
    }
}

/// If it waited for the first write, an abandoned lease would last up to twice its lifetime.
#[test]
fn new_leader_extends_the_leases_although_nothing_is_written() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let stays = (leader + 1) % 3;
    let caller = Caller::of(&cluster.server(stays).url);
    caller.succeed("lease/grant", &json!({"ID": 7, "TTL": 600}));
    cluster.kill(leader);
    let path = format!("/v1/history{}", lease_key(LeaseId(7)));
    eventually("the extension", || cluster.server(stays).get(&path).body.lines().count() > 1);
}

/// Each leader counts only two seconds of the lifetime. Up to log format 8, the lease would never end.
#[test]
#[ignore = "slow_clients"]
fn abandoned_lease_ends_although_leaders_change_and_a_used_one_does_not() {
    let mut cluster = Cluster::start(3, &[]);
    let (abandoned, used) = (json!({"ID": 7, "TTL": 8}), json!({"ID": 8, "TTL": 8}));
    let caller = Caller::of(&cluster.server(cluster.leader()).url);
    caller.succeed("lease/grant", &abandoned);
    caller.succeed("lease/grant", &used);
    let mut left = Some(8);
    for _ in 0..30 {
        let (leader, mut first) = (cluster.leader(), None);
        cluster.kill(leader);
        cluster.launch(leader, &[]);
        cluster.wait(leader);
        let caller = Caller::of(&cluster.server(cluster.leader()).url);
        eventually("the lease has less time left", || {
            caller.first_line("lease/keepalive", &used);
            let (200, found) = caller.call("lease/timetolive", &abandoned) else { return false };
            left = (found["TTL"] != "-1").then(|| number(&found["TTL"]));
            left.is_none_or(|left| left + 2 <= *first.get_or_insert(left))
        });
        if left.is_none() {
            assert_eq!(caller.succeed("lease/timetolive", &used)["grantedTTL"], "8");
            let shown = etcd(&["log", "show", "--action", "shiftLeases", "-d"])
                .arg(cluster.dir(cluster.leader()))
                .output();
            let shown = String::from_utf8(shown.unwrap().stdout).unwrap();
            return assert!(shown.contains("shift all leases by "), "{shown}");
        }
    }
    panic!("the lease still has {left:?} s left");
}

/// A copy would keep them for ever otherwise. The user may not read the leases themselves.
#[test]
fn listing_for_a_copy_has_the_expirations_of_leases() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    caller.succeed("lease/grant", &json!({"ID": 7, "TTL": 600}));
    caller.succeed("kv/put", &json!({"key": bytes("/app/a"), "lease": 7}));
    caller.put("/app/b", "1");
    enable_auth(&server);
    let alice = server.client_as("alice", ALICE);
    let expiring = |query: &str| -> Vec<_> {
        let listing = alice.get(&format!("/v1/keys/app?recursive=true{query}")).body;
        listing.lines().map(|line| line.contains("expiration")).collect()
    };
    assert_eq!([expiring("&leases=true"), expiring("")], [[true, false], [false, false]]);
}

//! Sessions, alarms, hashes, snapshots and the removal of a member, on three machines.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::caller::{Caller, list, revision};
use crate::support::cluster::Cluster;
use crate::support::{WAIT_TIMEOUT, agent};

#[test]
fn session_is_valid_on_every_machine_until_the_password_changes() {
    let cluster = Cluster::start(3, &[]);
    let [root, alice] = Caller::of(&cluster.server(0).url).enable_auth();
    let own = json!({"name": "alice"});
    for server in cluster.running() {
        alice.at(&server.url).succeed("auth/user/get", &own);
    }
    root.succeed("auth/user/changepw", &json!({"name": "alice", "password": "new"}));
    for server in cluster.running() {
        let alice = alice.at(&server.url);
        assert_eq!(alice.call("auth/user/get", &own).0, 401);
        assert_eq!(alice.fail("auth/user/get", &own), "etcdserver: invalid auth token");
        // The client still sends the old token.
        alice.log_in("alice", "new").succeed("auth/user/get", &own);
        assert_eq!(server.client_as("alice", "new").get("/v1/machines").status, 200);
    }
}

#[test]
fn machines_agree_on_alarms_hashes_and_members() {
    let cluster = Cluster::start(3, &[]);
    let callers: Vec<_> = cluster.running().map(|server| Caller::of(&server.url)).collect();
    let [first, second] = ["1", "2"].map(|value| revision(&callers[0].put("a", value)));
    let alarm = |action| json!({"action": action, "memberID": "7", "alarm": "CORRUPT"});
    callers[0].succeed("maintenance/alarm", &alarm("ACTIVATE"));
    let hash = |caller: &Caller, at| {
        caller.succeed("maintenance/hashkv", &json!({"revision": at}))["hash"].take()
    };
    for caller in &callers {
        let alarms = caller.succeed("maintenance/alarm", &json!({}));
        assert_eq!(alarms["alarms"], json!([{"memberID": "7", "alarm": "CORRUPT"}]));
        assert_eq!(hash(caller, first), hash(&callers[0], first));
        assert_ne!(hash(caller, first), hash(caller, second));
    }
    callers[1].succeed("maintenance/alarm", &alarm("DEACTIVATE"));
    assert!(list(&callers[2].succeed("maintenance/alarm", &json!({}))["alarms"]).is_empty());
    let last = json!({"ID": cluster.id(2).to_string()});
    assert_eq!(list(&callers[0].succeed("cluster/member/remove", &last)["members"]).len(), 2);
    assert_eq!(callers[1].fail("cluster/member/remove", &last), "etcdserver: member not found");
    assert!(callers[0].fail("cluster/member/add", &json!({})).ends_with("start one with -C"));
}

#[test]
fn snapshot_has_acknowledged_writes_and_needs_no_majority() {
    let mut cluster = Cluster::start(3, &[]);
    let url = format!("{}/v3/maintenance/snapshot", cluster.server(2).url);
    let snapshot_has = |value: &str| {
        let lines = agent(WAIT_TIMEOUT).post(&url).send("{}").unwrap().body_mut().read_to_string();
        let first: Value = lines.unwrap().lines().next().unwrap().parse().unwrap();
        let file = STANDARD.decode(first["result"]["blob"].as_str().unwrap()).unwrap();
        String::from_utf8_lossy(&file).contains(value)
    };
    let writer = Caller::of(&cluster.server(0).url);
    for value in (0..20).map(|number| format!("value {number}")) {
        writer.put("a", &value);
        assert!(snapshot_has(&value), "{value}");
    }
    for at in [0, 1] {
        cluster.servers[at].take().unwrap().kill();
    }
    assert!(snapshot_has("value 19"));
}

/// The leader has heard the dead machine a moment ago.
#[test]
fn removal_just_after_a_failure_is_refused_and_writes_continue() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let (dead, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let [dead_id, other_id] = [dead, other].map(|at| json!({"ID": cluster.id(at).to_string()}));
    let callers = [leader, other].map(|at| Caller::of(&cluster.server(at).url));
    cluster.kill(dead);
    for caller in &callers {
        let refused = caller.fail("cluster/member/remove", &other_id);
        assert_eq!(refused, "etcdserver: unhealthy cluster");
        caller.put("a", "1");
    }
    callers[0].succeed("cluster/member/remove", &dead_id);
}

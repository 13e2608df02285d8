//! Sessions, alarms, hashes, snapshots and changes of the members, in a cluster.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, list, revision};
use crate::support::cluster::Cluster;
use crate::support::etcd3::Etcd;
use crate::support::port::kept_port;
use crate::support::{Server, WAIT_TIMEOUT, agent, etcd, eventually};

#[test]
#[ignore = "slow_clients"]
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

fn member<'r>(response: &'r Value, id: &Value) -> &'r Value {
    list(&response["members"]).iter().find(|member| member["ID"] == *id).unwrap()
}

/// The steps of kubeadm: add a learner, start it, and promote it until that succeeds.
#[test]
fn added_learner_keeps_its_id_and_is_promoted() {
    let mut cluster = Cluster::listed(2);
    // Each step of the handover may take an election timeout.
    cluster.change_own_args(|_| ["--election", "5000-9000"].map(String::from).into());
    cluster.listed = vec![0];
    cluster.launch(0, &[]);
    cluster.wait(0);
    let first = Caller::of(&cluster.server(0).url);
    let urls = json!([format!("http://{}", cluster.peer_address(1))]);
    let added = first.succeed("cluster/member/add", &json!({"peerURLs": urls, "isLearner": true}));
    let id = &added["member"]["ID"];
    let (by_id, as_target) = (json!({"ID": id}), json!({"targetID": id}));
    assert_eq!(*member(&added, id), json!({"ID": id, "peerURLs": urls, "isLearner": true}));
    assert!(first.fail("cluster/member/promote", &by_id).ends_with("in sync with leader"));

    // At another address, it would get a vote.
    let mut elsewhere = etcd(&["-c", "0", "-s", "0", "-C", &cluster.peer_address(0), "-d"]);
    let refused = elsewhere.arg(cluster.dir(1)).output().unwrap();
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("a learner was added with the peer URL")
    );

    cluster.launch(1, &[]);
    cluster.wait(1);
    let second = Caller::of(&cluster.server(1).url);
    assert_eq!(cluster.id(1).to_string(), *id);
    let listed = second.succeed("cluster/member/list", &json!({}));
    assert_eq!(
        [&member(&listed, id)["name"], &member(&listed, id)["isLearner"]],
        [&json!("node2"), &json!(true)]
    );
    assert!(cluster.server(1).get("/readyz").body.contains("[-]non_learner"));
    assert_eq!(
        first.fail("maintenance/transfer-leadership", &as_target),
        "etcdserver: bad leader transferee"
    );

    assert!(member(&second.succeed("cluster/member/promote", &by_id), id)["isLearner"].is_null());
    assert_eq!(
        second.fail("maintenance/transfer-leadership", &as_target),
        "etcdserver: not leader"
    );
    first.succeed("maintenance/transfer-leadership", &as_target);
    assert_eq!(cluster.leader(), 1);
}

/// The way to change an address in etcd: update the member, and then restart it there.
#[test]
fn updated_member_works_before_and_after_its_restart() {
    let mut cluster = Cluster::start(2, &[]);
    let (caller, id) = (Caller::of(&cluster.server(0).url), json!(cluster.id(1).to_string()));
    cluster.change_ports(1);
    let urls = json!([format!("http://{}", cluster.peer_address(1))]);
    let updated = caller.succeed("cluster/member/update", &json!({"ID": id, "peerURLs": urls}));
    assert_eq!(member(&updated, &id)["peerURLs"], urls);
    caller.put("a", "1");
    cluster.restart(1);
    caller.put("a", "2");
    assert_eq!(member(&caller.succeed("cluster/member/list", &json!({})), &id)["peerURLs"], urls);
    assert!(cluster.list().contains(&cluster.peer_address(1)));
}

#[test]
fn only_root_manages_members() {
    let cluster = Cluster::start(2, &[]);
    let (id, follower) = (cluster.id(1).to_string(), &cluster.server(1).url);
    let [root, alice] = Caller::of(&cluster.server(0).url).enable_auth();
    let new = json!({"peerURLs": ["http://h:1"]});
    for (method, request) in [
        ("cluster/member/add", new.clone()),
        ("cluster/member/update", json!({"ID": id, "peerURLs": ["http://h:1"]})),
        ("cluster/member/promote", json!({"ID": id})),
        ("maintenance/transfer-leadership", json!({"targetID": id})),
    ] {
        assert_eq!(alice.at(follower).fail(method, &request), "etcdserver: permission denied");
    }
    for action in ["lead", "promote"] {
        let path = format!("/v1/machines/node2/{action}");
        assert_eq!(
            cluster.server(1).client_as("alice", "secret").ask("POST", &path, &[]).status,
            403
        );
    }
    root.at(follower).succeed("cluster/member/add", &new);
}

/// A single member of each gets the same calls.
#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn errors_about_members_are_those_of_etcd() {
    let dir = TempDir::new().unwrap();
    let etcd = Etcd::start_reference(&dir.path().join("theirs"));
    let server = Server::start(&dir.path().join("ours"));
    let [theirs, ours] = [&etcd.url, &server.url].map(|url| {
        let caller = Caller::of(url);
        let own = caller.succeed("cluster/member/list", &json!({}))["members"][0].take();
        let at = |port: u16| json!([format!("http://127.0.0.1:{port}")]);
        let [one, other] = [kept_port(), kept_port()].map(at);
        let added =
            caller.succeed("cluster/member/add", &json!({"peerURLs": one, "isLearner": true}));
        let learner = &added["member"]["ID"];
        [
            ("cluster/member/add", json!({})),
            ("cluster/member/add", json!({"peerURLs": ["h:1"]})),
            ("cluster/member/add", json!({"peerURLs": ["http://h:1/path"]})),
            // Not `one` alone: within a second, etcd derives the same id from it, and refuses that.
            ("cluster/member/add", json!({"peerURLs": [one[0], other[0]]})),
            ("cluster/member/add", json!({"peerURLs": other, "isLearner": true})),
            ("cluster/member/update", json!({"ID": "7", "peerURLs": other})),
            ("cluster/member/update", json!({"ID": learner, "peerURLs": own["peerURLs"]})),
            ("cluster/member/promote", json!({"ID": "7"})),
            ("cluster/member/promote", json!({"ID": own["ID"]})),
            ("cluster/member/promote", json!({"ID": learner})),
            ("maintenance/transfer-leadership", json!({"targetID": "7"})),
            ("maintenance/transfer-leadership", json!({"targetID": learner})),
            ("maintenance/transfer-leadership", json!({"targetID": own["ID"]})),
            ("cluster/member/remove", json!({"ID": own["ID"]})),
            ("cluster/member/remove", json!({"ID": learner})),
            ("cluster/member/remove", json!({"ID": learner})),
        ]
        .map(|(method, request)| {
            let (status, response) = caller.call(method, &request);
            format!("{method}: {status} {} {}", response["code"], response["message"])
        })
    });
    assert_eq!(ours, theirs);
}

#[test]
#[ignore = "slow_clients"]
fn strict_check_refuses_changes_soon_after_a_restart() {
    let mut cluster = Cluster::start(3, &["--strict-reconfig-check"]);
    let last = json!({"ID": cluster.id(2).to_string()});
    let new = json!({"peerURLs": [format!("http://127.0.0.1:{}", kept_port())]});
    cluster.restart(1);
    let caller = Caller::of(&cluster.server(1).url);
    for (method, request) in [("cluster/member/add", &new), ("cluster/member/remove", &last)] {
        assert_eq!(caller.fail(method, request), "etcdserver: unhealthy cluster");
    }
    eventually("the member is removed", || caller.call("cluster/member/remove", &last).0 == 200);
}

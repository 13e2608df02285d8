//! Sessions, alarms, hashes and the removal of a member, on three machines.

use serde_json::json;

use crate::caller::{Caller, list, revision};
use crate::support::cluster::Cluster;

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

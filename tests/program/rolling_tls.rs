//! A running cluster gets TLS between its machines by the procedure of etcd.

use serde_json::json;

use super::etcd_settings::{command, start_all};
use super::unusual_certificates::{FOR_PEERS, Party, VALID};
use crate::clients::caller::{Caller, list};
use crate::support::port::kept_address;
use crate::support::{Server, eventually};

#[test]
fn certificates_first_and_then_urls_keep_a_majority() {
    let ca = Party::authority(VALID);
    let dir = ca.issue(VALID).files(&[&ca]);
    let peers = [(); 3].map(|()| kept_address());
    let all = [0, 1, 2].map(|at| format!("m{at}=http://{}", peers[at])).join(",");
    let member = |at: usize, scheme, files| {
        let urls = format!("--listen-peer-urls {scheme}://{} --initial-cluster {all}", peers[at]);
        command(&dir, &format!("--name m{at} -c 0 {urls} {files}"))
    };
    let writes = |server: &Server| {
        eventually("a write succeeds", || {
            server.post("/v1/keys/a", &[("value", "1")]).status == 200
        });
    };
    let members = |server: &Server| {
        list(&Caller::of(&server.url).succeed("cluster/member/list", &json!({}))["members"])
            .to_vec()
    };
    let restart_each = |servers: &mut Vec<Server>, scheme| {
        for at in 0..3 {
            servers.remove(at).stop("-TERM");
            servers.iter().for_each(writes);
            let [restarted] = start_all([member(at, scheme, FOR_PEERS)]);
            writes(&restarted);
            servers.insert(at, restarted);
        }
    };
    let mut servers = Vec::from(start_all([0, 1, 2].map(|at| member(at, "http", ""))));
    eventually("all have a vote", || {
        members(&servers[0]).iter().filter(|it| it["isLearner"] != true).count() == 3
    });

    restart_each(&mut servers, "http");
    for it in members(&servers[0]) {
        let url = it["peerURLs"][0].as_str().unwrap().replace("http:", "https:");
        let update = json!({"ID": it["ID"], "peerURLs": [url]});
        eventually("it is updated", || {
            Caller::of(&servers[0].url).call("cluster/member/update", &update).0 == 200
        });
    }
    restart_each(&mut servers, "https");

    eventually("all URLs have TLS", || {
        members(&servers[0])
            .iter()
            .all(|it| it["peerURLs"][0].as_str().unwrap().starts_with("https:"))
    });
    let mut stranger = command(&dir, &format!("-c 0 -s 0 -d stranger -C {}", peers[0]));
    Server::launch(&mut stranger).wait_for_log("TLS");
}

#[test]
fn plain_url_opens_neither_a_port_with_tls_nor_a_new_cluster() {
    let ca = Party::authority(VALID);
    let dir = ca.issue(VALID).files(&[&ca]);
    Server::start(&dir.path().join("known")).stop("-TERM");
    Server::start_command(&mut command(&dir, &format!("-c 0 -s 0 {FOR_PEERS} -d closed")))
        .stop("-TERM");
    for rest in [" -d closed", ",https://127.0.0.1:0 -d known", " -d known -i", " -d new"] {
        let line = format!("-c 0 {FOR_PEERS} --listen-peer-urls http://127.0.0.1:0{rest}");
        Server::launch(&mut command(&dir, &line)).wait_for_log("has none; use https://");
    }
}

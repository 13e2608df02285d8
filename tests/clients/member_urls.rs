//! The list of the members has all their URLs.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, list};
use crate::program::etcd_settings::{command, start_all};
use crate::support::etcd3::Etcd;
use crate::support::port::kept_port;
use crate::support::require::{ETCD_3_7, require};
use crate::support::{Server, WAIT_TIMEOUT, agent, eventually};

/// Returns sorted URLs of free ports.
fn urls<const N: usize>() -> [String; N] {
    let mut urls = [(); N].map(|()| format!("http://127.0.0.1:{}", kept_port()));
    urls.sort();
    urls
}

/// Returns the member with a name.
fn member(through: &Server, name: &str) -> Value {
    let request = json!({"linearizable": true});
    let listed = Caller::of(&through.url).succeed("cluster/member/list", &request);
    list(&listed["members"]).iter().find(|member| member["name"] == name).unwrap().clone()
}

/// Waits until a member has these peer and client URLs.
fn wait_for_urls(through: &Server, name: &str, peers: &[&String], clients: &[&String]) {
    eventually(&format!("{name} has {peers:?} and {clients:?}"), || {
        let member = member(through, name);
        member["peerURLs"] == json!(peers) && member["clientURLs"] == json!(clients)
    });
}

/// Returns the status and the body of `/members` at a peer URL.
fn at_peer_port(url: &str) -> (u16, String) {
    let mut response = agent(WAIT_TIMEOUT).get(format!("{url}/members")).call().unwrap();
    (response.status().as_u16(), response.body_mut().read_to_string().unwrap())
}

#[test]
#[ignore = "slow_clients"]
fn all_urls_are_listed_and_follow_the_flags() {
    let dir = TempDir::new().unwrap();
    let ([a1, a2, b1, b2, b3], [a, b]) = (urls(), urls());
    let [by_name, socket] = ["http://z.example:2379", "unix:///run/etcd.sock"].map(str::to_owned);
    let machine = |name: &str, more: String| {
        let (client, peers) =
            if name == "a" { (&a, format!("{a1},{a2}")) } else { (&b, format!("{b1},{b2},{b3}")) };
        let cluster = format!("a={a2},a={a1},b={b1},b={b2}");
        let listen = format!("--listen-client-urls {client} --listen-peer-urls {peers}");
        command(&dir, &format!("--name {name} {listen} --initial-cluster {cluster} {more}"))
    };
    let second = |peers: String, clients: String| {
        machine(
            "b",
            format!("--initial-advertise-peer-urls {peers} --advertise-client-urls {clients}"),
        )
    };
    let [first, server] = start_all([
        machine("a", String::new()),
        second(format!("{b2},{b1}"), format!("{socket},{b},{by_name}")),
    ]);
    wait_for_urls(&server, "a", &[&a1, &a2], &[&a]);
    wait_for_urls(&first, "b", &[&b1, &b2], &[&b, &by_name, &socket]);
    let members: Value = at_peer_port(&a2).1.parse().unwrap();
    let listed = list(&members).iter().find(|member| member["name"] == "b").unwrap();
    assert_eq!(listed["peerURLs"], json!([b1, b2]));
    assert_eq!(listed["clientURLs"], json!([b, by_name, socket]));
    let caller = Caller::of(&first.url);
    let update = json!({"ID": member(&first, "a")["ID"], "peerURLs": [b1]});
    assert_eq!(
        caller.fail("cluster/member/update", &update),
        "etcdserver: Peer URLs already exists"
    );

    // As in etcd, an update outlasts the flags that the member had before.
    let update = json!({"ID": member(&first, "b")["ID"], "peerURLs": [b3, b2]});
    caller.succeed("cluster/member/update", &update);
    server.stop("-TERM");
    let [server] = start_all([second(format!("{b2},{b1}"), format!("{b},{by_name}"))]);
    wait_for_urls(&first, "b", &[&b2, &b3], &[&b, &by_name]);
    server.stop("-TERM");
    let [_server] = start_all([second(b2.clone(), b.clone())]);
    wait_for_urls(&first, "b", &[&b2], &[&b]);

    caller.enable_auth();
    assert_eq!(at_peer_port(&a1).0, 401);
}

#[test]
fn added_member_keeps_its_urls_when_it_starts() {
    let (dir, [one, other]) = (TempDir::new().unwrap(), urls());
    let first = Server::start(&dir.path().join("a"));
    Caller::of(&first.url).succeed("cluster/member/add", &json!({"peerURLs": [other, one]}));
    let (port, through) = (other.rsplit(':').next().unwrap(), &first.peer_url["http://".len()..]);
    let second = Server::start_with(&dir.path().join("b"), &["-c", "0", "-s", port, "-C", through]);
    wait_for_urls(&first, "b", &[&one, &other], &[&second.url]);
}

#[test]
fn old_log_lists_the_first_urls_until_it_is_upgraded() {
    let (dir, [one, other, client]) = (TempDir::new().unwrap(), urls());
    let by_name = "http://z.example:2379".to_owned();
    let start = |format: u32| {
        let line = format!(
            "--plays-format {format} --listen-client-urls {client} --listen-peer-urls {one} \
             --advertise-client-urls {client},{by_name} --initial-advertise-peer-urls {one},{other}"
        );
        let [server] = start_all([command(&dir, &line)]);
        server
    };
    let server = start(9);
    wait_for_urls(&server, "default", &[&one], &[&client]);
    server.stop("-TERM");
    wait_for_urls(&start(10), "default", &[&one, &other], &[&client, &by_name]);
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn peer_port_lists_the_members_as_etcd_does() {
    let dir = TempDir::new().unwrap();
    let folder = require(&ETCD_3_7);
    let etcd = Etcd::start_with(folder, &dir.path().join("theirs"), &[]);
    let server = Server::start(&dir.path().join("ours"));
    let added = json!({"peerURLs": urls::<2>(), "isLearner": true});
    let [theirs, ours] = [&etcd.url, &server.url].map(|url| {
        let caller = Caller::of(url);
        let own = caller.succeed("cluster/member/list", &json!({}))["members"][0].take();
        caller.succeed("cluster/member/add", &added);
        let members: Value = at_peer_port(own["peerURLs"][0].as_str().unwrap()).1.parse().unwrap();
        let fields = |member: &Value| member.as_object().unwrap().keys().cloned().collect();
        let mut fields: Vec<Vec<_>> = list(&members).iter().map(fields).collect();
        fields.sort();
        fields
    });
    assert_eq!(ours, theirs);
}

//! Port 0 in the URLs that a machine with etcd's flags announces.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::program::etcd_settings::{client_addresses, command, start_all};
use crate::program::exact_keys::{quiet, run_with};
use crate::support::{Server, WAIT_TIMEOUT};

/// Returns the members, as clients of etcd v3 see them.
fn members(server: &Server) -> Vec<Value> {
    let url = format!("http://{}/v3/cluster/member/list", client_addresses(server)[0]);
    let mut response = server.agent(WAIT_TIMEOUT).post(url).send("{}").unwrap();
    let list: Value = serde_json::from_str(&response.body_mut().read_to_string().unwrap()).unwrap();
    list["members"].as_array().unwrap().clone()
}

/// Returns the port that a machine has bound for a purpose.
fn bound_port(server: &Server, purpose: &str) -> String {
    let mut lines = server.startup_log.iter().filter(|line| line.contains("listening on "));
    let (start, _) = lines.find_map(|line| line.split_once(&format!(" for {purpose}"))).unwrap();
    start.rsplit_once(':').unwrap().1.to_owned()
}

#[test]
fn lone_member_announces_the_ports_that_it_has_bound() {
    let dir = TempDir::new().unwrap();
    let line = "--listen-client-urls http://127.0.0.1:0 --advertise-client-urls http://localhost:0 \
        --listen-peer-urls http://127.0.0.1:0 --initial-advertise-peer-urls http://127.0.0.1:0 \
        --initial-cluster default=http://127.0.0.1:0";
    // The second start has other ports.
    for _ in 0..2 {
        let [server] = start_all([command(&dir, line)]);
        let clients = format!("http://localhost:{}", bound_port(&server, "clients"));
        let peers = format!("http://127.0.0.1:{}", bound_port(&server, "peers"));
        let members = members(&server);
        assert_eq!(members.len(), 1, "{members:?}");
        assert_eq!(members[0]["clientURLs"], json!([clients]));
        assert_eq!(members[0]["peerURLs"], json!([peers]));
        server.stop("-TERM");
    }
}

/// These are the flags of the test harness of Kubernetes.
#[test]
fn member_without_a_port_for_clients_announces_its_socket() {
    let dir = TempDir::new().unwrap();
    let line = "--data-dir data --listen-client-urls unix://etcd.sock \
        --advertise-client-urls http://127.0.0.1:0 --listen-peer-urls http://127.0.0.1:0";
    let [_server] = start_all([command(&dir, line)]);
    let data = dir.path().join("data");
    let machines = quiet(run_with("machine list -d", &[data.to_str().unwrap()]));
    assert!(machines.contains("unix://etcd.sock"), "{machines}");
}

#[test]
fn member_of_several_needs_a_port_for_peers() {
    let dir = TempDir::new().unwrap();
    for flags in [
        "--initial-cluster a=http://127.0.0.1:0,b=http://127.0.0.1:1",
        "--initial-cluster a=http://127.0.0.1:1,b=http://127.0.0.1:0",
        "--initial-cluster a=http://127.0.0.1:0,b=http://127.0.0.1:1 --initial-cluster-state existing",
        "--initial-advertise-peer-urls http://127.0.0.1:0 -C 127.0.0.1:1",
    ] {
        let mut server = Server::launch(&mut command(&dir, &format!("-c 0 -s 0 --name a {flags}")));
        server.wait_for_log("other members cannot connect to http://127.0.0.1:0");
        assert_eq!(server.wait().code(), Some(2), "{flags}");
    }
}

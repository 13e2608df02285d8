//! Port 2379, at which clients look for etcd.

use std::net::{Ipv4Addr, TcpListener};

use tempfile::TempDir;

use crate::support::require::{Tool, require};
use crate::support::{Server, WAIT_TIMEOUT, agent};

/// Tried at an address of no test: a process that starts meanwhile holds a copy of the listener briefly.
static DEFAULT_PORTS: Tool<()> =
    Tool::new("that no server has port 2379 or 4001 of all addresses", || {
        [2379, 4001]
            .into_iter()
            .try_for_each(|port| TcpListener::bind((address(100), port)).ok().map(drop))
    });

fn address(test: u8) -> Ipv4Addr {
    let [.., high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, test, high, low)
}

/// Returns a loopback address that no other test uses, so that the default ports are free on it.
fn own_address(test: u8) -> String {
    require(&DEFAULT_PORTS);
    address(test).to_string()
}

#[test]
#[ignore = "slow_clients: needs the ports 2379 and 4001"]
fn default_port_has_the_same_keys_and_the_version_of_etcd() {
    let address = own_address(1);
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-a", &address, "-s", "0"]);
    let url = |path| format!("http://{address}:2379{path}");
    let put =
        agent(WAIT_TIMEOUT).post(url("/v3beta/kv/put")).send(r#"{"key":"L2E=","value":"Yg=="}"#);
    assert_eq!(put.unwrap().status(), 200);
    assert!(server.get("/v1/keys/a").body.contains(r#""value":"b""#));
    let version =
        agent(WAIT_TIMEOUT).get(url("/version")).call().unwrap().body_mut().read_to_string();
    assert!(version.unwrap().contains(r#""etcdcluster":"3.6.0""#));
    assert!(!server.get("/version").body.contains("etcdcluster"));
}

#[test]
#[ignore = "slow_clients: needs the ports 2379 and 4001"]
fn machine_starts_with_a_warning_if_the_default_port_is_taken() {
    let address = own_address(2);
    let dir = TempDir::new().unwrap();
    let _taken = TcpListener::bind((&*address, 2379)).unwrap();
    let server = Server::start_with(dir.path(), &["-a", &address, "-s", "0"]);
    let is_warning = |line: &String| line.contains("WARN") && line.contains("--etcd-port");
    assert!(server.startup_log.iter().any(is_warning), "{:?}", server.startup_log);
    assert_eq!(server.get("/health").status, 200);
}

#[test]
#[ignore = "slow_clients: needs the ports 2379 and 4001"]
fn client_port_2379_has_the_version_of_etcd() {
    let address = own_address(3);
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-a", &address, "-c", "2379", "-s", "0"]);
    assert!(server.get("/version").body.contains(r#""etcdcluster":"3.6.0""#));
}

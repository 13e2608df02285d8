//! A setting of etcd that names no port for clients leaves port 4001 open, and a mirror leaves port 2379 free.

use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;

use tempfile::TempDir;

use crate::program::etcd_settings::{client_addresses, command};
use crate::support::port::{kept_address, kept_port};
use crate::support::users::enable_auth;
use crate::support::{Server, WAIT_TIMEOUT, agent};

/// Returns a loopback address that no other test uses, since the ports are fixed.
fn own_address() -> Ipv4Addr {
    let [high, low] = kept_port().to_be_bytes();
    Ipv4Addr::new(127, high, low, 1)
}

fn machine(dir: &TempDir, line: &str) -> Command {
    let mut machine = command(dir, &format!("-s 0 {line}"));
    machine.env("ETCD_INITIAL_CLUSTER_STATE", "new");
    machine
}

#[test]
fn port_4001_has_the_same_authentication_and_tls() {
    for (flag, code) in [("", "unauthenticated"), ("--auto-tls", "tls-required")] {
        let dir = TempDir::new().unwrap();
        let ip = own_address();
        let server = Server::start_command(&mut machine(&dir, &format!("-a {ip} {flag}")));
        assert_eq!(client_addresses(&server), [format!("{ip}:2379"), format!("{ip}:4001")]);
        if flag.is_empty() {
            enable_auth(&server);
        }
        let response = agent(WAIT_TIMEOUT).get(format!("http://{ip}:4001/v1/keys/a")).call();
        assert_eq!(response.unwrap().headers()["x-etcd-error"], code);
    }
}

#[test]
fn port_4001_is_left_out_if_it_is_taken_or_clients_have_their_own() {
    let [taken, free] = [own_address(), own_address()];
    let _other = TcpListener::bind((taken, 4001)).unwrap();
    let url = format!("--listen-client-urls http://{free}:2379");
    for line in [format!("-a {taken}"), format!("-a {free} -c 0"), url] {
        let dir = TempDir::new().unwrap();
        let server = Server::start_command(&mut machine(&dir, &line));
        assert_eq!(client_addresses(&server).len(), 1, "{line}");
    }
}

#[test]
fn mirror_leaves_port_2379_free_also_without_its_flag() {
    let (dir, ip) = (TempDir::new().unwrap(), own_address());
    let addresses = |flags: &str| {
        let server = Server::start_command(&mut command(&dir, &format!("-s 0 -a {ip} {flags}")));
        let addresses = client_addresses(&server);
        server.kill();
        addresses
    };
    assert_eq!(addresses("-d other"), [format!("{ip}:4001"), format!("{ip}:2379")]);
    for flags in [&format!("-d mirror --mirror {}", kept_address()), "-d mirror"] {
        assert_eq!(addresses(flags), [format!("{ip}:4001")], "{flags}");
    }
}

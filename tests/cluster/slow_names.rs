//! A host name that is slow to look up, and whose first address is filtered.
//!
//! ```text
//! slow.test ─▶ name server: silent for 5 s ─▶ hosts file ─┬─▶ 127.0.0.1: drops attempts to connect
//!                                                         └─▶ 127.0.0.2: the machine
//! ```
//!
//! The programs use the resolver of the system, with files of their own in a mount namespace.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tempfile::TempDir;

use super::erasing::set;
use crate::support::port::kept_port;
use crate::support::require::{Tool, probe, require};
use crate::support::{Server, eventually, program};

/// The address at which the machines listen.
const WORKING: &str = "127.0.0.2";

/// Replaces the files of the resolver, and runs a program.
const WITH_OWN_FILES: &str = r#"
    for file in hosts nsswitch.conf resolv.conf; do
        mount --bind "$RESOLVER/$file" "/etc/$file" || exit
    done
    exec "$0" "$@"
"#;

static NAMESPACES: Tool<()> =
    Tool::new("unshare, and the permission to mount", || probe("unshare --mount true"));

/// The host `slow.test`.
struct SlowHost {
    dir: TempDir,
    /// It never responds.
    _name_server: UdpSocket,
    /// The listeners at the filtered address, with the connections that fill their backlogs.
    filters: Vec<(Socket, Vec<TcpStream>)>,
}

impl SlowHost {
    fn new() -> Self {
        require(&NAMESPACES);
        let bind = |last| UdpSocket::bind((Ipv4Addr::new(127, 53, 0, last), 53)).ok();
        let name_server = (1..=u8::MAX).find_map(bind).unwrap();
        let address = name_server.local_addr().unwrap().ip();

        let dir = TempDir::new().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        write("hosts", &format!("127.0.0.1 slow.test\n{WORKING} slow.test\n"));
        write("nsswitch.conf", "hosts: dns files\n");
        write(
            "resolv.conf",
            &format!("nameserver {address}\nsearch .\noptions timeout:5 attempts:1\n"),
        );
        Self { dir, _name_server: name_server, filters: Vec::new() }
    }

    /// Returns a free port that is filtered at the first address. Once its backlog is full, a listener drops
    /// attempts to connect, as a firewall does.
    fn port(&mut self) -> String {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, kept_port()));
        let listener = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        listener.bind(&address.into()).unwrap();
        listener.listen(1).unwrap();
        let connect = || TcpStream::connect_timeout(&address, Duration::from_millis(300)).ok();
        self.filters.push((listener, std::iter::from_fn(connect).collect()));
        address.port().to_string()
    }

    /// Returns the program with these arguments, on a computer that knows this host.
    fn etcd(&self, args: &[&str]) -> Command {
        let wrapper = ["--mount", "sh", "-c", WITH_OWN_FILES, env!("CARGO_BIN_EXE_etcd")];
        let mut command = program(Path::new("unshare"), &[&wrapper, args].concat());
        command.env("RESOLVER", self.dir.path()).env("RESOLV_MULTI", "on");
        command
    }

    /// Starts a machine on this host.
    fn start(&self, name: &str, flags: &[&str]) -> Server {
        let mut command = self.etcd(&["-a", WORKING, "--allowed-hosts", "slow.test", "-n", name]);
        Server::start_command(command.args(flags).arg("-d").arg(self.dir.path().join(name)))
    }
}

#[test]
#[ignore = "slow_cluster: needs root, for a name server and a mount namespace"]
fn member_joins_and_returns() {
    let mut host = SlowHost::new();
    let ports = [host.port(), host.port()];
    let names = ports.clone().map(|port| format!("slow.test:{port}"));
    let first = host.start("first", &["-c", "0", "-s", &ports[0], "--advertise-peer", &names[0]]);
    let flags = ["-c", "0", "-s", &ports[1], "--advertise-peer", &names[1], "-C", &names[0]];
    let second = host.start("second", &flags);
    set(&first, "/k", "before");

    second.kill();
    let second = host.start("second", &flags);
    eventually("a write through the restarted member succeeds", || {
        second.post("/v1/keys/k", &[("value", "after")]).status == 200
    });

    // The guard asks only once.
    second.kill();
    let mut forced = host.etcd(&["--force-new-cluster", "-a", WORKING, "-c", "0", "-s", "0", "-d"]);
    let mut forced = Server::launch(forced.arg(host.dir.path().join("second")));
    assert_eq!(forced.wait().code(), Some(3));
    assert!(forced.remaining_log().concat().contains("another member still runs at slow.test"));
}

#[test]
#[ignore = "slow_cluster: needs root, for a name server and a mount namespace"]
fn commands_and_mirrors_connect() {
    let mut host = SlowHost::new();
    let port = host.port();
    let url = format!("http://slow.test:{port}");
    let source = host.start("source", &["-c", &port, "-s", "0"]);
    set(&source, "/k", "v");

    let output = host.etcd(&["get", "/k", "-u", &url]).output().unwrap();
    assert_eq!(output.stdout, b"v\n", "{output:?}");

    let mirror = host.start("mirror", &["-c", "0", "-s", "0", "--mirror", &url]);
    eventually("the mirror has the key", || {
        mirror.get("/v1/keys/k?raw=true&stale=true").body == "v"
    });
}

//! The documented production set-up: `ops/etcd.toml`, the same on all machines, with automatic TLS.
//! No lost disk leads to a second, open cluster, and no restore to one without TLS.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::{Credentials, Server, certs, etcd, users};

const FILE: &str = include_str!("../../ops/etcd.toml");

/// Runs a command that must succeed, and returns its output.
pub(super) fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

/// Runs a command on a data directory.
pub(super) fn tool(args: &[&str], dir: &Path) -> String {
    run(etcd(args).arg("-d").arg(dir))
}

fn has_logged(server: &Server, text: &str) -> bool {
    server.startup_log.iter().any(|line| line.contains(text))
}

/// Three computers with the same file and the same secret.
pub(super) struct Computers {
    /// Their ports and directories.
    places: Cluster,
    pub(super) dir: TempDir,
    secret: String,
}

impl Computers {
    /// Writes the documented file, with its lines for a cluster and for TLS enabled.
    pub(super) fn new() -> Self {
        let (places, dir) = (Cluster::listed(3), TempDir::new().unwrap());
        let mut text = FILE.to_owned();
        for setting in ["join", "auto-tls", "peer-auto-tls"] {
            assert!(text.contains(&format!("\n# {setting} = ")), "{setting}");
            text = text.replace(&format!("\n# {setting} = "), &format!("\n{setting} = "));
        }
        for at in 0..3 {
            // By name, while each machine knows only its address.
            let address = places.peer_address(at).replace("127.0.0.1", "localhost");
            text = text.replace(&format!("10.0.0.{}:7001", at + 1), &address);
        }
        assert!(!text.contains(":7001"), "an address of the example is left: {text}");
        fs::write(dir.path().join("etcd.toml"), text).unwrap();
        Self { places, dir, secret: run(&mut etcd(&["ca", "create"])) }
    }

    pub(super) fn data(&self, at: usize) -> PathBuf {
        self.places.dir(at)
    }

    /// Returns the command of `ops/etcd.service` for a machine, on ports of its own.
    pub(super) fn command(&self, at: usize) -> Command {
        let port = |address: String| address.rsplit_once(':').unwrap().1.to_owned();
        let mut command = etcd(&["--config"]);
        command.arg(self.dir.path().join("etcd.toml")).arg("--data-dir").arg(self.data(at));
        command.env("ETCD_CLIENT_PORT", port(self.places.client_address(at)));
        command.env("ETCD_PEER_PORT", port(self.places.peer_address(at)));
        command.env("ETCD_BACKUP_TO", self.dir.path().join(format!("backup{at}")));
        command.env("ETCD_CLUSTER_SECRET", &self.secret);
        command
    }

    pub(super) fn launch(&self, at: usize) -> Server {
        Server::launch(&mut self.command(at))
    }

    /// Starts all machines, enables authentication, and writes a key. Returns the machines, and the
    /// CA certificate that clients have.
    pub(super) fn start(&self) -> (Vec<Server>, Vec<u8>) {
        let mut machines: Vec<_> = (0..3).rev().map(|at| self.launch(at)).collect();
        machines.reverse();
        machines.iter_mut().for_each(Server::wait_until_ready);
        let authority = fs::read(self.data(0).join("tls/ca.crt")).unwrap();
        machines[2].trust = Some(certs::trust(&authority, None));
        assert_eq!(machines[2].post("/v1/keys/k", &[("value", "v")]).status, 200);
        users::enable_auth(&machines[2]);
        (machines, authority)
    }

    /// Starts a machine, and checks that it has the key and the users, and TLS on both ports.
    pub(super) fn start_protected(&self, at: usize, authority: &[u8]) -> Server {
        let mut server = self.launch(at);
        server.wait_until_ready();
        assert!(server.url.starts_with("https://") && server.peer_url.starts_with("https://"));
        server.trust = Some(certs::trust(authority, None));
        assert_eq!(server.post("/v1/keys/k", &[("value", "anonymous")]).status, 401);
        server.credentials = Some(Credentials::password("root", users::ROOT));
        assert!(server.get("/v1/keys/k").body.contains("\"value\":\"v\""));
        server
    }
}

#[test]
#[ignore = "slow_cluster"]
fn documented_file_survives_the_loss_of_the_first_disk() {
    let computers = Computers::new();
    let (machines, authority) = computers.start();
    let cluster = machines[0].cluster().to_owned();
    drop(machines);
    fs::remove_dir_all(computers.data(0)).unwrap();

    // As after a power failure, the first machine returns before the others.
    let mut first = computers.launch(0);
    first.wait_for_log("waiting for all machines in -C");
    let mut others = [computers.launch(1), computers.launch(2)];
    others.iter_mut().for_each(Server::wait_until_ready);
    assert_eq!(first.wait().code(), Some(3));
    assert!(first.remaining_log().iter().any(|line| line.contains("etcd machine remove node1")));
    assert!(!computers.data(0).join("node.json").exists());

    tool(&["machine", "remove", "node1"], &computers.data(1));
    assert_eq!(computers.start_protected(0, &authority).cluster(), cluster);
}

#[test]
#[ignore = "slow_cluster"]
fn documented_file_starts_a_restored_cluster_that_clients_still_trust() {
    let computers = Computers::new();
    let (machines, authority) = computers.start();
    let backups = computers.dir.path().join("backups");
    let backups = backups.to_str().unwrap();
    // A new machine receives this history in several messages. In between, it knows only the lost
    // node1, and must still accept the certificate of the restored one.
    let large = computers.dir.path().join("large");
    fs::write(&large, "x".repeat(600_000)).unwrap();
    for _ in 0..6 {
        tool(&["set", "/large", "--file", large.to_str().unwrap()], &computers.data(0));
    }
    tool(&["backup", "make", backups], &computers.data(0));
    drop(machines);
    (0..3).for_each(|at| fs::remove_dir_all(computers.data(at)).unwrap());

    tool(&["restore", backups], &computers.data(0));
    let restored = computers.start_protected(0, &authority);
    assert_eq!(computers.start_protected(1, &authority).cluster(), restored.cluster());
}

#[test]
fn documented_file_does_not_start_without_a_whole_secret() {
    let mut computers = Computers::new();
    let cut = computers.secret[..computers.secret.len() - 10].to_owned();
    for (secret, remedy) in [("", "etcd ca create"), (&*cut, "ETCD_CLUSTER_SECRET: invalid value")]
    {
        secret.clone_into(&mut computers.secret);
        let mut server = computers.launch(0);
        assert_eq!(server.wait().code(), Some(2));
        let logged = server.remaining_log().join("\n");
        assert!(logged.contains(remedy) && !logged.contains(&cut[..40]), "{logged}");
    }
}

/// Also for a cluster that was created without a secret.
#[test]
fn machine_with_another_secret_waits_and_joins_with_the_exported_one() {
    let mut computers = Computers::new();
    let mut cluster = Cluster::start(1, &["--peer-auto-tls"]);
    cluster.kill(0);
    cluster.launch(0, &["--auto-tls", "--cluster-secret", &computers.secret]);
    cluster.wait(0);
    assert!(has_logged(cluster.server(0), "replace it with the output of etcd ca export"));
    let file = format!("join = \"{}\"\nauto-tls = true", cluster.peer_address(0));
    fs::write(computers.dir.path().join("etcd.toml"), file).unwrap();

    computers.secret = run(&mut etcd(&["ca", "create"]));
    computers.launch(1).wait_for_log("the same --cluster-secret, which etcd ca export prints");
    computers.secret = tool(&["ca", "export"], &cluster.dir(0));
    let mut joined = computers.launch(1);
    joined.wait_until_ready();
    joined.trust = Some(certs::trust(&fs::read(cluster.dir(0).join("tls/ca.crt")).unwrap(), None));
    assert_eq!(joined.post("/v1/keys/k", &[("value", "v")]).status, 200);
}

#[test]
fn member_without_a_list_names_the_list_to_add() {
    let mut cluster = Cluster::start(2, &[]);
    cluster.kill(0);
    cluster.launch(0, &[]);
    cluster.wait(0);
    let advice = format!("add -C {},{}", cluster.peer_address(0), cluster.peer_address(1));
    assert!(has_logged(cluster.server(0), &advice), "{:#?}", cluster.server(0).startup_log);
}

/// Starts the machine in a directory, checks that it uses TLS between machines, and lets another one
/// join with a new token, as the advice of `etcd restore` and `etcd recover` says.
fn assert_keeps_tls(advice: &str, dir: &Path, flags: &[&str]) {
    assert!(advice.contains("TLS between machines stays on"), "{advice}");
    assert!(advice.contains("a new token from etcd join-token"), "{advice}");
    let free = ["-c", "0", "-s", "0"];
    let server = Server::start_with(dir, &[&free, flags].concat());
    let through = server.peer_url.strip_prefix("https://").expect("the peer port has TLS");
    let (token, other) = (tool(&["join-token"], dir), TempDir::new().unwrap());
    let joins = ["-n", "other", "-C", through, "--join-token", &token];
    let joined = Server::start_with(other.path(), &[&free[..], &joins].concat());
    assert_eq!(joined.cluster(), server.cluster());
}

#[test]
#[ignore = "slow_cluster"]
fn machine_that_joined_by_token_keeps_tls_after_restore_and_recover() {
    let mut cluster = Cluster::start(1, &["--peer-auto-tls"]);
    let (token, lost) = (tool(&["join-token"], &cluster.dir(0)), cluster.peer_address(0));
    let first_flags = ["-C", &lost, "--join-token", &token];
    let own = token.clone();
    cluster.change_own_args(move |_| vec!["--join-token".to_owned(), own.clone()]);
    cluster.add();
    let dir = TempDir::new().unwrap();
    let backups = dir.path().join("backups");
    let backups = backups.to_str().unwrap();
    tool(&["backup", "make", backups], &cluster.dir(1));
    (0..2).for_each(|at| cluster.kill(at));

    // Later starts of that machine needed no flag for TLS.
    for (name, at, flags) in [
        ("first", &[][..], &first_flags[..]),
        ("later", &[], &[]),
        ("earlier", &["--at", "1"], &[]),
    ] {
        let into = dir.path().join(name);
        assert_keeps_tls(&tool(&[&["restore", backups], at].concat(), &into), &into, flags);
    }
    let advice = tool(&["recover", "--force-new-cluster"], &cluster.dir(1));
    assert_keeps_tls(&advice, &cluster.dir(1), &first_flags);
}

#[test]
fn recovered_machine_with_own_certificates_keeps_tls_without_them() {
    let dir = TempDir::new().unwrap();
    let command = |line: &str| {
        let mut command = etcd(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(dir.path());
        command
    };
    run(&mut command("cert init"));
    run(&mut command("cert machine node1 --host 127.0.0.1"));
    let line = "-c 0 -s 0 -d node1 --server-cert certs/node1.crt --server-key certs/node1.key --server-ca-file certs/ca.crt";
    Server::start_command(&mut command(line)).kill();
    let advice = run(&mut command("recover --force-new-cluster -d node1"));

    Server::start_command(&mut command(line)).kill();
    assert!(!dir.path().join("node1/peer-tls").exists(), "its own certificates take precedence");
    assert_keeps_tls(&advice, &dir.path().join("node1"), &[]);
}

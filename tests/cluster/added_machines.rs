//! With authentication and a peer port without TLS, a machine joins only if `root` has added it.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::port::kept_port;
use crate::support::require::{LAST_RELEASE, require};
use crate::support::users::ALICE;
use crate::support::{Server, etcd, eventually};

/// A machine that is not a member yet.
struct Newcomer {
    dir: TempDir,
    port: u16,
    /// The peer address of a member.
    through: String,
}

impl Newcomer {
    fn of(cluster: &Cluster) -> Self {
        Self { dir: TempDir::new().unwrap(), port: kept_port(), through: cluster.peer_address(0) }
    }

    fn launch(&self, flags: &[&str]) -> Server {
        let port = self.port.to_string();
        let name = format!("new-{port}");
        let mut command = etcd(&["-n", &name, "-c", "0", "-s", &port, "-C", &self.through]);
        Server::launch(command.args(flags).arg("-d").arg(self.dir.path()))
    }

    fn join(&self, flags: &[&str]) -> Server {
        let mut server = self.launch(flags);
        server.wait_until_ready();
        server
    }

    /// Starts the machine, which must be refused. Returns the arguments of the command that it advises.
    fn remedy(&self, flags: &[&str]) -> String {
        let error = self.launch(flags).wait_for_log("etcd: ");
        let (_, remedy) = error.split_once("on a running machine, run etcd ").expect(&error);
        remedy.strip_suffix(" -d DIR").expect(&error).to_owned()
    }
}

/// Runs a command as the owner of a directory, and returns its output.
fn as_root(dir: &Path, line: &str) -> String {
    let output = etcd(&line.split(' ').collect::<Vec<_>>()).arg("-d").arg(dir).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn machine_joins_only_after_root_has_added_it() {
    let mut cluster = Cluster::start(2, &[]);
    cluster.enable_auth();
    let new = Newcomer::of(&cluster);
    let address = format!("127.0.0.1:{}", new.port);
    assert_eq!(new.remedy(&[]), format!("machine add http://{address}"));

    let form = [("peerUrl", &*address)];
    let server = cluster.server(0);
    assert_eq!(server.anonymous_client().ask("POST", "/v1/machines", &form).status, 401);
    assert_eq!(server.client_as("alice", ALICE).ask("POST", "/v1/machines", &form).status, 403);
    assert_eq!(cluster.list().matches("peerUrl").count(), 2);

    let added = as_root(&cluster.dir(1), &format!("machine add {address}"));
    assert!(added.ends_with(&format!(" at http://{address}\n")), "{added}");
    Newcomer::of(&cluster).remedy(&[]);
    let mut joined = new.join(&[]);
    eventually("it has a vote", || cluster.list().matches("follower").count() == 2);

    // Its join has used the permission up.
    as_root(&cluster.dir(0), &format!("machine remove new-{}", new.port));
    joined.wait();
    fs::remove_dir_all(new.dir.path()).unwrap();
    new.remedy(&[]);
}

#[test]
fn replica_is_added_even_while_a_voter_is_down() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.enable_auth();
    cluster.terminate(2);
    let new = Newcomer::of(&cluster);
    let remedy = new.remedy(&["--replica"]);
    assert!(remedy.ends_with(" --replica"), "{remedy}");

    as_root(&cluster.dir(0), &remedy);
    let _replica = new.join(&["--replica"]);
    eventually("it is a replica", || cluster.list().contains(r#""role":"replica""#));
}

#[test]
fn invalid_machine_is_not_added() {
    let cluster = Cluster::start(1, &[]);
    let taken = cluster.peer_address(0);
    for (form, status) in [
        (&[][..], 400),
        (&[("peerUrl", "node4")], 400),
        (&[("peerUrl", "127.0.0.1:1"), ("role", "leader")], 400),
        (&[("peerUrl", &*taken)], 409),
    ] {
        assert_eq!(cluster.server(0).post("/v1/machines", form).status, status, "{form:?}");
    }
    assert!(!cluster.list().contains("unstarted"));
}

#[test]
fn secret_is_enough_with_tls_unless_the_port_is_plain_too() {
    let secret = String::from_utf8(etcd(&["ca", "create"]).output().unwrap().stdout).unwrap();
    let tls = ["--cluster-secret", secret.trim()];
    let mut cluster = Cluster::start(1, &tls);
    cluster.enable_auth();
    cluster.terminate(0);
    cluster.launch(0, &["--peer-plain-too"]);
    cluster.wait(0);
    Newcomer::of(&cluster).remedy(&[]);

    cluster.restart(0);
    Newcomer::of(&cluster).join(&tls);
}

/// Writes are accepted once two of three machines have joined, so a script can be faster than the third.
#[test]
fn founder_joins_once_although_authentication_was_enabled_before() {
    let mut cluster = Cluster::listed(3);
    cluster.launch(0, &[]);
    cluster.launch(1, &[]);
    // With this name, the third one takes part in the founding, and then fails to join.
    cluster.launch(2, &["-n", "node1"]);
    cluster.wait_for_log(2, "another machine has the name node1");
    cluster.servers[2].take().unwrap().wait();
    cluster.wait(0);
    cluster.enable_auth();

    cluster.launch(2, &[]);
    cluster.wait(2);

    as_root(&cluster.dir(0), "machine remove node3");
    cluster.servers[2].take().unwrap().wait();
    fs::remove_dir_all(cluster.dir(2)).unwrap();
    cluster.launch(2, &[]);
    cluster.wait_for_log(2, "run etcd machine add");
}

#[test]
#[ignore = "last_release"]
fn cluster_of_the_last_release_refuses_strangers_after_its_upgrade() {
    let mut cluster = Cluster::start_programs(&[Some(require(&LAST_RELEASE))], &[]);
    cluster.enable_auth();
    cluster.set_program(0, None);
    cluster.terminate(0);
    cluster.launch(0, &["--compatible-with", "0.9.0"]);
    cluster.wait(0);

    let new = Newcomer::of(&cluster);
    as_root(&cluster.dir(0), &new.remedy(&[]));
    new.join(&[]);
}

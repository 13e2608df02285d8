//! `--compatible-with`: an upgrade that can be undone after all machines run this version.
//!
//! The tests with real releases guard the promise. A change of what machines store or send adds its case to
//! [`use_every_kind_of_file`].

use std::path::Path;

use etcd_base::util::IS_DEV_BUILD;
use tempfile::TempDir;

use super::erasing::{assert_clean, run, set, until_status};
use super::last_release::write_all_kinds;
use super::old_history::{SMALL, write_history};
use super::upgrade::{NEWEST, format, until_all_respond};
use crate::support::checkpoints::until_checkpoint;
use crate::support::cluster::Cluster;
use crate::support::require::{LAST_RELEASE, RELEASE_0_6, RELEASE_0_7, RELEASE_0_8, require};
use crate::support::users::{ROOT, enable_auth};
use crate::support::writers::Writers;
use crate::support::{Reply, Server, etcd, eventually, program};

const PORTS: [&str; 4] = ["-c", "0", "-s", "0"];

const WITH_0_6: [&str; 2] = ["--compatible-with", "0.6.0"];

/// The log format of release 0.6.0.
const FORMAT_OF_0_6: u32 = 9;

fn status(server: &Server) -> String {
    String::from_utf8(etcd(&["status", "-u", &server.url]).output().unwrap().stdout).unwrap()
}

/// Sends a request that needs log format 10.
fn add_role_with_a_colon(server: &Server) -> Reply {
    until_all_respond(|| server.post("/v1/auth/roles/system:masters", &[]))
}

#[test]
fn one_machine_holds_the_format_until_its_setting_is_removed() {
    let mut cluster = Cluster::start_with_first_args(1, &WITH_0_6);
    cluster.add();
    cluster.make_leader(1, 1);

    for server in cluster.running() {
        let refused = add_role_with_a_colon(server);
        assert_eq!(refused.body, "upgrade not finished: node1 has --compatible-with 0.6.0\n");
        assert_eq!(format(server), FORMAT_OF_0_6);
    }
    let shown = "\ncompatible with node1: 0.6.0\n                node2: only its own version\n";
    eventually("both are listed", || status(cluster.server(1)).contains(shown));
    let json = run(&["status", "--json", "-u", &cluster.server(0).url]);
    assert!(json.contains(r#""compatibleWith":"0.6.0""#), "{json}");

    cluster.restart(0);
    eventually("the format rises", || cluster.running().all(|server| format(server) == NEWEST));
    assert_eq!(add_role_with_a_colon(cluster.server(0)).status, 200);
    assert!(!status(cluster.server(1)).contains("compatible"));
}

#[test]
fn setting_that_comes_too_late_lowers_nothing_and_says_so() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.change_own_args(|_| WITH_0_6.map(String::from).into());
    cluster.restart(0);
    cluster.add();

    assert_eq!(add_role_with_a_colon(cluster.server(1)).status, 200);
    assert!(cluster.running().all(|server| format(server) == NEWEST));
    until_status(
        cluster.server(0),
        " cannot go back to release 0.6.0: the log already has format",
        2,
    );
    assert!(!status(cluster.server(0)).contains("\ncompatible with "));
}

#[test]
fn format_rises_as_far_as_the_release_reads() {
    let dir = TempDir::new().unwrap();
    Server::start_with(dir.path(), &[&PORTS[..], &["--plays-format", "8"]].concat()).kill();
    let mut command = etcd(&PORTS);
    command.env("ETCD_COMPATIBLE_WITH", "v0.6").arg("-d").arg(dir.path());
    let server = Server::start_command(&mut command);
    eventually("the format rises", || format(&server) > 8);
    assert_eq!(format(&server), FORMAT_OF_0_6);
}

#[test]
fn promise_that_cannot_be_kept_stops_the_start() {
    let home = TempDir::new().unwrap();
    for (flags, expected) in [
        ("0.5.4", "expected one of the releases 0.6.0, 0.7.0, 0.8.0, "),
        ("9.9.9", "expected one of the releases 0.6.0, 0.7.0, 0.8.0, "),
        ("0.6.0 --backup-to place --backup-retain 9d", "which has no --backup-retain"),
        ("0.6.0 --mirror 127.0.0.1:1", "which has no --mirror"),
    ] {
        let mut command = etcd(&PORTS);
        command.arg("--compatible-with").args(flags.split(' ')).current_dir(home.path());
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    }
}

#[test]
#[ignore = "last_release: builds that release"]
fn cluster_goes_back_to_the_last_release() {
    check_way_back(require(&LAST_RELEASE).as_path(), "0.9.0");
}

#[test]
#[ignore = "earlier_releases: builds 0.8.0"]
fn cluster_goes_back_to_release_0_8() {
    check_way_back(require(&RELEASE_0_8).as_path(), "0.8.0");
}

#[test]
#[ignore = "earlier_releases: builds 0.7.0"]
fn cluster_goes_back_to_release_0_7() {
    check_way_back(require(&RELEASE_0_7).as_path(), "0.7.0");
}

#[test]
#[ignore = "earlier_releases: builds 0.6.0"]
fn cluster_goes_back_to_release_0_6() {
    check_way_back(require(&RELEASE_0_6).as_path(), "0.6.0");
}

fn check_way_back(released: &Path, version: &str) {
    go_up_and_back_and_up(released, version);
    check_authentication_stays_enabled(released, version);
    check_checkpoint_with_a_preamble(released, version);
}

fn check_authentication_stays_enabled(released: &Path, version: &str) {
    let mut cluster = Cluster::start_with_first_args(1, &["--compatible-with", version]);
    set(cluster.server(0), "/secret", "kept");
    enable_auth(cluster.server(0));

    cluster.set_program(0, Some(released));
    cluster.restart(0);
    assert_eq!(cluster.server(0).get("/v1/keys/secret").status, 401);
    assert_eq!(cluster.server(0).client_as("root", ROOT).get("/v1/keys/secret").status, 200);
}

fn check_checkpoint_with_a_preamble(released: &Path, version: &str) {
    let dir = TempDir::new().unwrap();
    let flags = [&PORTS[..], &SMALL, &["--compatible-with", version]].concat();
    let server = Server::start_with(dir.path(), &flags);
    enable_auth(&server);
    run(&["auth", "disable", "-d", dir.path().to_str().unwrap()]);
    set(&server, "/large", &"v".repeat(30_000));
    until_checkpoint(dir.path());
    server.stop("-TERM");

    let mut verify = program(released, &["log", "verify", "-d"]);
    let output = verify.arg(dir.path()).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("checkpoint"), "{output:?}");
}

/// What a machine runs.
#[derive(Clone, Copy)]
enum Version<'a> {
    Released(&'a Path),
    CompatibleWith(&'a str),
    Final,
}

impl Version<'_> {
    /// Lets a machine run this version at its next start.
    fn choose(self, cluster: &mut Cluster, at: usize) {
        // A test build can play a later format, so that there is one to hold back.
        let played = NEWEST + u32::from(IS_DEV_BUILD);
        let mut flags = vec![format!("--plays-format={played}")];
        let mut released = None;
        match self {
            Self::Released(program) => {
                flags.clear();
                released = Some(program);
            }
            Self::CompatibleWith(version) => flags.push(format!("--compatible-with={version}")),
            Self::Final => {}
        }
        cluster.set_program(at, released);
        cluster.change_own_args(move |_| flags.clone());
    }

    /// Restarts some machines with this version, one at a time.
    fn roll_out(self, cluster: &mut Cluster, machines: &[usize], writers: &Writers) {
        for &at in machines {
            self.choose(cluster, at);
            cluster.restart(at);
            writers.go_on();
        }
    }
}

fn go_up_and_back_and_up(released: &Path, version: &str) {
    let backups = TempDir::new().unwrap();
    let place = backups.path().to_str().unwrap();
    let flags = ["--retain", "100KiB", "--backup-to", place, "--backup-interval", "1s"];
    let mut cluster = Cluster::start_programs(&[Some(released); 3], &[&SMALL[..], &flags].concat());
    let first_format = format(cluster.server(0));

    let written = Writers::during(&mut cluster, 2, |cluster, writers| {
        Version::CompatibleWith(version).roll_out(cluster, &[0, 1, 2], writers);
        until_status(cluster.server(0), &format!(": {version}\n"), 3);
        use_every_kind_of_file(cluster);
        check_backup(released, place);

        // After a kill, the tool of a release refuses a checkpoint whose last entry is not noted as committed.
        let dir = cluster.dir(2).to_str().unwrap().to_owned();
        cluster.terminate(2);
        run_release(released, &["log", "verify", "-d", &dir]);
        cluster.launch(2, &[]);
        cluster.wait(2);
        writers.go_on();

        // The release gets a checkpoint and old history from this version.
        cluster.kill(2);
        cluster.make_leader(0, 0);
        write_history(cluster.server(0));
        run(&["log", "verify", "-d", &dir]);
        Version::Released(released).choose(cluster, 2);
        cluster.launch(2, &[]);
        cluster.wait(2);

        Version::Released(released).roll_out(cluster, &[1, 0], writers);
        write_all_kinds(cluster.server(2), "back");
        for server in cluster.running() {
            assert_eq!(format(server), first_format);
            assert_eq!(server.get("/v1/keys/upgraded/set?raw=true").body, "x");
            let log = server.startup_log.join("\n");
            assert!(!log.contains("damaged") && !log.contains("later version"), "{log}");
        }

        Version::CompatibleWith(version).roll_out(cluster, &[0, 1, 2], writers);
        Version::Final.roll_out(cluster, &[0, 1], writers);
        assert_eq!(format(cluster.server(0)), first_format);
        Version::Final.roll_out(cluster, &[2], writers);
        if IS_DEV_BUILD {
            eventually("the upgrade is final", || format(cluster.server(0)) > NEWEST);
        }
    });
    written.check_kept(&cluster);
}

/// Lets the machines seal, delete and rewrite files, in their directories and their backups.
fn use_every_kind_of_file(cluster: &Cluster) {
    let server = cluster.server(0);
    write_all_kinds(server, "upgraded");
    write_history(server);
    until_status(server, "limited by --retain", 3);
    run(&["erase", "/secret", "-u", &server.url]);
    until_status(server, ": done, backup clean", 3);
}

/// Checks that a release restores the backups that this version has continued.
fn check_backup(released: &Path, place: &str) {
    let home = TempDir::new().unwrap();
    let dir = home.path().join("restored");
    run_release(released, &["backup", "verify", place]);
    run_release(released, &["restore", place, "-d", dir.to_str().unwrap()]);
    assert_clean(&dir);
    let server = Server::start_command(program(released, &PORTS).arg("-d").arg(&dir));
    assert_eq!(server.get("/v1/keys/secret?raw=true").body, "rotated");
}

fn run_release(released: &Path, args: &[&str]) {
    let output = program(released, args).output().unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
}

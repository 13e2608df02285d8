//! Copies of a data directory: an older one, a second one, and one that was taken under writes.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::erasing::{run, set};
use super::old_history::{SMALL, until_history_is_deleted, write_history};
use crate::support::cluster::Cluster;
use crate::support::conditions::until_healthy;
use crate::support::proxy::Cut;
use crate::support::{Server, eventually, permanent_refusal, refusal};

const PORTS: [&str; 4] = ["-c", "0", "-s", "0"];

pub(super) fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

pub(super) fn put_back(copy: &Path, dir: &Path) {
    fs::remove_dir_all(dir).unwrap();
    fs::rename(copy, dir).unwrap();
}

pub(super) fn value(server: &Server, key: &str) -> String {
    server.get(&format!("/v1/keys{key}?raw=true&timeout=30")).body
}

/// Waits until a machine has ended because it needs an operator, and returns its log.
pub(super) fn last_words(cluster: &mut Cluster, at: usize) -> String {
    let mut server = cluster.servers[at].take().unwrap();
    let status = server.wait();
    let words = server.remaining_log().join("\n");
    assert_eq!(status.code(), Some(3), "{words}");
    words
}

/// Lets node1 lead, and node2 forget `/k=new`, which node3 never got. Both followers are stopped afterwards.
fn set_node2_back(cluster: &mut Cluster) {
    set_node2_back_after(cluster, |_| {});
}

/// The same, with further writes that node2 forgets.
fn set_node2_back_after(cluster: &mut Cluster, write: impl Fn(&Server)) {
    let aside = TempDir::new().unwrap();
    set(cluster.server(0), "/k", "old");
    cluster.kill(1);
    copy(&cluster.dir(1), &aside.path().join("copy"));
    cluster.launch(1, &[]);
    cluster.wait(1);

    cluster.make_leader(0, 0);
    cluster.kill(2);
    set(cluster.server(0), "/k", "new");
    write(cluster.server(0));
    cluster.kill(1);
    put_back(&aside.path().join("copy"), &cluster.dir(1));
}

#[test]
fn member_on_an_older_copy_stays_out_and_no_write_is_lost() {
    let mut cluster = Cluster::start(3, &[]);
    set_node2_back(&mut cluster);
    cluster.launch(1, &[]);
    assert!(last_words(&mut cluster, 1).contains("this machine has lost entry "));

    // With node3, it would be a majority that lacks the write, and no machine could tell it so.
    cluster.kill(0);
    cluster.launch(2, &[]);
    cluster.launch(1, &[]);
    let words = last_words(&mut cluster, 1);
    assert!(words.contains("must stay out") && words.contains("etcd machine remove"), "{words}");

    cluster.launch(0, &[]);
    cluster.wait(0);
    cluster.wait(2);
    assert_eq!(value(cluster.server(2), "/k"), "new");

    cluster.machine("remove", 1, 0).unwrap();
    // A record that is left over does not bar the new identity.
    let record = fs::read(cluster.dir(1).join("excluded")).unwrap();
    fs::remove_dir_all(cluster.dir(1)).unwrap();
    fs::create_dir(cluster.dir(1)).unwrap();
    fs::write(cluster.dir(1).join("excluded"), record).unwrap();
    cluster.launch(1, &[]);
    cluster.wait(1);
    cluster.kill(1);
    cluster.launch(1, &[]);
    cluster.wait(1);
    assert_eq!(value(cluster.server(1), "/k"), "new");
    until_healthy(cluster.server(1));
}

#[test]
fn member_that_starts_out_of_reach_finds_out_once_it_is_reached() {
    // The leader stays in office without its followers for that long.
    let mut cluster = Cluster::start_behind_proxies(3, &["--election", "5000-9000"]);
    set_node2_back(&mut cluster);
    cluster.cut(1, Cut::Closed);
    cluster.launch(2, &[]);
    cluster.launch(1, &[]);
    cluster.wait_for_log(1, "admin socket: ");
    cluster.wait(2);

    cluster.heal(1);
    set(cluster.server(0), "/other", "x");
    assert!(last_words(&mut cluster, 1).contains("this machine has lost entry "));
    assert!(cluster.dir(1).join("excluded").exists());
}

/// The copy knows only an address that the leader has left, and no other member can name the new one.
#[test]
#[ignore = "slow_cluster"]
fn member_that_cannot_call_its_leader_back_stays_out_and_no_write_is_lost() {
    let mut cluster = Cluster::start(3, &[]);
    let aside = TempDir::new().unwrap();
    set(cluster.server(1), "/k", "old");
    cluster.kill(1);
    copy(&cluster.dir(1), &aside.path().join("copy"));
    cluster.launch(1, &[]);
    cluster.wait(1);
    cluster.change_ports(2);
    cluster.restart(2);
    cluster.make_leader(2, 2);

    cluster.kill(0);
    set(cluster.server(2), "/k", "new");
    cluster.kill(1);
    put_back(&aside.path().join("copy"), &cluster.dir(1));
    cluster.launch(1, &[]);
    assert!(last_words(&mut cluster, 1).contains("this machine has lost entry "));

    cluster.kill(2);
    cluster.launch(0, &[]);
    cluster.launch(1, &[]);
    assert!(last_words(&mut cluster, 1).contains("must stay out"));
    cluster.launch(2, &[]);
    cluster.wait(0);
    assert_eq!(value(cluster.server(0), "/k"), "new");
}

/// The leader has no entries left that it could append there, and would send a checkpoint.
#[test]
#[ignore = "slow_cluster"]
fn member_on_an_older_copy_does_not_catch_up_by_a_checkpoint() {
    let mut cluster = Cluster::start(3, &[&SMALL[..], &["--retain", "100KiB"]].concat());
    set_node2_back(&mut cluster);
    cluster.launch(2, &[]);
    cluster.wait(2);
    write_history(cluster.server(0));
    cluster.launch(1, &[]);
    assert!(last_words(&mut cluster, 1).contains("this machine has lost entry "));
}

/// Restarts all machines, so that none knows what node2 has forgotten. The two that lack the write campaign first.
fn assert_write_survives_a_restart_of_all(cluster: &mut Cluster) {
    cluster.kill(0);
    cluster.launch(0, &["--election", "9000-10000"]);
    cluster.wait_for_log(0, "no leader");
    cluster.launch(1, &["--election", "2000-8000"]);
    cluster.launch(2, &["--election", "2000-8000"]);

    for at in 0..3 {
        cluster.wait(at);
        assert_eq!(value(cluster.server(at), "/k"), "new");
    }
}

#[test]
#[ignore = "slow_cluster"]
fn older_copy_that_no_machine_detects_loses_no_write() {
    let mut cluster = Cluster::start(3, &[]);
    set_node2_back(&mut cluster);
    assert_write_survives_a_restart_of_all(&mut cluster);
}

#[test]
#[ignore = "slow_cluster"]
fn older_copy_that_no_machine_detects_loses_no_write_whose_entry_is_deleted() {
    let mut cluster = Cluster::start(3, &[&SMALL[..], &["--retain", "100KiB"]].concat());
    set_node2_back_after(&mut cluster, |leader| {
        write_history(leader);
        until_history_is_deleted(leader);
    });
    assert_write_survives_a_restart_of_all(&mut cluster);
}

#[test]
fn second_copy_stays_out_after_the_first_has_stopped_until_it_is_recovered() {
    let mut cluster = Cluster::start(3, &[]);
    let aside = TempDir::new().unwrap();
    let dir = aside.path().join("copy");
    set(cluster.server(2), "/k", "v");
    cluster.kill(2);
    copy(&cluster.dir(2), &dir);
    cluster.launch(2, &[]);
    cluster.wait(2);

    let start = [&PORTS[..], &["-d", dir.to_str().unwrap()]].concat();
    assert!(permanent_refusal(&start).contains("another process of this machine runs at "));
    cluster.kill(2);
    assert!(permanent_refusal(&start).contains("must stay out"));

    run(&["recover", "--force-new-cluster", "-d", dir.to_str().unwrap()]);
    assert_eq!(value(&Server::start(&dir), "/k"), "v");
}

/// The log cannot tell whether the other process ran on a copy, or on this very directory.
#[test]
#[ignore = "slow_cluster"]
fn second_process_that_has_ended_stops_the_first_only_once() {
    let mut cluster = Cluster::start(3, &[]);
    let aside = TempDir::new().unwrap();
    let dir = aside.path().join("copy");
    set(cluster.server(2), "/k", "before");
    cluster.server(2).signal("-STOP");
    copy(&cluster.dir(2), &dir);
    let second = Server::start_with(&dir, &PORTS);
    set(&second, "/k", "after");
    second.kill();

    // No process remains that knows what the copy has acknowledged.
    cluster.restart(0);
    cluster.restart(1);
    cluster.server(2).signal("-CONT");
    let words = last_words(&mut cluster, 2);
    assert!(words.contains("another process of this machine runs at "), "{words}");
    assert!(!cluster.dir(2).join("excluded").exists());

    cluster.launch(2, &[]);
    cluster.wait(2);
    assert_eq!(value(cluster.server(2), "/k"), "after");
}

/// Copies the directory of a lone machine as tar does: `early` before some writes, and all else after them.
fn copy_under_writes(early: &str, flags: &[&str], write: impl Fn(&Server)) -> TempDir {
    let home = TempDir::new().unwrap();
    let [dir, copied, part] = ["data", "copy", "part"].map(|name| home.path().join(name));
    let server = Server::start_with(&dir, &[&PORTS[..], flags].concat());
    write(&server);
    set(&server, "/k", "before");
    server.signal("-STOP");
    copy(&dir.join(early), &part);
    server.signal("-CONT");

    set(&server, "/k", "after");
    write(&server);
    server.kill();
    copy(&dir, &copied);
    let replaced = copied.join(early);
    fs::remove_file(&replaced).or_else(|_| fs::remove_dir_all(&replaced)).unwrap();
    fs::rename(part, replaced).unwrap();
    home
}

/// Checks that a copy is refused, and recovers its intact part. Returns the value of `/k` in that.
fn recover_intact_part(home: &TempDir) -> String {
    let dir = home.path().join("copy");
    let path = dir.to_str().unwrap();
    permanent_refusal(&[&PORTS[..], &["-d", path]].concat());
    let recover = ["recover", "--force-new-cluster", "-d", path];
    let error = refusal(&recover);
    assert!(error.ends_with("add --intact-part\n"), "{error}");

    let report = run(&[&recover[..], &["--intact-part"]].concat());
    assert!(report.contains("later writes are lost"), "{report}");
    run(&["log", "verify", path]);
    let server = Server::start(&dir);
    let kept = value(&server, "/k");
    set(&server, "/next", "x");
    eventually("the copy is ready", || server.get("/readyz").status == 200);
    kept
}

#[test]
fn copy_whose_segment_is_older_than_its_high_water_mark_is_recovered_on_request() {
    let home = copy_under_writes("wal/wal-1", &[], |_| {});
    assert_eq!(recover_intact_part(&home), "before");
    assert!(home.path().join("copy/damaged/witness").exists());
}

#[test]
#[ignore = "slow_cluster"]
fn copy_whose_folders_are_of_different_moments_is_recovered_on_request() {
    let home = copy_under_writes("wal", &SMALL, write_history);
    assert_eq!(recover_intact_part(&home), "after", "the sealed files have it");

    let home = copy_under_writes("archive", &SMALL, write_history);
    assert_ne!(recover_intact_part(&home), "after", "the log before it is missing");
}

#[test]
fn copy_without_any_intact_part_does_not_become_an_empty_cluster() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    set(&server, "/k", "v");
    server.kill();
    fs::remove_dir_all(dir.path().join("wal")).unwrap();
    let path = dir.path().to_str().unwrap();
    refusal(&["recover", "--force-new-cluster", "--intact-part", "-d", path]);
    assert!(!dir.path().join("damaged").exists());
}

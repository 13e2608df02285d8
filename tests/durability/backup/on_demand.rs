//! What `etcd backup make` promises: every acknowledged write, and no plain copy of what was encrypted.

use std::fs;
use std::path::PathBuf;

use super::home::{Home, SECRET, SHORT_HISTORY, get, set, with_secret};
use crate::support::Server;
use crate::support::cluster::Cluster;

/// Backs up a member of a cluster into `place`.
fn make(home: &Home, cluster: &Cluster, at: usize, flags: &str) -> Result<String, String> {
    home.try_run(&format!("backup make place -d {} {flags}", cluster.dir(at).display()))
}

#[test]
fn killed_cluster_is_backed_up_once_a_majority_runs_again() {
    let home = Home::new(false);
    let mut cluster = Cluster::start(3, &[]);
    let last = set(cluster.server(0), "last", "acknowledged");
    (0..3).for_each(|at| cluster.kill(at));
    for at in 0..3 {
        let error = make(&home, &cluster, at, "").unwrap_err();
        assert!(error.contains("start a majority") && error.contains("--stale"), "{error}");
    }
    assert!(!home.path("place").exists());

    (0..2).for_each(|at| cluster.launch(at, &[]));
    (0..2).for_each(|at| cluster.wait(at));
    let printed = make(&home, &cluster, 1, "").unwrap();
    assert!(printed.contains(&format!("all commands up to #{last} ")), "{printed}");
    home.run("restore place -d restored");
    assert_eq!(get(&Server::start(&home.path("restored")), "last"), "acknowledged");
}

#[test]
fn member_that_may_be_behind_is_backed_up_only_as_stale() {
    let home = Home::new(false);
    let mut cluster = Cluster::start(3, &[]);
    cluster.terminate(2);
    set(cluster.server(0), "last", "acknowledged");
    cluster.kill(1);

    // The first is stopped, and the second runs without a majority.
    for at in [2, 0] {
        let error = make(&home, &cluster, at, "").unwrap_err();
        assert!(error.contains("--stale"), "{error}");
        let printed = make(&home, &cluster, at, "--stale").unwrap();
        assert!(printed.contains("may have later") && !printed.contains("all comm"), "{printed}");
    }
    home.run("backup verify place");
}

#[test]
fn killed_sole_machine_with_trimmed_history_is_backed_up_whole() {
    let home = Home::new(false);
    let server = home.start(SHORT_HISTORY);
    home.outgrow(&server, 3);
    let last = set(&server, "last", "acknowledged");
    server.kill();
    let printed = home.run("backup make once -d data");
    assert!(printed.contains(&format!("all commands up to #{last} ")), "{printed}");
}

#[test]
fn stopped_machine_is_backed_up_with_its_own_key() {
    let home = Home::new(true);
    let server = home.start_with("");
    set(&server, "password", SECRET);
    server.kill();
    home.run("backup make place -d data");
    assert_eq!(with_secret(&home.path("place")), Vec::<PathBuf>::new());
    assert!(home.try_run("backup verify place").is_err());
    home.run("backup verify place -i key");

    fs::write(home.path("data/backup-recipient"), "damaged").unwrap();
    let error = home.try_run("backup make other -d data").unwrap_err();
    assert!(error.contains("backup-recipient") && !home.path("other").exists(), "{error}");
    let other_key = home.run("backup keygen other-key");
    home.run(&format!("backup make other -d data --recipient {other_key}"));
    home.run("backup verify other -i other-key");
}

#[test]
fn machine_that_was_last_started_without_a_key_is_backed_up_in_plain_text() {
    let mut home = Home::new(true);
    home.start_with("").kill();
    home.encryption.clear();
    home.start_with("").kill();
    home.run("backup make place -d data");
    home.run("backup verify place");
}

#[test]
fn plain_backup_is_refused_beside_the_encrypted_one_that_it_was_restored_from() {
    let home = Home::new(true);
    let server = home.start_with("");
    set(&server, "password", SECRET);
    home.run("backup make place -d data");
    server.kill();
    home.run("restore place -i key -d restored");

    let assert_refused = || {
        let error = home.try_run("backup make place -d restored").unwrap_err();
        assert!(error.contains("is encrypted") && error.contains("--recipient"), "{error}");
        assert_eq!(with_secret(&home.path("place")), Vec::<PathBuf>::new());
    };
    assert_refused();
    let _restored = Server::start(&home.path("restored"));
    assert_refused();
}

//! Files that are removed, moved or replaced under a running machine.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::erasing::{run, set};
use super::old_history::{SMALL, write_history};
use crate::support::cluster::Cluster;
use crate::support::conditions::{until_condition, until_healthy};
use crate::support::metrics::Metrics;
use crate::support::{Server, etcd, eventually};

fn write(server: &Server, value: &str) -> u16 {
    server.post("/v1/keys/k?timeout=2", &[("value", value)]).status
}

/// Runs a shell command in the folder above the directory `data`.
fn shell(home: &Path, line: &str) {
    assert!(Command::new("sh").args(["-c", line]).current_dir(home).status().unwrap().success());
}

#[test]
fn lone_machine_acknowledges_no_write_after_its_log_is_gone_and_its_state_can_be_saved() {
    for accident in ["rm -rf data", "rm -rf data/wal", "mv data old", "mv data old; cp -r old data"]
    {
        let home = TempDir::new().unwrap();
        let flags = ["-c", "0", "-s", "0", "-n", "one"];
        let mut server = Server::start_with(&home.path().join("data"), &flags);
        set(&server, "/k", "kept");
        shell(home.path(), accident);
        assert_ne!(write(&server, "lost"), 200, "{accident}");

        server.wait_for_log("[files-vanished]");
        assert_eq!(write(&server, "lost"), 503);
        assert!(server.get("/readyz").body.contains("[-]disk_writes failed: files have vanished"));
        assert_eq!(Metrics::of(&server).sum("etcd_condition", &[("code", "files-vanished")]), 1);

        let [file, restored] = ["saved.db", "restored"].map(|name| home.path().join(name));
        run(&["snapshot", file.to_str().unwrap(), "--stale", "-u", &server.url]);
        let (status, log) = server.stop("-TERM");
        assert!(status.code() == Some(3) && log.join("\n").contains("not complete"), "{log:?}");
        run(&["restore", file.to_str().unwrap(), "-d", restored.to_str().unwrap(), "-n", "one"]);
        assert_eq!(Server::start_with(&restored, &flags).get("/v1/keys/k?raw=true").body, "kept");
    }
}

#[test]
fn idle_machine_notices_each_file_that_its_next_start_needs() {
    for file in ["node.json", "archive", "wal"] {
        let home = TempDir::new().unwrap();
        let server =
            Server::start_with(&home.path().join("data"), &["-c", "0", "-s", "0", "-n", "one"]);
        shell(home.path(), &format!("rm -r data/{file}"));
        let condition = until_condition(&server, "one", "files-vanished");
        assert!(condition["facts"].as_str().unwrap().starts_with(file), "{condition}");
    }
}

#[test]
fn leader_without_its_directory_hands_over_and_is_replaced() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.make_leader(2, 0);
    fs::rename(cluster.dir(2), cluster.dir(2).with_extension("gone")).unwrap();
    until_condition(cluster.server(0), "node3", "files-vanished");
    cluster.leader_without(2);
    eventually("the others accept writes", || write(cluster.server(0), "v") == 200);

    eventually("the leader misses it", || {
        let missed = [("code", "machine-unreachable")];
        (0..2).any(|at| Metrics::of(cluster.server(at)).sum("etcd_condition", &missed) > 0)
    });
    let status = etcd(&["status", "-u", &cluster.server(0).url]).output().unwrap();
    let status = String::from_utf8(status.stdout).unwrap();
    assert!(!status.contains("unreachable") && !status.contains("no leader"), "{status}");

    eventually("it is removed", || cluster.machine("remove", 2, 0).is_ok());
    cluster.servers[2] = None;
    cluster.launch(2, &[]);
    cluster.wait(2);
    until_healthy(cluster.server(2));
}

/// The leader would otherwise commit what only its own disk has.
#[test]
fn follower_without_its_log_does_not_count_for_a_majority() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.make_leader(0, 0);
    cluster.kill(2);
    set(cluster.server(0), "/k", "kept");
    fs::remove_dir_all(cluster.dir(1).join("wal")).unwrap();
    assert_ne!(write(cluster.server(0), "lost"), 200);
}

/// Without its oldest history, the machine can only start from a checkpoint.
#[test]
#[ignore = "slow_cluster"]
fn deleted_checkpoints_are_written_again() {
    let dir = TempDir::new().unwrap();
    let flags = [&SMALL[..], &["-c", "0", "-s", "0", "--retain", "100KiB"]].concat();
    let server = Server::start_with(dir.path(), &flags);
    write_history(&server);
    server.stop("-TERM");

    let server = Server::start(dir.path());
    // The second time, no entry has been applied since the last checkpoint.
    for _ in 0..2 {
        shell(dir.path(), "rm -r checkpoints");
        eventually("there is a checkpoint", || {
            let mut files = fs::read_dir(dir.path().join("checkpoints")).into_iter().flatten();
            files.any(|file| file.unwrap().path().extension().is_some_and(|it| it == "checkpoint"))
        });
    }
    server.kill();
    assert_eq!(Server::start(dir.path()).get("/v1/keys/secret?raw=true").body, "rotated");
}

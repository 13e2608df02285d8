//! Damaged files of a leader: it continues to serve, and other machines can still join.

use std::fs;
use std::path::{Path, PathBuf};

use crate::support::cluster::Cluster;
use crate::support::eventually;

const ARGS: [&str; 8] =
    ["--segment-bytes", "4096", "--checkpoint-bytes", "8000", "--retain", "forever", "-m", "10"];

const KEYS: usize = 150;

fn sealed(dir: &Path) -> Vec<PathBuf> {
    let Ok(files) = fs::read_dir(dir.join("archive")) else { return Vec::new() };
    let paths = files.map(|file| file.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|end| end == "sealed")).collect()
}

/// Flips a bit in each sealed file of a running machine.
fn damage(dir: &Path) {
    for path in sealed(dir) {
        let mut bytes = fs::read(&path).unwrap();
        bytes[40] ^= 1;
        fs::write(path, bytes).unwrap();
    }
}

/// Starts a cluster whose machines all have sealed files, and damages those of the leader.
fn with_a_damaged_leader(machines: usize) -> (Cluster, usize) {
    let cluster = Cluster::start(machines, &ARGS);
    let leader = cluster.leader();
    let value = "v".repeat(100);
    for number in 0..KEYS {
        let reply =
            cluster.server(leader).post(&format!("/v1/keys/k/{number}"), &[("value", &value)]);
        assert_eq!(reply.status, 200, "{}", reply.body);
    }
    eventually("each machine has several sealed files", || {
        (0..machines).all(|at| sealed(&cluster.dir(at)).len() >= 4)
    });
    damage(&cluster.dir(leader));
    (cluster, leader)
}

#[test]
fn leader_with_damaged_history_sends_a_checkpoint() {
    let (mut cluster, leader) = with_a_damaged_leader(1);
    cluster.add();
    assert_eq!(cluster.leader(), leader);
    let written = cluster.server(leader).post("/v1/keys/later", &[("value", "x")]);
    assert_eq!(written.status, 200, "{}", written.body);
    for key in ["k/0", "k/149", "later"] {
        assert_eq!(cluster.server(1).get(&format!("/v1/keys/{key}")).status, 200, "{key}");
    }
    let ready = cluster.server(leader).get("/readyz");
    let failed = "[-]archive_intact failed: sealed file damaged: 0000";
    assert!(ready.status == 503 && ready.body.contains(failed), "{}", ready.body);
    let metrics = cluster.server(leader).get("/metrics").body;
    assert!(metrics.contains("\netcd_log_is_damaged 1\n"), "{metrics}");
    assert!(metrics.contains("\netcd_log_damaged_file{file=\"0000"), "{metrics}");
    // The new machine seals files even though the old history is unavailable.
    eventually("the new machine has sealed files", || {
        let value = "v".repeat(1000);
        cluster.server(leader).post("/v1/keys/k", &[("value", &value)]);
        !sealed(&cluster.dir(1)).is_empty()
    });
}

#[test]
#[ignore = "slow_cluster"]
fn history_is_fetched_from_a_machine_with_undamaged_files() {
    let (mut cluster, _) = with_a_damaged_leader(2);
    cluster.add();
    eventually("the new machine has the first command", || {
        let files = sealed(&cluster.dir(2));
        files.iter().any(|path| path.to_string_lossy().contains("/00000000000000000001-"))
    });
}

/// Harms the checkpoint of a leader whose only follower needs one, so that no write causes another.
fn follower_catches_up_despite(harm: impl Fn(&Path)) {
    let mut cluster = Cluster::start(3, &ARGS);
    cluster.make_leader(0, 0);
    cluster.kill(2);
    let is_written = |cluster: &Cluster, bytes| {
        cluster.server(0).post("/v1/keys/k", &[("value", &"v".repeat(bytes))]).status == 200
    };
    let dir = cluster.dir(0).join("checkpoints");
    let checkpoints = || {
        let paths = fs::read_dir(&dir).into_iter().flatten().map(|file| file.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|end| end == "checkpoint"))
    };
    for _ in 0..4 {
        let newest = checkpoints().max();
        eventually("a write succeeds", || is_written(&cluster, 9000));
        eventually("it causes a checkpoint", || checkpoints().max() > newest);
    }
    cluster.kill(1);
    harm(&checkpoints().max().unwrap());
    cluster.launch(2, &[]);
    cluster.wait_for_log(2, "received a checkpoint");
    eventually("the two machines accept writes", || is_written(&cluster, 1));
}

#[test]
fn damaged_checkpoint_is_written_again() {
    follower_catches_up_despite(|path| {
        let mut bytes = fs::read(path).unwrap();
        bytes[40] ^= 1;
        fs::write(path, bytes).unwrap();
    });
}

#[test]
fn deleted_checkpoint_is_written_again() {
    follower_catches_up_despite(|path| fs::remove_file(path).unwrap());
}

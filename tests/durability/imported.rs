//! A machine created from the exported log of a cluster runs beside that cluster, without any
//! effect on it.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::{Server, StopOnDrop, etcd, eventually};

/// How many writes each side accepts while the other one runs.
const WRITES: u64 = 1000;

fn tool(args: &[&str], dir: &Path) -> String {
    let output = etcd(args).arg("-d").arg(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Exports the log of a stopped machine and imports it into a new directory.
fn imported(from: &Path, into: &Path) {
    let recorded = into.join("recorded.jsonl");
    fs::write(&recorded, tool(&["log", "export"], from)).unwrap();
    tool(&["log", "import", recorded.to_str().unwrap()], &into.join("node"));
}

/// Writes until `stop` is set.
fn load(server: &Server, stop: &AtomicBool, done: &AtomicU64) {
    while !stop.load(Ordering::Relaxed) {
        let number = done.load(Ordering::Relaxed).to_string();
        let set = server.post("/v1/keys/load/0", &[("value", &number)]);
        if set.status == 200 {
            done.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[test]
#[ignore = "slow_machine"]
fn imported_machine_does_not_affect_the_original_cluster() {
    let mut cluster = Cluster::start(3, &[]);
    assert_eq!(cluster.server(0).post("/v1/keys/before", &[("value", "v")]).status, 200);
    let last = cluster.server(0).post("/v1/keys/load/0", &[("value", "v")]);
    assert_eq!(last.status, 200);
    // This machine may not yet know that the acknowledged write is committed.
    let reached = format!("/v1/keys/load/0?min_index={}&timeout=60", last.number("x-etcd-index"));
    assert_eq!(cluster.server(2).get(&reached).status, 200);
    let (status, _) = cluster.servers[2].take().unwrap().stop("-TERM");
    assert!(status.success());
    let dir = TempDir::new().unwrap();
    imported(&cluster.dir(2), dir.path());
    cluster.launch(2, &[]);
    cluster.wait(2);

    let (stop, done) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let _ended = StopOnDrop(&stop);
        scope.spawn(|| load(cluster.server(0), &stop, &done));
        eventually("the cluster is under load", || done.load(Ordering::Relaxed) > 100);
        let alone = Server::start(&dir.path().join("node"));
        assert_ne!(alone.cluster(), cluster.server(0).cluster());
        for number in 0..WRITES {
            let (key, value) = (format!("/v1/keys/alone/{}", number % 100), number.to_string());
            assert_eq!(alone.post(&key, &[("value", &value)]).status, 200);
        }
        let then = done.load(Ordering::Relaxed);
        for more in 0..=WRITES {
            eventually("the cluster continues to accept writes", || {
                done.load(Ordering::Relaxed) > then + more
            });
        }
        assert_eq!(alone.get("/v1/keys/before").status, 200);
        assert_eq!(alone.get("/v1/machines").body.trim_end(), alone.url);
        for server in cluster.running() {
            assert_eq!(server.get("/v1/keys/alone").status, 404);
            assert_eq!(server.get("/v1/machines").body.split(", ").count(), 3);
        }
        // Other machines can join the imported one, and get its history.
        let through = alone.peer_url.trim_start_matches("http://");
        let other = dir.path().join("other");
        let joined = Server::start_with(&other, &["-c", "0", "-s", "0", "-C", through]);
        assert_eq!(joined.cluster(), alone.cluster());
        assert_eq!(joined.get("/v1/keys/before").status, 200);
        assert!(joined.stop("-TERM").0.success());
        assert!(alone.stop("-TERM").0.success());
    });

    for at in 0..3 {
        let (status, words) = cluster.servers[at].take().unwrap().stop("-TERM");
        assert!(status.success(), "{words:#?}");
        assert!(tool(&["log", "verify"], &cluster.dir(at)).starts_with("good: "));
    }
    assert!(tool(&["log", "verify"], &dir.path().join("node")).starts_with("good: "));
}

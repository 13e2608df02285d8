//! A replay may need all memory that a full machine has for reads. It must not wait for memory that it holds itself.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::clients::grpc::Grpc;
use crate::support::{Lines, Server, StopOnDrop, WAIT_TIMEOUT, etcd, etcd_with_memory};

fn start_smallest_machine(dir: &TempDir) -> Server {
    let mut command = etcd_with_memory(256, &["-c", "0", "-s", "0", "-d"]);
    Server::start_command(command.arg(dir.path().join("node")))
}

/// Writes small values until the store is full. Returns their number.
fn fill(server: &Server) -> usize {
    const TOGETHER: usize = 128;
    let mut client = Grpc::of(server);
    let mut groups = 0;
    while client.put((0..TOGETHER).map(|key| format!("/{groups}-{key}")), "a") {
        groups += 1;
    }
    groups * TOGETHER
}

/// Overwrites a key until `is_over`. A machine without free memory ends a reader that pins too much, so the number of
/// writes has a limit.
fn overwrite_slowly(server: &Server, is_over: &AtomicBool) {
    for _ in 0..5000 {
        if is_over.load(Ordering::Relaxed) {
            return;
        }
        assert_eq!(server.put("/v1/keys/0-0", &[("value", "b")]).status, 200);
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
#[ignore = "slow_clients"]
fn snapshot_is_taken_of_a_full_machine_in_use() {
    let dir = TempDir::new().unwrap();
    let server = start_smallest_machine(&dir);
    assert_eq!(server.put("/v1/keys/alive", &[("value", "a"), ("ttl", "3000")]).status, 200);
    let keys = fill(&server) + 1;
    let full = server.get("/v1/keys/alive").number("x-etcd-index").to_string();
    let assert_snapshot = |args: &[&str]| {
        let mut command = etcd(&["snapshot", "-u", &server.url]);
        let done = command.args(args).current_dir(dir.path()).output().unwrap();
        let printed = String::from_utf8_lossy(&done.stdout);
        assert!(done.status.success() && printed.contains(&format!(" {keys} keys")), "{done:?}");
    };

    // The earlier deadline of this key is only looked up during the download.
    assert_eq!(server.put("/v1/keys/alive", &[("refresh", "true"), ("ttl", "4000")]).status, 200);
    assert_snapshot(&["earlier.db", "--at", &full]);

    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let _over = StopOnDrop(&is_over);
        scope.spawn(|| overwrite_slowly(&server, &is_over));
        assert_snapshot(&["newest.db"]);
    });
}

/// Writes a short value, and reads a stream of commits until it has that.
fn catch_up(server: &Server, commits: &mut Lines, value: char) {
    assert_eq!(server.put("/v1/keys/0-0", &[("value", &value.to_string())]).status, 200);
    let expected = format!(r#""value":"{value}""#);
    let mut progress_at = Instant::now();
    for line in commits {
        if line.contains(&expected) {
            return;
        }
        if !line.contains("heartbeat") {
            progress_at = Instant::now();
        }
        assert!(progress_at.elapsed() < WAIT_TIMEOUT, "the stream has only heartbeats");
    }
    panic!("the stream has ended");
}

/// The newest commits stay in memory for the stream, while it replays the earlier ones.
#[test]
#[ignore = "slow_clients"]
fn stream_of_commits_catches_up_on_a_full_machine() {
    let dir = TempDir::new().unwrap();
    let server = start_smallest_machine(&dir);
    let (mut client, large) = (Grpc::of(&server), "v".repeat(256 << 10));
    let mut write_large = || assert!(client.put(["/large".to_owned()].into_iter(), &large));
    write_large();
    fill(&server);
    let mut commits = server.lines("/v1/commits", &[]);
    catch_up(&server, &mut commits, 'y');

    // A machine closes a stream that is not read for minutes. With large values, it falls behind in seconds.
    for _ in 0..300 {
        write_large();
    }
    catch_up(&server, &mut commits, 'z');
}

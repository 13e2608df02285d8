//! Rolling upgrades of three machines from the log format of the last release, while clients write.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::{
    Reply, Server, StopOnDrop, WAIT_TIMEOUT, agent, error_line_in, etcd, eventually,
    permanent_refusal,
};

/// The arguments of a machine that reads only the log format of the last release.
const OLD: [&str; 2] = ["--plays-format", "10"];

/// The log format of a new cluster.
pub(crate) const NEWEST: u32 = 11;

fn create(server: &Server, key: &str) -> Reply {
    server.post(&format!("/v1/keys/{key}"), &[("value", "me"), ("prevExist", "false")])
}

/// The log format in force, as a machine sees it.
pub(crate) fn format(server: &Server) -> u32 {
    let cluster = server.get("/v1/keys/_etcd/cluster?stale=true").body;
    let format = cluster.split_once(" format=").map(|(_, rest)| rest.split('"').next().unwrap());
    format.map_or(1, |format| format.parse().unwrap())
}

/// Writes to all machines in turn, each value once. Returns the acknowledged values by key. It goes on
/// after `ends` until it has three of them.
pub(crate) fn write(urls: &[String], writer: usize, ends: &AtomicBool) -> BTreeMap<String, String> {
    let mut ended = None;
    let mut acknowledged = BTreeMap::new();
    for number in 0.. {
        if ends.load(Ordering::Relaxed) {
            if acknowledged.len() > 2 {
                break;
            }
            let since = ended.get_or_insert_with(Instant::now);
            assert!(since.elapsed() < WAIT_TIMEOUT, "too few writes succeed: {acknowledged:?}");
        }
        let (key, value) = (format!("/w{writer}/{}", number % 50), format!("{writer}-{number}"));
        let url = format!("{}/v1/keys{key}", urls[number % urls.len()]);
        let form = [("value", value.as_str()), ("timeout", "60")];
        match agent(WAIT_TIMEOUT).post(&url).send_form(form) {
            Ok(reply) if reply.status() == 200 => {
                acknowledged.insert(key, value);
            }
            // The outcome is unknown, so the value of the key is too.
            Ok(_) | Err(_) => {
                acknowledged.remove(&key);
                thread::sleep(Duration::from_millis(10));
            }
        }
    }
    acknowledged
}

/// The format rises only once all machines can read it. No acknowledged write is lost.
#[test]
fn rolling_upgrade_loses_no_write() {
    let mut cluster = Cluster::start_with_first_args(3, &OLD);
    let urls: Vec<_> = cluster.running().map(|server| server.url.clone()).collect();
    let ends = AtomicBool::new(false);
    let acknowledged: Vec<_> = thread::scope(|scope| {
        let writing = StopOnDrop(&ends);
        let (urls, ends) = (&urls, &ends);
        let writers = (0..3).map(|writer| scope.spawn(move || write(urls, writer, ends)));
        let writers: Vec<_> = writers.collect();
        for at in 0..3 {
            upgrade_next(&mut cluster, at);
        }
        eventually("the new format is in force", || {
            cluster.running().all(|server| format(server) == NEWEST)
        });
        drop(writing);
        writers.into_iter().map(|writer| writer.join().unwrap()).collect()
    });

    for (key, value) in acknowledged.iter().flatten() {
        let read = cluster.server(0).get(&format!("/v1/keys{key}"));
        assert!(read.body.contains(&format!("\"value\":\"{value}\"")), "{key}: {}", read.body);
    }
    assert_eq!(create(cluster.server(1), "lock").status, 200);
    assert_eq!(create(cluster.server(2), "lock").body, "key already exists: /lock\n");
}

/// Checks that the format has not risen yet, and upgrades a machine.
fn upgrade_next(cluster: &mut Cluster, at: usize) {
    assert!(cluster.running().all(|server| format(server) == 10));

    cluster.kill(at);
    cluster.launch(at, &[]);
    cluster.wait(at);
    let index = || cluster.server(at).get("/v1/list/?timeout=60").number("x-etcd-index");
    let before = index();
    eventually("writes succeed after the restart", || index() > before + 10);
}

/// Each machine can be downgraded until all are upgraded.
#[test]
#[ignore = "slow_cluster"]
fn machine_can_be_downgraded_until_the_upgrade_is_finished() {
    let mut cluster = Cluster::start_with_first_args(3, &OLD);
    for (number, (at, version_args)) in
        [(0, &[][..]), (1, &[]), (0, &OLD), (1, &OLD)].iter().enumerate()
    {
        cluster.kill(*at);
        cluster.launch(*at, version_args);
        cluster.wait(*at);
        let written = cluster.server(*at).post(&format!("/v1/keys/{number}"), &[("value", "x")]);
        assert_eq!(written.status, 200, "{}", written.body);
    }
    assert!(cluster.running().all(|server| format(server) == 10));
    assert_eq!(cluster.server(2).get("/v1/list/").body.split(' ').count(), 5);
}

/// A machine that cannot read the log format is not admitted, and the error says so.
#[test]
fn new_machine_that_cannot_read_the_log_format_is_refused() {
    let cluster = Cluster::start(1, &[]);
    assert_eq!(format(cluster.server(0)), NEWEST);
    let dir = TempDir::new().unwrap();
    let (dir, peers) = (dir.path().join("late"), cluster.server(0).ports().1);
    let through = format!("127.0.0.1:{peers}");
    let dir = dir.to_str().unwrap();
    let args = ["-d", dir, "-c", "0", "-s", "0", "-C", &through, OLD[0], OLD[1]];
    let error = error_line_in(&permanent_refusal(&args));
    assert!(
        error.ends_with("the cluster uses log format 11, and machine late reads up to 10"),
        "{error}"
    );
    // A cluster that still uses that format admits it.
    let old = Cluster::start_with_first_args(1, &OLD);
    let through = format!("127.0.0.1:{}", old.server(0).ports().1);
    let joined = Server::start_command(etcd(&args[..6]).arg("-C").arg(&through).args(OLD));
    assert_eq!(old.server(0).get("/v1/machines").body.split(", ").count(), 2);
    drop(joined);
}

/// An earlier version refuses a log with a later format, and names the format instead of reporting
/// damage.
#[test]
fn earlier_version_refuses_a_later_log_format() {
    let mut cluster = Cluster::start(1, &[]);
    assert_eq!(create(cluster.server(0), "lock").status, 200);
    cluster.kill(0);
    cluster.launch(0, &OLD);
    let server = cluster.servers[0].as_mut().unwrap();
    assert_eq!(server.wait().code(), Some(3), "exit status 3 means that a restart does not help");
    let words = server.remaining_log().join("\n");
    assert!(words.contains("log format 11, and this program reads up to 10"), "{words}");
}

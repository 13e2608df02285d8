//! Rolling upgrades of three machines from an earlier version, while clients write.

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

/// The arguments of a machine that reads only the first log format.
const OLD: [&str; 2] = ["--plays-format", "1"];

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

/// Repeats a request while it is refused because a busy machine has not told its log format in time.
pub(crate) fn until_all_respond(request: impl Fn() -> Reply) -> Reply {
    let mut reply = None;
    eventually("all machines respond", || {
        !reply.insert(request()).body.contains("does not respond")
    });
    reply.unwrap()
}

/// A request that needs a later format is refused while a machine cannot read it, and works once
/// all can. No acknowledged write is lost.
#[test]
fn rolling_upgrade_from_the_first_format_loses_no_write() {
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

/// Checks that a refusal names one of the machines that are not upgraded yet, and upgrades the first of them.
fn upgrade_next(cluster: &mut Cluster, at: usize) {
    let refused = until_all_respond(|| create(cluster.server((at + 1) % 3), "lock"));
    let names =
        |late| refused.body == format!("upgrade not finished: node{late} reads log format 1\n");
    assert!(refused.status == 409 && (at + 1..=3).any(names), "{refused:?}");
    assert!(cluster.running().all(|server| format(server) == 1));

    cluster.kill(at);
    cluster.launch(at, &[]);
    cluster.wait(at);
    let index = || cluster.server(at).get("/v1/list/?timeout=60").number("x-etcd-index");
    let before = index();
    eventually("writes succeed after the restart", || index() > before + 10);
}

/// What a log format lacks.
struct Lack {
    format: u32,
    /// Sends a request that needs the next format.
    request: fn(&Server) -> Reply,
    /// Uses that after the upgrade.
    check: fn(&Server),
}

const LACKS: [Lack; 5] = [
    Lack { format: 2, request: set_once, check: check_idempotency_keys },
    Lack { format: 3, request: add_role, check: check_roles },
    Lack { format: 4, request: set_quota, check: check_quotas },
    Lack { format: 5, request: refresh, check: check_refreshes },
    Lack { format: 6, request: grant_lease, check: check_leases },
];

#[test]
fn each_format_refuses_what_it_lacks_until_the_upgrade() {
    for Lack { format: old, request, check } in LACKS {
        let mut cluster = Cluster::start_with_first_args(1, &["--plays-format", &old.to_string()]);
        let refused = request(cluster.server(0));
        let is_refused = match refused.status {
            409 => refused.body == format!("upgrade not finished: node1 reads log format {old}\n"),
            // Clients of etcd compare the text.
            400 => refused.body.contains("\"etcdserver: not capable\""),
            _ => false,
        };
        assert!(is_refused, "format {old}: {refused:?}");
        assert_eq!(format(cluster.server(0)), old);

        cluster.restart(0);
        eventually("the new format is in force", || format(cluster.server(0)) == NEWEST);
        check(cluster.server(0));
    }
}

fn set_once(server: &Server) -> Reply {
    server.ask("PUT", "/v1/keys/once?value=x", &[("idempotency-key", "once")])
}

fn check_idempotency_keys(server: &Server) {
    assert_eq!(set_once(server).header("x-etcd-replayed"), "");
    assert_eq!(set_once(server).header("x-etcd-replayed"), "true");
}

fn add_role(server: &Server) -> Reply {
    server.post("/v1/auth/roles/dev", &[])
}

fn check_roles(server: &Server) {
    assert_eq!(add_role(server).status, 200);
    let role = server.get("/v1/keys/_etcd/auth/roles/dev");
    assert!(role.body.contains(r#""value":"nothing""#), "{}", role.body);
}

fn set_quota(server: &Server) -> Reply {
    server.put("/v1/quotas/q", &[("bytes", "1KiB")])
}

fn check_quotas(server: &Server) {
    assert_eq!(set_quota(server).status, 200);
    let refused = server.put("/v1/keys/q", &[("value", &"x".repeat(1100))]);
    assert_eq!(
        (refused.status, &*refused.body),
        (507, "quota exceeded: at most 1.0 KiB under /q\n")
    );
}

fn refresh(server: &Server) -> Reply {
    server.put("/v1/keys/kept?refresh=true&ttl=600", &[])
}

fn check_refreshes(server: &Server) {
    assert_eq!(create(server, "kept").status, 200);
    let refreshed = refresh(server).body;
    assert!(refreshed.starts_with(r#"{"action":"REFRESH","key":"/kept""#), "{refreshed}");
}

fn grant_lease(server: &Server) -> Reply {
    server.ask("POST", "/v3/lease/grant", &[])
}

fn check_leases(server: &Server) {
    let granted = grant_lease(server);
    assert!(granted.body.contains(r#""TTL":"2""#), "{}", granted.body);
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
    assert!(cluster.running().all(|server| format(server) == 1));
    assert_eq!(cluster.server(2).get("/v1/list/").body.split(' ').count(), 5);
}

/// While the first format is in force, the first versions can read the entire log.
#[test]
#[ignore = "slow_cluster"]
fn log_in_the_first_format_has_no_later_commands() {
    let dir = TempDir::new().unwrap();
    let dir = dir.path().join("node1");
    let server = Server::start_with(&dir, &["-c", "0", "-s", "0", OLD[0], OLD[1]]);
    for number in 0..1100 {
        assert_eq!(server.post("/v1/keys/a/b", &[("value", &number.to_string())]).status, 200);
    }
    assert_eq!(server.delete("/v1/keys/a/b").status, 200);
    let refused = server.delete("/v1/keys/a?dir=true");
    assert_eq!(
        (refused.status, &*refused.body),
        (409, "upgrade not finished: node1 reads log format 1\n")
    );
    assert!(server.stop("-TERM").0.success());
    let exported = etcd(&["log", "export", "-d"]).arg(&dir).output().unwrap();
    let exported = String::from_utf8(exported.stdout).unwrap();
    assert_eq!(exported.lines().filter(|line| line.contains("\"set\"")).count(), 1100);
    for later in ["\"entry\"", "\"deleteDir\"", "\"format\""] {
        assert!(!exported.contains(later), "{later}");
    }
}

/// A machine that is down may return with the old version, so the upgrade waits for it and names
/// it.
#[test]
fn unreachable_machine_blocks_the_upgrade_and_is_named() {
    let mut cluster = Cluster::start_with_first_args(3, &OLD);
    cluster.kill(2);
    for at in 0..2 {
        cluster.kill(at);
        cluster.launch(at, &[]);
    }
    (0..2).for_each(|at| cluster.wait(at));
    let refused = create(cluster.server(0), "lock");
    assert_eq!(
        (refused.status, &*refused.body),
        (409, "upgrade not finished: node3 does not respond\n")
    );
    cluster.launch(2, &[]);
    cluster.wait(2);
    eventually("all machines read the new format", || {
        create(cluster.server(0), "lock").status == 200
    });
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
        error.ends_with("the cluster uses log format 11, and machine late reads up to 1"),
        "{error}"
    );
    // A cluster that still uses the first format admits it.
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
    let mut cluster = Cluster::start_with_first_args(1, &["--plays-format", "5"]);
    assert_eq!(create(cluster.server(0), "lock").status, 200);
    cluster.kill(0);
    cluster.launch(0, &OLD);
    let server = cluster.servers[0].as_mut().unwrap();
    assert_eq!(server.wait().code(), Some(3), "exit status 3 means that a restart does not help");
    let words = server.remaining_log().join("\n");
    assert!(words.contains("log format 2, and this program reads up to 1"), "{words}");
}

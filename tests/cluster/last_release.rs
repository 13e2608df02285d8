//! The last release and the current version: an upgrade under load, a downgrade, and mixed
//! clusters.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_follow::Follower;

use crate::cluster::following::Received;
use crate::cluster::upgrade::{NEWEST, format, write};
use crate::support::cluster::Cluster;
use crate::support::require::{LAST_RELEASE, require};
use crate::support::{Reply, Server, StopOnDrop, WAIT_TIMEOUT, agent, eventually, program};

/// More writes than there are between two state digests in the log.
const WRITES: usize = 1100;

/// A text that looks like a binary value.
const URL: &str = "data:;base64,/w==";

fn ok(reply: Reply) -> Reply {
    assert_eq!(reply.status, 200, "{}", reply.body);
    reply
}

fn set(server: &Server, key: &str, value: &str) {
    ok(server.post(&format!("/v1/keys/{key}"), &[("value", value)]));
}

/// Stops a machine, and starts it with a released program, or with this version.
fn restart(cluster: &mut Cluster, at: usize, program: Option<&Path>) {
    cluster.set_program(at, program);
    cluster.restart(at);
}

/// Calls a method of etcd v3, and returns the response if it succeeds.
fn v3(url: &str, method: &str, request: &str) -> Option<String> {
    let response = agent(WAIT_TIMEOUT).post(format!("{url}/v3/{method}")).send(request).ok();
    response.filter(|it| it.status() == 200)?.body_mut().read_to_string().ok()
}

/// Puts binary values on all machines in turn. Returns the acknowledged keys and values, in Base64.
fn write_binary(urls: &[String], ends: &AtomicBool) -> Vec<(String, String)> {
    let put = |(number, url): (usize, &String)| {
        let key = STANDARD.encode(format!("/binary/{number}"));
        let value = STANDARD.encode([&[0xFF; 600][..], &number.to_le_bytes()].concat());
        let done = v3(url, "kv/put", &format!(r#"{{"key":"{key}","value":"{value}"}}"#));
        thread::sleep(Duration::from_millis(10));
        done.map(|_| (key, value))
    };
    let turns = urls.iter().cycle().enumerate();
    turns.take_while(|_| !ends.load(Ordering::Relaxed)).filter_map(put).collect()
}

/// Acknowledged writes are kept, new ones succeed, and a watch receives each event once.
#[test]
#[ignore = "last_release: builds that release"]
fn rolling_upgrade_from_the_last_release_under_load() {
    let released = require(&LAST_RELEASE).as_path();
    let mut cluster = Cluster::start_programs(&[Some(released); 3], &[]);
    let urls: Vec<_> = cluster.running().map(|server| server.url.clone()).collect();
    let received = Received::by(Follower::new(&urls));
    let ends = AtomicBool::new(false);
    set(cluster.server(0), "text", URL);
    let (acknowledged, binary): (Vec<_>, _) = thread::scope(|scope| {
        let writing = StopOnDrop(&ends);
        let (urls, ends) = (&urls, &ends);
        let writers = (0..3).map(|writer| scope.spawn(move || write(urls, writer, ends)));
        let writers: Vec<_> = writers.collect();
        let binary = scope.spawn(move || write_binary(urls, ends));
        for at in 0..3 {
            received.wait_for(received.last() + 50);
            restart(&mut cluster, at, None);
        }
        eventually("the upgrade", || format(cluster.server(0)) == NEWEST);
        received.wait_for(received.last() + 50);
        drop(writing);
        (writers.into_iter().map(|writer| writer.join().unwrap()).collect(), binary.join().unwrap())
    });
    assert!(!binary.is_empty());
    for (server, (key, value)) in (0..3).cycle().map(|at| cluster.server(at)).zip(&binary) {
        let read = v3(&server.url, "kv/range", &format!(r#"{{"key":"{key}"}}"#)).unwrap();
        assert!(read.contains(&format!(r#""value":"{value}""#)), "{read}");
    }
    for server in cluster.running() {
        assert!(ok(server.get("/v1/keys/text")).body.contains(&format!(r#""value":"{URL}""#)));
    }
    let last = ok(cluster.server(0).post("/v1/keys/end", &[("value", "x")]));
    for (key, value) in acknowledged.iter().flatten() {
        let read = cluster.server(0).get(&format!("/v1/keys{key}"));
        assert!(read.body.contains(&format!("\"value\":\"{value}\"")), "{key}: {}", read.body);
    }
    assert!(acknowledged.iter().all(|written| written.len() > 2), "{acknowledged:?}");
    // The follower checks the event numbers.
    eventually("the last write is received", || {
        // The event of the upgrade may come after it.
        received.events.lock().unwrap().iter().any(|event| event.key.as_str() == "/end")
    });
    assert!(last.body.contains("/end"));
}

/// Its commands keep working, and a bookmark that it has issued resumes.
#[test]
#[ignore = "last_release: builds that release"]
fn clients_of_the_last_release_work_after_the_upgrade() {
    let released = require(&LAST_RELEASE).as_path();
    let mut cluster = Cluster::start_programs(&[Some(released)], &[]);
    set(cluster.server(0), "app/a", "before");
    let mut first_state = cluster.server(0).lines("/v1/feed?start=now", &[]);
    let line = first_state.find(|line| line.contains("BOOKMARK")).unwrap();
    let line: serde_json::Value = serde_json::from_str(&line).unwrap();
    drop(first_state);

    restart(&mut cluster, 0, None);
    let server = cluster.server(0);
    eventually("the upgrade", || format(server) == NEWEST);
    let run = |line: &str| {
        let args: Vec<_> = line.split(' ').chain(["-u", &server.url]).collect();
        let output = program(released, &args).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    run("set /app/a after");
    assert_eq!(run("get /ap --prefix"), "/app/a\nafter\n");
    assert!(run("history /app/a").contains("before"));
    assert!(run("status").contains("leader"));
    run("undo /app --at 3 --yes --settle 0ms");
    assert_eq!(run("get /app/a"), "before\n");

    let resumed = format!("/v1/feed?prefix=/app&after={}", line["bookmark"].as_str().unwrap());
    let change = server.lines(&resumed, &[]).find(|line| line.contains("/app/a")).unwrap();
    assert!(change.contains(r#""value":"after""#), "{change}");
}

/// Until all machines run this version, each can return to the last release.
#[test]
#[ignore = "last_release: builds that release"]
fn last_release_reads_the_data_of_this_version() {
    let released = require(&LAST_RELEASE).as_path();
    let mut cluster =
        Cluster::start_programs(&[Some(released); 2], &["--checkpoint-bytes", "20000"]);
    set(cluster.server(0), "before", "released");

    restart(&mut cluster, 0, None);
    let server = cluster.server(0);
    write_all_kinds(server, "new");
    for number in 0..WRITES {
        set(server, &format!("many/{number}"), &format!("{number}"));
    }
    let all = ok(server.get("/v1/keys/?recursive=true")).body;
    let history = ok(server.get("/v1/history/new?recursive=true")).body;

    restart(&mut cluster, 0, Some(released));
    let server = cluster.server(0);
    assert_eq!(keys(&ok(server.get("/v1/keys/?recursive=true")).body), keys(&all));
    assert_eq!(ok(server.get("/v1/history/new?recursive=true")).body, history);
    write_all_kinds(server, "again");
    assert!(cluster.servers[0].take().unwrap().stop("-TERM").0.success());
    let verified =
        program(released, &["log", "verify", "-d"]).arg(cluster.dir(0)).output().unwrap();
    assert!(verified.status.success(), "{}", String::from_utf8_lossy(&verified.stderr));
    cluster.set_program(0, None);
    cluster.launch(0, &[]);
    cluster.wait(0);
    assert!(cluster.server(0).get("/v1/keys/again/set").body.contains("\"value\":\"x\""));
}

/// The keys and values of a listing, without the index of the read, and without the machine's own
/// entry, whose ports change at each start.
fn keys(lines: &str) -> Vec<String> {
    let keys = lines.lines().filter(|line| !line.contains("/_etcd/machines/"));
    keys.map(|line| without_ttl(line.rsplit_once(",\"index\":").unwrap().0)).collect()
}

/// A response without the remaining TTLs, which may differ by a second.
fn without_ttl(text: &str) -> String {
    let mut parts = text.split(",\"ttl\":");
    let first = parts.next().unwrap_or_default();
    let rest = parts.map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit()));
    std::iter::once(first).chain(rest).collect()
}

/// Whichever version leads, each machine serves all requests it knows.
#[test]
#[ignore = "last_release: builds that release"]
fn last_release_and_this_version_work_in_one_cluster() {
    let released = require(&LAST_RELEASE).as_path();
    let programs = [None, Some(released)];
    for leader in [0, 1] {
        // A cluster that this version creates would have a format that the last release cannot read.
        let mut cluster = Cluster::start_programs(&[Some(released); 2], &[]);
        restart(&mut cluster, 0, None);
        while cluster.leader() != leader {
            restart(&mut cluster, 1 - leader, programs[1 - leader]);
        }
        for (at, other) in [(0, 1), (1, 0)] {
            let below = format!("by{at}");
            write_all_kinds(cluster.server(at), &below);
            for path in [
                format!("/v1/keys/{below}?recursive=true"),
                format!("/v1/history/{below}?recursive=true"),
                format!("/v1/diff/{below}?from=2"),
            ] {
                let read = |at| without_ttl(&ok(cluster.server(at).get(&path)).body);
                assert_eq!(read(at), read(other), "{path}");
            }
        }
    }
}

/// Sends every kind of write below a key, and reads that need the leader.
pub(super) fn write_all_kinds(server: &Server, below: &str) {
    let path = |key: &str| format!("/v1/keys/{below}/{key}");
    set(server, &format!("{below}/set"), "a");
    ok(server.post(&path("ttl"), &[("value", "a"), ("ttl", "3600")]));
    ok(server.post(&path("set"), &[("value", "b"), ("prevValue", "a")]));
    let before = ok(server.post(&path("new"), &[("value", "a"), ("prevExist", "false")]));
    ok(server.delete(&format!("{}?prevValue=a", path("new"))));
    set(server, &format!("{below}/dir/key"), "a");
    ok(server.delete(&path("dir/key")));
    ok(server.delete(&format!("{}?dir=true", path("dir"))));
    for header in ["x-request-id", "idempotency-key"] {
        ok(server.ask("PUT", &format!("{}?value=x", path("set")), &[(header, below)]));
    }
    ok(server.put(&format!("/v1/quotas/{below}"), &[("bytes", "1MiB")]));
    ok(server.post(&format!("/v1/auth/roles/{below}"), &[]));
    let call = |method: &str, request: String| {
        let body = v3(&server.url, method, &request).unwrap_or_default();
        assert!(body.contains("header"), "{method}: {body}");
    };
    let (lease, key) = (before.number("x-etcd-index"), STANDARD.encode(format!("{below}/leased")));
    call("lease/grant", format!(r#"{{"ID":{lease},"TTL":3600}}"#));
    call("kv/put", format!(r#"{{"key":"{key}","value":"/wD+","lease":{lease}}}"#));
    for method in ["lease/keepalive", "lease/revoke"] {
        call(method, format!(r#"{{"ID":{lease}}}"#));
    }
    let index = before.header("x-etcd-index").to_owned();
    // 0.9.0 has this route. Its command is executed, or refused if it is overtaken; 0.10.0 lacks the route.
    let old = server.post(&format!("/v1/restore/{below}/new"), &[("at", &index)]);
    assert!(matches!(old.status, 200 | 404 | 409), "{}", old.body);
    set(server, &format!("{below}/new"), "b");
    let undo = format!("/v1/undo/{below}/new?at={index}");
    let plan = ok(server.post(&undo, &[("dry_run", "true")])).body;
    ok(server.post(&undo, &[("plan", plan.split('"').nth(3).unwrap())]));
    for query in ["recursive=true&at=-1s", "recursive=true&at=-0s", "recursive=true&stale=true"] {
        let read = server.get(&format!("/v1/keys/{below}?{query}"));
        assert!(matches!(read.status, 200 | 404), "{query}: {}", read.body);
    }
    ok(server.get(&format!("/v1/timeline?prefix=/{below}")));
    ok(server.get("/v1/machines?detail=true"));
    assert_eq!(server.get("/readyz").status, 200);
}

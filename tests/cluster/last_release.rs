//! The last release and the current version: an upgrade under load, a downgrade, and mixed
//! clusters.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_follow::Follower;
use tempfile::TempDir;

use crate::following::Received;
use crate::support::cluster::Cluster;
use crate::support::{Reply, Server, StopOnDrop, WAIT_TIMEOUT, eventually, last_release, program};
use crate::upgrade::write;

/// More writes than there are between two state digests in the log.
const WRITES: usize = 1100;

fn ok(reply: Reply) -> Reply {
    assert_eq!(reply.status, 200, "{}", reply.body);
    reply
}

fn set(server: &Server, key: &str, value: &str) {
    ok(server.post(&format!("/v1/keys/{key}"), &[("value", value)]));
}

/// Acknowledged writes are kept, new ones succeed, and a watch receives each event once.
#[test]
#[ignore = "builds the last release first"]
fn rolling_upgrade_from_the_last_release_under_load() {
    let Some(released) = last_release::program() else { return };
    let mut cluster = Cluster::start_programs(&[Some(released); 3], &[]);
    let urls: Vec<_> = cluster.running().map(|server| server.url.clone()).collect();
    let received = Received::by(Follower::new(&urls));
    let ends = AtomicBool::new(false);
    let acknowledged: Vec<_> = thread::scope(|scope| {
        let writing = StopOnDrop(&ends);
        let (urls, ends) = (&urls, &ends);
        let writers = (0..3).map(|writer| scope.spawn(move || write(urls, writer, ends)));
        let writers: Vec<_> = writers.collect();
        for at in 0..3 {
            received.wait_for(received.last() + 50);
            let stopped = cluster.servers[at].take().unwrap().stop("-TERM");
            assert!(stopped.0.success(), "{stopped:?}");
            cluster.set_program(at, None);
            cluster.launch(at, &[]);
            cluster.wait(at);
        }
        received.wait_for(received.last() + 50);
        drop(writing);
        writers.into_iter().map(|writer| writer.join().unwrap()).collect()
    });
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

/// Both versions have the same formats, so a machine can return to the last release.
#[test]
#[ignore = "builds the last release first"]
fn last_release_reads_the_data_of_this_version() {
    let Some(released) = last_release::program() else { return };
    let dir = TempDir::new().unwrap();
    let dir = dir.path().join("node1");
    let start = |released: &Path| {
        Server::start_command(program(released, &["-c", "0", "-s", "0"]).arg("-d").arg(&dir))
    };
    let server = start(released);
    set(&server, "before", "released");
    assert!(server.stop("-TERM").0.success());

    let server = Server::start(&dir);
    write_all_kinds(&server, "new");
    for number in 0..WRITES {
        set(&server, &format!("many/{number}"), &format!("{number}"));
    }
    let all = ok(server.get("/v1/keys/?recursive=true")).body;
    let history = ok(server.get("/v1/history/new?recursive=true")).body;
    assert!(server.stop("-TERM").0.success());

    let server = start(released);
    assert_eq!(keys(&ok(server.get("/v1/keys/?recursive=true")).body), keys(&all));
    assert_eq!(ok(server.get("/v1/history/new?recursive=true")).body, history);
    write_all_kinds(&server, "again");
    assert!(server.stop("-TERM").0.success());
    let verified = program(released, &["log", "verify", "-d"]).arg(&dir).output().unwrap();
    assert!(verified.status.success(), "{}", String::from_utf8_lossy(&verified.stderr));
    let server = Server::start(&dir);
    assert!(server.get("/v1/keys/again/set").body.contains("\"value\":\"x\""));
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
#[ignore = "builds the last release first"]
fn last_release_and_this_version_work_in_one_cluster() {
    let Some(released) = last_release::program() else { return };
    for programs in [[None, Some(released)], [Some(released), None]] {
        // The first machine created the cluster, and leads.
        let cluster = Cluster::start_programs(&programs, &[]);
        assert_eq!(cluster.leader(), 0);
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
fn write_all_kinds(server: &Server, below: &str) {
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
    let v3 = |method: &str, request: String| {
        let call = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/{method}", server.url));
        let body = call.send(request).unwrap().body_mut().read_to_string().unwrap();
        assert!(body.contains("header"), "{method}: {body}");
    };
    let (lease, key) = (before.number("x-etcd-index"), STANDARD.encode(format!("{below}/leased")));
    v3("lease/grant", format!(r#"{{"ID":{lease},"TTL":3600}}"#));
    v3("kv/put", format!(r#"{{"key":"{key}","lease":{lease}}}"#));
    for method in ["lease/keepalive", "lease/revoke"] {
        v3(method, format!(r#"{{"ID":{lease}}}"#));
    }
    let index = before.header("x-etcd-index").to_owned();
    ok(server.post(&format!("/v1/restore/{below}/new"), &[("at", &index)]));
    for query in ["recursive=true&at=-1s", "recursive=true&at=-0s", "recursive=true&stale=true"] {
        let read = server.get(&format!("/v1/keys/{below}?{query}"));
        assert!(matches!(read.status, 200 | 404), "{query}: {}", read.body);
    }
    ok(server.get(&format!("/v1/timeline?prefix=/{below}")));
    ok(server.get("/v1/machines?detail=true"));
    assert_eq!(server.get("/readyz").status, 200);
}

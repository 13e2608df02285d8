//! Pages that follow `X-Etcd-Next` show one state.

use tempfile::TempDir;

use crate::api::past::{fresh, set};
use crate::support::cluster::Cluster;
use crate::support::{Reply, Server, etcd, eventually};

/// The listings of `/d`, with one entry on a page.
const LISTINGS: [&str; 5] = [
    "/v1/keys/d?limit=1",
    "/v1/list/d?limit=1",
    "/v1/keys/d?recursive=true&limit=1",
    "/v1/keys/?prefix=/d/&limit=1",
    "/v1/keys/?exact=/d&recursive=true&match=old&limit=1",
];

fn fill(server: &Server) {
    for key in ["/d/b", "/d/c", "/d/z"] {
        set(server, key, "old");
    }
}

/// Moves `/d/z` before the first page.
fn move_key(server: &Server) {
    set(server, "/d/a", "old");
    assert_eq!(server.delete("/v1/keys/d/z").status, 200);
}

/// Reads the pages after the first. Returns their bodies.
fn rest(server: &Server, path: &str, first: &Reply) -> Vec<String> {
    let mut bodies = Vec::new();
    let mut start = first.header("x-etcd-next").to_owned();
    while !start.is_empty() {
        let page = server.get(&format!("{path}&start={start}"));
        assert_eq!(page.status, 200, "{path}: {}", page.body);
        for name in ["x-etcd-index", "x-etcd-event"] {
            assert_eq!(page.header(name), first.header(name), "{path}: {name}");
        }
        page.header("x-etcd-next").clone_into(&mut start);
        bodies.push(page.body);
    }
    bodies
}

#[test]
fn later_pages_have_a_key_that_was_moved() {
    let (_dir, server) = fresh();
    fill(&server);
    let firsts = LISTINGS.map(|path| (path, server.get(path)));
    let read_all = || firsts.each_ref().map(|(path, first)| rest(&server, path, first));
    let unchanged = read_all();
    assert!(unchanged.iter().all(|pages| pages.len() == 2), "{unchanged:?}");

    move_key(&server);
    assert_eq!(read_all(), unchanged);
    assert_eq!(server.delete("/v1/keys/d?recursive=true").status, 200);
    assert_eq!(read_all(), unchanged);
}

#[test]
fn any_machine_serves_the_next_page() {
    let mut cluster = Cluster::start(3, &[]);
    fill(cluster.server(0));
    let path = LISTINGS[2];
    let first = cluster.server(0).get(path);
    let expected = rest(cluster.server(0), path, &first);
    move_key(cluster.server(0));
    cluster.restart(2);
    for server in cluster.running() {
        for freshness in ["", "&stale=true", "&min_index=1"] {
            assert_eq!(rest(server, &format!("{path}{freshness}"), &first), expected);
        }
    }
}

/// An expiry has no index, and the logged time stands still between writes.
#[test]
fn later_pages_have_the_expiries_and_the_ttls_of_the_first() {
    let (_dir, server) = fresh();
    fill(&server);
    server.post("/v1/keys/d/long", &[("value", "x"), ("ttl", "1000")]);
    server.post("/v1/keys/d/short", &[("value", "x"), ("ttl", "1")]);
    eventually("the key expires", || server.get("/v1/keys/d/short").status == 404);
    eventually("the clock is ahead of the logged time", || {
        let body = server.get("/v1/keys/d/long").body;
        !body.contains(r#""ttl":998"#) && !body.contains(r#""ttl":999"#)
    });
    let path = LISTINGS[2];
    let first = server.get(path);
    let expected = rest(&server, path, &first);
    assert_eq!(expected.len(), 3, "{expected:?}");

    move_key(&server);
    let named = ["x-etcd-index", "x-etcd-time"].map(|name| format!("&at={}", first.header(name)));
    for at in ["", "&at=-0s", &named[0], &named[1]] {
        assert_eq!(rest(&server, &format!("{path}{at}"), &first), expected, "{at}");
    }
}

#[test]
fn pages_of_the_past_keep_its_state_unless_at_names_another() {
    let (_dir, server) = fresh();
    fill(&server);
    move_key(&server);
    let path = LISTINGS[2];
    let first = server.get(&format!("{path}&at=5"));
    assert!(rest(&server, path, &first)[1].contains("/d/z"));
    let other = server.get(&format!("{path}&at=4&start={}", first.header("x-etcd-next")));
    assert_eq!((other.number("x-etcd-index"), other.header("x-etcd-next")), (4, ""));
}

#[test]
fn page_of_a_state_that_a_restore_has_lost_is_refused() {
    let dir = TempDir::new().unwrap();
    let run = |args: &[&str]| {
        let output = etcd(args).current_dir(dir.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    let lost = Server::start(&dir.path().join("lost"));
    fill(&lost);
    run(&["backup", "make", "backups", "-d", "lost"]);
    move_key(&lost);
    let path = format!("{}&start={}", LISTINGS[0], lost.get(LISTINGS[0]).header("x-etcd-next"));
    lost.stop("-TERM");
    run(&["restore", "backups", "-d", "restored"]);

    let restored = Server::start(&dir.path().join("restored"));
    let (_other_dir, other) = fresh();
    for server in [&restored, &other] {
        // The other cluster has not reached the index at first, and then has.
        for _ in 0..3 {
            let page = server.get(&path);
            assert_eq!(page.status, 410, "{}", page.body);
            fill(server);
        }
    }
}

/// A machine of 0.9.0 would take the state for the name of a key.
#[test]
fn next_is_only_a_name_while_the_log_has_format_10() {
    let dir = TempDir::new().unwrap();
    let args = ["-c", "0", "-s", "0", "--compatible-with", "0.9.0"];
    let server = Server::start_with(dir.path(), &args);
    fill(&server);
    for path in LISTINGS {
        assert_eq!(server.get(path).header("x-etcd-next"), "c", "{path}");
    }

    set(&server, "/d/~1.1.1.1~a", "like a state");
    let first = server.get("/v1/keys/d?limit=3");
    assert!(rest(&server, "/v1/keys/d?limit=3", &first)[0].contains("like a state"));
}

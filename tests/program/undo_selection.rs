//! `etcd undo` for some keys and some changes, and revisions as points in time.

use std::fs;

use serde_json::json;
use tempfile::TempDir;

use crate::program::exact_keys::{call, noted, put, quiet, run, run_with};
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Server, etcd, eventually};

#[test]
fn changes_of_a_user_are_undone_and_conflicts_are_listed() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    enable_auth(&server);
    let (root, alice) = (server.client_as("root", ROOT), server.client_as("alice", ALICE));
    root.set("/app/a", "1");
    alice.set("/app/a", "2");
    alice.set("/app/%1B", "2");
    let between = root.set("/app/%1B", "3").number("x-etcd-index");
    alice.set("/app/%1B", "4");
    let run = |line: &str| run_with(line, &["-d", dir.path().to_str().unwrap()]);
    let conflict =
        format!("! /app/\\u{{1b}} is left alone: changed by root in command {between}\n");
    let plan = format!("~ /app/a = \"1\", was \"2\"\n{conflict}1 key to undo, 1 left alone");
    let preview = quiet(run("undo --by alice --from -1h --dry-run"));
    assert!(preview.starts_with(&plan), "{preview}");
    let done = noted(run("undo --by alice --from -1h -y --settle 0ms"), 5, "1 left alone");
    assert!(done.starts_with(&plan), "{done}");
    assert_eq!(quiet(run("get /app/a")) + &quiet(run("get /app/\x1b")), "1\n4\n");
    let (status, out, _) = run("undo --by alcie --from 00:00");
    assert!(status == 0 && out.starts_with("nothing to undo"), "{out}");
    let out = quiet(run("undo --by alcie --from -1h --json"));
    assert!(out.lines().last().unwrap().contains(r#""changed":0"#), "{out}");
}

#[test]
fn keys_patterns_commands_and_leases_are_selected() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let run = |line: &str| run(&server, line);
    for key in ["/a", "b", "/c/x", "/c/y"] {
        put(&server, key, "1");
    }
    quiet(run("undo --exact /a b --match /*/x --at 2 -y --settle 0ms"));
    assert_eq!(quiet(run("list -r")), "/c/y\n");
    quiet(run("undo --command 6..7 -y --settle 0ms"));
    assert_eq!(quiet(run("list -r")), "/a\n/c/x\nb\n");
    call(&server, "lease/grant", &json!({"ID": 1, "TTL": 1000}));
    call(&server, "kv/put", &json!({"key": "L2E=", "lease": 1}));
    quiet(run("delete /a"));
    noted(run("undo /a --at 10 -y"), 5, "1 left alone");
    noted(run("get /a"), 4, "does not exist");
    let out = quiet(run("undo /a --at 10 --leases -y --settle 0ms"));
    assert!(out.contains("1 key with the hazard lease") && out.contains("undid 1 key"), "{out}");
    call(&server, "lease/revoke", &json!({"ID": 1}));
    noted(run("get /a"), 4, "does not exist");
    for (line, status, message) in [
        ("undo /a /typo --at 3", 4, "/typo never existed"),
        ("undo --command 5..4", 2, "after the last"),
        ("undo --command 5..", 2, "expected the index"),
        ("undo --by bob", 2, "--from"),
        ("undo --from 3", 2, "no keys"),
        ("undo --match /a** --at 3", 2, "whole part"),
    ] {
        noted(run(line), status, message);
    }
}

#[test]
fn revision_is_the_same_point_for_a_machine_and_for_its_files() {
    let dir = TempDir::new().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let server = Server::start(&dir.path().join("data"));
    put(&server, "/a", "two");
    quiet(run(&server, "set /a three --ttl 1"));
    eventually("revision 4", || server.get("/v1/keys/a").status == 404);
    put(&server, "/a", "five");
    assert_eq!(quiet(run(&server, "get /a --at rev:3")), "three\n");
    quiet(run(&server, "undo /a --at rev:2 -y --settle 0ms"));
    assert_eq!(quiet(run(&server, "get /a")), "two\n");
    let cases = [
        ("log diff rev:2 rev:3", "~ /a = \"three\", was \"two\""),
        ("log diff rev:3 rev:4", "- /a, was \"three\""),
        ("log history /a --from rev:3 --to rev:3", "= \"three\""),
        ("log history /a --from rev:4 --to rev:4", "expire"),
        ("log history /a --from rev:6", "= \"two\""),
    ];
    let check = |source: &[&str]| {
        for (line, expected) in cases {
            let out = quiet(run_with(line, source));
            assert!(out.lines().count() == 1 && out.contains(expected), "{line} {source:?}: {out}");
        }
        noted(run_with("log diff rev:2 rev:7", source), 1, "rev:7");
    };
    check(&["-u", &server.url]);
    server.stop("-TERM");
    check(&["-d", &path("data")]);
    fs::write(path("log"), run_with("log export -d", &[&path("data")]).1).unwrap();
    for (line, from, into) in
        [("log import --at rev:5", "log", "a"), ("log fork --at rev:5", "data", "b")]
    {
        noted(run_with(line, &[&path(from), "-d", &path(into)]), 0, "");
        assert!(run_with("log replay -d", &[&path(into)]).1.contains("five"), "{line}");
    }
    let mut piped = etcd(&["log", "import", "-", "--at", "rev:5", "-d", &path("c")]);
    assert!(piped.stdin(fs::File::open(path("log")).unwrap()).output().unwrap().status.success());
    assert!(run_with("log replay", &[&path("c")]).1.contains("five"));
}

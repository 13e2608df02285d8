//! Reads of a prefix of bytes, and users whose permission is for a prefix, as etcdctl grants it.

use serde_json::Value;
use tempfile::TempDir;

use crate::api::past::{fresh, set};
use crate::program::exact_keys::put;
use crate::support::users::{ALICE, ROOT, change, enable_auth};
use crate::support::{Reply, Server};

/// Returns the keys in the lines of a response.
#[track_caller]
fn keys(reply: &Reply) -> Vec<String> {
    assert_eq!(reply.status, 200, "{}", reply.body);
    let lines = reply.body.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let lines = lines.filter(|line| line["action"] != "STATE");
    lines.map(|line| line["key"].as_str().unwrap().to_owned()).collect()
}

/// Lets alice read the keys of a range, too. Authentication is enabled afterwards.
fn grant(server: &Server, range: &str) {
    enable_auth(server);
    let form = [("right", "read"), ("range", range)];
    let root = server.client_as("root", ROOT);
    assert_eq!(root.ask("PUT", "/v1/auth/roles/dev/grants", &form).status, 200);
}

#[test]
fn prefix_selects_keys_by_their_bytes_and_needs_no_other_permission() {
    // All events are in memory, so a watch sends them before its timeout is noticed.
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for key in ["session", "session:1", "session:2/a", "session;", "/session:3"] {
        put(&server, key, "v");
    }
    let then = server.get("/v1/keys/").number("x-etcd-index");
    for key in ["session", "session;"] {
        change(&server, "DELETE", &format!("/v1/keys/?exact={key}"), &[]);
    }
    grant(&server, "session:,session;");
    let alice = server.client_as("alice", ALICE);
    for path in [
        "/v1/keys/?",
        &format!("/v1/keys/?at={then}&"),
        "/v1/keys/?stream=true&timeout=1&",
        "/v1/history/?",
        "/v1/diff/?from=1&",
        "/v1/watch/?index=1&stream=true&timeout=1&",
    ] {
        let reply = alice.get(&format!("{path}prefix=session:"));
        assert_eq!(keys(&reply), ["session:1", "session:2/a"], "{path}");
        assert_eq!((reply.header("x-etcd-prefix"), reply.header("x-etcd-ignored")), ("true", ""));
        assert_eq!(alice.get(&format!("{path}prefix=session")).status, 403, "{path}");
    }
    let first = alice.get("/v1/keys/?prefix=session:&limit=1");
    let next = format!("/v1/keys/?prefix=session:&limit=1&start={}", first.header("x-etcd-next"));
    let second = alice.get(&next);
    assert_eq!([keys(&first), keys(&second)], [["session:1"], ["session:2/a"]]);
    assert_eq!(second.header("x-etcd-next"), "");
    assert_eq!(keys(&alice.get("/v1/keys/?prefix=session:2&start=a")), ["session:2/a"]);
    assert!(keys(&alice.get("/v1/keys/?prefix=session:9/")).is_empty());
}

#[test]
fn prefix_is_ignored_if_it_is_empty_or_the_keys_are_selected_otherwise() {
    let (_dir, server) = fresh();
    // This is command 3.
    set(&server, "/k", "v");
    for (path, prefix, ignored) in [
        ("/v1/keys/k?", "x", "prefix"),
        ("/v1/keys/?", "", "prefix"),
        ("/v1/keys/?exact=/k&", "x", "prefix"),
        ("/v1/keys/?match=x&", "", "match, prefix"),
        ("/v1/keys/?children=true&", "x", "children, prefix"),
        ("/v1/keys/?recursive=true&children=true&", "x", "prefix"),
        ("/v1/history/k?", "x", "prefix"),
        ("/v1/history/?recursive=true&children=maybe&", "x", "children, prefix"),
        ("/v1/diff/k?from=1&", "%FF", "prefix"),
        ("/v1/diff/?from=1&", "", "prefix"),
        ("/v1/watch/k?index=3&", "x", "prefix"),
        ("/v1/watch/?index=3&", "", "prefix"),
        ("/v1/watch/?index=3&children=true&", "x", "prefix"),
    ] {
        let reply = server.get(&format!("{path}prefix={prefix}"));
        assert!(reply.status == 200 && reply.body.contains(r#""key":"/k""#), "{path}: {reply:?}");
        let headers = (reply.header("x-etcd-ignored"), reply.header("x-etcd-prefix"));
        assert_eq!(headers, (ignored, ""), "{path}");
    }
}

#[test]
fn grant_on_the_keys_below_a_directory_hides_its_own_key() {
    let (_dir, server) = fresh();
    for (key, value) in [("/shop", "hidden"), ("/shop/a", "shown"), ("/shop-x", "hidden")] {
        put(&server, key, value);
    }
    let then = server.get("/v1/keys/").number("x-etcd-index");
    put(&server, "/shop", "hidden again");
    grant(&server, "/shop/,/shop0");
    let alice = server.client_as("alice", ALICE);
    for path in [
        "/v1/keys/shop/",
        "/v1/list/shop/",
        &format!("/v1/keys/shop?at={then}"),
        "/v1/keys/shop?recursive=true",
        "/v1/keys/shop?recursive=true&match=h",
        &format!("/v1/keys/shop?recursive=true&at={then}"),
        "/v1/keys/shop?recursive=true&stream=true&timeout=1",
        "/v1/history/shop?recursive=true",
        "/v1/diff/shop?from=1",
        "/v1/watch/shop?index=1",
    ] {
        let Reply { status, body, .. } = alice.get(path);
        assert!(status == 200 && body.contains("shown"), "{path}: {body}");
        assert!(!body.contains("hidden"), "{path}: {body}");
    }
    for (path, status) in [
        ("/v1/keys/shop?raw=true", 400),
        ("/v1/history/shop", 403),
        ("/v1/keys/?prefix=/shop", 403),
    ] {
        assert_eq!(alice.get(path).status, status, "{path}");
    }
    let timeline = alice.get("/v1/timeline?prefix=/shop&limit=1").body;
    assert_eq!(serde_json::from_str::<Value>(&timeline).unwrap()["changes"], 1);
    let account = alice.get("/v1/auth/whoami").body;
    assert!(account.contains(r#""readable":["/app","/read","/shop"]"#), "{account}");
    let mut watch = alice.lines("/v1/watch/shop?stream=true");
    let root = server.client_as("root", ROOT);
    assert_eq!(root.delete("/v1/keys/shop").status, 200);
    assert_eq!(root.set("/shop/b", "later").status, 200);
    assert!(watch.next().unwrap().contains("later"));
}

//! Keys that no path names: writes, pages, watches, restores and permissions with `exact=`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tempfile::TempDir;

use crate::api::past::{fresh, json, without_head};
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Reply, Server, WAIT_TIMEOUT};

/// Keys of all forms, in byte order. Some have a value and keys below them.
const KEYS: [&str; 16] = [
    "/!",
    "/../up",
    "//x",
    "/a",
    "/a/.",
    "/a//b",
    "/a/b",
    "/a/b/",
    "/routes/",
    "/routes/x",
    "foo",
    "foo/",
    "foo/bar",
    "m/n",
    "service/web/1",
    "z",
];

/// Sends a call of etcd v3, whose clients write such keys.
fn call(server: &Server, method: &str, body: &serde_json::Value) {
    let request = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/{method}", server.url));
    assert_eq!(request.send(body.to_string()).unwrap().status(), 200, "{method} {body}");
}

fn put(server: &Server, key: &str, value: &str) {
    call(server, "put", &json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)}));
}

/// Starts a machine on which all keys are `old`. Also returns the index of that state.
fn with_keys() -> (TempDir, Server, String) {
    let (dir, server) = fresh();
    for key in KEYS {
        put(&server, key, "old");
    }
    let index = server.get("/v1/list/").header("x-etcd-index").to_owned();
    (dir, server, index)
}

/// Returns the keys in a response, without those of the system. Directories end with ` dir`.
fn keys(reply: &Reply) -> Vec<String> {
    assert_eq!(reply.status, 200, "{}", reply.body);
    let entries = reply.body.lines().map(json);
    let entries = entries.flat_map(|line| line.as_array().cloned().unwrap_or(vec![line]));
    let named = entries.map(|entry| {
        let kind = if entry["dir"] == true { " dir" } else { "" };
        format!("{}{kind}", entry["key"].as_str().unwrap())
    });
    named.filter(|key| !key.starts_with("/_etcd")).collect()
}

fn all_keys(server: &Server) -> Vec<String> {
    keys(&server.get("/v1/keys/?exact=&recursive=true"))
}

#[test]
fn any_key_is_set_refreshed_and_deleted() {
    let (_dir, server, at) = with_keys();
    for key in KEYS {
        let path = format!("/v1/keys/?exact={key}");
        assert_eq!(json(&server.put(&path, &[("value", "1")]).body)["prevValue"], "old", "{key}");
        let swap = [("exact", key), ("prevValue", "1"), ("value", "2")];
        assert_eq!(keys(&server.post("/v1/testAndSet/", &swap)), [key]);
        assert_eq!(keys(&server.put(&path, &[("refresh", "true"), ("ttl", "600")])), [key]);
        assert_eq!(keys(&server.delete(&format!("{path}&prevValue=2"))), [key]);
        assert!(!all_keys(&server).contains(&key.to_owned()), "{key}");
        assert_eq!(keys(&server.post("/v1/undo/", &[("exact", key), ("at", &at)])), [key]);
        assert_eq!(all_keys(&server), KEYS);
    }
    let deleted = json(&server.delete("/v1/keys/?exact=foo&recursive=true").body);
    assert_eq!((&deleted["dir"], &deleted["changed"]), (&json!(true), &json!(3)));
    assert_eq!(keys(&server.delete("/v1/keys/?exact=//&recursive=true")), ["// dir"]);
    assert_eq!(all_keys(&server).len(), KEYS.len() - 4);
}

#[test]
fn write_without_a_key_or_to_the_system_is_refused() {
    let (_dir, server, at) = with_keys();
    for (key, status) in [("", 400), ("/", 400), ("//", 400), ("/_etcd/", 403), ("/_etcd//x", 403)]
    {
        let path = format!("/v1/keys/?exact={key}");
        assert_eq!(server.put(&path, &[("value", "x")]).status, status, "{key}");
        assert_eq!(server.delete(&path).status, status, "{key}");
    }
    for query in ["/?exact=&recursive=true", "/?exact=&dir=true", "/a?exact=foo"] {
        assert_eq!(server.delete(&format!("/v1/keys{query}")).status, 400, "{query}");
    }
    assert_eq!(server.get("/v1/list/").header("x-etcd-index"), at, "nothing reached the log");
}

#[test]
fn pages_of_any_size_have_each_entry_once() {
    let (_dir, server, _) = with_keys();
    assert_eq!(all_keys(&server), KEYS);
    for listing in ["/?exact=", "/?", "/a?", "/routes?", "/?exact=foo", "/?exact=service"] {
        for recursive in [true, false] {
            let path = format!("/v1/keys{listing}&recursive={recursive}");
            let whole = keys(&server.get(&path));
            assert!(!whole.is_empty(), "{path}");
            for limit in 1..=4 {
                let (mut found, mut start) = (Vec::new(), String::new());
                for _ in 0..2 * KEYS.len() {
                    let page = server.get(&format!("{path}&limit={limit}&start={start}"));
                    found.extend(keys(&page));
                    page.header("x-etcd-next").clone_into(&mut start);
                    if start.is_empty() {
                        break;
                    }
                }
                assert_eq!(found, whole, "{path}, {limit} at a time");
            }
        }
    }
}

#[test]
fn all_keys_are_restored_only_on_request() {
    let (_dir, server, at) = with_keys();
    let top = keys(&server.get("/v1/keys/?exact="));
    put(&server, "service/web/1", "new");
    put(&server, "/a//b", "new");
    put(&server, "new//deep/key", "new");
    put(&server, "z/below", "new");
    assert_eq!(server.delete("/v1/keys/?exact=foo&recursive=true").status, 200);
    assert_eq!(server.post("/v1/auth/roles/dev", &[]).status, 200);
    let restore =
        |more: &[(&str, &str)]| server.post("/v1/undo/", &[&[("at", &*at)], more].concat());
    let refusal = "undo: exact must not be empty; for all keys, add all=true\n";
    assert_eq!(restore(&[("exact", "")]).body, refusal);
    assert_eq!(restore(&[("exact", "foo"), ("all", "true")]).status, 400);
    assert_eq!(restore(&[("all", "true"), ("if_index", &at)]).status, 409);
    let changed = keys(&server.get(&format!("/v1/diff/?exact=&from={at}")));
    assert_eq!(keys(&without_head(restore(&[("all", "true"), ("dry_run", "true")]))), changed);
    assert_eq!(json(&restore(&[("exact", ""), ("all", "true")]).body)["changed"], 7);
    assert_eq!(keys(&server.get(&format!("/v1/diff/?exact=&from={at}"))), [""; 0]);
    assert_eq!(keys(&server.get("/v1/keys/?exact=")), top, "no new directory remains");
    assert_eq!(server.get("/v1/keys/_etcd/auth/roles/dev").status, 200);
}

#[test]
fn restore_of_all_keys_is_read_back_from_the_log() {
    let (dir, server, _) = with_keys();
    assert_eq!(server.post("/v1/undo/", &[("all", "true"), ("at", "5")]).status, 200);
    server.kill();
    assert_eq!(all_keys(&Server::start(dir.path())), KEYS[..3]);
}

#[test]
fn key_comes_back_below_a_key_that_had_a_value_too() {
    let (_dir, server) = fresh();
    for (above, key) in [("/p", "/p/q"), ("p", "p/q")] {
        put(&server, above, "1");
        put(&server, key, "2");
        let at = server.get("/v1/list/").header("x-etcd-index").to_owned();
        call(&server, "deleterange", &json!({"key": STANDARD.encode(key)}));
        assert_eq!(keys(&server.post("/v1/undo/", &[("exact", key), ("at", &at)])), [key]);
    }
    assert_eq!(all_keys(&server), ["/p", "/p/q", "p", "p/q"]);
}

#[test]
fn streams_and_timeline_cover_keys_outside_the_root() {
    let (_dir, server) = fresh();
    let mut children = server.lines("/v1/watch/?exact=&children=true&stream=true", &[]);
    let mut pulse = server.lines("/v1/pulse?exact=", &[]);
    assert!(pulse.next().is_some());
    put(&server, "service/web/1", "A");
    assert_eq!(json(&pulse.next().unwrap())["keys"], json!(["service/web/1"]));
    put(&server, "foo", "B");
    assert_eq!(json(&children.next().unwrap())["key"], "foo");
    assert_eq!(json(&server.get("/v1/timeline?exact=service&limit=1").body)["changes"], 1);
}

#[test]
fn role_is_granted_and_revoked_on_any_key() {
    let (_dir, server, _) = with_keys();
    enable_auth(&server);
    let (root, alice) = (server.client_as("root", ROOT), server.client_as("alice", ALICE));
    let grants = "/v1/auth/roles/dev/grants";
    let grant = |name, value| root.ask("PUT", grants, &[("right", "readwrite"), (name, value)]);
    let set = |key| alice.set(&format!("/?exact={key}"), "new").status;
    assert_eq!(grant("exact", "service/web").status, 200);
    assert_eq!(["service/web/1", "/service/web/1", "service/web2"].map(set), [200, 403, 403]);
    assert_eq!(root.delete(&format!("{grants}?exact=service/web")).status, 200);
    assert_eq!(set("service/web/1"), 403);
    assert_eq!(grant("exact", "").status, 400);
    let everything = "/v1/keys/?exact=&recursive=true";
    assert_eq!(alice.get(everything).body, "not permitted: alice may not read all keys\n");
    assert_eq!(grant("all", "true").status, 200);
    assert_eq!(keys(&alice.get(everything)), KEYS);
    assert_eq!(root.delete(&format!("{grants}?all=true")).status, 200);
    assert_eq!(alice.get(everything).status, 403);
}

#[test]
fn history_is_filtered_by_user_before_its_limit() {
    let (_dir, server) = fresh();
    enable_auth(&server);
    let (root, alice) = (server.client_as("root", ROOT), server.client_as("alice", ALICE));
    for (user, key) in [(&root, "1"), (&alice, "2"), (&root, "3"), (&alice, "4"), (&root, "5")] {
        assert_eq!(user.set(&format!("/app/{key}"), "x").status, 200);
    }
    let history = |query: &str| root.get(&format!("/v1/history/?recursive=true&{query}"));
    assert_eq!(keys(&history("by=alice")), ["/app/2", "/app/4"]);
    assert_eq!(keys(&history("by=alice&reverse=true&limit=1")), ["/app/4"]);
    assert_eq!(keys(&history("by=bob")), [""; 0]);
    assert_eq!(history("by=").body, "by: not the name of a user: (no name)\n");
}

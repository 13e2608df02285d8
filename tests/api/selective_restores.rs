//! Restores of several keys, of some commands, and with leases.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::api::past::{files_below, fresh, json, set, without_head};
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Reply, Server, StopOnDrop, WAIT_TIMEOUT, eventually};

fn ask(server: &Server, query: &str) -> Reply {
    server.post(&format!("/v1/undo?{query}"), &[])
}

fn undo(server: &Server, query: &str) -> Value {
    json(&ask(server, query).body)
}

/// Returns the changes and the conflicts of a dry run.
fn plan(server: &Server, query: &str) -> Vec<Value> {
    without_head(ask(server, &format!("{query}&dry_run=true"))).body.lines().map(json).collect()
}

/// Returns the values of keys, with `-` for a missing one.
fn values(server: &Server, keys: &str) -> String {
    let replies = keys.split(' ').map(|key| server.get(&format!("/v1/keys{key}?raw=true")));
    replies.map(|it| if it.status == 404 { "-".to_owned() } else { it.body }).collect()
}

fn call(server: &Server, path: &str, request: &Value) -> Value {
    let post = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/{path}", server.url));
    let mut response = post.send(request.to_string()).unwrap();
    assert_eq!(response.status(), 200, "{path}");
    json(&response.body_mut().read_to_string().unwrap())
}

/// Grants a lease, and sets a key with it.
fn put_leased(server: &Server, key: &str, (lease, ttl): (u64, u64)) {
    call(server, "lease/grant", &json!({"ID": lease, "TTL": ttl}));
    call(server, "kv/put", &json!({"key": STANDARD.encode(key), "value": "MQ==", "lease": lease}));
}

#[test]
fn keys_and_patterns_are_one_command_while_keys_beside_them_are_written() {
    let (_dir, server) = fresh();
    let keys = "/r/ns/shop /r/pods/shop/a /r/maps/shop/b/c /z";
    keys.split(' ').for_each(|key| set(&server, key, "1"));
    let ends = AtomicBool::new(false);
    thread::scope(|scope| {
        let _ends = StopOnDrop(&ends);
        for key in ["/r/pods/other/a", "/r/pods/other/shop"] {
            let (server, ends) = (&server, &ends);
            set(server, key, "x");
            scope.spawn(move || {
                while !ends.load(Ordering::Relaxed) {
                    set(server, key, "x");
                }
            });
        }
        for _ in 0..5 {
            keys.split(' ').chain(["/r/new/shop/d"]).for_each(|key| set(&server, key, "2"));
            let index = &undo(&server, "key=/r/ns/shop&key=z&match=/r/*/shop/**&at=6")["index"];
            assert_eq!(values(&server, keys), "1111");
            let before = index.as_u64().unwrap() - 1;
            let diff = server.get(&format!("/v1/diff/?from={before}&to={index}")).body;
            assert_eq!(diff.lines().count(), 5, "{diff}");
            assert_eq!(values(&server, "/r/new /r/pods/other/a /r/pods/other/shop"), "-xx");
        }
    });
}

#[test]
fn commands_are_undone_and_keys_that_changed_again_are_left_alone() {
    let (_dir, server) = fresh();
    for write in "/a=1 /b=1 /c=1 /a=2 /a=3 /b=2 /c=2 /d/e=2 /b=4 /c=1 /f=4".split(' ') {
        let (key, value) = write.split_once('=').unwrap();
        set(&server, key, value);
    }
    let conflict = json!({"key": "/b", "conflict": "changed", "index": 11});
    let preview = plan(&server, "from=6&to=10");
    let (a, e) =
        (json!({"key": "/a", "from": "3", "to": "1"}), json!({"key": "/d/e", "from": "2"}));
    assert_eq!(preview, [a, e, conflict.clone()]);
    assert_eq!(ask(&server, "from=6&to=10&if_index=9").body, "undo: /d/e was changed by 10\n");
    for changed in [2, 0] {
        let result = undo(&server, "from=6&to=10&if_index=10");
        assert_eq!(
            (&result["changed"], &result["conflicts"]),
            (&json!(changed), &json!([conflict]))
        );
        assert_eq!(values(&server, "/a /b /c /d /f"), "141-4");
    }
    let once =
        |to| server.ask("POST", &format!("/v1/undo?from=14&to={to}"), &[("idempotency-key", "k")]);
    assert_eq!((once(14).status, once(14).header("x-etcd-replayed")), (200, "true"));
    assert_eq!(once(15).status, 409);
    assert_eq!(values(&server, "/a /b /d/e"), "342", "an undo can be undone");
}

#[test]
fn idempotency_key_covers_what_is_skipped_and_included() {
    let (_dir, server) = fresh();
    set(&server, "/a", "1");
    set(&server, "/b", "1");
    let once = |more: &str| {
        server.ask("POST", &format!("/v1/undo?at=2&{more}"), &[("idempotency-key", "k")])
    };
    assert_eq!(json(&once("skip=/b").body)["changed"], 1);
    assert_eq!(once("skip=/b").header("x-etcd-replayed"), "true");
    for other in ["skip=/a", "skip=/b&include=orphan"] {
        assert_eq!(once(other).status, 409, "{other}");
    }
    assert_eq!(values(&server, "/a /b"), "-1");
}

#[test]
fn deleted_keys_come_back_with_their_last_value() {
    let (_dir, server) = fresh();
    for (key, value) in [("/p/a", "1"), ("/p/b", "1"), ("/p/a", "2")] {
        set(&server, key, value);
    }
    server.delete("/v1/keys/p?recursive=true");
    set(&server, "/p/b", "3");
    assert_eq!(plan(&server, "deleted=true&at=4"), [json!({"key": "/p/a", "to": "1"})]);
    assert_eq!(undo(&server, "deleted=true&from=-1h")["changed"], 1);
    assert_eq!(values(&server, "/p/a /p/b"), "23");
}

#[test]
fn keys_get_their_lease_or_the_time_that_they_had_left() {
    let (_dir, server) = fresh();
    for (key, lease) in [("/p/lives", 1), ("/p/ended", 2), ("/p/lock/3", 3)] {
        put_leased(&server, key, (lease, 1000));
    }
    server.delete("/v1/keys/p?recursive=true");
    call(&server, "lease/revoke", &json!({"ID": 2}));
    // The deadline of a later lease with the same id does not count.
    call(&server, "lease/grant", &json!({"ID": 2, "TTL": 9000}));
    call(&server, "lease/revoke", &json!({"ID": 2}));
    let by_default = undo(&server, "at=8");
    let hazards = by_default["conflicts"].as_array().unwrap().iter().map(|it| &it["hazard"]);
    assert_eq!(hazards.collect::<Vec<_>>(), ["lease", "lease"]);
    assert_eq!(values(&server, "/p/lives /p/ended"), "--", "no key becomes permanent");
    for undone in ["from=9&to=9", "at=8"] {
        let result = undo(&server, &format!("{undone}&leases=true"));
        assert_eq!(result["changed"], 2);
        let lease = call(&server, "lease/timetolive", &json!({"ID": 1, "keys": true}));
        assert_eq!(lease["keys"], json!([STANDARD.encode("/p/lives")]));
        let ttl = json(&server.get("/v1/keys/p/ended").body)["ttl"].as_u64().unwrap();
        assert!((900..1100).contains(&ttl), "{ttl}");
        assert_eq!(values(&server, "/p/lives /p/ended /p/lock/3"), "11-");
        server.delete("/v1/keys/p?recursive=true");
    }
}

/// An expiry has the index of the command before it.
#[test]
fn expiry_is_no_part_of_a_command() {
    let (_dir, server) = fresh();
    set(&server, "/a", "0");
    put_leased(&server, "/a", (1, 2));
    eventually("the lease expires", || values(&server, "/a") == "-");
    assert_eq!(undo(&server, "from=5")["conflicts"], json!([{"key": "/a", "conflict": "expired"}]));
    assert_eq!(plan(&server, "at=rev:3&leases=true"), [json!({"key": "/a", "to": "1"})]);
    assert_eq!(server.get("/v1/keys/a?at=rev:4").status, 404);
}

#[test]
fn large_selection_is_staged() {
    let (_dir, server) = fresh();
    // Nine of these exceed one command, where each byte takes six.
    (0..9).for_each(|number| set(&server, &format!("/p/{number}"), &"\u{1}".repeat(170_000)));
    server.delete("/v1/keys/p?recursive=true");
    let result = undo(&server, "match=/p/*&from=12");
    assert!(result["changed"] == 9 && result["index"].as_u64() > Some(13), "{result}");
    assert_eq!(files_below(&server, "/p", "").lines().count(), 9);
}

#[test]
fn preview_needs_every_directory_and_an_undo_needs_root() {
    let (_dir, server) = fresh();
    enable_auth(&server);
    let (root, alice) = (server.client_as("root", ROOT), server.client_as("alice", ALICE));
    root.set("/secret/a", "1");
    for (query, status) in [
        ("key=/read&match=/app/*&dry_run=true", 200),
        ("key=/app&key=/secret&dry_run=true", 403),
        ("key=/app&match=/*/a&dry_run=true", 403),
        ("match=/app*/a&dry_run=true", 403),
        ("all=true&by=alice&dry_run=true", 403),
        ("match=/read/*", 403),
    ] {
        let reply = alice.ask("POST", &format!("/v1/undo?from=1&{query}"), &[]);
        assert!(
            reply.status == status && !reply.body.contains("/secret/a"),
            "{query}: {}",
            reply.body
        );
    }
    let all = root.ask("POST", "/v1/undo?from=1&match=**", &[]);
    assert_eq!(json(&all.body)["changed"], 1, "users are keys of the system, and stay");
}

#[test]
fn invalid_selections_are_refused() {
    let (_dir, server) = fresh();
    set(&server, "/a", "1");
    for (query, text) in [
        ("at=2&by=bob", "undo: at cannot be combined"),
        ("by=bob", "undo: from required"),
        ("from=3&by=", "by: not the name of a user"),
        ("from=3&to=", "to: neither an index nor a time"),
        ("from=3&match=", "undo: match must not be empty"),
        ("from=3&to=2", "from 3 is after to 2"),
        ("from=3&to=9", "to: 9 is not reached"),
        ("from=-1w", "-604800s is before the first command"),
        ("at=rev:3", "at: rev:3 is not reached; the newest is rev:2"),
        ("at=2&key=/a&key=", "undo: key must not be empty"),
        ("at=2&match=/a**", "match: not a pattern"),
        ("at=2&match=/a&all=true", "undo: key and match cannot be combined"),
        ("at=2&at=3", "repeated field: at"),
        (&format!("at=2{}", "&key=a".repeat(1100)), "undo: more than 1000"),
    ] {
        let reply = ask(&server, query);
        assert!(reply.status == 400 && reply.body.starts_with(text), "{query}: {}", reply.body);
    }
    assert_eq!(values(&server, "/a"), "1");
}

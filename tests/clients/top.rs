//! `etcd top` and its route: what they count, for which span, and for whom.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::api::erased::has_erased;
use crate::api::past::{ARGS, fresh, set};
use crate::clients::caller::{Caller, bytes};
use crate::clients::grpc::Grpc;
use crate::support::users::{ALICE, ROOT, change, enable_auth};
use crate::support::{Reply, Server, etcd, eventually, refusal};

fn report(reply: &Reply) -> Value {
    assert_eq!(reply.status, 200, "{}", reply.body);
    serde_json::from_str(&reply.body).unwrap()
}

/// Returns a column of a table.
fn column(table: &Value, name: &str) -> Value {
    table.as_array().unwrap().iter().map(|row| row[name].clone()).collect()
}

/// Returns the output of the command.
fn top(server: &Server, args: &[&str]) -> String {
    let output = etcd(&["top", "-u", &server.url]).args(args).output().unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn top_json(server: &Server, args: &[&str]) -> Value {
    serde_json::from_str(&top(server, &[args, &["--json"]].concat())).unwrap()
}

const TABLES: &str = r"written  5 changes, 186 B

CHANGES  BYTES  PREFIX
3        66 B   /registry/leases/
1        9 B    /a\u{1b}[2J/
1        111 B  session:

CHANGES  BYTES  KEY
3        66 B   /registry/leases/n/a
1        9 B    /a\u{1b}[2J/b
1        111 B  session:123

CHANGES  BYTES  USER
5        186 B  (no user)

stored   3 keys, 142 B

KEYS  BYTES  PREFIX
1     111 B  session:
1     22 B   /registry/leases/
1     9 B    /a\u{1b}[2J/

BYTES  KEY
111 B  session:123
22 B   /registry/leases/n/a
9 B    /a\u{1b}[2J/b
";

#[test]
fn command_prints_safe_tables_and_selects_keys() {
    let (_dir, server) = fresh();
    let caller = Caller::of(&server.url);
    for value in ["v1", "v2", "v3"] {
        caller.put("/registry/leases/n/a", value);
    }
    caller.put("session:123", &"v".repeat(100));
    caller.put("/a\u{1b}[2J/b", "v");
    let text = top(&server, &[]);
    let mut lines: Vec<_> = text.split_inclusive('\n').collect();
    let span: String = lines.drain(1..3).collect();
    assert!(span.starts_with("after    #0, 2") && span.contains("\nup to    #"), "{span}");
    assert_eq!(lines.concat(), TABLES);
    for (args, prefixes, changes) in [
        (&["--sort", "bytes", "--limit", "1"][..], json!(["session:"]), 5),
        (&["--depth", "1", "--limit", "1"], json!(["/registry/"]), 5),
        (&["/registry/leases"], json!(["/registry/leases/n/"]), 3),
        (&["/", "--limit", "1"], json!(["/registry/leases/"]), 4),
        (&["sess", "--prefix"], json!(["session:"]), 1),
        (&["--prefix", "--limit", "1"], json!(["/registry/leases/"]), 5),
        (&["/_etcd"], json!([]), 0),
    ] {
        let writes = &top_json(&server, args)["writes"];
        assert_eq!(column(&writes["prefixes"], "prefix"), prefixes, "{args:?}");
        assert_eq!(writes["changes"], changes, "{args:?}");
    }
}

#[test]
fn span_is_that_of_a_diff_and_bad_fields_are_named() {
    let (_dir, server) = fresh();
    // These are the commands 3 to 5.
    for value in ["1", "22", "333"] {
        set(&server, "/d/k", value);
    }
    let found = top_json(&server, &["--from", "3", "--to", "4"]);
    let (writes, data) = (&found["writes"], &found["data"]);
    assert_eq!([&writes["from"]["index"], &writes["to"]["index"]], [3, 4]);
    assert_eq!(writes["keys"], json!([{"key": "/d/k", "changes": 1, "bytes": 6}]));
    assert_eq!(writes["users"], json!([{"user": null, "changes": 1, "bytes": 6}]));
    assert_eq!(data["prefixes"], json!([{"prefix": "/d/", "count": 1, "bytes": 7}]));
    assert_eq!([&writes["sample"], &data["sample"]], [1, 1]);
    assert_eq!(report(&server.get("/v1/top?to=4"))["writes"]["changes"], 2);
    assert_eq!(report(&server.get("/v1/top?from=-0s"))["writes"]["changes"], 0);
    for (query, error) in [
        ("?from=5&to=4", "from 5 is after to 4"),
        ("?to=999", "to: 999 is not reached"),
        ("?sort=size", "sort must be changes or bytes"),
        ("?depth=9", "depth must be a whole number from 1 to 8"),
        ("/d?prefix=x", "prefix and a key cannot be combined"),
    ] {
        let reply = server.get(&format!("/v1/top{query}"));
        assert!(reply.status != 200 && reply.body.starts_with(error), "{query}: {reply:?}");
    }
    assert_eq!(server.post("/v1/top", &[]).status, 405);
}

#[test]
fn user_sees_only_the_granted_ranges_and_their_writers() {
    let (_dir, server) = fresh();
    for (method, path, form) in [
        ("POST", "users/bob", &[("password", ALICE)][..]),
        ("POST", "roles/shop", &[]),
        ("PUT", "roles/shop/grants", &[("right", "read"), ("range", "/shop/,/shop0")]),
        ("PUT", "roles/shop/grants", &[("right", "write"), ("key", "/secret")]),
        ("PUT", "users/bob/roles/shop", &[]),
    ] {
        change(&server, method, &format!("/v1/auth/{path}"), form);
    }
    enable_auth(&server);
    let [root, alice, bob] = [("root", ROOT), ("alice", ALICE), ("bob", ALICE)]
        .map(|(user, password)| server.client_as(user, password));
    for (user, key) in
        [(&root, "/shop/a"), (&root, "/shopping"), (&alice, "/app/a"), (&bob, "/secret/a")]
    {
        assert_eq!(user.set(key, "1").status, 200, "{key}");
    }
    let all = report(&root.get("/v1/top"));
    assert_eq!(column(&all["writes"]["users"], "user"), json!(["root", "alice", "bob"]));
    for path in ["/v1/top", "/v1/top/shop", "/v1/top?prefix=/s"] {
        let found = report(&bob.get(path));
        let (writes, data) = (&found["writes"], &found["data"]);
        let totals = [&writes["changes"], &writes["bytes"], &data["count"], &data["bytes"]];
        assert_eq!(totals, [1, 8, 1, 8], "{path}");
        assert_eq!(writes["users"], json!([{"user": "root", "changes": 1, "bytes": 8}]));
        assert_eq!(data["keys"], json!([{"key": "/shop/a", "bytes": 8}]));
    }
    assert_eq!(top_json(&server, &["--user", &format!("bob:{ALICE}")])["data"]["count"], 1);
    assert_eq!(bob.get("/v1/top/secret").status, 403);
    assert_eq!(server.anonymous_client().get("/v1/top").status, 401);
}

#[test]
fn erased_values_count_and_leases_and_directories_do_not() {
    let (dir, mut server) = fresh();
    let caller = Caller::of(&server.url);
    caller.succeed("lease/grant", &json!({"ID": 7, "TTL": 600}));
    // This value has two bytes, and is not text.
    caller.succeed("kv/put", &json!({"key": bytes("/d/l"), "value": "/wA=", "lease": 7}));
    set(&server, "/d/k", &"v".repeat(1000));
    assert_eq!(server.delete("/v1/keys/d?recursive=true").status, 200);
    assert_eq!(server.post("/v1/erase?prefix=/d/", &[]).status, 200);
    let check = |server: &Server| {
        eventually("the events are stored", || server.get("/v1/top").status == 200);
        let found = report(&server.get("/v1/top"));
        let expected = json!([{"prefix": "/d/", "changes": 4, "bytes": 1018}]);
        assert_eq!(found["writes"]["prefixes"], expected);
        assert_eq!([&found["writes"]["changes"], &found["data"]["count"]], [4, 0]);
    };
    check(&server);
    eventually("the values have left the files", || has_erased(&server));
    for loses_events in [false, true] {
        assert!(server.stop("-TERM").0.success());
        if loses_events {
            fs::remove_dir_all(dir.path().join("events")).unwrap();
        }
        server = Server::start_with(dir.path(), &ARGS);
        check(&server);
    }
}

#[test]
fn default_span_begins_with_the_kept_history() {
    let dir = TempDir::new().unwrap();
    let more = ["--segment-bytes", "4096", "--checkpoint-bytes", "8000", "--retain", "1KiB"];
    let server = Server::start_with(dir.path(), &[&ARGS[..], &more].concat());
    for number in 0..300 {
        set(&server, &format!("/k/{number}"), &"v".repeat(100));
    }
    eventually("the oldest history is deleted", || server.get("/v1/top?from=3").status == 410);
    let error = refusal(&["top", "--from", "3", "-u", &server.url]);
    assert!(error.contains("from: 3 is no longer kept; the oldest is "), "{error}");
    let mut found = Value::Null;
    eventually("a read during which no history is deleted", || {
        found = serde_json::from_str(&server.get("/v1/top").body).unwrap_or_default();
        !found.is_null()
    });
    let after = found["writes"]["from"]["index"].as_u64().unwrap();
    // Command 302 has set the last key.
    assert!(after >= 3 && found["writes"]["changes"] == 302 - after, "{found}");
    assert_eq!(found["data"]["count"], 300);
}

#[test]
#[ignore = "slow_clients"]
fn busy_key_is_found_among_more_keys_than_are_counted() {
    let (_dir, server) = fresh();
    let mut client = Grpc::of(&server);
    for group in 0..300 {
        let keys = (0..100).map(|key| format!("/many/{group}-{key}"));
        assert!(client.put(keys.chain(["/busy".to_owned()]), "v"));
    }
    let writes = &report(&server.get("/v1/top?timeout=60"))["writes"];
    assert_eq!(writes["keys"][0], json!({"key": "/busy", "changes": 300, "bytes": 1800}));
    assert_eq!([&writes["changes"], &writes["prefixes"][0]["changes"]], [30_300, 30_000]);
    assert_eq!(writes["exact"], false);
}

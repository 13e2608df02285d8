//! `/v1/log`: the commands with their results, and the projections after one.

use std::fs;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::api::erased::has_erased;
use crate::api::past::fresh;
use crate::support::replay::Replay;
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Reply, Server, WAIT_TIMEOUT, etcd, eventually};

fn lines_of(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Reads page after page, from the start that `first` names. Returns all rows, and the last line.
fn search(get: impl Fn(&str) -> Reply, first: &str, fields: &str) -> (Vec<Value>, Value) {
    let direction = if first.starts_with("after") { "after" } else { "before" };
    let (mut rows, mut start) = (Vec::new(), first.to_owned());
    loop {
        let page = get(&format!("/v1/log?{start}&{fields}"));
        assert_eq!(page.status, 200, "{}", page.body);
        rows.extend(lines_of(&page.body));
        let last = rows.pop().unwrap();
        let Some(next) = last["next"].as_str() else { return (rows, last) };
        start = format!("{direction}={next}");
    }
}

fn column(rows: &[Value], name: &str) -> Vec<String> {
    rows.iter().map(|row| row[name].as_str().unwrap_or("-").to_owned()).collect()
}

/// Checks that short pages have the same rows as long ones, in both directions. Returns the rows, oldest first.
fn assert_pages_agree(get: impl Fn(&str) -> Reply + Copy, filter: &str) -> Vec<Value> {
    let (all, _) = search(get, "after=0", &format!("limit=1000&{filter}"));
    assert_eq!(search(get, "after=0", &format!("limit=7&{filter}")).0, all);
    for limit in [3, 1000] {
        let (mut rows, _) = search(get, "", &format!("limit={limit}&{filter}"));
        rows.reverse();
        assert_eq!(rows, all, "backwards by {limit}");
    }
    all
}

#[test]
fn root_sees_commands_refusals_and_expiries_with_their_authors() {
    let (_dir, server) = fresh();
    enable_auth(&server);
    let (root, alice) = (server.client_as("root", ROOT), server.client_as("alice", ALICE));
    root.ask("PUT", "/v1/keys/k/brief", &[("value", "1"), ("ttl", "1")]);
    eventually("it expires", || root.get("/v1/keys/k/brief").status == 404);
    root.set("/k/port", "80");
    assert_eq!(alice.set("/k/port", "81").status, 403);
    root.ask("PUT", "/v1/testAndSet/k/port", &[("prevValue", "1"), ("value", "2")]);
    let rows = |filter| search(|path| root.get(path), "after=0", filter).0;

    let listed = rows("prefix=/k/&by=root");
    let texts = [
        r#"set /k/brief = "1" for 1 s"#,
        r#"set /k/port = "80""#,
        r#"testAndSet /k/port = "2" if it is "1""#,
    ];
    assert_eq!(column(&listed, "text"), texts);
    assert_eq!(column(&listed, "reason"), ["-", "-", "test 80==1 fails"]);
    assert_eq!(listed.iter().map(|row| &row["changes"]).collect::<Vec<_>>(), [1, 1, 0]);
    assert_eq!(column(&rows("result=Expired"), "text"), ["expire /k/brief"]);
    assert!(column(&rows("result=refused"), "text").contains(&texts[2].to_owned()));
    assert!(!root.get("/v1/log").body.contains('$'), "a hash is shown");

    assert_eq!(server.get("/v1/log").status, 401);
    assert_eq!(alice.get("/v1/log").status, 403);
}

#[test]
fn wrong_field_is_named() {
    let (_dir, server) = fresh();
    for (query, text) in [
        ("?before=soon", "point: expected INDEX or INDEX.EVENT"),
        ("?after=1.x", "point: expected INDEX or INDEX.EVENT"),
        ("?before=2&after=1", "before and after cannot be combined"),
        ("?result=failed", "result: expected done, refused or expired"),
        ("/2", "only a served replay has the projections"),
    ] {
        let body = server.get(&format!("/v1/log{query}")).body;
        assert!(body.starts_with(text), "{query}: {body}");
    }
    let most = u64::MAX;
    assert_eq!(server.get(&format!("/v1/log?after={most}.{most}")).body, "{\"end\":true}\n");
    assert_eq!(server.get(&format!("/v1/log?before={most}.{most}")).body.lines().count(), 3);
}

#[test]
fn pages_cross_checkpoints_and_end_where_the_history_is_deleted() {
    let dir = TempDir::new().unwrap();
    let flags = "-c 0 -s 0 --segment-bytes 4KiB --checkpoint-bytes 4KiB --retain 24KiB";
    let server = Server::start_with(dir.path(), &flags.split(' ').collect::<Vec<_>>());
    let mut number = 0;
    eventually("history is deleted", || {
        number += 1;
        let value = format!("{:x}", xxhash_rust::xxh3::xxh3_128(&[number])).repeat(20);
        server.post(&format!("/v1/keys/k{}", number % 3), &[("value", &value)]);
        server.get("/v1/log?before=3").body.contains("oldest")
    });
    assert!(server.stop("-TERM").0.success());
    // It deletes nothing more.
    let server = Server::start(dir.path());
    let replay = Replay::serve(dir.path(), &[]);

    let rows = assert_pages_agree(|path| server.get(path), "");
    let (_, end) = search(|path| server.get(path), "", "");
    assert_eq!(end, json!({"end": true, "oldest": rows[0]["index"]}));
    assert!(rows.iter().all(|row| row["text"].as_str().unwrap().len() < 310));
    let of_key = assert_pages_agree(|path| server.get(path), "prefix=/k1");
    assert!(!of_key.is_empty() && column(&of_key, "key").iter().all(|key| key == "/k1"));
    assert_eq!(assert_pages_agree(|path| replay.get(path), "prefix=/k1"), of_key);
    assert_eq!(search(|path| replay.get(path), "", "").1, end);
}

/// These have leases, transactions, undos, erasures, a mirror, and numbers that a restore has skipped.
#[test]
fn recorded_logs_have_a_row_for_each_command_and_its_projections() {
    for name in ["format6", "format8", "locks", "revert", "erased", "mirror_steps"] {
        let log = format!("tests/recorded/{name}.jsonl");
        let replay = Replay::serve(Path::new(&log), &["--without-end"]);
        let rows = assert_pages_agree(|path| replay.get(path), "");

        let shown = tool(&["show", &log, "--json"]);
        let commands = shown.iter().filter(|line| !line["command"].is_null());
        let expected: Vec<_> =
            commands.map(|line| (&line["index"], !line["refused"].is_null())).collect();
        let commands = rows.iter().filter(|row| row["result"] != "expired");
        let found: Vec<_> =
            commands.map(|row| (&row["index"], row["result"] == "refused")).collect();
        assert_eq!(found, expected, "{name}");

        for row in &rows {
            let after = replay.get(&format!("/v1/log/{}", row["point"].as_str().unwrap()));
            assert_eq!(&lines_of(&after.body)[0]["command"], row, "{name}");
        }
    }
}

/// Runs a log command in the repository, and returns its lines of JSON.
fn tool(args: &[&str]) -> Vec<Value> {
    let mut command = etcd(&["log"]);
    command.args(args).arg("--without-end").current_dir(env!("CARGO_MANIFEST_DIR"));
    lines_of(&String::from_utf8(command.output().unwrap().stdout).unwrap())
}

#[test]
fn projections_after_a_command_are_those_of_a_replay_up_to_it() {
    let log = "examples/logs/lock.jsonl";
    let replay = Replay::serve(Path::new(log), &[]);
    let after = |point: &str| lines_of(&replay.get(&format!("/v1/log/{point}")).body).remove(0);
    for point in ["3", "4", "5", "6"] {
        let projection =
            |name| tool(&["replay", log, "--at", point, "--json", "--projection", name]);
        let shown = after(point);
        assert_eq!(shown["expiry"]["next"], json!(projection("expiry")), "{point}");
        let ring = shown["ring"]["events"].as_array().unwrap();
        for name in ["action", "key", "value", "prevValue"] {
            assert_eq!(column(ring, name), column(&projection("ring"), name), "{point}");
        }
    }

    assert_eq!(after("4")["tree"]["changes"], json!([]));
    let expired = after("6.6");
    assert_eq!(expired["tree"]["changes"][0]["action"], "EXPIRE");
    assert_eq!(
        (&after("6")["expiry"]["length"], &expired["expiry"]["length"]),
        (&json!(1), &json!(0))
    );
    assert_eq!(["6.5", "7", "0"].map(|it| replay.get(&format!("/v1/log/{it}")).status), [404; 3]);
}

#[test]
fn erased_values_are_not_listed_before_or_after_they_have_left_the_files() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.put("/v1/keys/pw", &[("value", "hunter2")]);
    server.put("/v1/testAndSet/pw", &[("prevValue", "guess"), ("value", "x")]);
    server.put("/v1/keys/other", &[("value", "harmless")]);
    server.put("/v1/keys/pw", &[("value", "current")]);
    // A pass changes nothing before it has written this file.
    let obstacle = dir.path().join("checkpoints/erased.json");
    fs::create_dir_all(&obstacle).unwrap();
    assert_eq!(server.post("/v1/erase/pw", &[]).status, 200);
    let check = || {
        let body = server.get("/v1/log").body;
        assert!(body.contains("harmless") && body.contains("erased"), "{body}");
        assert!(!body.contains("hunter2") && !body.contains("guess"), "{body}");
    };

    check();
    fs::remove_dir(obstacle).unwrap();
    eventually("the files are clean", || has_erased(&server));
    check();
}

/// Its kind comes after the place at which a text is cut.
#[test]
fn secret_of_kubernetes_is_not_shown_in_part() {
    let (dir, server) = fresh();
    let secret =
        json!({"data": {"password": "aHVudGVyMg=="}, "note": "x".repeat(2000), "zkind": ""});
    let secret = secret.to_string().replace(r#""zkind":"""#, r#""kind":"Secret""#);
    server.put("/v1/keys/registry/secrets/a", &[("value", &secret)]);
    server.put("/v1/testAndSet/registry/secrets/a", &[("prevValue", "no"), ("value", "x")]);
    server.put("/v1/testAndSet/none", &[("prevValue", &secret), ("value", "x")]);
    let replay = Replay::serve(dir.path(), &[]);
    for body in [server.get("/v1/log").body, replay.get("/v1/log/3").body] {
        assert!(body.contains("(Kubernetes object)") && !body.contains("aHVudGVyMg"), "{body}");
    }
}

#[test]
fn long_key_is_not_repeated_in_full() {
    let (dir, server) = fresh();
    let put = json!({"key": BASE64_STANDARD.encode("k".repeat(100_000))}).to_string();
    server.agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/put", server.url)).send(put).unwrap();
    let replay = Replay::serve(dir.path(), &[]);
    for body in [server.get("/v1/log").body, replay.get("/v1/log/3").body] {
        assert!(body.contains("transaction: set kkk") && body.len() < 5000, "{body}");
    }
}

/// Each of them has a turn to replay, until its client has read more than the sockets hold.
#[test]
fn streams_that_are_not_read_do_not_delay_the_view() {
    let (_dir, server) = fresh();
    for _ in 0..20 {
        server.put("/v1/keys/large", &[("value", &"x".repeat(500_000))]);
    }
    let _unread = [(); 2].map(|()| {
        let mut stream = server.lines("/v1/commits", &[]);
        stream.next().unwrap();
        stream
    });
    assert_eq!(server.get("/v1/log?limit=1").status, 200);
}

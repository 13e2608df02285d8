//! What a mirror shows of itself: its status, its metrics, and its gaps in histories and watches.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::Pair;
use super::checks::{compact, run};
use crate::clients::caller::bytes;
use crate::support::metrics::Metrics;
use crate::support::port::kept_address;
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Server, etcd, eventually};

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn status(server: &Server) -> Value {
    parse(&server.get("/v1/mirror").body)
}

fn wait_for_state(server: &Server, state: &str) {
    eventually(state, || status(server)["state"] == state);
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}

/// Returns the values of a history, and the causes of its gaps other than late ones, which a busy computer makes.
fn history(pair: &Pair, query: &str) -> String {
    let reply = pair.server().get(&format!("/v1/history/{query}"));
    assert_eq!(reply.status, 200, "{query}: {}", reply.body);
    let word = |line: Value| line["value"].as_str().or(line["cause"].as_str()).unwrap().to_owned();
    let words = reply.body.lines().map(parse).map(word).filter(|word| word != "late");
    words.collect::<Vec<_>>().join(" ")
}

/// Returns a pair in which `/a` was set to 1 up to 4, at the revisions 2 to 5. The mirror has missed the value 2.
fn pair_with_gap() -> Pair {
    let mut pair = Pair::start();
    pair.etcd().put("/a", "1");
    let around = pair.leave_gap(|etcd| {
        etcd.put("/a", "2");
        etcd.put("/a", "3");
    });
    assert_eq!(around, (2, 4));
    pair.etcd().put("/a", "4");
    pair.catch_up();
    wait_for_state(pair.server(), "following");
    pair
}

/// Returns the gap of that pair.
fn compacted_gap(pair: &Pair) -> Value {
    let status = status(pair.server());
    let mut gaps = status["gaps"].as_array().unwrap().iter();
    gaps.find(|gap| gap["cause"] == "compacted").unwrap().clone()
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn status_and_metrics_show_gaps_comparisons_and_interruptions() {
    let mut pair = pair_with_gap();
    assert_has(&run(&pair, "mirror verify", 0), "equals its source at revision 5: 1 key\n");
    let equal = json!({"revision": 5, "keys": 1, "differing": 0, "differences": []});
    assert_eq!(parse(&run(&pair, "mirror verify --json", 0)), equal);
    let shown = parse(&run(&pair, "mirror status --json", 0));
    assert_eq!(shown["source"], pair.source.url);
    for number in [&shown["revision"], &shown["sourceRevision"], &shown["verified"]["revision"]] {
        assert_eq!(*number, 5, "{shown}");
    }
    assert!(shown["lagSeconds"].is_number() && shown["gaps"][0]["since"].is_null(), "{shown}");
    assert_has(&run(&pair, "mirror status", 0), "gap after revision 2 (compacted)");
    let text = run(&pair, "status", 0);
    for part in ["\nmirror\n", "  state     following\n", "  gaps      1 with missing changes"] {
        assert_has(&text, part);
    }
    let metrics = Metrics::of(pair.server());
    for (name, value) in [("gaps", 1), ("is_following", 1), ("is_diverged", 0)] {
        assert_eq!(metrics.sum(&format!("etcd_mirror_{name}"), &[]), value, "{name}");
    }
    for file in ["ops/alerts.yml", "ops/dashboard.json"] {
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap();
        let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        for name in words.filter(|word| word.starts_with("etcd_mirror_")) {
            assert!(metrics.families().contains_key(name), "{file} uses {name}");
        }
    }

    pair.source.kill();
    wait_for_state(pair.server(), "interrupted");
    assert_has(&run(&pair, "mirror status", 9), "problem: the mirror does not follow: ");
    assert_has(&run(&pair, "mirror verify", 6), "cannot read etcd");
    assert_eq!(Metrics::of(pair.server()).sum("etcd_mirror_is_following", &[]), 0);
    eventually("the lag is a fault", || status(pair.server())["lagSeconds"].as_f64() > Some(5.5));
    assert_has(&run(&pair, "status", 9), "the mirror does not follow; for the reason");
    pair.source.start();
    wait_for_state(pair.server(), "following");
    run(&pair, "status", 0);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn divergence_is_reported_and_only_root_sees_its_key() {
    let mut pair = Pair::start();
    pair.etcd().put("/secret-name", "1");
    pair.catch_up();
    pair.kill_mirror();
    pair.source.kill();
    pair.source.dir = pair.dir.path().join("empty");
    pair.source.start();
    pair.etcd().put("/secret-name", "2");
    pair.start_mirror(&[]);
    wait_for_state(pair.server(), "diverged");
    assert_has(&run(&pair, "mirror status", 9), "/secret-name");
    assert_has(&run(&pair, "mirror verify", 9), "another history");
    assert_has(&run(&pair, "status", 9), "the mirror has stopped");
    let server = pair.server();
    assert_eq!(server.post("/v1/mirror/verify", &[]).status, 409);
    assert_eq!(Metrics::of(server).sum("etcd_mirror_is_diverged", &[]), 1);

    enable_auth(server);
    let alice = server.client_as("alice", ALICE);
    for path in ["/v1/mirror", "/v1/machines?detail=true&verbose=true"] {
        let body = alice.get(path).body;
        assert!(body.contains("another history") && !body.contains("secret-name"), "{body}");
    }
    assert_eq!(alice.ask("POST", "/v1/mirror/verify", &[]).status, 403);
    assert_eq!(server.anonymous_client().get("/v1/mirror").status, 401);
    assert_has(&server.client_as("root", ROOT).get("/v1/mirror").body, "secret-name");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn follower_reports_its_leader_and_a_leader_needs_the_flag() {
    let pair = Pair::start();
    let leader = pair.server().peer_url.trim_start_matches("http://");
    let flags = ["-c", "0", "-s", "0", "-n", "second", "-C", leader];
    let second = Server::start_with(&pair.dir.path().join("second"), &flags);
    eventually("the follower has the progress of the leader", || {
        let reply = second.get("/v1/mirror");
        reply.status == 200 && parse(&reply.body)["state"] == "following"
    });
    assert_has(&second.post("/v1/mirror/verify", &[]).body, "without --mirror");
    eventually("it leads", || second.post("/v1/machines/second/lead", &[]).status == 204);
    eventually("that is a problem", || {
        String::from_utf8_lossy(&pair.run(&["status"]).stdout)
            .contains("problem: second: the mirror does not follow: its leader was started without")
    });
}

#[test]
fn other_cluster_shows_no_mirror() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("first"));
    let printed = |args: &[&str]| {
        let output = etcd(args).args(["-u", &server.url]).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    assert_eq!(server.get("/v1/mirror").header("x-etcd-error"), "name-not-found");
    assert_has(&printed(&["mirror", "status"]), "is not a mirror");
    assert!(!printed(&["status", "--json"]).contains("mirror"));
    assert!(!server.get("/metrics").body.contains("etcd_mirror"));

    let (leader, source) = (server.peer_url.trim_start_matches("http://"), kept_address());
    let flags = ["-c", "0", "-s", "0", "-n", "second", "-C", leader, "--mirror", &source];
    let _second = Server::start_with(&dir.path().join("second"), &flags);
    eventually("the flag is a problem", || {
        printed(&["status"])
            .contains("second: started with --mirror, but its cluster is not a mirror")
    });
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn history_has_a_line_for_each_gap_in_its_span() {
    let pair = pair_with_gap();
    let gap = compacted_gap(&pair);
    let (from, to) = (gap["from"]["index"].as_u64().unwrap(), gap["to"]["index"].as_u64().unwrap());
    for (query, expected) in [
        ("a".to_owned(), "first 1 compacted 3 4"),
        ("a?reverse=true".to_owned(), "4 3 compacted 1 first"),
        ("none".to_owned(), "first compacted"),
        ("a?limit=1".to_owned(), "first 1"),
        ("a?limit=1&reverse=true".to_owned(), "4"),
        ("a?limit=2&reverse=true".to_owned(), "4 3 compacted"),
        (format!("a?to={from}"), "first 1"),
        (format!("a?from={to}"), "compacted 4"),
        (format!("a?from={}", to + 1), "4"),
        ("a?to=rev:2".to_owned(), "first 1"),
        ("a?to=rev:3".to_owned(), "first 1 compacted"),
    ] {
        assert_eq!(history(&pair, &query), expected, "{query}");
    }
    let mut line = gap.clone();
    (line["action"], line["index"]) = ("GAP".into(), (from + 1).into());
    assert!(run(&pair, "history /a --json", 0).lines().any(|it| parse(it) == line), "{line}");
    for command in [
        "history /a --reverse --limit 2",
        "log history /a -d mirror",
        "log show --key /a -d mirror",
        "top",
    ] {
        assert_has(&run(&pair, command, 0), "gap after revision 2 (compacted)");
    }
    let url = &pair.server().url;
    assert_has(&run(&pair, &format!("log show -u {url}"), 0), "gap after revision 2");
    // A gap is no change of a key.
    assert_has(&run(&pair, "history /none", 4), "has no history");
    assert_has(&run(&pair, "diff /none --from rev:2", 0), "/none");
    for command in [
        "history --by alice",
        "undo /a --from rev:5 --by alice --dry-run",
        "log history /a --by alice -d mirror",
        "log show --by alice -d mirror",
        &format!("log show --by alice -u {url}"),
    ] {
        assert_has(&run(&pair, command, 1), "a mirror knows no users");
    }
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn top_across_a_gap_is_inexact_and_names_it() {
    let pair = pair_with_gap();
    let gap = compacted_gap(&pair);
    let writes = |query: String| {
        let reply = pair.server().get(&format!("/v1/top?{query}"));
        assert_eq!(reply.status, 200, "{}", reply.body);
        parse(&reply.body)["writes"].take()
    };
    let across = writes(format!("from={}", gap["from"]["index"]));
    assert_eq!((&across["exact"], &across["gaps"]), (&json!(false), &json!([gap])));
    let after = writes(format!("from={}", gap["to"]["index"]));
    assert_eq!((&after["exact"], after.get("gaps")), (&json!(true), None));
}

/// Clients take this status for lost history, and list the keys again.
#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn stream_that_resumes_before_a_gap_is_gone() {
    let pair = pair_with_gap();
    let changes = pair.server().get("/v1/history/a").body;
    let event =
        changes.lines().map(parse).find(|line| line["value"] == "1").unwrap()["event"].take();
    let reply = pair.server().get(&format!("/v1/watch/a?stream=true&after={event}"));
    assert_eq!((reply.status, reply.header("x-etcd-error")), (410, "mirror-gap"));
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn past_is_readable_during_a_listing_that_never_ends() {
    let mut pair = Pair::start();
    pair.etcd().put("/a", "1");
    pair.etcd().put("/a", "2");
    pair.catch_up();
    pair.kill_mirror();
    pair.etcd().put("/a", "3");
    pair.etcd().put("/_etcd/unsupported", "x");
    compact(&pair.etcd(), 5);
    pair.start_mirror(&[]);
    eventually("the present is unreadable", || pair.server().get("/v1/keys/a").status == 503);
    assert_eq!(status(pair.server())["revision"], 3);
    // A relative name, and none at all, need lookups.
    for command in ["history a", "history"] {
        assert_has(&run(&pair, command, 0), "(compacted): the keys are not listed yet");
    }
    assert_eq!(run(&pair, "get a --rev 2", 0), "1\n");
    assert_has(&run(&pair, "diff --from rev:2 --to rev:3", 0), "/a");
    assert_eq!(run(&pair, "diff /a --from rev:3 --to rev:3", 0), "");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn leases_have_no_expiry_and_retention_needs_no_compaction() {
    let pair = Pair::start();
    let lease = pair.etcd().succeed("lease/grant", &json!({"TTL": 600}))["ID"].take();
    pair.etcd()
        .succeed("kv/put", &json!({"key": bytes("/a"), "value": bytes("1"), "lease": lease}));
    pair.catch_up();
    for command in [
        "get /a --json",
        "list -r --json",
        "list /_etcd/leases -r --json",
        "history --json",
        "log history / -r --json -d mirror",
    ] {
        let text = run(&pair, command, 0);
        assert!(!text.is_empty() && !text.contains("2262-"), "{command}: {text}");
    }
    assert_eq!(run(&pair, "retain /a 1h", 0), "earlier values of /a* are erased after 1h\n");
    assert_has(&run(&pair, "top", 0), "/a");
    run(&pair, "erase /a", 0);
}

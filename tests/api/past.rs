//! Reads and restores of the past against a real process, with exact responses.

use chrono::{DateTime, FixedOffset};
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Reply, Server, WAIT_TIMEOUT, agent, eventually};

pub(crate) const ARGS: [&str; 6] = ["-c", "0", "-s", "0", "-m", "10"];

pub(crate) fn fresh() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &ARGS);
    (dir, server)
}

pub(crate) fn set(server: &Server, key: &str, value: &str) {
    let reply = server.post(&format!("/v1/keys{key}"), &[("value", value)]);
    assert_eq!(reply.status, 200, "{}", reply.body);
}

fn set_for(server: &Server, key: &str, ttl: &str) -> u64 {
    let reply = server.post(&format!("/v1/keys{key}"), &[("value", "x"), ("ttl", ttl)]);
    assert_eq!(reply.status, 200, "{}", reply.body);
    json(&reply.body)["index"].as_u64().unwrap()
}

/// A machine with a few commands. The first write has index 3, the last one 8.
fn with_history() -> (TempDir, Server) {
    let (dir, server) = fresh();
    set(&server, "/p/a", "1");
    set(&server, "/p/b", "2");
    set(&server, "/p/a", "3");
    assert_eq!(server.delete("/v1/keys/p/b").status, 200);
    set(&server, "/p/d/x", "4");
    set(&server, "/q", "5");
    (dir, server)
}

pub(crate) fn json(line: &str) -> Value {
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// A body without its times.
fn timeless(body: &str) -> String {
    let mut parts = body.split(",\"time\":\"");
    let mut text = parts.next().unwrap().to_owned();
    parts.for_each(|part| text.push_str(part.split_once('"').unwrap().1));
    text
}

pub(crate) fn restore(server: &Server, key: &str, form: &[(&str, &str)]) -> Reply {
    server.post(&format!("/v1/undo{key}"), form)
}

/// Removes the first line of a plan, whose id differs each time. Its changes and conflicts remain.
pub(crate) fn without_head(mut plan: Reply) -> Reply {
    assert!(plan.body.starts_with(r#"{"plan":""#), "{}", plan.body);
    plan.body = plan.body.split_once('\n').unwrap().1.to_owned();
    plan
}

/// The files below a key, without the index.
pub(crate) fn files_below(server: &Server, key: &str, more: &str) -> String {
    let reply = server.get(&format!("/v1/keys{key}?recursive=true{more}"));
    if reply.status == 404 {
        return String::new();
    }
    assert_eq!(reply.status, 200, "{}", reply.body);
    let line = |line: &str| {
        let line = json(line);
        format!("{}={} ttl: {}\n", line["key"], line["value"], line["ttl"] != Value::Null)
    };
    reply.body.lines().map(line).collect()
}

#[test]
fn read_of_the_past_has_the_exact_response() {
    let (_dir, server) = with_history();
    let a = r#"{"action":"GET","key":"/p/a","value":"1","index":4}"#;
    let b = r#"{"action":"GET","key":"/p/b","value":"2","index":4}"#;
    for (path, status, body) in [
        (
            "/v1/keys/p/a?at=3",
            200,
            "{\"action\":\"GET\",\"key\":\"/p/a\",\"value\":\"1\",\"index\":3}\n",
        ),
        ("/v1/keys/p/a?at=4", 200, &format!("{a}\n")),
        ("/v1/keys/p/a?at=2", 404, "404 page not found\n"),
        ("/v1/keys/p?at=2", 404, "404 page not found\n"),
        ("/v1/keys/p/a?at=0", 404, "404 page not found\n"),
        ("/v1/keys/p/b?at=6", 404, "404 page not found\n"),
        ("/v1/keys/p?at=4", 200, &format!("[{a},{b}]\n")),
        ("/v1/keys/p?at=4&limit=1", 200, &format!("[{a}]\n")),
        ("/v1/keys/p?at=4&start=b", 200, &format!("[{b}]\n")),
        ("/v1/keys/p?at=4&recursive=true", 200, &format!("{a}\n{b}\n")),
        ("/v1/keys/p?at=4&recursive=true&limit=1&start=b", 200, &format!("{b}\n")),
        (
            "/v1/list/p/?at=7",
            200,
            "{\"Key\":\"a\",\"Value\":\"3\",\"Type\":\"f\"} {\"Key\":\"d\",\"Value\":\".\",\"Type\":\"d\"}\n",
        ),
        ("/v1/list/p/?at=4&limit=1", 200, "{\"Key\":\"a\",\"Value\":\"1\",\"Type\":\"f\"}\n"),
        ("/v1/list/p/a?at=4", 400, "not a directory: /p/a\n"),
        ("/v1/list/p?at=2", 404, "404 page not found\n"),
    ] {
        let reply = server.get(path);
        assert_eq!((reply.status, &*reply.body), (status, body), "{path}");
    }
    let part = server.get("/v1/keys/p?at=4&limit=1");
    assert_eq!((part.next_entry(), part.number("x-etcd-index")), ("b", 4));
    assert!(part.number("x-raft-term") > 0 && part.number("x-raft-index") > 0);
    let subtree = server.get("/v1/keys/?at=7&recursive=true&limit=2");
    assert_eq!(subtree.next_entry(), "p/a", "{}", subtree.body);
}

#[test]
fn history_and_diff_have_the_exact_response() {
    let (_dir, server) = with_history();
    let line = |key: &str, rest: &str, index: u64| {
        format!(
            "{{\"action\":\"SET\",\"key\":\"{key}\",{rest},\"index\":{index},\"event\":{index},\"client\":\"127.0.0.1\"}}\n"
        )
    };
    let a1 = line("/p/a", r#""value":"1","newKey":true"#, 3);
    let b = line("/p/b", r#""value":"2","newKey":true"#, 4);
    let a2 = line("/p/a", r#""prevValue":"1","value":"3""#, 5);
    let gone = "{\"action\":\"DELETE\",\"key\":\"/p/b\",\"prevValue\":\"2\",\"index\":6,\"event\":6,\"client\":\"127.0.0.1\"}\n";
    let d = line("/p/d/x", r#""value":"4","newKey":true"#, 7);
    for (path, body) in [
        ("/v1/history/p/a", format!("{a1}{a2}")),
        ("/v1/history/p", String::new()),
        ("/v1/history/nothing?recursive=true", String::new()),
        ("/v1/history/p?recursive=true", format!("{a1}{b}{a2}{gone}{d}")),
        ("/v1/history/p?recursive=true&reverse=true", format!("{d}{gone}{a2}{b}{a1}")),
        ("/v1/history/p?recursive=true&from=4&to=5", format!("{b}{a2}")),
        ("/v1/history/p?recursive=true&from=4&limit=1", b.clone()),
        ("/v1/history/p?recursive=true&to=6&reverse=true&limit=2", format!("{gone}{a2}")),
        (
            "/v1/diff/p?from=4&to=7",
            "{\"key\":\"/p/a\",\"from\":\"1\",\"to\":\"3\"}\n{\"key\":\"/p/b\",\"from\":\"2\"}\n{\"key\":\"/p/d/x\",\"to\":\"4\"}\n".to_owned(),
        ),
        ("/v1/diff/p/d?from=0", "{\"key\":\"/p/d/x\",\"to\":\"4\"}\n".to_owned()),
        ("/v1/diff/p?from=7&to=7", String::new()),
    ] {
        let reply = server.get(path);
        assert_eq!((reply.status, timeless(&reply.body)), (200, body), "{path}");
        assert!(reply.number("x-raft-term") > 0 && reply.number("x-raft-index") > 0, "{path}");
    }
    for (path, index) in [("/v1/history/p", 8), ("/v1/diff/p?from=3&to=5", 5)] {
        assert_eq!(server.get(path).number("x-etcd-index"), index, "{path}");
    }
}

#[test]
fn restore_has_the_exact_response() {
    let (_dir, server) = with_history();
    let now = files_below(&server, "/", "");
    let dry = without_head(restore(&server, "/p", &[("at", "4"), ("dry_run", "true")]));
    let diff = "{\"key\":\"/p/a\",\"from\":\"3\",\"to\":\"1\"}\n{\"key\":\"/p/b\",\"to\":\"2\"}\n{\"key\":\"/p/d/x\",\"from\":\"4\"}\n";
    assert_eq!((dry.status, &*dry.body), (200, diff));
    assert_eq!(dry.number("x-etcd-index"), 8, "the index of the current state");
    assert!(dry.number("x-raft-term") > 0 && dry.number("x-raft-index") > 0);
    assert_eq!(files_below(&server, "/", ""), now, "a dry run writes nothing");
    for (key, form, status, body) in [
        ("/p", [("at", "4"), ("if_index", "6")], 409, "undo: /p/d/x was changed by 7\n"),
        ("/p/a", [("at", "4"), ("if_index", "4")], 409, "undo: /p/a was changed by 5\n"),
        (
            "/p",
            [("at", "4"), ("if_index", "7")],
            200,
            "{\"action\":\"RESTORE\",\"key\":\"/p\",\"at\":4,\"changed\":3,\"index\":9}\n",
        ),
        (
            "/p",
            [("at", "4"), ("if_index", "9")],
            200,
            "{\"action\":\"RESTORE\",\"key\":\"/p\",\"at\":4,\"changed\":0,\"index\":9}\n",
        ),
        (
            "/",
            [("at", "2"), ("ttl", "drop")],
            200,
            "{\"action\":\"RESTORE\",\"key\":\"/\",\"at\":2,\"changed\":3,\"index\":10}\n",
        ),
        (
            "/p/d/x",
            [("at", "8"), ("ttl", "keep")],
            200,
            "{\"action\":\"RESTORE\",\"key\":\"/p/d/x\",\"at\":8,\"changed\":1,\"index\":11}\n",
        ),
    ] {
        let reply = restore(&server, key, &form);
        assert_eq!((reply.status, &*reply.body), (status, body), "{key} {form:?}");
    }
    assert_eq!(files_below(&server, "/p", "&at=9"), files_below(&server, "/p", "&at=4"));
    assert_eq!(
        server.get("/v1/keys/p/d?at=9").status,
        404,
        "the restore removed the new directory"
    );
    assert_eq!(server.get("/v1/keys/p?at=10").status, 404);
    assert_eq!(server.get("/v1/diff/p?from=4&to=9").body, "");
    // All changes have the same index.
    let lines = server.get("/v1/history/?recursive=true&from=9&to=9").body;
    assert_eq!(lines.lines().count(), 4, "{lines}");
    assert!(lines.lines().all(|line| json(line)["index"] == 9), "{lines}");
}

#[test]
fn invalid_request_about_the_past_has_the_exact_error() {
    let (_dir, server) = with_history();
    for (path, status, body) in [
        ("/v1/keys/p?at=yesterday", 400, "at: neither an index nor a time: yesterday\n"),
        ("/v1/keys/p?at=", 400, "at: neither an index nor a time: (no name)\n"),
        ("/v1/keys/p?at=-10y", 400, "at: neither an index nor a time: -10y\n"),
        ("/v1/history/p?from=x", 400, "from: neither an index nor a time: x\n"),
        ("/v1/diff/p?from=3&to=y", 400, "to: neither an index nor a time: y\n"),
        ("/v1/keys/p?at=99", 400, "at: 99 is not reached; the newest is 8\n"),
        ("/v1/list/p?at=9", 400, "at: 9 is not reached; the newest is 8\n"),
        ("/v1/history/p?from=99", 400, "from: 99 is not reached; the newest is 8\n"),
        ("/v1/history/p?from=3&to=99", 400, "to: 99 is not reached; the newest is 8\n"),
        ("/v1/diff/p?from=3&to=99", 400, "to: 99 is not reached; the newest is 8\n"),
        ("/v1/diff/p?from=7&to=5", 400, "from 7 is after to 5\n"),
        ("/v1/history/p?from=7&to=5", 400, "from 7 is after to 5\n"),
        ("/v1/history/p?from=5&to=4", 400, "from 5 is after to 4\n"),
        ("/v1/diff/p", 400, "diff: from required\n"),
        ("/v1/history/p?limit=0", 400, "limit must be a whole number, 1 or more\n"),
        ("/v1/history/p?reverse=maybe", 400, "reverse must be true or false\n"),
        ("/v1/keys/p?at=3&recursive=true&stream=true", 400, "at and stream cannot be combined\n"),
        ("/v1/undo/p?at=3", 405, "method not allowed\n"),
    ] {
        let reply = server.get(path);
        assert_eq!((reply.status, &*reply.body), (status, body), "{path}");
    }
    let later = server.get("/v1/keys/p?at=2199-01-01T00:00:00Z");
    let begins = "at: 2199-01-01T00:00:00.000000000Z is not reached; the time is ";
    let now = later.body.strip_prefix(begins).unwrap_or_else(|| panic!("{}", later.body));
    assert!(later.status == 400 && time(now.trim()) > time(later.header("x-etcd-time")), "{now}");
    for (key, form, status, body) in [
        ("/p", vec![], 400, "undo: at required\n"),
        ("/p", vec![("at", "99")], 400, "at: 99 is not reached; the newest is 8\n"),
        ("/p", vec![("at", "x")], 400, "at: neither an index nor a time: x\n"),
        ("/p", vec![("at", "3"), ("if_index", "x")], 400, "if_index: valid index required\n"),
        ("/p", vec![("at", "3"), ("ttl", "5")], 400, "undo: ttl must be rest, keep or drop\n"),
        ("/p", vec![("at", "3"), ("dry_run", "x")], 400, "dry_run must be true or false\n"),
        ("/p", vec![("at", "3"), ("dryrun", "1")], 400, "unknown field: dryrun\n"),
        ("/_etcd/machines", vec![("at", "1")], 403, "reserved for the system: /_etcd/machines\n"),
    ] {
        let reply = restore(&server, key, &form);
        assert_eq!((reply.status, &*reply.body), (status, body), "{key} {form:?}");
    }
    // A restore of the root ignores the system's keys.
    let all = restore(&server, "/", &[("at", "0"), ("if_index", "8"), ("dry_run", "true")]);
    assert!(all.status == 200 && !all.body.contains("_etcd"), "{}", all.body);
}

/// Ten minutes ago, a new cluster did not exist: such a restore would delete every key.
#[test]
fn restore_to_a_time_before_the_first_command_is_refused() {
    let (_dir, server) = with_history();
    let end = "is before the first command; name a later time, or an index\n";
    for (at, shown) in
        [("-1w1h30m", "-610200s"), ("2001-01-01T00:00:00Z", "2001-01-01T00:00:00.000000000Z")]
    {
        for dry in ["true", "false"] {
            let refused = restore(&server, "/", &[("at", at), ("dry_run", dry)]);
            let line = format!("{shown} {end}");
            assert_eq!((refused.status, refused.body), (400, line), "{at} {dry}");
        }
    }
    assert!(server.get("/v1/keys/q").body.contains(r#""value":"5""#));
    assert_eq!(server.get("/v1/keys/q?at=-10m").status, 404);
    // Index 0 is explicit.
    let emptied = restore(&server, "/", &[("at", "0")]);
    assert_eq!(emptied.status, 200, "{}", emptied.body);
    assert_eq!(server.get("/v1/keys/q").status, 404);
}

/// The error names the slow read of the history, and not an overload.
#[test]
fn slow_read_of_history_times_out_with_its_own_error() {
    let (_dir, server) = with_history();
    for path in ["keys/p/a?at=3", "keys/p?at=3", "history/p/a?from=3", "diff/p?from=3"] {
        let reply = server.get(&format!("/v1/{path}&stale=true&timeout=0"));
        let late = "reading history timed out: raise timeout=\n";
        assert_eq!((reply.status, &*reply.body), (503, late), "{path}");
    }
}

#[test]
fn head_request_about_the_past_gets_the_headers_of_get() {
    let (_dir, server) = with_history();
    for path in ["/v1/keys/p/a?at=3", "/v1/keys/p?at=3", "/v1/history/p/a", "/v1/diff/p?from=3"] {
        let get = server.get(path);
        let headers = agent(WAIT_TIMEOUT).head(format!("{}{path}", server.url)).call().unwrap();
        assert_eq!(headers.status(), 200, "{path}");
        let index = headers.headers()["x-etcd-index"].to_str().unwrap();
        assert_eq!(index, get.header("x-etcd-index"), "{path}");
        assert_eq!(headers.into_body().read_to_string().unwrap(), "", "{path}");
    }
}

#[test]
fn times_may_have_any_time_zone() {
    let (_dir, server) = with_history();
    let lines = server.get("/v1/history/p?recursive=true").body;
    assert!(!lines.is_empty(), "the history has no event");
    for line in lines.lines().map(json) {
        let (index, time) = (line["index"].as_u64().unwrap(), line["time"].as_str().unwrap());
        let then = DateTime::parse_from_rfc3339(time).unwrap();
        let elsewhere = then.with_timezone(&FixedOffset::east_opt(9000).unwrap()).to_rfc3339();
        let by_index = server.get(&format!("/v1/keys/p?recursive=true&at={index}"));
        for time in [elsewhere.clone(), elsewhere.replace('+', "%2B")] {
            let by_time = server.get(&format!("/v1/keys/p?recursive=true&at={time}"));
            assert_eq!(by_time.number("x-etcd-index"), index, "{time}");
            assert_eq!(by_time.body, by_index.body, "{time}");
        }
        // A nanosecond earlier, the state was that of the previous index.
        let before = (then - chrono::TimeDelta::nanoseconds(1)).to_utc().to_rfc3339();
        let before = server.get(&format!("/v1/keys/?at={}", before.replace('+', "%2B")));
        assert_eq!(before.number("x-etcd-index"), index - 1);
    }
    assert_eq!(server.get("/v1/keys/p/a?at=-0s").number("x-etcd-index"), 8);
    assert_eq!(server.get("/v1/keys/p/a?at=-10m").status, 404, "the key did not exist then");
    assert_eq!(server.get("/v1/history/p/a?from=-10m").body.lines().count(), 2);
    assert_eq!(server.get("/v1/diff/p?from=-10m").body.lines().count(), 2);
}

fn time(text: &str) -> DateTime<FixedOffset> {
    DateTime::parse_from_rfc3339(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// A relative time counts from now, not from the last write, which may be long ago.
#[test]
fn relative_times_count_from_now() {
    let (_dir, server) = fresh();
    set(&server, "/cfg", "bad");
    set(&server, "/cfg", "good");
    let value = |more: &str| {
        let reply = server.get(&format!("/v1/keys/cfg?at=-1s{more}"));
        if reply.status == 200 { json(&reply.body)["value"].clone() } else { Value::Null }
    };
    for more in ["", "&stale=true", "&min_index=4"] {
        eventually("the value was good a second ago", || value(more) == "good");
    }
    let restored = restore(&server, "/cfg", &[("at", "-1s")]);
    let unchanged =
        "{\"action\":\"RESTORE\",\"key\":\"/cfg\",\"at\":4,\"changed\":0,\"index\":4}\n";
    assert_eq!((restored.status, &*restored.body), (200, unchanged));
    let plan = restore(&server, "/cfg", &[("at", "-1s"), ("dry_run", "true")]).body;
    assert!(plan.starts_with("{\"plan\":") && plan.lines().count() == 1, "{plan}");
    for path in ["history/cfg?from=-1s", "diff/cfg?from=-1s", "diff/cfg?from=-1s&to=-0s"] {
        let reply = server.get(&format!("/v1/{path}"));
        assert_eq!((reply.status, &*reply.body), (200, ""), "{path}");
    }
    assert_eq!(server.get("/v1/history/cfg?to=-1s").body.lines().count(), 2);
}

/// A time after the last write refers to the newest state, which is still current.
#[test]
fn time_since_the_last_write_is_the_newest_state() {
    let (_dir, server) = with_history();
    let newest = time(server.get("/v1/keys/q").header("x-etcd-time"));
    let since = (newest + chrono::TimeDelta::nanoseconds(1)).to_utc().to_rfc3339();
    let since = since.replace('+', "%2B");
    for stale in ["", "&stale=true"] {
        let reply = server.get(&format!("/v1/keys/?recursive=true&at={since}{stale}"));
        assert_eq!((reply.status, reply.number("x-etcd-index")), (200, 8), "{}", reply.body);
        let empty = server.get(&format!("/v1/history/?recursive=true&from={since}{stale}"));
        assert_eq!((empty.status, &*empty.body), (200, ""));
        let whole = server.get(&format!("/v1/history/p?recursive=true&to={since}{stale}"));
        assert_eq!(whole.body.lines().count(), 5, "{}", whole.body);
        let diff = server.get(&format!("/v1/diff/p?from=7&to={since}{stale}"));
        assert_eq!((diff.status, &*diff.body), (200, ""));
        let future = server.get(&format!("/v1/keys/q?at=2199-01-01T00:00:00Z{stale}"));
        assert_eq!(future.status, 400, "{}", future.body);
    }
}

/// The pages of a listing show a single state if the later ones use the time of the first.
#[test]
fn pages_after_the_first_show_the_state_of_the_first() {
    let (_dir, server) = with_history();
    let first = server.get("/v1/keys/?recursive=true&at=-0s&limit=1");
    let (next, then) = (first.header("x-etcd-next"), first.header("x-etcd-time"));
    let path = format!("/v1/keys/?recursive=true&at={then}&start={next}");
    let rest = server.get(&path);
    set(&server, "/zz", "later");
    let again = server.get(&path);
    assert_eq!((again.status, &again.body), (200, &rest.body));
    assert_eq!(again.number("x-etcd-index"), first.number("x-etcd-index"));
}

/// A key expires after the last command, so the state at the index of the first page still has it.
#[test]
fn later_page_lacks_a_key_that_expired_before_the_first() {
    let (_dir, server) = fresh();
    set(&server, "/p/a", "1");
    set(&server, "/p/b", "2");
    set_for(&server, "/p/z", "1");
    eventually("the key expires", || server.get("/v1/keys/p/z").status == 404);
    let first = server.get("/v1/keys/p?recursive=true&limit=1");
    set(&server, "/p/c", "later");

    let (next, then) = (first.header("x-etcd-next"), first.header("x-etcd-time"));
    let rest = server.get(&format!("/v1/keys/p?recursive=true&at={then}&start={next}"));
    assert_eq!(json(&rest.body)["key"], "/p/b", "{}", rest.body);
    assert_eq!(rest.number("x-etcd-event"), first.number("x-etcd-event"));
}

#[test]
fn expired_key_is_in_the_past_and_can_be_restored() {
    let (_dir, server) = fresh();
    let mut index = 0;
    eventually("the key outlives the second command", || {
        index = set_for(&server, "/t/lock", "1");
        set(&server, "/t/other", "y");
        server.get("/v1/keys/t/lock").status == 200
    });
    let gone = || server.get("/v1/keys/t/lock").status == 404;
    eventually("the key expires", gone);
    let then = server.get(&format!("/v1/keys/t/lock?at={index}"));
    assert!(then.body.contains(r#""value":"x""#) && then.body.contains("expiration"));
    // It expired after the second command, which still saw it.
    assert_eq!(server.get(&format!("/v1/keys/t/lock?at={}", index + 1)).status, 200);
    assert_eq!(server.get("/v1/keys/t/lock?at=-0s").status, 404);
    let diff = |to: &str| server.get(&format!("/v1/diff/t?from={}{to}", index + 1)).body;
    assert_eq!(diff(""), "{\"key\":\"/t/lock\",\"from\":\"x\"}\n");
    assert_eq!(diff(&format!("&to={}", index + 1)), "");
    // Its deadline has passed: it is not restored, and a dry run does not list it.
    let at = index.to_string();
    for dry in ["true", "false"] {
        let form = [("at", at.as_str()), ("leases", "true"), ("ttl", "keep"), ("dry_run", dry)];
        assert!(!restore(&server, "/t/lock", &form).body.contains("\"to\":"));
        assert!(gone());
    }
    let left_alone = restore(&server, "/t/lock", &[("at", &at)]);
    assert!(left_alone.body.contains(r#""hazard":"lease""#) && gone(), "{}", left_alone.body);
    let back = restore(&server, "/t/lock", &[("at", &at), ("leases", "true")]);
    assert!(back.body.contains(r#""changed":1"#), "{}", back.body);
    // It gets its TTL of one second again.
    let line = server.get("/v1/history/t/lock?reverse=true&limit=2").body;
    let line = line.lines().find(|line| !line.contains("EXPIRE")).unwrap();
    assert_eq!(json(line)["index"], back.number("x-etcd-index"));
    eventually("the key expires again", gone);
    assert!(line.contains(r#""action":"SET""#) && line.contains("expiration"), "{line}");
    let back = restore(&server, "/t/lock", &[("at", &at), ("leases", "true"), ("ttl", "drop")]);
    assert!(back.body.contains(r#""changed":1"#), "{}", back.body);
    let line = server.get("/v1/keys/t/lock").body;
    assert!(line.contains(r#""value":"x""#) && !line.contains("expiration"), "{line}");
}

/// Without the deadline, a lock would stay forever.
#[test]
fn restore_brings_back_the_deadline_of_an_unchanged_value() {
    let (_dir, server) = fresh();
    let at = set_for(&server, "/lock", "1000").to_string();
    set(&server, "/lock", "x");
    let back = restore(&server, "/lock", &[("at", &at), ("leases", "true")]);
    assert!(back.body.contains(r#""changed":1"#), "{}", back.body);
    assert!(server.get("/v1/keys/lock").body.contains("expiration"));
}

/// The events between any two indexes are the matching part of the whole history, including
/// expiries.
#[test]
fn histories_of_all_ranges_match_the_whole_history() {
    let (_dir, server) = fresh();
    for round in 0..6 {
        set_for(&server, &format!("/h/{round}"), "1");
        set(&server, "/h/x", "y");
        if round % 2 == 0 {
            let gone = || server.get(&format!("/v1/keys/h/{round}")).status == 404;
            eventually("the key expires", gone);
        }
    }
    let form = [("at", "4"), ("leases", "true")];
    assert_eq!(restore(&server, "/h", &form).status, 200);
    let whole = server.get("/v1/history/?recursive=true");
    let newest = whole.number("x-etcd-index");
    assert!(whole.body.contains("EXPIRE"));
    for from in 1..=newest {
        for to in from..=newest {
            let path = format!("/v1/history/?recursive=true&from={from}&to={to}");
            let index = |line: &&str| json(line)["index"].as_u64().unwrap();
            let lines = whole.body.lines().filter(|line| (from..=to).contains(&index(line)));
            let lines: Vec<_> = lines.collect();
            let part = server.get(&path).body;
            // Keys that expired meanwhile come after the newest command.
            let known = |line: &&str| to < newest || lines.contains(line);
            assert_eq!(part.lines().filter(known).collect::<Vec<_>>(), lines, "{path}");
            let mut backward: Vec<_> = part.lines().collect();
            let reverse = server.get(&format!("{path}&reverse=true")).body;
            let mut reverse: Vec<_> = reverse.lines().collect();
            reverse.reverse();
            reverse.truncate(backward.len());
            backward.truncate(reverse.len());
            assert_eq!(reverse, backward, "{path}");
        }
    }
}

/// A restore replaces whatever is in the place of an old key.
#[test]
fn restore_replaces_what_is_in_the_place_of_an_old_key() {
    let (_dir, server) = fresh();
    set(&server, "/p/d", "1");
    server.delete("/v1/keys/p/d");
    set(&server, "/p/d/x/y", "2");
    server.delete("/v1/keys/p/d/x/y");
    // An empty directory is in the place of the file.
    let dry = without_head(restore(&server, "/p", &[("at", "3"), ("dry_run", "true")]));
    assert_eq!(dry.body, "{\"key\":\"/p/d\",\"to\":\"1\"}\n");
    assert!(restore(&server, "/p", &[("at", "3")]).body.contains(r#""changed":1"#));
    assert_eq!(server.get("/v1/list/p").body, "{\"Key\":\"d\",\"Value\":\"1\",\"Type\":\"f\"}\n");
}

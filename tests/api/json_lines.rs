//! Lines of JSON are labelled `application/x-ndjson`, and one document `application/json`, whatever `Accept` says.

use crate::api::past::{fresh, set};
use crate::support::{Server, WAIT_TIMEOUT};

const JSON: &str = "application/json";
const NDJSON: &str = "application/x-ndjson";

#[test]
fn json_lines_are_labelled() {
    let (_dir, server) = fresh();
    set(&server, "/d/a", "1");
    // A listing of this size is streamed.
    set(&server, "/large/a", &"x".repeat(100_000));
    set(&server, "/large/b", "1");
    for (method, path) in [
        ("GET", "/v1/keys/d?recursive=true"),
        ("GET", "/v1/keys/d?recursive=true&at=3"),
        ("GET", "/v1/keys/large?recursive=true"),
        ("GET", "/v1/keys/?prefix=/d"),
        ("HEAD", "/v1/keys/d?recursive=true"),
        ("GET", "/v1/history/d/a"),
        ("GET", "/v1/history/none"),
        ("GET", "/v1/diff/d?from=1"),
        ("GET", "/v1/timeline"),
        ("GET", "/v1/log"),
        ("GET", "/v1/quotas/"),
        ("GET", "/v1/retention"),
    ] {
        assert_labelled(&server, method, path);
    }
}

/// Their bodies do not end, or contain the time of the request.
#[test]
fn streams_and_plans_are_labelled() {
    let (_dir, server) = fresh();
    set(&server, "/d/a", "1");
    let agent = server.agent(WAIT_TIMEOUT);
    for accept in [JSON, NDJSON] {
        for path in [
            "/v1/watch/d?stream=true",
            "/v1/keys/d?recursive=true&stream=true",
            "/v1/keys/d?recursive=true&stream=true&after=1",
            "/v1/commits",
            "/v1/feed?start=now",
            "/v1/pulse",
            "/v1/state",
        ] {
            let request = agent.get(format!("{}{path}", server.url)).header("accept", accept);
            assert_eq!(request.call().unwrap().headers()["content-type"], NDJSON, "{path}");
        }
        let plan = server.ask("POST", "/v1/undo/d?at=2&dry_run=true", &[("accept", accept)]);
        assert_eq!(plan.header("content-type"), NDJSON);
    }
}

#[test]
fn other_responses_keep_their_type() {
    let (_dir, server) = fresh();
    set(&server, "/d/a", "1");
    set(&server, "/large/a", &"x".repeat(100_000));
    set(&server, "/large/b", "1");
    for (method, path, expected) in [
        ("GET", "/v1/keys/d/a", JSON),
        ("GET", "/v1/keys/d", JSON),
        ("GET", "/v1/keys/large", JSON),
        ("GET", "/v1/list/d", JSON),
        ("GET", "/v1/list/large", JSON),
        ("GET", "/v1/watch/d?index=1", JSON),
        ("GET", "/v1/machines?detail=true", JSON),
        ("GET", "/v1/keys/none?recursive=true", "text/plain; charset=utf-8"),
        ("PUT", "/v1/keys/d/a?value=2", JSON),
        ("POST", "/v1/undo/d?at=3", JSON),
    ] {
        let reply = server.ask(method, path, &[("accept", NDJSON)]);
        assert_eq!(reply.header("content-type"), expected, "{method} {path}");
        assert_eq!(reply.header("vary"), "", "{method} {path}");
    }
}

fn assert_labelled(server: &Server, method: &str, path: &str) {
    for headers in [&[][..], &[("accept", JSON)], &[("accept", NDJSON)]] {
        let reply = server.ask(method, path, headers);
        assert_eq!(reply.status, 200, "{path}: {}", reply.body);
        assert_eq!(reply.header("content-type"), NDJSON, "{path}");
        assert_eq!(reply.header("vary"), "", "{path}");
    }
}

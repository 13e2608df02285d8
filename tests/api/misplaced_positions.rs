//! A read refuses a field that names a position at which it would not read.

use crate::api::past::{fresh, set};

#[test]
fn misplaced_position_is_refused_on_every_route() {
    let (_dir, server) = fresh();
    set(&server, "/d/k", "1");
    set(&server, "/d/k", "2");
    for (request, field) in [
        ("GET /v1/keys/d/k?", "index"),
        ("GET /v1/keys/d/k?", "rev"),
        ("GET /v1/keys/d/k?", "revision"),
        ("GET /v1/keys/d/k?wait=true&", "waitIndex"),
        ("GET /v1/keys/d/k?", "minIndex"),
        ("GET /v1/keys/d/k?", "At"),
        ("GET /v1/keys/d/k?at=4&", "at"),
        ("GET /v1/keys/missing?", "index"),
        ("GET /v1/keys/d?recursive=true&", "after"),
        ("GET /v1/keys/d?recursive=true&stream=true&timeout=0&", "index"),
        ("GET /v1/list/d?", "to"),
        ("GET /v1/watch/d?timeout=0&", "from"),
        ("GET /v1/watch/d?timeout=0&", "at"),
        ("POST /v1/watch/d?timeout=0&", "start"),
        ("GET /v1/history/d/k?", "at"),
        ("GET /v1/history/d/k?", "since"),
        ("GET /v1/diff/d?from=3&", "before"),
        ("GET /v1/timeline?", "from"),
        ("GET /v1/top?", "at"),
        ("GET /v1/log?", "from"),
        ("GET /v1/state?", "index"),
        ("GET /v1/quotas?", "at"),
        ("GET /v1/retention?", "at"),
        ("GET /v1/machines?", "at"),
        ("GET /v1/auth/whoami?", "at"),
        ("POST /v3/maintenance/status?", "revision"),
        ("GET /v1/pulse?", "after"),
        ("GET /v1/feed?", "index"),
        ("GET /v1/commits?", "from"),
    ] {
        let (method, path) = request.split_once(' ').unwrap();
        let reply = server.ask(method, &format!("{path}{field}=3"), &[]);
        assert_eq!(reply.status, 400, "{request}{field}: {}", reply.body);
        assert!(reply.body.contains(&format!("{field}=")), "{request}{field}: {}", reply.body);
    }
    assert_eq!(
        server.get("/v1/keys/d/k?index=3").body,
        "this request does not take the position index=; it takes at=, start=, min_index=\n"
    );
}

#[test]
fn position_in_the_body_of_a_read_is_refused() {
    let (_dir, server) = fresh();
    set(&server, "/k", "1");
    for path in ["/v1/keys/k", "/v1/feed"] {
        let reply = server.anonymous_client().ask("GET", path, &[("at", "2")]);
        assert_eq!(reply.status, 400, "{path}: {}", reply.body);
    }
}

/// Clients of the first etcd send `index=0`, and `EventSource` repeats its first URL.
#[test]
fn absent_or_replaced_position_is_accepted() {
    let (_dir, server) = fresh();
    set(&server, "/k", "1");
    for path in ["/v1/keys/k?index=0", "/v1/keys/k?index=&to="] {
        assert_eq!(server.get(path).status, 200, "{path}");
    }
    for path in ["/v1/watch/k?index=1", "/v1/keys/k?recursive=true&min_index=1&after=1"] {
        let path = format!("{path}&stream=true&timeout=0");
        assert_eq!(server.ask("GET", &path, &[("last-event-id", "2")]).status, 200, "{path}");
    }
}

#[test]
fn stale_read_waits_for_its_min_index() {
    let (_dir, server) = fresh();
    set(&server, "/k", "1");
    assert_eq!(server.get("/v1/keys/k?stale=true&min_index=3").status, 200);
    assert_eq!(server.get("/v1/keys/k?stale=true&min_index=4&timeout=0.1").status, 503);
}

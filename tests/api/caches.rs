//! No cache may keep a response: it would show an earlier state as the current one.

use crate::api::past::{fresh, set};

#[test]
fn every_response_forbids_caching() {
    let (_dir, server) = fresh();
    set(&server, "/d/k", "1");
    for (method, path, status) in [
        ("GET", "/v1/keys/d/k", 200),
        ("HEAD", "/v1/keys/d/k?raw=true", 200),
        ("GET", "/v1/keys/d?recursive=true&at=3", 200),
        ("GET", "/v1/keys/missing", 404),
        ("GET", "/v1/watch/d?index=3", 200),
        ("GET", "/v1/watch/d?timeout=0", 204),
        ("GET", "/v1/watch/d?stream=true&timeout=0", 200),
        ("GET", "/v1/watch/d?after=99", 410),
        ("GET", "/v1/machines", 200),
        ("GET", "/health", 200),
        ("GET", "/metrics", 200),
        ("GET", "/page/main.js", 200),
        ("GET", "/unknown", 404),
        ("GET", "/v3/kv/range", 405),
        ("POST", "/v3/maintenance/status", 200),
    ] {
        let reply = server.ask(method, path, &[]);
        assert_eq!((reply.status, reply.header("cache-control")), (status, "no-store"), "{path}");
    }
}

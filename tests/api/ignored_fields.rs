//! A read names the fields that had no effect in `X-Etcd-Ignored`.

use crate::api::past::{fresh, set};

const IGNORED: &str = "x-etcd-ignored";

#[test]
fn read_names_exactly_the_fields_without_effect() {
    let (_dir, server) = fresh();
    set(&server, "/d/k", "1");
    for (path, ignored) in [
        ("/v1/keys/d/k", ""),
        ("/v1/keys/d/k?stale=true", ""),
        ("/v1/keys/d/k?quorum=true", "quorum"),
        ("/v1/keys/d/k?stale=true&min_index=1&index=0&wait", "index, wait"),
        ("/v1/keys/d/k?timeout=3&timeout=2", "timeout"),
        ("/v1/keys/d?match=x&children=true&stream=true", "match, children, stream"),
        ("/v1/keys/d?recursive=true&match=k&limit=1&start=k&at=3&timeout=5", ""),
        ("/v1/keys/d?recursive=true&match=k&ignore_case=true", ""),
        ("/v1/keys/d?recursive=true&ignore_case=true", "ignore_case"),
        ("/v1/keys/d?recursive=true&children=true&match=x&action=set", "match, action"),
        ("/v1/keys/d?recursive=true&stream=true&timeout=0.1&after=1&action=set&bookmarks=1", ""),
        ("/v1/list/d?recursive=true&limit=1", "recursive"),
        ("/v1/history/?exact=&recursive=1&from=1&to=3&by=bob&reverse=1&limit=1&min_index=1", ""),
        ("/v1/history/?user=bob&action=set", "user, action"),
        ("/v1/diff/?from=1&to=3&by=bob&limit=1", "by, limit"),
        ("/v1/timeline?prefix=/d&limit=1&by=bob", "by"),
        ("/v1/top?prefix=/d&from=1&to=3&limit=1&sort=bytes&depth=1&by=bob", "by"),
        ("/v1/quotas/?exact=d", "exact"),
        ("/v1/retention?timeout=5&prefix=/d", "prefix"),
        ("/v1/machines?detail=true&role=leader", "role"),
        ("/version?x=1", "x"),
        ("/v1/watch/d?index=3&children=true&action=set", ""),
        ("/v1/watch/d?after=1&index=9&bookmarks=true&by=bob", "index, bookmarks, by"),
        ("/v1/watch/d?stream=true&timeout=0.1&bookmarks=true&match=x", "match"),
    ] {
        let reply = server.get(path);
        assert_eq!((reply.status, reply.header(IGNORED)), (200, ignored), "{path}");
    }
    assert_eq!(server.post("/v1/watch/d", &[("index", "3"), ("by", "bob")]).header(IGNORED), "by");
}

#[test]
fn body_of_a_read_is_named() {
    let (_dir, server) = fresh();
    for value in ["bob".to_owned(), "b".repeat(10_000)] {
        let reply = server.anonymous_client().ask("GET", "/v1/history/", &[("by", &value)]);
        assert_eq!((reply.status, reply.header(IGNORED)), (200, "(body)"));
    }
}

#[test]
fn names_are_encoded_and_bounded() {
    let (_dir, server) = fresh();
    let ignored =
        |query: &str| server.get(&format!("/v1/list/?{query}")).header(IGNORED).to_owned();
    assert_eq!(
        ignored("a%0D%0Ab:+c,=1&=2&(body)&x&x"),
        "a%0D%0Ab%3A%20c%2C, (empty), %28body%29, x"
    );
    assert_eq!(ignored(&"%C3%A4".repeat(1000)), "%C3%A4".repeat(16) + "...");
    let names: Vec<_> = (0..1000).map(|number| format!("n{number}")).collect();
    assert_eq!(ignored(&names.join("&")), names[..16].join(", ") + ", (more)");
}

//! The error responses of a single healthy machine, and the size limits of requests.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use tempfile::TempDir;

use crate::support::{Server, eventually};

fn fresh() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/file", &[("value", "x")]);
    server.post("/v1/keys/dir/file", &[("value", "x")]);
    (dir, server)
}

/// Sends raw bytes and reads until the connection closes.
fn raw(server: &Server, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
    stream.write_all(bytes).unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).unwrap();
    reply
}

/// Sends a request with a body and returns the raw response.
fn ask(server: &Server, method: &str, path: &str, body: &str) -> String {
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    );
    raw(server, request.as_bytes())
}

#[test]
fn invalid_request_gets_a_one_line_error() {
    let (_dir, server) = fresh();
    let post = |path: &str, form: &[(&str, &str)]| server.post(path, form);
    let ttl = "set: ttl must be a whole number of seconds, 1 or more\n";
    let cases = [
        (server.get("/v1/keys/nothing"), 404, "404 page not found\n"),
        (server.delete("/v1/keys/nothing"), 404, "404 page not found\n"),
        (server.get("/v1/list/nothing"), 404, "404 page not found\n"),
        (
            post("/v1/testAndSet/nothing", &[("prevValue", "a"), ("value", "b")]),
            404,
            "404 page not found\n",
        ),
        (
            post("/v1/testAndSet/file", &[("prevValue", "a"), ("value", "b")]),
            400,
            "Test x==a fails\n",
        ),
        (post("/v1/keys/file", &[]), 400, "Set: Value Required\n"),
        (post("/v1/keys/file", &[("value", "")]), 400, "Set: Value Required\n"),
        (post("/v1/testAndSet/file", &[("prevValue", "x")]), 400, "TestAndSet: Value Required\n"),
        (post("/v1/testAndSet/file", &[("value", "x")]), 400, "TestAndSet: PrevValue Required\n"),
        (
            post("/v1/keys/file", &[("value", "x"), ("prevValue", "")]),
            400,
            "TestAndSet: PrevValue Required\n",
        ),
        (
            post("/v1/testAndSet/file", &[("prevValue", "a\nb"), ("value", "b")]),
            400,
            "Test x==a\\nb fails\n",
        ),
        (post("/v1/keys/file", &[("value", "x"), ("ttl", "0")]), 400, ttl),
        (post("/v1/keys/file", &[("value", "x"), ("ttl", "1.5")]), 400, ttl),
        (post("/v1/keys/file", &[("value", "x"), ("ttl", "soon")]), 400, ttl),
        (
            post("/v1/watch/file", &[("index", "x")]),
            400,
            "Watch From Index: Valid Index Required\n",
        ),
        (server.get("/v1/watch/file?index=-1"), 400, "Watch From Index: Valid Index Required\n"),
        (post("/v1/keys/dir", &[("value", "x")]), 400, "not a file: /dir\n"),
        (server.delete("/v1/keys/dir"), 400, "not a file: /dir\n"),
        (post("/v1/keys/", &[("value", "x")]), 400, "not a file: /\n"),
        (post("/v1/keys/file/below", &[("value", "x")]), 400, "not a directory: /file\n"),
        (server.get("/v1/list/file"), 400, "not a directory: /file\n"),
        (server.get("/v1/keys/%FF"), 400, "key must be UTF-8\n"),
        (post("/v1/keys/_etcd/x", &[("value", "x")]), 403, "reserved for the system: /_etcd/x\n"),
        (server.delete("/v1/keys/_etcd/cluster"), 403, "reserved for the system: /_etcd/cluster\n"),
        (server.get("/page/none.js"), 404, "404 page not found\n"),
        (server.get("/v1/keysfoo"), 404, "404 page not found\n"),
        (server.get("/v2/keys/foo"), 404, "404 page not found\n"),
    ];
    for (reply, status, body) in cases {
        assert_eq!((reply.status, &*reply.body), (status, body));
        assert_eq!(reply.header("content-type"), "text/plain; charset=utf-8");
        assert_ne!(reply.header("x-etcd-error"), "", "{body}");
    }
}

/// Many errors have the same status, and a text may contain any value.
#[test]
fn every_error_has_a_code() {
    let (_dir, server) = fresh();
    for (method, path, status, code) in [
        ("GET", "/v1/keys/nothing", 404, "key-not-found"),
        ("HEAD", "/v1/keys/nothing", 404, "key-not-found"),
        ("GET", "/v1/keys/nothing?recursive=true", 404, "key-not-found"),
        ("DELETE", "/v1/keys/nothing", 404, "key-not-found"),
        ("GET", "/v1/keysfoo", 404, "unknown-path"),
        ("DELETE", "/v1/machines/nothing", 404, "name-not-found"),
        ("DELETE", "/v1/auth/users/nothing", 404, "name-not-found"),
        ("DELETE", "/v1/auth/tokens/nothing", 404, "name-not-found"),
        ("PUT", "/v1/keys/file?value=y&prevExist=false", 400, "key-exists"),
        ("PUT", "/v1/keys/file?value=y&prevValue=z", 400, "test-failed"),
        ("PUT", "/v1/keys/file?value=y&TTL=5", 400, "invalid-request"),
        ("PUT", "/v1/keys/dir?value=y", 400, "not-a-file"),
        ("PUT", "/v1/keys/file/below?value=y", 400, "not-a-directory"),
        ("DELETE", "/v1/keys/dir?dir=true", 400, "not-empty"),
        ("GET", "/v1/keys/file?at=1000", 400, "not-reached"),
        ("GET", "/v1/keys/file?min_index=1000&timeout=0.05", 503, "behind"),
        ("PUT", "/v1/keys/_etcd/x?value=y", 403, "reserved"),
        ("GET", "/debug", 403, "not-permitted"),
        ("DELETE", "/version", 405, "method-not-allowed"),
        ("POST", "/v1/undo/dir?at=3&if_index=3", 409, "conflict"),
        ("GET", "/v1/keys/file", 200, ""),
        ("GET", "/v1/watch/file?timeout=0", 204, ""),
    ] {
        let reply = server.ask(method, path, &[]);
        assert_eq!((reply.status, reply.header("x-etcd-error")), (status, code), "{method} {path}");
    }
    let page = server.ask("PUT", "/v1/keys/file?value=y", &[("origin", "http://evil.example")]);
    assert_eq!((page.status, page.header("x-etcd-error")), (403, "cross-site"));
    let large = server.post("/v1/keys/file", &[("value", &"v".repeat(1 << 20))]);
    assert_eq!((large.status, large.header("x-etcd-error")), (413, "too-large"));
    // The first response to a refused request is repeated with its code.
    for _ in 0..2 {
        let key = [("idempotency-key", "1")];
        let again = server.ask("PUT", "/v1/keys/file?value=y&prevExist=false", &key);
        assert_eq!((again.status, again.header("x-etcd-error")), (400, "key-exists"));
    }
}

/// A conditional write whose condition does not hold or is invalid.
#[test]
fn failed_condition_gets_a_one_line_error() {
    let (_dir, server) = fresh();
    server.post("/v1/keys/file", &[("value", "x")]);
    server.post("/v1/keys/dir/x", &[("value", "x")]);
    let post = |path: &str, form: &[(&str, &str)]| server.post(path, form);
    let cases = [
        (
            post("/v1/keys/file", &[("value", "y"), ("prevExist", "false")]),
            400,
            "key already exists: /file\n",
        ),
        (
            post("/v1/keys/dir", &[("value", "y"), ("prevExist", "false")]),
            400,
            "not a file: /dir\n",
        ),
        (
            post("/v1/keys/new", &[("value", "y"), ("prevExist", "true")]),
            400,
            "set: prevExist must be false\n",
        ),
        (
            post("/v1/keys/new", &[("value", "y"), ("prevExist", "false"), ("prevValue", "x")]),
            400,
            "set: prevValue and prevExist cannot be combined\n",
        ),
        (server.delete("/v1/keys/file?prevValue=y"), 400, "Test x==y fails\n"),
        (server.delete("/v1/keys/new?prevValue=y"), 404, "404 page not found\n"),
        (server.delete("/v1/keys/file?prevValue="), 400, "delete: prevValue required\n"),
        (
            server.delete("/v1/keys/dir?prevValue=y&dir=true"),
            400,
            "delete: prevValue and dir cannot be combined\n",
        ),
    ];
    for (reply, status, body) in cases {
        assert_eq!((reply.status, &*reply.body), (status, body));
    }
}

/// An unknown field may be a misspelt condition or limit, or the rest of a value with an unescaped
/// `&`.
#[test]
fn write_with_an_unknown_field_is_refused() {
    let (_dir, server) = fresh();
    let long = "n".repeat(100);
    let cut = format!("unknown field: {}...\n", "n".repeat(64));
    let cases = [
        ("POST", "/v1/keys/file", "value=y&prevexist=false", "unknown field: prevexist\n"),
        ("PUT", "/v1/keys/file", "value=y&TTL=5", "unknown field: TTL\n"),
        ("POST", "/v1/keys/file", "value=a&b", "unknown field: b\n"),
        ("POST", "/v1/keys/file", "value=a&=b", "unknown field: (no name)\n"),
        ("POST", "/v1/keys/file?recursive=true", "value=y", "unknown field: recursive\n"),
        ("POST", "/v1/keys/file", "value=y&a%0A%1B[2Jb=1", "unknown field: a\\n\\u{1b}[2Jb\n"),
        ("POST", "/v1/keys/file", "value=y&%FFa=1", "unknown field: \u{fffd}a\n"),
        ("POST", "/v1/keys/file", &*format!("value=y&{long}"), &*cut),
        // Fields of reads are unknown to writes.
        ("POST", "/v1/keys/file", "value=y&index=3", "unknown field: index\n"),
        ("POST", "/v1/testAndSet/file", "prevValue=x&value=y&ttl=5&x=", "unknown field: x\n"),
        ("DELETE", "/v1/keys/file?prevExist=false", "", "unknown field: prevExist\n"),
        (
            "POST",
            "/v1/testAndSet/file",
            "prevValue=x&value=y&prevExist=false",
            "unknown field: prevExist\n",
        ),
        ("POST", "/v1/keys/file?dir=true", "value=y", "unknown field: dir\n"),
        ("DELETE", "/v1/machines/unknown?force=true", "", "unknown field: force\n"),
    ];
    for (method, path, body, line) in cases {
        let reply = ask(&server, method, path, body);
        assert!(reply.starts_with("HTTP/1.1 400") && reply.ends_with(line), "{body}: {reply}");
    }
    assert!(server.get("/v1/keys/file").body.contains(r#""value":"x""#));
    let fields = "value=y&&prevValue=x&ttl=100&timeout=5&";
    assert!(ask(&server, "POST", "/v1/keys/file", fields).starts_with("HTTP/1.1 200"));
    assert!(ask(&server, "DELETE", "/v1/keys/file?timeout=5", "").starts_with("HTTP/1.1 200"));
    // Reads ignore unknown fields.
    assert_eq!(server.get("/v1/keys/dir?recursive=true&pretty&x=1").status, 200);
    assert_eq!(server.get("/v1/list/dir?sorted=true").status, 200);
    assert_eq!(server.post("/v1/watch/dir", &[("index", "3"), ("wait", "true")]).status, 200);
}

/// The second field may be the rest of a value with an unescaped `&`, such as a URL.
#[test]
fn write_with_a_repeated_field_is_refused() {
    let (_dir, server) = fresh();
    let twice = "timeout=5&timeout=6";
    for (method, path, body, name) in [
        ("POST", "/v1/keys/u", "value=http://host/form?name=x&value=y", "value"),
        ("PUT", "/v1/keys/u?value=a&value=b", "value=c", "value"),
        ("PUT", "/v1/keys/file", "value=a&ttl=&ttl=5", "ttl"),
        ("PUT", "/v1/keys/file", "value=a&prevValue=x&prevValue=x", "prevValue"),
        ("POST", "/v1/testAndSet/file", "prevValue=x&value=a?b&value=c", "value"),
        ("DELETE", "/v1/keys/file?prevValue=x&prevValue=y", "", "prevValue"),
        ("POST", "/v1/undo/file", "at=2&at=3", "at"),
        ("POST", "/v1/undo/file", "at=2&dry_run=true&dry_run=false", "dry_run"),
        ("PUT", "/v1/quotas/a", "bytes=1GiB&bytes=2GiB", "bytes"),
        ("DELETE", "/v1/quotas/a", twice, "timeout"),
        ("PUT", "/v1/auth", "enabled=false&enabled=true", "enabled"),
        ("POST", "/v1/auth/users/u", "password=a&password=b", "password"),
        ("PUT", "/v1/auth/users/u", "password=a&password=b", "password"),
        ("DELETE", "/v1/auth/users/u", twice, "timeout"),
        ("PUT", "/v1/auth/users/u/roles/r", twice, "timeout"),
        ("POST", "/v1/auth/roles/r", twice, "timeout"),
        ("PUT", "/v1/auth/roles/r/grants", "right=read&key=/a&key=/b", "key"),
        ("DELETE", "/v1/auth/roles/r/grants", "key=/a&key=/b", "key"),
        ("POST", "/v1/auth/tokens", "user=a&user=b", "user"),
        ("DELETE", "/v1/auth/tokens/1", twice, "timeout"),
        ("POST", "/v1/auth/authority", twice, "timeout"),
        ("POST", "/v1/backup", "to=/a&to=/b", "to"),
        ("DELETE", "/v1/machines/unknown?timeout=5&timeout=6", "", "timeout"),
        ("DELETE", "/v1/machines/unknown", twice, "timeout"),
    ] {
        let reply = ask(&server, method, path, body);
        let line = format!(
            "\r\n\r\nrepeated field: {name}; write & in a value as %26 (curl --data-urlencode)\n"
        );
        assert!(
            reply.starts_with("HTTP/1.1 400") && reply.ends_with(&line),
            "{method} {path} {body}: {reply}"
        );
    }
    assert_eq!(server.get("/v1/keys/u").status, 404);
    assert!(server.get("/v1/keys/file").body.contains(r#""value":"x""#));
}

#[test]
fn percent_encoded_ampersand_is_part_of_the_value() {
    let (_dir, server) = fresh();
    let reply = ask(&server, "POST", "/v1/keys/a", "value=http://host/form?name=x%26value=y");
    assert!(reply.contains(r#""value":"http://host/form?name=x\u0026value=y""#), "{reply}");
}

#[test]
fn read_uses_the_first_of_repeated_fields() {
    let (_dir, server) = fresh();
    let first = server.get("/v1/keys/file?stale=true&stale=maybe&timeout=5&timeout=x");
    assert_eq!(first.status, 200, "{}", first.body);
}

/// Clients of the first etcd send empty fields for values that are not set.
#[test]
fn empty_number_or_index_zero_counts_as_absent() {
    let (_dir, server) = fresh();
    let set = server.post("/v1/keys/a", &[("value", "x"), ("ttl", "")]);
    assert!(set.status == 200 && !set.body.contains("expiration"), "{}", set.body);
    for index in ["", "0"] {
        // There are older events: an index of 1 returns one.
        let nothing = server.get(&format!("/v1/watch/a?timeout=0&index={index}"));
        assert_eq!((nothing.status, nothing.number("x-etcd-event")), (204, 5));
    }
    assert_eq!(server.get("/v1/watch/a?timeout=0&index=1").status, 200);
}

/// An error is a single line without control characters, whatever a client has stored or sent.
#[test]
fn control_characters_in_errors_are_escaped() {
    let (_dir, server) = fresh();
    let text = "a\n\u{1b}[2J\u{7f}\u{9b}\0\r\t\u{2028}\u{202e}";
    let path = "%0A%1B%5B2J%7F%C2%9B%00%0D%09%E2%80%A8%E2%80%AE";
    let shown = r"\n\u{1b}[2J\u{7f}\u{9b}\0\r\t\u{2028}\u{202e}";
    server.post("/v1/keys/held", &[("value", text)]);
    server.post(&format!("/v1/keys/{path}"), &[("value", "x")]);
    server.post(&format!("/v1/keys/dir/{path}/x"), &[("value", "x")]);
    let form = [("prevValue", text), ("value", "x")];
    for (reply, line) in [
        (server.post("/v1/testAndSet/file", &form), format!("Test x==a{shown} fails\n")),
        (
            server.post("/v1/testAndSet/held", &[("prevValue", "x"), ("value", "y")]),
            format!("Test a{shown}==x fails\n"),
        ),
        (server.delete(&format!("/v1/keys/dir/{path}")), format!("not a file: /dir/{shown}\n")),
        (server.get(&format!("/v1/list/{path}")), format!("not a directory: /{shown}\n")),
        (
            server.post(&format!("/v1/keys/_etcd/{path}"), &[("value", "x")]),
            format!("reserved for the system: /_etcd/{shown}\n"),
        ),
    ] {
        assert_eq!(reply.body, line);
    }
}

#[test]
fn invalid_request_takes_no_index() {
    let (_dir, server) = fresh();
    let before = server.get("/health").number("x-etcd-index");
    server.post("/v1/keys/file", &[]);
    server.post("/v1/keys/file", &[("value", "x"), ("TTL", "5")]);
    server.post("/v1/keys/_etcd/x", &[("value", "x")]);
    server.post("/v1/keys/file", &[("value", "x"), ("ttl", "-1")]);
    assert_eq!(server.get("/health").number("x-etcd-index"), before);
    // A command that the log has to decide takes an index.
    server.post("/v1/keys/dir", &[("value", "x")]);
    assert_eq!(server.get("/health").number("x-etcd-index"), before + 1);
}

#[test]
fn unsupported_method_gets_405_with_the_allowed_ones() {
    let (_dir, server) = fresh();
    for (method, path, allow) in [
        ("PATCH", "/v1/keys/file", "GET, HEAD, POST, PUT, DELETE"),
        ("GET", "/v1/testAndSet/file", "POST, PUT"),
        ("POST", "/v1/list/dir", "GET, HEAD"),
        ("DELETE", "/v1/watch/dir", "GET, HEAD, POST"),
        ("POST", "/version", "GET, HEAD"),
        ("OPTIONS", "/v1/machines", "GET, HEAD, POST"),
        ("HEAD", "/v1/testAndSet/file", "POST, PUT"),
        ("GET", "/v1/machines/unknown", "DELETE"),
    ] {
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        );
        let reply = raw(&server, request.as_bytes()).to_lowercase();
        assert!(reply.starts_with("http/1.1 405"), "{method} {path}: {reply}");
        assert!(reply.contains(&format!("allow: {}\r\n", allow.to_lowercase())), "{reply}");
    }
}

#[test]
fn keys_and_values_may_contain_any_utf8_text() {
    let (_dir, server) = fresh();
    let value = "\u{0}\n\"quoted\" & <tagged> = 100% + ÄÖÜ 🗝";
    let set = server.post("/v1/keys/w%C3%B6rter/a%20b%3F", &[("value", value)]);
    assert!(set.body.contains(r#""key":"/wörter/a b?""#), "{}", set.body);
    let line: serde_json::Value =
        serde_json::from_str(&server.get("/v1/keys/w%C3%B6rter/a%20b%3F").body).unwrap();
    assert_eq!(line["value"], value);
    let bad = "POST /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\nConnection: close\r\n\r\nvalue=%FF";
    assert!(raw(&server, bad.as_bytes()).ends_with("value must be UTF-8\n"));
}

#[test]
fn field_in_the_body_overrides_the_query() {
    let (_dir, server) = fresh();
    let set = server.post("/v1/keys/a?value=query&ttl=100", &[("value", "body")]);
    assert!(
        set.body.contains(r#""value":"body""#) && set.body.contains("expiration"),
        "{}",
        set.body
    );
    assert!(server.post("/v1/keys/b?value=query", &[]).body.contains(r#""value":"query""#));
}

#[test]
fn set_with_prev_value_is_a_compare_and_swap() {
    let (_dir, server) = fresh();
    let failed = server.post("/v1/keys/file", &[("value", "y"), ("prevValue", "z")]);
    assert_eq!((failed.status, &*failed.body), (400, "Test x==z fails\n"));
    assert_eq!(server.post("/v1/keys/file", &[("value", "y"), ("prevValue", "x")]).status, 200);
}

#[test]
fn too_large_body_gets_413() {
    let (_dir, server) = fresh();
    let fits = "v".repeat((1 << 20) - "value=".len());
    assert_eq!(server.post("/v1/keys/big", &[("value", &fits)]).status, 200);
    let over = "v".repeat(1 << 20);
    let reply = server.post("/v1/keys/big", &[("value", &over)]);
    assert_eq!((reply.status, &*reply.body), (413, "body too large: the limit is 1 MiB\n"));
    assert_eq!(reply.header("connection"), "close");
    // The length of a chunked body is known only at its end.
    let mut chunked =
        b"POST /v1/keys/big HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
            .to_vec();
    for _ in 0..3 {
        chunked.extend_from_slice(b"80000\r\n");
        chunked.extend_from_slice(&vec![b'v'; 0x80000]);
        chunked.extend_from_slice(b"\r\n");
    }
    chunked.extend_from_slice(b"0\r\n\r\n");
    assert!(raw(&server, &chunked).starts_with("HTTP/1.1 413"));
    // With `Expect: 100-continue`, the refusal comes before the body.
    let asks = "POST /v1/keys/big HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9999999\r\nExpect: 100-continue\r\n\r\n";
    assert!(raw(&server, asks.as_bytes()).starts_with("HTTP/1.1 413"));
}

#[test]
fn too_large_request_header_gets_431() {
    let (_dir, server) = fresh();
    let headers =
        format!("GET /version HTTP/1.1\r\nHost: localhost\r\nX: {}\r\n\r\n", "x".repeat(20 << 10));
    let refused = raw(&server, headers.as_bytes());
    assert!(refused.starts_with("HTTP/1.1 431"), "{refused}");
    let garbage = raw(&server, b"\x00\x01\x02 nonsense\r\n\r\n");
    assert!(garbage.starts_with("HTTP/1.1 400"), "{garbage}");
    assert_eq!(server.get("/health").status, 200);
}

#[test]
fn too_long_key_is_refused() {
    let (_dir, server) = fresh();
    let deep = "/x".repeat(200);
    let reply = server.post(&format!("/v1/keys{deep}"), &[("value", "x")]);
    assert_eq!(
        (reply.status, &*reply.body),
        (400, "key must have at most 4096 bytes and 128 parts\n")
    );
}

#[test]
fn read_may_be_stale_or_require_a_minimum_index() {
    let (_dir, server) = fresh();
    let index = server.post("/v1/keys/a", &[("value", "1")]).number("x-etcd-index");
    assert_eq!(server.get("/v1/keys/a?stale=true").status, 200);
    assert_eq!(server.get(&format!("/v1/keys/a?min_index={index}")).status, 200);
    let early = server.get(&format!("/v1/keys/a?min_index={}&timeout=0.05", index + 1));
    assert_eq!((early.status, early.header("retry-after")), (503, "1"));
    assert_eq!(early.body, "index not reached\n");
    assert_eq!(server.get("/v1/keys/a?stale=maybe").body, "stale must be true or false\n");
    assert_eq!(server.get("/v1/keys/a?timeout=soon").body, "timeout must be a number of seconds\n");
}

#[test]
fn server_survives_more_connections_than_it_can_open_files() {
    let dir = TempDir::new().unwrap();
    // With 128 open files, about half are for clients.
    let server = Server::start_limited(dir.path(), 128);
    let address = server.url.trim_start_matches("http://");
    let peers = server.peer_url.trim_start_matches("http://");
    let connect = |address| TcpStream::connect(address).unwrap();
    let idle: Vec<_> = (0..100).flat_map(|_| [connect(address), connect(peers)]).collect();
    // The connections cannot make health checks fail.
    assert_eq!(server.get("/health").status, 200);
    drop(idle);
    // The server notices one by one that they are closed.
    eventually("connections are accepted again", || {
        let reply = server.post("/v1/keys/a", &[("value", "x")]);
        let is_full = (reply.status, &*reply.body) == (503, "too many connections\n");
        assert!(is_full || reply.status == 200, "{reply:?}");
        reply.status == 200
    });
}

#[test]
fn meaningless_fields_take_no_memory() {
    let (_dir, server) = fresh();
    let body = "a&".repeat(1 << 19);
    let headers = format!(
        "POST /v1/watch/x?timeout=60 HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let watches: Vec<_> = (0..20)
        .map(|_| {
            let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
            stream.write_all(headers.as_bytes()).unwrap();
            stream.write_all(body.as_bytes()).unwrap();
            stream
        })
        .collect();
    assert_eq!(server.get("/health").status, 200);
    assert!(server.resident_kib() < 100 << 10, "{} KiB", server.resident_kib());
    drop(watches);
}

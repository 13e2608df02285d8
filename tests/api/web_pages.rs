//! Protection against requests that foreign web pages make through a browser, without an effect on
//! other clients. Pages cannot forge the headers used here.

use crate::support::{Server, etcd};

/// The origin of a foreign page.
const FOREIGN: (&str, &str) = ("origin", "http://evil.example");

#[test]
fn form_on_a_foreign_page_cannot_write() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    assert_eq!(server.post("/v1/keys/a", &[("value", "mine")]).number("x-etcd-index"), 3);
    let page = [FOREIGN, ("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "no-cors")];
    for (method, path) in [
        ("POST", "/v1/keys/a?value=theirs"),
        ("PUT", "/v1/keys/a?value=theirs"),
        ("DELETE", "/v1/keys/a"),
        ("POST", "/v1/testAndSet/a?prevValue=mine&value=theirs"),
        ("POST", "/v1/undo/a?at=2"),
        ("DELETE", "/v1/machines/default"),
        ("POST", "/nowhere"),
    ] {
        for headers in [&page[..1], &page[1..2], &page] {
            let refused = server.ask(method, path, headers);
            assert_eq!(
                (refused.status, &*refused.body),
                (403, "cross-site request refused\n"),
                "{method} {path} {headers:?}"
            );
        }
    }
    // Pages of the machine itself and requests without a page are allowed.
    let own = [("origin", &*server.url), ("sec-fetch-site", "same-origin")];
    assert_eq!(server.ask("PUT", "/v1/keys/a?value=own", &own).number("x-etcd-index"), 4);
    let typed = [("sec-fetch-site", "none")];
    assert_eq!(server.ask("DELETE", "/v1/keys/a", &typed).number("x-etcd-index"), 5);
}

/// A reverse proxy may replace the host with its own name for this port.
#[test]
fn page_behind_a_reverse_proxy_can_write() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let origin = ("origin", "https://etcd.example");
    let page = [origin, ("sec-fetch-site", "same-origin")];
    for (method, path) in
        [("PUT", "/v1/keys/a?value=1"), ("POST", "/v1/undo/a?at=2"), ("POST", "/v1/auth/roles/dev")]
    {
        let written = server.ask(method, path, &page);
        assert_eq!(written.status, 200, "{method} {path}: {}", written.body);
    }
    for site in ["same-site", "cross-site", "none", ""] {
        let refused = server.ask("PUT", "/v1/keys/a?value=2", &[origin, ("sec-fetch-site", site)]);
        assert_eq!((refused.status, &*refused.body), (403, "cross-site request refused\n"));
    }
}

/// After DNS rebinding, a browser takes a foreign page for one of this port.
#[test]
fn page_cannot_write_after_dns_rebinding() {
    let dir = tempfile::tempdir().unwrap();
    for args in [&[][..], &["--allowed-hosts", "node1.example"]] {
        let server = Server::start_with(dir.path(), &[&["-c", "0", "-s", "0"], args].concat());
        let host = format!("evil.example:{}", server.ports().0);
        let origin = format!("http://{host}");
        let page = [("host", &*host), ("origin", &*origin), ("sec-fetch-site", "same-origin")];
        for (method, path) in [("GET", "/v1/keys/a"), ("PUT", "/v1/keys/a?value=theirs")] {
            let refused = server.ask(method, path, &page);
            let text = format!("host not allowed: {host}; add it to --allowed-hosts\n");
            assert_eq!((refused.status, refused.body), (403, text), "{method} {path}");
        }
        assert_eq!(server.get("/v1/keys/a").status, 404);
    }
}

#[test]
fn page_cannot_read_after_dns_rebinding() {
    let dir = tempfile::tempdir().unwrap();
    let args = ["-c", "0", "-s", "0", "--allowed-hosts", "node1.example,node2.example"];
    let server = Server::start_with(dir.path(), &args);
    server.post("/v1/keys/a", &[("value", "1")]);
    let port = server.ports().0;
    for (method, path) in [("GET", "/v1/keys/a"), ("GET", "/health"), ("PUT", "/v1/keys/a")] {
        let host = format!("evil.example:{port}");
        let refused = server.ask(method, path, &[("host", &host)]);
        let text = format!("host not allowed: {host}; add it to --allowed-hosts");
        let body = if path == "/health" { crate::support::unhealthy(&text) } else { text + "\n" };
        assert_eq!((refused.status, refused.body), (403, body), "{method} {path}");
    }
    for host in ["localhost", "127.0.0.1", "[::1]:4001", "10.1.2.3", "Node2.example:80"] {
        assert_eq!(server.ask("GET", "/v1/keys/a", &[("host", host)]).status, 200, "{host}");
    }
}

#[test]
fn page_allowed_by_cors_can_read_and_write() {
    let dir = tempfile::tempdir().unwrap();
    let ui = ("origin", "http://ui.example:8080");
    let args = ["-c", "0", "-s", "0", "--cors", "https://other.example,http://UI.example:8080"];
    let server = Server::start_with(dir.path(), &args);
    let question = [ui, ("access-control-request-method", "PUT")];
    let allowed = server.ask("OPTIONS", "/v1/keys/a", &question);
    assert_eq!((allowed.status, &*allowed.body), (204, ""));
    assert_eq!(allowed.header("access-control-allow-methods"), "GET, HEAD, POST, PUT, DELETE");
    let headers: Vec<_> = allowed.header("access-control-allow-headers").split(", ").collect();
    assert!(headers.contains(&"idempotency-key") && headers.contains(&"x-request-id"));
    let page = [ui, ("sec-fetch-site", "cross-site")];
    for (method, path, status) in [
        ("PUT", "/v1/keys/a?value=1", 200),
        ("GET", "/v1/keys/a", 200),
        ("GET", "/v1/keys/nothing", 404),
        ("GET", "/v1/watch/a?index=1", 200),
    ] {
        let response = server.ask(method, path, &page);
        assert_eq!(response.status, status, "{method} {path}");
        assert_eq!(response.header("access-control-allow-origin"), ui.1);
        assert_eq!(response.header("vary"), "origin");
        assert!(response.header("access-control-expose-headers").contains("x-etcd-index"));
    }
    // Other pages can neither write nor read the responses.
    assert_eq!(server.ask("OPTIONS", "/v1/keys/a", &[FOREIGN, question[1]]).status, 405);
    assert_eq!(server.ask("PUT", "/v1/keys/a?value=2", &[FOREIGN]).status, 403);
    assert_eq!(
        server.ask("GET", "/v1/keys/a", &[FOREIGN]).header("access-control-allow-origin"),
        ""
    );
}

#[test]
fn responses_have_headers_against_use_by_foreign_pages() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a", &[("value", "<script>alert(1)</script>")]);
    for (method, path) in [
        ("GET", "/v1/keys/a"),
        ("GET", "/v1/keys/nothing"),
        ("GET", "/v1/keys/?recursive=true"),
        ("GET", "/v1/history/a"),
        ("GET", "/v1/watch/a?index=1"),
        ("GET", "/version"),
        ("GET", "/health"),
        ("PATCH", "/v1/keys/a"),
    ] {
        let response = server.ask(method, path, &[]);
        assert_eq!(response.header("x-content-type-options"), "nosniff", "{method} {path}");
        assert_eq!(response.header("cross-origin-resource-policy"), "same-origin");
        assert_eq!(response.header("access-control-allow-origin"), "");
    }
}

#[test]
fn port_open_to_other_computers_is_logged_and_needs_an_advertised_address() {
    let dir = tempfile::tempdir().unwrap();
    let everywhere = ["-a", "0.0.0.0", "-c", "0", "-s", "0"];
    let advertised =
        ["--advertise-peer", "node1.example:7001", "--advertise-client", "node1.example:4001"];
    for some in [&advertised[..0], &advertised[..2], &advertised[2..]] {
        let args: Vec<_> = everywhere.iter().chain(some).copied().collect();
        let refused = etcd(&args).output().unwrap();
        let printed = String::from_utf8(refused.stderr).unwrap();
        assert_eq!(refused.status.code(), Some(2), "{printed}");
        assert!(printed.contains("set --advertise-peer and --advertise-client"), "{printed}");
    }
    let args: Vec<_> = everywhere.iter().chain(&advertised).copied().collect();
    let mut server = Server::start_with(dir.path(), &args);
    assert_eq!(server.url, "http://node1.example:4001");
    let warns = |of: &str, harm: &str| {
        let expected =
            format!("the port for {of} accepts connections from other computers at 0.0.0.0:");
        server
            .startup_log
            .iter()
            .any(|line| line.contains("WARN") && line.contains(&expected) && line.ends_with(harm))
    };
    assert!(warns("clients", "without TLS: anyone who reaches it can read and write every key"));
    assert!(warns(
        "peers",
        "without TLS: anyone who reaches it can act as a machine of the cluster"
    ));
    let line = server.startup_log.iter().find(|line| line.contains("port for clients")).unwrap();
    let port = line.split_once("0.0.0.0:").unwrap().1.split_once(' ').unwrap().0.to_owned();
    server.url = format!("http://127.0.0.1:{port}");
    assert_eq!(server.get("/v1/machines").body, "http://node1.example:4001");
    // Clients on other computers may use any host name.
    assert_eq!(server.ask("GET", "/version", &[("host", "any.example")]).status, 200);
}

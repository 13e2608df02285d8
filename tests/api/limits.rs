//! The limits of connections, requests and writes.

use std::net::TcpStream;

use tempfile::TempDir;

use crate::support::{Server, eventually};

fn start(dir: &TempDir, args: &[&str]) -> Server {
    Server::start_with(dir.path(), &[&["-c", "0", "-s", "0"], args].concat())
}

#[test]
fn connections_per_address_are_limited() {
    let dir = TempDir::new().unwrap();
    let server = start(&dir, &["--connections-per-ip", "2"]);
    let address = server.url.trim_start_matches("http://");
    let held = [TcpStream::connect(address).unwrap(), TcpStream::connect(address).unwrap()];
    eventually("both connections are counted", || server.get("/v1/keys/a").status == 503);
    let refused = server.get("/v1/keys/a");
    assert_eq!(refused.body, "too many connections\n");
    for path in ["/health", "/metrics"] {
        assert_eq!(server.get(path).status, 200, "{path}: monitoring is always served");
    }
    drop(held);
    eventually("a connection is accepted again", || server.get("/v1/keys/a").status == 404);
    let metrics = server.get("/metrics").body;
    assert!(metrics.contains(r#"etcd_shed_total{why="connections"}"#), "{metrics}");
}

/// A silent connection takes little memory.
#[test]
#[ignore = "slow_machine"]
fn ten_thousand_silent_clients_block_no_other_client() {
    let dir = TempDir::new().unwrap();
    let server = start(&dir, &[]);
    let address = server.url.trim_start_matches("http://");
    let before = server.resident_kib();
    // Limited by the number of files that the system permits. Most of them are for clients.
    let clients = 10_000.min(rlimit::increase_nofile_limit(u64::MAX).unwrap() / 2);
    let _silent: Vec<_> = (0..clients).map(|_| TcpStream::connect(address).unwrap()).collect();
    eventually("all connections are accepted", || server.open_files().len() as u64 >= clients);
    assert_eq!(server.put("/v1/keys/a", &[("value", "x")]).status, 200);
    assert_eq!(server.get("/health").status, 200);
    let taken = server.resident_kib().saturating_sub(before);
    assert!(taken < 16 * clients, "{taken} KiB for {clients} clients");
}

#[test]
fn client_beyond_the_rate_limit_gets_429_with_a_retry_time() {
    let dir = TempDir::new().unwrap();
    let server = start(&dir, &["--rate-limit", "1"]);
    let refused = (0..100).map(|_| server.get("/v1/keys/a")).find(|reply| reply.status != 404);
    let refused = refused.unwrap();
    assert_eq!((refused.status, &*refused.body), (429, "too many requests: wait 1 seconds\n"));
    assert_eq!(refused.header("retry-after"), "1");
    for path in ["/health", "/metrics", "/readyz"] {
        assert_eq!(server.get(path).status, 200, "{path}");
    }
}

#[test]
fn slow_request_is_logged_with_its_ids_and_without_its_value() {
    let dir = TempDir::new().unwrap();
    let server = start(&dir, &["--slow", "0ms"]);
    let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let headers = [("x-request-id", "0f8f"), ("traceparent", trace)];
    let mut log = String::new();
    // At most one slow request per second is logged.
    eventually("the request is logged", || {
        assert_eq!(server.ask("PUT", "/v1/keys/a?value=canary", &headers).status, 200);
        log.extend(server.new_log_lines().iter().map(|line| format!("{line}\n")));
        log.contains("WARN slow request: PUT ")
    });
    let line =
        log.lines().find(|line| line.contains("WARN slow request: PUT /v1/keys/a took ")).unwrap();
    assert!(line.contains(" ms to commit and apply; request id 0f8f; "), "{line}");
    assert!(line.contains(&format!("traceparent {trace}")) && !log.contains("canary"), "{log}");
}

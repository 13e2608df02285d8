//! A machine whose clients have used all connections.

use std::net::TcpStream;

use tempfile::TempDir;

use super::{FULL, HOST, assert_refused, connect, has_response, raw, response_before_close, send};
use crate::support::{Server, eventually};

/// Opens watches until the connection limit is reached, and returns those that were accepted.
fn use_all_connections(server: &Server) -> Vec<TcpStream> {
    let ask = b"GET /v1/watch/x HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let mut watches: Vec<_> = (0..100).map(|_| send(server, ask)).collect();
    let mut log = Vec::new();
    eventually("the server logs that the connection limit is reached", || {
        log.extend(server.new_log_lines());
        log.iter().any(|line| line.contains("refusing client connections"))
    });
    let line = log.iter().find(|line| line.contains("refusing client")).unwrap();
    let (_, limit) = line.split_once("limit of ").unwrap();
    let limit: usize = limit.split(' ').next().unwrap().parse().unwrap();
    // More than half of the open files are for clients.
    assert!(limit > 60, "{line}");
    for refused in watches.drain(limit..) {
        assert_refused(&response_before_close(refused), "503", FULL);
    }
    watches
}

#[test]
#[ignore = "slow_machine"]
fn client_beyond_the_connection_limit_gets_503() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_limited(dir.path(), 128);
    let watches = use_all_connections(&server);
    let refused = server.post("/v1/keys/a", &[("value", "x")]);
    assert_eq!((refused.status, &*refused.body), (503, "too many connections\n"));
    assert_eq!(refused.header("retry-after"), "1");
    let big = server.post("/v1/keys/a", &[("value", &"x".repeat(500_000))]);
    assert_eq!(big.status, 503);
    // Health checks still work.
    assert_eq!(server.get("/health").body, "{\"health\":\"true\"}\n");
    assert_eq!(server.get("/version").header("connection"), "close");
    assert_refused(&raw(&server, b"GET /health HTTP/1.1\r\n\r\n"), "400", HOST);
    // The warning is rate limited.
    assert!(!server.new_log_lines().iter().any(|line| line.contains("refusing client")));
    assert!(watches.iter().all(|watch| !has_response(watch)), "accepted connections stay open");
    // The server cannot detect clients that still listen, but others need their connections.
    drop(watches);
    eventually("connections are accepted again", || server.get("/v1/keys/a").status == 404);
}

/// Silent connections beyond the limit are closed soon, and `/health` always responds.
#[test]
fn silent_connections_do_not_block_health_checks() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_limited(dir.path(), 128);
    let watches = use_all_connections(&server);
    let mut silent = Vec::new();
    for _ in 0..10 {
        silent.extend((0..20).map(|_| connect(&server)));
        silent.push(send(&server, b"GET /health HTTP/1.1\r\nHost"));
        assert_eq!(server.get("/health").status, 200);
    }
    // Connections that never sent anything get the response too.
    for connection in silent {
        assert_refused(&response_before_close(connection), "503", FULL);
    }
    drop(watches);
}

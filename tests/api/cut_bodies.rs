//! A body that is cut is an error for its client, also in HTTP/1.0, where it ends with the connection.

use std::io::{ErrorKind, Read as _};

use crate::api::large::{NOW, ask, large};
use crate::api::past::fresh;

#[test]
fn kill_resets_the_connections_of_unfinished_bodies() {
    let (_dir, server) = large();
    let paths = [NOW, "/v1/keys/d?recursive=true", "/v1/history/d?recursive=true", "/v1/feed"];
    let mut clients = paths.map(|path| ask(&server, path, "1.0"));
    for client in &mut clients {
        let mut status = [0; 12];
        client.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.0 200");
    }
    server.kill();
    for (path, mut client) in paths.into_iter().zip(clients) {
        let read = client.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert_eq!(read, Err(ErrorKind::ConnectionReset), "{path}");
    }
}

/// The machine closes its socket while the end of the body is still in it.
#[test]
fn complete_body_reaches_a_client_that_reads_after_the_stop() {
    let (_dir, server) = fresh();
    let value = "v".repeat(200 << 10);
    server.post("/v1/keys/d/k", &[("value", &value)]);
    let mut client = ask(&server, "/v1/keys/d?recursive=true", "1.0");
    client.read_exact(&mut [0]).unwrap();
    assert!(server.stop("-TERM").0.success());
    let mut rest = String::new();
    client.read_to_string(&mut rest).unwrap();
    assert!(!rest.contains("content-length"));
    assert!(rest.ends_with(&format!("{value}\",\"index\":3}}\n")));
}

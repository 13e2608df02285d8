//! Requests that are harmless alone, and come in numbers.

use std::io::Write as _;
use std::iter::once;
use std::net::TcpStream;
use std::thread;

use tempfile::TempDir;

use crate::clients::grpc::{Grpc, TXN, below, field};
use crate::clients::http2::RANGE;
use crate::support::metrics::Metrics;
use crate::support::{Server, etcd, etcd_with_memory, eventually};

/// Starts a machine with 512 MiB, and more below `/large` than the buffers of a connection take.
fn small_machine(dir: &TempDir) -> Server {
    let server =
        Server::start_command(etcd_with_memory(512, &["-c", "0", "-s", "0", "-d"]).arg(dir.path()));
    let (mut client, value) = (Grpc::of(&server), "v".repeat(400_000));
    (0..30).for_each(|key| assert!(client.put(once(format!("/large/{key}")), &value)));
    server
}

#[test]
#[ignore = "slow_clients"]
fn streams_that_wait_for_a_replay_take_no_threads() {
    let dir = TempDir::new().unwrap();
    let server = small_machine(&dir);
    let open = |_| {
        let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
        stream.write_all(b"GET /v1/commits HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
        stream
    };
    let stalled: Vec<_> = (0..100).map(open).collect();
    eventually("a read of the past", || server.get("/v1/keys/large/0?at=5").status == 200);
    drop(stalled);
    assert!(server.lines("/v1/commits", &[]).any(|line| line.contains("/large/0")));
}

#[test]
#[ignore = "slow_clients"]
fn values_that_a_waiting_transaction_holds_are_counted() {
    let dir = TempDir::new().unwrap();
    let server = small_machine(&dir);
    let copies = || Metrics::of(&server).sum("etcd_memory_pool_used_bytes", &[("pool", "copies")]);
    let overwrite = || assert_eq!(server.put("/v1/keys/small", &[("value", "1")]).status, 200);
    // These take all turns, until they are reset.
    let mut stalled: Vec<_> = (0..16).map(|_| Grpc::of(&server)).collect();
    let calls: Vec<_> = stalled.iter_mut().map(|it| it.begin(RANGE, &below("/large"))).collect();
    overwrite();
    assert_eq!(copies(), 0);
    thread::scope(|scope| {
        let range = field(2, field(1, below("/large")));
        let server = &server;
        let waiting = scope.spawn(move || {
            let mut client = Grpc::of(server);
            (client.begin(TXN, &range), client)
        });
        eventually("the copied part of the tree counts", || {
            overwrite();
            copies() > 1000
        });
        drop((calls, stalled));
        let (mut call, client) = waiting.join().unwrap();
        assert_eq!(client.read(&mut call, usize::MAX).unwrap(), "0");
    });
    eventually("the memory is free", || copies() == 0);
}

#[test]
#[ignore = "slow_clients"]
fn large_deletions_get_a_batch_each_and_ignore_a_lowered_limit() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut client = Grpc::of(&server);
    // Each key has nine directories of its own.
    for (part, group) in (0..4).flat_map(|part| (0..21).map(move |group| (part, group))) {
        let keys = (0..100).map(|key| format!("/{part}/{group}-{key}{}", "/d".repeat(9)));
        assert!(client.put(keys, "v"));
    }
    drop(client);
    server.stop("-TERM");
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--data-limit", "1MiB"]);
    thread::scope(|scope| {
        for part in 0..4 {
            let (server, path) = (&server, format!("/v1/keys/{part}?recursive=true&timeout=60"));
            scope.spawn(move || assert_eq!(server.delete(&path).status, 200));
        }
    });
    server.stop("-TERM");
    let log = etcd(&["log", "export", "-d"]).arg(dir.path()).output().unwrap().stdout;
    let log = String::from_utf8(log).unwrap();
    assert_eq!(log.lines().filter(|batch| batch.contains("deleteTree")).count(), 4);
}

//! Values that only `--max-request-bytes` permits, on a machine whose memory holds few of them.

use std::thread;

use etcd_log::NodeId;
use tempfile::TempDir;

use crate::clients::grpc::{Grpc, field, number_field};
use crate::support::{Server, WAIT_TIMEOUT, etcd, etcd_with_memory};

const WATCH: &str = "/etcdserverpb.Watch/Watch";

const VALUE_BYTES: usize = 6 << 20;
const MEMORY_MIB: u64 = 320;

/// Together they exceed the memory.
const VALUES: u8 = 56;

/// No value stays in the watch ring.
const FLAGS: [&str; 8] = ["-c", "0", "-s", "0", "-m", "1", "--max-request-bytes", "10000000"];

/// Starts a machine that writes no checkpoint, so that the next start replays its whole log.
fn start_large(dir: &TempDir) -> Server {
    Server::start_command(etcd(&FLAGS).args(["--checkpoint-bytes", "1GiB", "-d"]).arg(dir.path()))
}

fn start_small(dir: &TempDir) -> Server {
    Server::start_command(etcd_with_memory(MEMORY_MIB, &FLAGS).arg("-d").arg(dir.path()))
}

/// Overwrites one key from revision 2 on, and then writes another.
fn overwrite(server: &Server, values: u8) {
    let mut grpc = Grpc::of(server);
    for at in 0..values {
        let value = char::from(b'@' + at).to_string().repeat(VALUE_BYTES);
        assert!(grpc.put(["/a".to_owned()].into_iter(), &value));
    }
    assert!(grpc.put(["/b".to_owned()].into_iter(), ""));
}

/// Reads some values from a revision on with a watch.
fn watch(server: &Server, revision: u64, values: usize) {
    let mut grpc = Grpc::of(server);
    let mut call =
        grpc.begin(WATCH, &field(1, [field(1, "/a"), number_field(3, revision)].concat()));
    assert_eq!(grpc.read(&mut call, values * VALUE_BYTES), None);
    assert!(call.bytes >= values * VALUE_BYTES);
}

/// Reads the value of a command with a watch of the v1 API.
fn watch_v1(server: &Server, index: u64) {
    let url = format!("{}/v1/watch/a?index={index}&stream=true", server.url);
    let response = server.agent(4 * WAIT_TIMEOUT).get(url).call().unwrap();
    let mut start = std::io::Read::take(response.into_body().into_reader(), VALUE_BYTES as u64);
    assert_eq!(std::io::copy(&mut start, &mut std::io::sink()).unwrap(), VALUE_BYTES as u64);
}

/// Reads each of the values of a key with a watch of its own, all at once, and then writes.
fn watch_at_each(server: &Server, values: u8) {
    let first = server.get("/v1/keys/b").number("x-etcd-index") - u64::from(values);
    thread::scope(|scope| {
        for at in 0..u64::from(values) {
            scope.spawn(move || match at % 4 {
                0 => watch_v1(server, first + at),
                _ => watch(server, 2 + at, 1),
            });
        }
    });
    assert_eq!(server.put("/v1/keys/b", &[("value", "1")]).status, 200);
}

/// Together, their copies of the values would exceed the memory.
#[test]
#[ignore = "slow_clients"]
fn many_watches_get_the_same_old_values() {
    let dir = TempDir::new().unwrap();
    let server = start_small(&dir);
    overwrite(&server, 3);
    thread::scope(|scope| (0..36).for_each(|_| drop(scope.spawn(|| watch(&server, 2, 3)))));
}

/// The log after the checkpoint exceeds the memory too.
#[test]
#[ignore = "slow_clients"]
fn small_machine_replays_many_values_and_serves_a_watch_at_each() {
    let dir = TempDir::new().unwrap();
    let server = start_large(&dir);
    overwrite(&server, VALUES);
    drop(server);

    watch_at_each(&start_small(&dir), VALUES);
}

/// Decoding such a value takes long, so the searches for the starts of the watches overlap.
#[test]
#[ignore = "slow_clients"]
fn small_machine_serves_a_watch_at_each_value_that_hardly_compresses() {
    let dir = TempDir::new().unwrap();
    let server = start_large(&dir);
    let mut grpc = Grpc::of(&server);
    // The compression does not look back this far.
    let noise: String = (0..1 << 15).map(|_| NodeId::random().to_string()).collect();
    let value = noise.repeat((9 << 20) / noise.len());
    for _ in 0..VALUES / 2 {
        assert!(grpc.put(["/a".to_owned()].into_iter(), &value));
    }
    assert!(grpc.put(["/b".to_owned()].into_iter(), ""));
    drop(grpc);
    drop(server);

    watch_at_each(&start_small(&dir), VALUES / 2);
}

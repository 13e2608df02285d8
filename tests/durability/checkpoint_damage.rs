//! Damaged checkpoints: every bit of a small one flipped, and every shorter length. All are
//! rejected without a panic, which would keep a machine from starting because of a mere cache.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use etcd_log::{
    Batch, ClusterId, Command, KeyPath, LogFormat, LogId, LogTime, Machine, NodeId, RaftIndex,
    Term, Ttl,
};
use etcd_projections::State;
use etcd_storage::checkpoint::{Checkpoint, CheckpointStore};
use tempfile::TempDir;

const RING: usize = 10;

fn checkpoint() -> Checkpoint {
    let key = |path| KeyPath::clean(path).unwrap();
    let mut state = State::new(RING);
    state.commit(&Batch::new(
        LogTime(7),
        vec![
            Command::Sync { cluster: ClusterId(0xc1), format: LogFormat::FIRST },
            Command::Join(Machine {
                name: Arc::from("node1"),
                node: NodeId(0xa1),
                peer_url: Arc::from("http://h:1"),
                client_url: Arc::from("http://h:2"),
            }),
            Command::Set { key: key("/a/b"), value: Arc::from("ä\n"), ttl: Ttl::new(5) },
            Command::Delete { key: key("/nothing") },
        ],
    ));
    let id = LogId { term: Term(1), node: NodeId(0xa1), index: RaftIndex(3) };
    Checkpoint { applied: Some(id), membership: (Some(id), etcd_log::Membership::default()), state }
}

fn written() -> (TempDir, CheckpointStore, PathBuf, Vec<u8>) {
    let dir = TempDir::new().unwrap();
    let store = CheckpointStore::new(dir.path().to_owned(), RING);
    let path = store.write(&checkpoint()).unwrap().path;
    let bytes = fs::read(&path).unwrap();
    (dir, store, path, bytes)
}

#[test]
fn undamaged_checkpoint_is_read_back() {
    let (_dir, store, path, _) = written();
    let (read, expected) = (store.read(&path).unwrap(), checkpoint());
    assert_eq!((read.applied, &read.membership), (expected.applied, &expected.membership));
    assert_eq!(read.state.snapshot_header(), expected.state.snapshot_header());
    assert!(read.state.checkpoint_items().eq(expected.state.checkpoint_items()));
}

#[test]
fn every_flipped_bit_of_a_checkpoint_is_detected() {
    let (_dir, store, path, bytes) = written();
    for at in 0..bytes.len() {
        for bit in 0..8 {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << bit;
            fs::write(&path, &flipped).unwrap();
            assert!(store.read(&path).is_err(), "byte {at}, bit {bit}");
        }
    }
}

#[test]
fn every_truncated_checkpoint_is_refused() {
    let (_dir, store, path, bytes) = written();
    for length in 0..bytes.len() {
        fs::write(&path, &bytes[..length]).unwrap();
        assert!(store.read(&path).is_err(), "{length} bytes");
    }
    fs::write(&path, [&bytes[..], b"\n"].concat()).unwrap();
    assert!(store.read(&path).is_err(), "data after its end");
}

#[test]
fn newest_valid_checkpoint_is_used() {
    let (dir, store, path, bytes) = written();
    for (name, bytes) in [
        ("00000000000000000009-9-9.checkpoint", &b""[..]),
        ("00000000000000000008-8-8.checkpoint", &bytes[..bytes.len() / 2]),
        ("nonsense.checkpoint", &bytes[..]),
        ("00000000000000000007-7.checkpoint", &bytes[..]),
    ] {
        fs::write(dir.path().join(name), bytes).unwrap();
    }
    let (newest, file) = store.newest(|_| true).unwrap().unwrap();
    assert_eq!(file.path, path);
    assert_eq!(newest.state.snapshot_header(), checkpoint().state.snapshot_header());
    fs::remove_file(path).unwrap();
    assert!(store.newest(|_| true).unwrap().is_none());
}

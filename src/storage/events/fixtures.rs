//! Test fixtures: histories, and stores that contain them.

use std::path::Path;
use std::sync::Arc;

use etcd_log::{Batch, ClusterId, Command, KeyPath, LogTime, TestAndSet, Ttl};
use etcd_projections::{Position, State};
use proptest::prelude::*;

use super::recorder::Recorder;
use super::{Chunk, EventGap, EventReader, EventStore, Record};
use crate::storage::directory::disk_space::DiskSpace;

pub(crate) const CLUSTER: ClusterId = ClusterId(7);

/// The records of each entry of a log, with the position before them.
pub(crate) type History = Vec<(Position, Vec<Record>)>;

fn key() -> impl Strategy<Value = KeyPath> {
    proptest::collection::vec(proptest::sample::select(vec!["a", "b", "ab", "ß"]), 1..4)
        .prop_map(|parts| KeyPath::clean(&parts.join("/")).unwrap())
}

/// Any key, or the root.
pub(crate) fn prefix() -> impl Strategy<Value = KeyPath> {
    prop_oneof![1 => Just(KeyPath::root()), 4 => key()]
}

fn value() -> impl Strategy<Value = Arc<str>> {
    proptest::sample::select(vec!["x", "y", "", "a longer value"]).prop_map(Arc::from)
}

fn command() -> impl Strategy<Value = Command> {
    let ttl = || proptest::option::of(1..6_u64).prop_map(|ttl| ttl.and_then(Ttl::new));
    prop_oneof![
        5 => (key(), value(), ttl()).prop_map(|(key, value, ttl)| Command::Set { key, value, ttl }),
        1 => (key(), value(), value(), ttl()).prop_map(|(key, prev_value, value, ttl)| {
            Command::TestAndSet(TestAndSet { key, prev_value, value, ttl })
        }),
        2 => key().prop_map(|key| Command::Delete { key }),
        1 => key().prop_map(|key| Command::DeleteDir { key }),
        1 => key().prop_map(|key| Command::DeleteTree { key }),
        2 => (key(), 1..6_u64).prop_map(|(key, ttl)| {
            Command::Refresh { key, prev_value: None, ttl: Ttl::new(ttl).unwrap() }
        }),
    ]
}

/// Logs in which the clock advances between some batches.
pub(crate) fn log() -> impl Strategy<Value = Vec<Batch>> {
    let batch = (0..6_u64, proptest::collection::vec(command(), 0..6));
    proptest::collection::vec(batch, 1..30).prop_map(|batches| {
        let mut now = 10_u64;
        let at = |(step, commands)| {
            now += step;
            Batch::new(LogTime(now * 500_000_000), commands)
        };
        batches.into_iter().map(at).collect()
    })
}

/// Applies a log, and returns its records.
pub(super) fn history(log: &[Batch]) -> History {
    let mut state = State::new(10);
    let apply = |batch| {
        let (before, commits) = (state.position(), state.commit(batch));
        (before, Record::of_batch(&commits, batch, etcd_log::NodeId(1), &state))
    };
    log.iter().map(apply).collect()
}

/// Returns a fixed history of this many entries.
pub(super) fn fixed_history(entries: u64) -> History {
    let batch = |number: u64| {
        let key = |name: u64| KeyPath::clean(&format!("/{}/{name}", number % 3)).unwrap();
        let set = Command::Set {
            key: key(number % 7),
            value: format!("value {number}").into(),
            ttl: Ttl::new(number % 4),
        };
        Batch::new(LogTime(number * 1_000_000_000), vec![set, Command::Delete { key: key(3) }])
    };
    history(&(1..=entries).map(batch).collect::<Vec<_>>())
}

/// Returns all records of a history, as the store returns them.
pub(super) fn stored(history: &[(Position, Vec<Record>)]) -> Vec<Record> {
    history.iter().flat_map(|(_, records)| records).cloned().collect()
}

/// Opens a store for a machine at the beginning of a history.
pub(crate) fn open(dir: &Path, history: &[(Position, Vec<Record>)]) -> EventStore {
    let at = history.first().map_or(Position::default(), |(before, _)| *before);
    EventStore::open(dir, CLUSTER, at).unwrap()
}

pub(super) fn recorder(store: &EventStore) -> Recorder {
    Recorder::new(store.clone(), DiskSpace::default(), Position::default()).unwrap()
}

pub(crate) fn push(store: &EventStore, history: &[(Position, Vec<Record>)]) {
    for (before, records) in history {
        store.push(*before, records.clone());
    }
}

/// Writes all pending records of a store to files.
pub(crate) fn flush_all(store: &EventStore) {
    recorder(store).finish();
}

/// Pushes a history, and writes it to files.
pub(super) fn record(dir: &Path, history: &[(Position, Vec<Record>)]) -> EventStore {
    let store = open(dir, history);
    push(&store, history);
    recorder(&store).finish();
    store
}

/// Reads to the end or to a gap.
pub(super) fn read_all(mut reader: EventReader, bytes: usize) -> (Vec<Record>, Option<EventGap>) {
    let mut found = Vec::new();
    loop {
        match reader.next(bytes) {
            Ok(Some(Chunk { stored, .. })) => found.extend(stored),
            Ok(None) => return (found, None),
            Err(gap) => return (found, Some(gap)),
        }
    }
}

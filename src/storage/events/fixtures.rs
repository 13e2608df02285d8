//! Test fixtures: histories, and stores that contain them.
#![allow(dead_code, reason = "some of it is only for the tests of this crate")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;

use etcd_log::{Batch, ClusterId, Command, KeyPath, LogTime, Ttl};
use etcd_projections::{Position, State};

use super::recorder::Recorder;
use super::{Chunk, EventGap, EventReader, EventStore, Record};
use crate::directory::disk_space::DiskSpace;

pub(crate) const CLUSTER: ClusterId = ClusterId(7);

/// The records of each entry of a log, with the position before them.
pub(crate) type History = Vec<(Position, Vec<Record>)>;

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
pub fn open(dir: &Path, history: &[(Position, Vec<Record>)]) -> EventStore {
    let at = history.first().map_or(Position::default(), |(before, _)| *before);
    EventStore::open(dir, CLUSTER, at).unwrap()
}

pub(super) fn recorder(store: &EventStore) -> Recorder {
    Recorder::new(store.clone(), DiskSpace::default(), Position::default()).unwrap()
}

pub fn push(store: &EventStore, history: &[(Position, Vec<Record>)]) {
    for (before, records) in history {
        store.push(*before, records.clone());
    }
}

/// Writes all pending records of a store to files.
pub fn flush_all(store: &EventStore) {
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

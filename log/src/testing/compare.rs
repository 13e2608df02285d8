//! Comparison of all readable state of a log with the model.

use std::sync::Arc;

use crate::error::LogError;
use crate::memory::MemoryLog;
use crate::storage::{LogState, LogStorage as _};
use crate::testing::model::Model;
use crate::types::{Index, RaftIndex};
use crate::wal::Wal;

/// Compares all readable state of a `Wal` with the model.
pub(crate) fn wal_is(wal: &Wal, model: &Model) {
    let reader = wal.reader();
    assert_eq!(wal.state(), model.state());
    assert_eq!(wal.first(), model.oldest());
    let (first, next) = (model.oldest(), model.next());
    let all = model.read(first..next);
    let read: Result<Vec<_>, _> = reader.iter(first..RaftIndex(u64::MAX)).collect();
    assert_eq!(read.unwrap(), all);
    // Ranges that begin anywhere and end at a limit in bytes.
    for start in (first.0..=next.0).step_by(3) {
        for max in [0, 700] {
            let range = RaftIndex(start)..RaftIndex(start + 5);
            let (read, all) = (wal.entries(range.clone(), max).unwrap(), model.read(range));
            assert_eq!(read, all[..read.len()]);
            assert_eq!(read.is_empty(), all.is_empty());
            let bytes: usize = read.iter().map(|entry| entry.size()).sum();
            assert!(read.len() <= 1 || bytes <= max, "{bytes} bytes instead of {max}");
        }
    }
    if let Some(before) = first.0.checked_sub(1) {
        let refused = wal.entries(RaftIndex(before)..next, usize::MAX);
        assert!(matches!(refused, Err(LogError::NoLongerKept { .. })), "{refused:?}");
    }
    let last = model.index_before(next);
    assert_eq!(reader.last_command(), last);
    for command in 0..=last.0 + 2 {
        let found = reader.find(Index(command)).unwrap();
        assert_eq!(found, model.find(Index(command)), "command {command}");
    }
}

/// Compares the in-memory log with the model, except where they differ by design.
pub(crate) fn memory_is(memory: &MemoryLog, model: &Model) {
    // The in-memory log never deletes history.
    let first = model.installed.map_or(RaftIndex(0), |id| id.index.next());
    assert_eq!(memory.first(), first);
    let expected = LogState { first, oldest: (first, model.index_before(first)), ..model.state() };
    assert_eq!(memory.state(), expected);
    let entries = memory.entries(first..model.next(), usize::MAX).unwrap();
    let range = model.entries.range(first..).map(|(_, entry)| Arc::clone(entry));
    assert_eq!(entries, range.collect::<Vec<_>>());
}

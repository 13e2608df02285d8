//! Utilities for the tests within this crate.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::archive::retention::Retain;
use crate::error::LogError;
use crate::storage::{LogStorage as _, Write};
use crate::testing::timeout;
use crate::types::{
    Batch, Command, Entry, KeyPath, LogId, LogTime, NodeId, Payload, RaftIndex, Term,
};
use crate::wal::Wal;
use crate::wal::options::WalOptions;

/// The machine that writes the log.
pub(crate) const NODE: NodeId = NodeId(0xa1);

/// The timeout for waiting: longer than any operation takes on a busy machine.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// Returns options for the log in a directory, with segments of this size. Also restarts the time
/// timeout of the test.
pub(crate) fn options(dir: &Path, segment_bytes: u32) -> WalOptions {
    timeout::begin();
    let on_fatal = Arc::new(|error| panic!("the log failed: {error}"));
    let (wal, archive) = (dir.join("wal"), dir.join("archive"));
    let retain = Retain::Forever;
    WalOptions { segment_bytes, retain, ..WalOptions::new(wal, archive, NODE, on_fatal) }
}

/// An entry that sets one key.
pub(crate) fn entry(index: u64, term: u64, value: &str) -> Arc<Entry> {
    let (key, value) = (KeyPath::clean("/k").unwrap(), Arc::from(value));
    let batch = Batch::new(LogTime(index + 1), vec![Command::Set { key, value, ttl: None }]);
    let id = LogId { term: Term(term), node: NODE, index: RaftIndex(index) };
    Arc::new(Entry { id, payload: Payload::Batch(Arc::new(batch)) })
}

/// Writes, and waits until the change is durable.
pub(crate) fn write(wal: &Wal, write: Write) -> Result<(), LogError> {
    wal.write_and_wait(write, WAIT_TIMEOUT)
}

/// Waits until the archiver has no more work.
pub(crate) fn wait_for_archiver(wal: &Wal) {
    // The current round may have begun before the latest change.
    let rounds = wal.archiver_rounds() + 2;
    eventually("the archiver has looked", || wal.archiver_rounds() >= rounds);
}

/// Waits until a condition holds.
pub(crate) fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < WAIT_TIMEOUT, "never came true: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

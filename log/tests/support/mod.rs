//! Utilities for the tests of the log.
#![allow(dead_code, reason = "each test program uses a part of this")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(unreachable_pub, reason = "several test programs share this")]

#[path = "../../../tests/support/timeout.rs"]
pub mod timeout;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_log::{
    Batch, Command, Entry, KeyPath, LogError, LogId, LogReader, LogStorage as _, LogTime, NodeId,
    Payload, RaftIndex, Recovered, Retain, Term, Wal, WalOptions, Write,
};

/// The machine that writes the log.
pub const NODE: NodeId = NodeId(0xa1);

/// The timeout for waiting: longer than any operation takes on a busy machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// Returns options for the log in a directory. Also restarts the timeout of the test.
pub fn options(dir: &Path) -> WalOptions {
    timeout::begin();
    let on_fatal = Arc::new(|error| panic!("the log failed: {error}"));
    let (wal, archive) = (dir.join("wal"), dir.join("archive"));
    WalOptions { retain: Retain::Forever, ..WalOptions::new(wal, archive, NODE, on_fatal) }
}

/// Opens the log in a directory for reading.
pub fn open_to_read(dir: &Path) -> Result<(LogReader, Recovered), LogError> {
    LogReader::open(&dir.join("wal"), &dir.join("archive"), &mut |_| {})
}

/// An entry that sets one key.
pub fn entry(index: u64, value: &str) -> Arc<Entry> {
    let (key, value) = (KeyPath::clean("/k").unwrap(), Arc::from(value));
    let batch = Batch::new(LogTime(index), vec![Command::Set { key, value, ttl: None }]);
    let id = LogId { term: Term(1), node: NODE, index: RaftIndex(index) };
    Arc::new(Entry { id, payload: Payload::Batch(Arc::new(batch)) })
}

/// Writes, and waits until the change is durable.
pub fn write(wal: &Wal, write: Write) {
    wal.write_and_wait(write, WAIT_TIMEOUT).unwrap();
}

/// Waits until a condition holds.
pub fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < WAIT_TIMEOUT, "never came true: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

//! Unknown words from a later version are reported as such, and not as damage.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../support/segments.rs"]
mod segments;

use std::sync::Arc;

use etcd_log::{Entry, History, HistoryError, LogError, LogStorage as _, RaftIndex, Wal, Write};
use segments::replace_word;
use tempfile::TempDir;

use crate::support::{entry, open_to_read, options, write};

const EXPECTED: &str =
    "unknown word `put`, written by a later version; this program reads log formats up to 11";

/// A log of three entries, the first of which has an unknown command.
fn written() -> TempDir {
    let dir = TempDir::new().unwrap();
    let (wal, _) = Wal::open(&options(dir.path())).unwrap();
    for index in 0..3 {
        write(&wal, Write::Append(vec![entry(index, "x")]));
        // The commit index is stored with the next entry.
        wal.note_committed(entry(index, "x").id);
    }
    wal.close().unwrap();
    replace_word(&dir.path().join("wal"), "set", "put");
    dir
}

fn is_later(error: &LogError) -> bool {
    matches!(error, LogError::LaterWord { .. }) && error.to_string().ends_with(EXPECTED)
}

#[test]
fn unknown_command_in_a_segment_is_of_a_later_version() {
    let dir = written();
    // Opening verifies entries but does not parse them.
    let (wal, _) = Wal::open(&options(dir.path())).unwrap();
    let error = wal.entries(RaftIndex(0)..RaftIndex(3), usize::MAX).unwrap_err();
    assert!(is_later(&error), "{error}");
    wal.close().unwrap();
    let error = open_to_read(dir.path()).unwrap_err();
    assert!(is_later(&error), "{error}");
}

#[test]
fn history_error_names_an_unknown_command() {
    let dir = written();
    let read = History::open(dir.path())
        .and_then(|history| history.into_iter().collect::<Result<Vec<_>, _>>());
    let error = read.unwrap_err();
    assert!(matches!(&error, HistoryError::Log(error) if is_later(error)), "{error}");
}

#[test]
fn unknown_command_in_a_message_is_of_a_later_version() {
    let (mut bytes, entry): (_, Arc<Entry>) = (Vec::new(), entry(1, "x"));
    entry.encode(&mut bytes);
    let at = bytes.windows(5).position(|part| part == b"\"set\"").unwrap();
    bytes[at..at + 5].copy_from_slice(b"\"put\"");
    assert_eq!(Entry::decode(&bytes).unwrap_err(), EXPECTED);
    bytes.pop();
    let damaged = Entry::decode(&bytes).unwrap_err();
    assert!(!damaged.contains("later version"), "{damaged}");
}

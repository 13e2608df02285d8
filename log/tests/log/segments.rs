//! Tests of a log with several segments, one of which is damaged or incomplete.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etcd_log::{
    Batch, Command, Entry, KeyPath, LogError, LogReader, LogStorage as _, LogTime, Payload,
    RaftIndex, Recovered, SetBytes, Value, Wal, WalOptions, Write,
};
use tempfile::TempDir;
use tokio_stream::StreamExt as _;

use crate::support::{self, options, timeout, write};

const ENTRIES: u64 = 44;

/// A value of 1 MiB, so that 15 entries fill a segment.
fn entry(index: u64) -> Arc<Entry> {
    support::entry(index, &format!("{index:02}").repeat(1 << 19))
}

fn open(dir: &Path) -> Result<(Wal, Recovered), LogError> {
    Wal::open(&WalOptions { segment_bytes: 16 << 20, ..options(dir) })
}

fn append(wal: &Wal, indices: Range<u64>) {
    for index in indices {
        write(wal, Write::Append(vec![entry(index)]));
    }
}

/// A closed log with three segments.
fn written() -> (TempDir, Vec<PathBuf>) {
    let dir = TempDir::new().unwrap();
    let (wal, _) = open(dir.path()).unwrap();
    append(&wal, 0..ENTRIES);
    wal.close().unwrap();
    let mut segments: Vec<_> =
        fs::read_dir(dir.path().join("wal")).unwrap().map(|file| file.unwrap().path()).collect();
    segments.retain(|path| !path.ends_with("witness"));
    segments.sort_by_key(|path| {
        path.to_str().unwrap().rsplit('-').next().unwrap().parse::<u64>().unwrap()
    });
    assert_eq!(segments.len(), 3, "{segments:?}");
    (dir, segments)
}

fn refused(dir: &TempDir) -> String {
    let error = open(dir.path()).unwrap_err();
    assert!(matches!(error, LogError::Damage(_)), "{error}");
    error.to_string()
}

#[test]
fn reopened_log_is_complete_and_accepts_writes() {
    let (dir, _) = written();
    let (wal, recovered) = open(dir.path()).unwrap();
    assert_eq!((recovered.segments, recovered.torn), (3, None));
    append(&wal, ENTRIES..ENTRIES + 2);
    let all: Result<Vec<_>, _> = wal.reader().iter(RaftIndex(0)..RaftIndex(u64::MAX)).collect();
    assert_eq!(all.unwrap(), (0..ENTRIES + 2).map(entry).collect::<Vec<_>>());
}

#[tokio::test]
async fn stream_crosses_segments_and_the_live_tail() {
    timeout::begin();
    let (dir, _) = written();
    let (wal, _) = open(dir.path()).unwrap();
    append(&wal, ENTRIES..ENTRIES + 1);
    let stream = wal.reader().read(RaftIndex(13)..RaftIndex(ENTRIES + 1));
    let read: Result<Vec<_>, _> = stream.collect().await;
    assert_eq!(read.unwrap(), (13..=ENTRIES).map(entry).collect::<Vec<_>>());
}

#[test]
fn reader_of_a_stopped_log_changes_nothing() {
    let (dir, segments) = written();
    let before: Vec<_> = segments.iter().map(|path| fs::read(path).unwrap()).collect();
    let mut frames = 0;
    let (reader, recovered) =
        LogReader::open(&dir.path().join("wal"), &dir.path().join("archive"), &mut |_| frames += 1)
            .unwrap();
    assert_eq!(recovered.frames, frames);
    assert_eq!(reader.iter(RaftIndex(0)..RaftIndex(u64::MAX)).count() as u64, ENTRIES);
    let after: Vec<_> = segments.iter().map(|path| fs::read(path).unwrap()).collect();
    assert_eq!(before, after);
}

#[test]
fn torn_commit_before_another_segment_is_refused() {
    let (dir, segments) = written();
    let bytes = fs::read(&segments[0]).unwrap();
    let length = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    fs::write(&segments[0], &bytes[..length - 100]).unwrap();
    let error = refused(&dir);
    assert!(
        error.contains("the log continues in") && error.contains("entry r14, command #15"),
        "{error}"
    );
}

#[test]
fn torn_commit_before_a_segment_without_commits_is_cut_off() {
    let (dir, segments) = written();
    // The state after a power failure between filling one segment and the first commit of the next.
    fs::remove_file(dir.path().join("wal/witness")).unwrap();
    fs::remove_file(&segments[2]).unwrap();
    let next: u64 = segments[2].to_str().unwrap().rsplit('-').next().unwrap().parse().unwrap();
    let bytes = fs::read(&segments[1]).unwrap();
    let length = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    fs::write(&segments[1], &bytes[..length - 100]).unwrap();
    fs::write(dir.path().join(format!("wal/wal-{next}")), &bytes[..9]).unwrap();
    let (wal, recovered) = open(dir.path()).unwrap();
    let last = wal.state().last.unwrap().index;
    assert_eq!((recovered.torn.is_some(), last), (true, RaftIndex(next - 4)));
    append(&wal, next - 3..next + 3);
    wal.close().unwrap();
    assert!(open(dir.path()).unwrap().1.torn.is_none());
}

/// Binary values are in the segments as they are, and someone may store a copy of a segment.
#[test]
fn frames_in_the_value_of_a_torn_commit_are_not_taken_for_later_commits() {
    let other = TempDir::new().unwrap();
    let (wal, _) = open(other.path()).unwrap();
    (0..20).for_each(|index| write(&wal, Write::Append(vec![support::entry(index, "v")])));
    wal.close().unwrap();
    let used = |dir: &TempDir| {
        let mut bytes = fs::read(dir.path().join("wal/wal-1")).unwrap();
        bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1);
        bytes
    };
    let (key, value) = (KeyPath::clean("/copy").unwrap(), Value::binary(used(&other)));
    let set = Command::SetBytes(SetBytes { key, value, ttl: None, condition: None });

    for index in [0, 1] {
        let dir = TempDir::new().unwrap();
        let (wal, _) = open(dir.path()).unwrap();
        append(&wal, 0..index);
        let payload = Payload::Batch(Arc::new(Batch::new(LogTime(1), vec![set.clone()])));
        write(&wal, Write::Append(vec![Arc::new(Entry { id: entry(index).id, payload })]));
        wal.close().unwrap();
        let bytes = used(&dir);
        let value_end = bytes.windows(4).rposition(|it| it == br#""v"}"#).unwrap();
        fs::write(dir.path().join("wal/wal-1"), &bytes[..value_end]).unwrap();
        fs::remove_file(dir.path().join("wal/witness")).unwrap();
        let (wal, recovered) = open(dir.path()).unwrap();
        assert!(recovered.torn.is_some());
        assert_eq!(wal.state().last.map(|id| id.index.0), index.checked_sub(1));
    }
}

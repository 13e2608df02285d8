//! The damage matrix: truncates a small log at every byte, and sets every byte to zero and flips
//! every bit.
//!
//! A damaged log may open with fewer entries only if the damage is in its last commit and there is
//! no high-water mark. Then it looks like an interrupted write, and exactly this commit is lost and
//! reported. In all other cases the log must refuse to open. Damage never results in entries that
//! were not written, or in a panic.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etcd_log::{
    Entry, LogError, LogReader, LogStorage as _, Record, Retain, Term, Vote, Wal, WalOptions, Write,
};
use tempfile::TempDir;

use crate::support::{self, NODE, eventually, options, write};

fn entry(index: u64) -> Arc<Entry> {
    support::entry(index, &format!("value {index}"))
}

/// A log with four commits after the initial one: two entries, a vote, one entry, two entries.
/// Returns its bytes, the offset of each commit, and the high-water mark.
fn log() -> (Vec<u8>, Vec<usize>, Vec<u8>) {
    let dir = TempDir::new().unwrap();
    let (wal, _) = Wal::open(&options(dir.path())).unwrap();
    let vote = Vote { term: Term(1), node: NODE, committed: true };
    for record in [
        Write::Append(vec![entry(0), entry(1)]),
        Write::Vote(vote),
        Write::Append(vec![entry(2)]),
        Write::Append(vec![entry(3), entry(4)]),
    ] {
        write(&wal, record);
    }
    wal.close().unwrap();
    let mut bytes = fs::read(dir.path().join("wal/wal-1")).unwrap();
    let length = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    // Keep only a part of the preallocated space.
    bytes.truncate(length + 64);
    let starts: Vec<_> = (1..=5).map(|commit| commit_start(&bytes, commit)).collect();
    (bytes, starts, fs::read(dir.path().join("wal/witness")).unwrap())
}

/// Returns the offset of a commit, which begins with a marker and its number.
fn commit_start(bytes: &[u8], commit: u8) -> usize {
    let marker = [1, commit, 0, 0, 0, 0, 0, 0, 0, 2];
    bytes.windows(marker.len()).position(|window| window == marker).unwrap()
}

/// Opens a log with these bytes. Returns its entries, and whether it reports an interrupted write.
fn open(dir: &Path, bytes: &[u8]) -> Result<(Vec<Entry>, bool), LogError> {
    let path: PathBuf = dir.join("wal-1");
    fs::write(path, bytes).unwrap();
    let mut entries = Vec::new();
    let (_, recovered) = LogReader::open(dir, &dir.join("archive"), &mut |visit| {
        if let Record::Entry(entry) = visit.record {
            entries.push(entry.clone());
        }
    })?;
    Ok((entries, recovered.torn.is_some()))
}

/// The number of entries in the first n commits.
const ENTRIES: [usize; 6] = [0, 0, 2, 2, 3, 5];

struct Matrix {
    dir: TempDir,
    bytes: Vec<u8>,
    starts: Vec<usize>,
    /// The end of the last commit.
    end: usize,
    high_water: Vec<u8>,
    has_high_water: bool,
}

impl Matrix {
    fn new() -> Self {
        let (bytes, starts, high_water) = log();
        let end = bytes.len() - 64;
        let dir = TempDir::new().unwrap();
        Self { dir, bytes, starts, end, high_water, has_high_water: false }
    }

    fn open(&self, bytes: &[u8]) -> Result<(Vec<Entry>, bool), LogError> {
        let opened = open(self.dir.path(), bytes);
        if let Ok((entries, _)) = &opened {
            let written = (0..5).map(entry);
            assert!(entries.iter().zip(written).all(|(found, written)| *found == *written));
        }
        opened
    }

    /// The number of complete commits before a byte.
    fn commits_before(&self, at: usize) -> usize {
        self.starts.iter().filter(|start| **start <= at).count().saturating_sub(1)
    }

    /// Checks the result of changing one byte.
    fn check_changed(&self, at: usize, bytes: &[u8]) {
        let in_last = (self.starts[4]..self.end).contains(&at) && !self.has_high_water;
        match self.open(bytes) {
            Ok((entries, torn)) if in_last => {
                assert_eq!((entries.len(), torn), (ENTRIES[4], true), "byte {at}");
            }
            Ok((entries, _)) => panic!("byte {at}: opened with {} entries", entries.len()),
            Err(LogError::Damage(damage)) => {
                let commits = self.commits_before(at);
                assert_eq!(damage.raft_index.0, ENTRIES[commits] as u64, "byte {at}: {damage}");
                assert!(damage.offset <= at as u64, "byte {at}: {damage}");
            }
            Err(error) => panic!("byte {at}: {error}"),
        }
    }
}

#[test]
fn undamaged_log_opens() {
    let matrix = Matrix::new();
    let (entries, torn) = matrix.open(&matrix.bytes).unwrap();
    assert_eq!((entries.len(), torn), (5, false));
}

/// Only the head of commit 6 has reached a recycled segment, where commit 1 of the same length completes it.
#[test]
fn torn_commit_that_an_old_one_completes_is_discarded_unless_it_was_acknowledged() {
    let matrix = Matrix::new();
    let segments = matrix.dir.path().join("wal");
    let mut recycled = matrix.bytes.clone();
    recycled[matrix.starts[0] + 1] = 6;
    fs::create_dir(&segments).unwrap();
    fs::write(segments.join("witness"), &matrix.high_water).unwrap();
    let open_torn = || {
        fs::write(segments.join("wal-1"), &matrix.bytes).unwrap();
        fs::write(segments.join("wal-6"), &recycled).unwrap();
        Wal::open(&options(matrix.dir.path()))
    };

    let (wal, recovered) = open_torn().unwrap();
    assert!(recovered.torn.is_some());
    assert_eq!(wal.state().last, Some(entry(4).id));

    write(&wal, Write::Append(vec![entry(5)]));
    wal.close().unwrap();
    let error = open_torn().map(drop).unwrap_err();
    assert!(error.to_string().contains("was acknowledged"), "{error}");
}

#[test]
fn any_flipped_bit_is_detected() {
    let matrix = Matrix::new();
    for at in 0..matrix.end {
        for bit in 0..8 {
            let mut bytes = matrix.bytes.clone();
            bytes[at] ^= 1 << bit;
            matrix.check_changed(at, &bytes);
        }
    }
}

/// With a high-water mark, a log with any change must refuse to open.
#[test]
fn any_flipped_bit_before_a_high_water_mark_is_detected() {
    let mut matrix = Matrix::new();
    fs::write(matrix.dir.path().join("witness"), &matrix.high_water).unwrap();
    matrix.has_high_water = true;
    assert!(matrix.open(&matrix.bytes).is_ok());
    for at in matrix.starts[4]..matrix.end {
        for bit in 0..8 {
            let mut bytes = matrix.bytes.clone();
            bytes[at] ^= 1 << bit;
            matrix.check_changed(at, &bytes);
        }
        assert!(matrix.open(&matrix.bytes[..at]).is_err(), "cut at {at}");
    }
}

#[test]
fn any_zeroed_byte_is_detected() {
    let matrix = Matrix::new();
    for at in (0..matrix.end).filter(|at| matrix.bytes[*at] != 0) {
        let mut bytes = matrix.bytes.clone();
        bytes[at] = 0;
        matrix.check_changed(at, &bytes);
    }
}

/// A truncated log contains the commits that are complete.
#[test]
fn log_truncated_at_any_byte_keeps_its_complete_commits() {
    let matrix = Matrix::new();
    for at in matrix.starts[0]..matrix.end {
        let complete = matrix.starts.iter().filter(|start| **start <= at).count() - 1;
        let (entries, torn) = matrix.open(&matrix.bytes[..at]).unwrap();
        assert_eq!(entries.len(), ENTRIES[complete], "cut at {at}");
        assert_eq!(torn, !matrix.starts.contains(&at), "cut at {at}");
    }
}

/// As above, but with zeros in place of the missing bytes, as after a crash in a preallocated
/// segment.
#[test]
fn log_with_zeros_from_any_byte_on_keeps_its_complete_commits() {
    let matrix = Matrix::new();
    for at in matrix.starts[0]..matrix.end {
        let mut bytes = matrix.bytes.clone();
        bytes[at..].fill(0);
        let complete = matrix.starts.iter().filter(|start| **start <= at).count() - 1;
        let (entries, _) = matrix.open(&bytes).unwrap();
        assert_eq!(entries.len(), ENTRIES[complete], "zeros from {at}");
    }
}

/// Replaces any four consecutive bytes. Nothing panics, and all accepted entries are correct.
#[test]
fn garbage_is_never_accepted() {
    let matrix = Matrix::new();
    let mut state = 0x2013_u64;
    for at in 0..matrix.end - 4 {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let mut bytes = matrix.bytes.clone();
        bytes[at..at + 4].copy_from_slice(&state.to_be_bytes()[..4]);
        // `open` checks the entries.
        let _opened = matrix.open(&bytes);
    }
}

/// The sealed files of a log, oldest first.
fn sealed(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("archive")).unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<_> = files.collect();
    files.sort();
    files
}

/// A crash may leave a file that retention was about to delete. It is no longer needed.
#[test]
fn damage_in_deleted_history_is_ignored() {
    let dir = TempDir::new().unwrap();
    let open = |retain| {
        let options = WalOptions { segment_bytes: 1024, retain, ..options(dir.path()) };
        Wal::open(&options).map(|(wal, _)| wal)
    };
    let wal = open(Retain::Forever).unwrap();
    for index in 0..40 {
        write(&wal, Write::Append(vec![entry(index)]));
    }
    let last = entry(39).id;
    write(&wal, Write::Purge { upto: last });
    wal.note_committed(last);
    wal.note_checkpoints(Some(last.index), None);
    eventually("some files are sealed", || wal.reader().archived().0 > 2);
    wal.close().unwrap();
    let read = |path: PathBuf| (fs::read(&path).unwrap(), path);
    let mut before: Vec<_> = sealed(dir.path()).into_iter().map(read).collect();
    let wal = open(Retain::Bytes(0)).unwrap();
    wal.note_checkpoints(Some(last.index), Some(last.index));
    eventually("only the newest file is left", || wal.reader().archived().0 == 1);
    wal.close().unwrap();
    let kept = sealed(dir.path());
    if before.iter().all(|(_, path)| *path != kept[0]) {
        // It was sealed after the files were saved.
        before.push(read(kept[0].clone()));
    }
    let restore = |damaged: &Path| {
        for (bytes, path) in before.iter().filter(|(_, path)| path <= &kept[0]) {
            let mut bytes = bytes.clone();
            if path <= &damaged.to_owned() {
                *bytes.last_mut().unwrap() ^= 1;
            }
            fs::write(path, bytes).unwrap();
        }
    };
    let forgotten = before.iter().map(|(_, path)| path).filter(|path| **path < kept[0]);
    assert!(forgotten.clone().next().is_some(), "retention has deleted no file");
    for damaged in forgotten {
        restore(damaged);
        open(Retain::Bytes(0)).unwrap().close().unwrap();
        assert_eq!(sealed(dir.path()), kept, "what is forgotten is removed");
    }
    // Damage in a file that is kept is an error.
    restore(&kept[0]);
    assert!(matches!(open(Retain::Bytes(0)), Err(LogError::Damage(_))));
}

//! Tests of the copier.

use std::path::Path;

use tempfile::TempDir;

use super::*;
use crate::archive::sealed::BLOCK_BYTES;
use crate::history::History;
use crate::storage::{LogStorage as _, Write};
use crate::testing::fixtures::{entry, options, write};
use crate::types::NodeId;
use crate::wal::Wal;

/// Writes entries and marks them as committed.
fn fill(wal: &Wal, entries: std::ops::Range<u64>, value: &str) {
    let last = entry(entries.end - 1, 1, "").id;
    for index in entries {
        write(wal, Write::Append(vec![entry(index, 1, value)])).unwrap();
    }
    wal.note_committed(last);
}

/// A value of 1 MiB that compresses to half of it at best.
fn dense() -> String {
    (0..1 << 16).map(|_| NodeId::random().to_string()).collect()
}

/// Copies new entries, stores the file, and returns its first and last command.
fn copy(copier: &mut Copier, to: &Path) -> Option<(u64, u64)> {
    let file = copier.copy(copier.settled()).unwrap()?;
    std::fs::copy(file.path(), to.join(file.name())).unwrap();
    let name = file.name();
    let (first, last) = name.trim_end_matches(".sealed").split_once('-').unwrap();
    Some((first.parse().unwrap(), last.parse().unwrap()))
}

/// The files of a copy, oldest first.
fn files(dir: &Path) -> Vec<CopiedFile> {
    let mut paths: Vec<_> =
        std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().path()).collect();
    paths.sort();
    paths.iter().map(|path| CopiedFile::open(path).unwrap()).collect()
}

fn commands(dir: &Path) -> Vec<u64> {
    let batches = History::open(dir).unwrap().into_iter();
    batches.map(|batch| batch.unwrap().index.0).collect()
}

#[test]
fn copy_is_an_archive_and_can_be_extended() {
    let dirs = [(); 3].map(|()| TempDir::new().unwrap());
    let [dir, drafts, to] = dirs.each_ref().map(TempDir::path);
    let (wal, _) = Wal::open(&options(dir, 1024)).unwrap();
    let mut copier = Copier::new(wal.reader(), drafts.to_owned());
    assert_eq!(copy(&mut copier, to), None, "there is nothing yet");
    fill(&wal, 0..20, "v");
    assert_eq!(copy(&mut copier, to), Some((1, 20)));
    assert_eq!(copy(&mut copier, to), None, "there is nothing new");
    fill(&wal, 20..30, "v");
    assert_eq!(copy(&mut copier, to), Some((1, 30)), "it takes the place of the other");
    // With both files present, a reader uses the longer one.
    let all: Vec<_> = (1..=30).collect();
    assert_eq!(commands(to), all);
    std::fs::remove_file(files(to)[0].path()).unwrap();
    assert_eq!(commands(to), all);
}

/// A file that was extended many times is byte for byte equal to one written at once.
#[test]
fn extended_file_equals_one_written_at_once() {
    let dirs = [(); 4].map(|()| TempDir::new().unwrap());
    let [dir, drafts, often, once] = dirs.each_ref().map(TempDir::path);
    let (wal, _) = Wal::open(&options(dir, 1 << 20)).unwrap();
    let mut copier = Copier::new(wal.reader(), drafts.to_owned());
    let value = "v".repeat(BLOCK_BYTES / 10);
    for entry in 0..35 {
        fill(&wal, entry..entry + 1, &value);
        assert_eq!(copy(&mut copier, often), Some((1, entry + 1)));
    }
    let mut copier = Copier::new(wal.reader(), drafts.to_owned());
    assert_eq!(copy(&mut copier, once), Some((1, 35)));
    let read = |dir: &Path| std::fs::read(files(dir).last().unwrap().path()).unwrap();
    assert_eq!(read(often), read(once));
}

#[test]
fn full_file_is_followed_by_another() {
    let dirs = [(); 3].map(|()| TempDir::new().unwrap());
    let [dir, drafts, to] = dirs.each_ref().map(TempDir::path);
    let (wal, _) = Wal::open(&options(dir, 1 << 20)).unwrap();
    let mut copier = Copier::new(wal.reader(), drafts.to_owned());
    fill(&wal, 0..20, &dense());
    assert_eq!(copy(&mut copier, to), Some((1, 20)));
    fill(&wal, 20..22, "v");
    assert_eq!(copy(&mut copier, to), Some((21, 22)));
    // Another process continues the copy.
    let mut other = Copier::new(wal.reader(), drafts.to_owned());
    let [long, short] = &files(to)[..] else { panic!("two files") };
    other.resume(short, Some(long)).unwrap();
    assert_eq!(copy(&mut other, to), None);
    fill(&wal, 22..24, "v");
    assert_eq!(copy(&mut other, to), Some((21, 24)));
    assert_eq!(commands(to).len(), 24);
}

/// Entries that compress to a hundredth of their size are copied completely, and only once.
#[test]
#[ignore = "slow_computing"]
fn well_compressed_entries_are_copied_once() {
    let dirs = [(); 3].map(|()| TempDir::new().unwrap());
    let [dir, drafts, to] = dirs.each_ref().map(TempDir::path);
    let (wal, _) = Wal::open(&options(dir, 8 << 20)).unwrap();
    fill(&wal, 0..150, &"v".repeat(1 << 20));
    let mut copier = Copier::new(wal.reader(), drafts.to_owned());
    let files = std::iter::from_fn(|| copy(&mut copier, to));
    assert_eq!(files.collect::<Vec<_>>(), [(1, 64), (65, 128), (129, 150)]);
}

/// A copy without its first files can be opened and written as a log, repeatedly.
#[test]
fn copy_without_its_beginning_is_a_log() {
    let dirs = [(); 4].map(|()| TempDir::new().unwrap());
    let [dir, drafts, to, new] = dirs.each_ref().map(TempDir::path);
    let (wal, _) = Wal::open(&options(dir, 8 << 20)).unwrap();
    let mut copier = Copier::new(wal.reader(), drafts.to_owned());
    for (entries, value) in [(0..20, &*dense()), (20..22, "v")] {
        fill(&wal, entries, value);
        assert!(copy(&mut copier, to).is_some());
    }
    std::fs::remove_file(files(to)[0].path()).unwrap();
    std::fs::rename(to, new.join("archive")).unwrap();
    for next in 22..25 {
        let (wal, _) = Wal::open(&options(new, 8 << 20)).unwrap();
        assert_eq!(wal.reader().first(), RaftIndex(20));
        fill(&wal, next..next + 1, "v");
        wal.close().unwrap();
    }
}

//! Tests of damaged, missing and outdated files: the store never returns a wrong record.

use std::fs;
use std::path::{Path, PathBuf};

use etcd_log::{ClusterId, Index, KeyPath};
use etcd_projections::Position;

use super::files::Repair;
use super::fixtures::{CLUSTER, fixed_history, open, push, read_all, record, recorder, stored};
use super::{EventStore, Interest, Record};
use crate::directory::disk_space::DiskSpace;

/// Creates a small file of a few blocks, closed or not. Returns its path and its records.
fn small_file(dir: &Path, is_closed: bool) -> (PathBuf, Vec<Record>) {
    let history = fixed_history(12);
    let store = open(dir, &history);
    let mut recorder = recorder(&store);
    for entries in history.chunks(4) {
        push(&store, entries);
        store.pending().request_flush();
        recorder.run();
    }
    if is_closed {
        recorder.finish();
    }
    let (file, _) = store.files().following(Position::default()).unwrap();
    (file.path().to_owned(), stored(&history))
}

/// Reads a directory's records, for a machine whose position is the end of `all`.
fn read(dir: &Path, all: &[Record]) -> Vec<Record> {
    let newest = all[all.len() - 1].position;
    let store = EventStore::open(dir, CLUSTER, newest).unwrap();
    let (found, gap) = read_all(store.after(Position::default(), Interest::All), 300);
    let (mut backward, _) = read_all(store.before(newest, Interest::All), 300);
    backward.reverse();
    assert!(all.ends_with(&backward));
    assert_eq!(gap.is_none(), found.len() == all.len());
    // A damaged part stays a gap, and the rest stays readable.
    let (again, _) = read_all(store.after(Position::default(), Interest::All), 300);
    assert_eq!(found, again);
    found
}

#[test]
fn flipped_byte_is_detected() {
    for is_closed in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (path, all) = small_file(dir.path(), is_closed);
        let bytes = fs::read(&path).unwrap();
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x10;
            fs::write(&path, &flipped).unwrap();
            let found = read(dir.path(), &all);
            assert!(all.starts_with(&found), "byte {at}");
            // A damaged table loses no records: the file is scanned instead.
            let is_in_table = is_closed && at > bytes.len() - 200;
            assert!(!is_in_table || found.len() == all.len(), "byte {at} of {}", bytes.len());
        }
    }
}

#[test]
fn torn_tail_is_truncated() {
    for is_closed in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (path, all) = small_file(dir.path(), is_closed);
        let bytes = fs::read(&path).unwrap();
        for length in 0..bytes.len() {
            for rest in [0, bytes.len() - length] {
                let torn = [&bytes[..length], &vec![0; rest]].concat();
                fs::write(&path, &torn).unwrap();
                let found = read(dir.path(), &all);
                assert!(all.starts_with(&found), "{length} bytes");
            }
        }
    }
}

/// After a restart from a checkpoint, the replay restores the events that were cut off.
#[test]
fn truncated_events_are_restored_by_replay() {
    let dir = tempfile::tempdir().unwrap();
    let (path, all) = small_file(dir.path(), false);
    let bytes = fs::read(&path).unwrap();
    fs::write(&path, &bytes[..bytes.len() - 10]).unwrap();
    assert!(read(dir.path(), &all).len() < all.len());
    record(dir.path(), &fixed_history(12));
    assert_eq!(read(dir.path(), &all), all);
}

/// A block whose filter excludes the key is not read: the others are damaged here.
#[test]
fn blocks_without_the_key_are_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let history = fixed_history(30);
    let store = open(dir.path(), &history);
    let mut recorder = recorder(&store);
    for entry in history.chunks(1) {
        push(&store, entry);
        store.pending().request_flush();
        recorder.run();
    }
    let interest = Interest::Below(KeyPath::clean("/2/4").unwrap());
    let expected = stored(&history).into_iter().filter(|stored| interest.wants(stored));
    let expected: Vec<_> = expected.collect();
    let (file, blocks) = {
        let files = store.files();
        let (file, _) = files.following(Position::default()).unwrap();
        let blocks = files.blocks(Position::default(), &file).unwrap().to_vec();
        (file, blocks)
    };
    let others = blocks.iter().filter(|block| {
        expected.iter().all(|it| it.position <= block.before || it.position > block.after)
    });
    assert!(
        !expected.is_empty() && others.clone().next().is_some(),
        "blocks with and without the key"
    );
    for block in others {
        file.write(b"?", block.offset + u64::from(block.length) - 1).unwrap();
    }
    let (found, gap) = read_all(store.after(Position::default(), interest), 300);
    assert_eq!((found, gap), (expected, None));
    assert!(read_all(store.after(Position::default(), Interest::All), 300).1.is_some());
}

#[test]
fn files_of_another_cluster_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (path, all) = small_file(dir.path(), true);
    let newest = all[all.len() - 1].position;
    let store = EventStore::open(dir.path(), ClusterId(8), newest).unwrap();
    assert!(store.ranges().is_empty() && !path.exists());
}

#[test]
fn events_beyond_the_memory_limit_are_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let history = fixed_history(100);
    let store = open(dir.path(), &history);
    store.pending().set_limit(10_000);
    push(&store, &history[..60]);
    let mut recorder = recorder(&store);
    recorder.finish();
    push(&store, &history[60..]);
    recorder.finish();
    let ranges = store.ranges();
    assert!(ranges.len() > 1 && ranges[0].start == Position::default(), "{ranges:?}");
    assert!(ranges.windows(2).all(|pair| pair[0].end < pair[1].start), "{ranges:?}");
    // Readers stop at the first gap.
    let all = stored(&history);
    let (found, gap) = read_all(store.after(Position::default(), Interest::All), 300);
    assert!(all.starts_with(&found));
    assert_eq!(gap.unwrap().at, ranges[0].end);
}

/// The block may contain records of a wrong state that was detected after the block was started.
#[test]
fn block_of_an_earlier_epoch_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let history = fixed_history(12);
    let store = record(dir.path(), &history);
    let (file, block) = store.files().following(Position::default()).unwrap();
    let (source, start) = (store.next_block(Position::default()), block.before);
    store.discard_after_index(Index(0));
    assert!(!store.files().add_block(&source, start, &file, block));
    let source = store.next_block(Position::default());
    assert!(store.files().add_block(&source, start, &file, block));
}

/// The files contain these records from before the restart, but the ones applied since were
/// dropped, so the files were not compared with the log.
#[test]
fn dropped_events_are_not_read_from_old_files() {
    let dir = tempfile::tempdir().unwrap();
    let history = fixed_history(100);
    record(dir.path(), &history);
    let store = open(dir.path(), &history);
    store.pending().set_limit(10_000);
    let mut recorder = recorder(&store);
    push(&store, &history[..90]);
    recorder.finish();
    push(&store, &history[90..]);
    recorder.finish();
    let ranges = store.ranges();
    assert!(ranges.len() > 1 && ranges[0].end < ranges[1].start, "{ranges:?}");
}

#[test]
fn gap_between_events_is_filled() {
    let dir = tempfile::tempdir().unwrap();
    let history = fixed_history(60);
    let store = open(dir.path(), &history);
    push(&store, &history[..20]);
    push(&store, &history[40..]);
    recorder(&store).finish();
    let mut filler = store.fill(history[20].0, DiskSpace::default()).unwrap();
    for (at, records) in &history[20..40] {
        filler.push(*at, records.clone());
    }
    filler.finish();
    let (found, gap) = read_all(store.after(Position::default(), Interest::All), 300);
    assert_eq!((found, gap), (stored(&history), None));
}

/// Two files may begin at the same position, one after the other. Removing the first one late must
/// not remove the second.
#[test]
fn late_removal_keeps_a_new_file_of_the_same_position() {
    let dir = tempfile::tempdir().unwrap();
    let history = fixed_history(12);
    let store = record(dir.path(), &history);
    store.discard_after_index(Index(0));
    push(&store, &history);
    let late = store.files().take_repairs();
    assert!(matches!(late[..], [Repair::Remove(_)]), "{late:?}");
    recorder(&store).finish();
    store.repair(late);
    let store = open(dir.path(), &history[11..]);
    let (found, _) = read_all(store.after(Position::default(), Interest::All), 300);
    assert_eq!(found, stored(&history[..11]));
}

/// A reader that needs nothing beyond the gap must not fail because of it.
#[test]
fn progress_is_reported_before_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let history = fixed_history(40);
    let store = open(dir.path(), &history);
    push(&store, &history[..20]);
    push(&store, &history[30..]);
    let nothing = Interest::Below(KeyPath::clean("/nothing").unwrap());
    let mut reader = store.after(Position::default(), nothing);
    let passed = reader.next(300).unwrap().unwrap();
    assert_eq!((passed.stored, passed.reached), (Vec::new(), history[20].0));
    assert_eq!(reader.next(300).unwrap_err().at, history[20].0);
}

#[test]
fn old_events_are_removed_by_whole_files() {
    let dir = tempfile::tempdir().unwrap();
    let history = fixed_history(100);
    let store = open(dir.path(), &history);
    let mut recorder = recorder(&store);
    recorder.close_at(1);
    for entries in history.chunks(10) {
        push(&store, entries);
        store.pending().request_flush();
        recorder.run();
    }
    let index = history[35].0.index;
    let bytes = store.bytes();
    store.remove_before(index);
    assert_eq!(store.ranges(), [history[30].0..store.newest()]);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 7);
    assert!(store.bytes() < bytes);
}

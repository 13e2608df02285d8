//! Tests of erasing under faults: it ends on a nearly full disk, and no file keeps the value.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

use etcd_base::util::files::paths_in;
use etcd_log::{Command, Erase, Index, IoError, KeyPath, KeyRange};
use etcd_projections::Position;

use super::fixtures::{read_all, stored};
use super::open_files::MAX_FILES;
use super::test_store::{TestStore, noise, put};
use super::{Interest, Record};
use crate::directory::disk_space::DiskSpace;

const RESERVE: u64 = 1 << 20;
const VALUE_BYTES: usize = 8000;
const FILE_BYTES: u64 = 256 << 10;
const WRITES: usize = 400;

/// The command that sets the secret.
const SECRET_SET: Index = Index(22);

/// A command in the middle of the history.
const MIDDLE: Index = Index(200);

fn secret() -> String {
    noise(usize::MAX, VALUE_BYTES)
}

/// Returns a store of several files, with writes to so many keys. The first file has the secret, and the last one
/// refers to it.
fn store_with_secret(keys: usize) -> TestStore {
    let mut test = TestStore::new(FILE_BYTES);
    // No record refers to the first block of a file.
    for number in 0..20 {
        test.apply(vec![put(&format!("/first/{number}"), &noise(number, VALUE_BYTES))]);
    }
    test.apply(vec![put("/secret", &secret())]);
    for number in 0..WRITES {
        test.apply(vec![put(&format!("/k/{}", number % keys), &noise(number, VALUE_BYTES))]);
    }
    test.apply(vec![put("/secret", "rotated")]);

    let range = KeyRange::of(&KeyPath::exact("/secret").unwrap());
    test.apply(vec![Command::Erase(Box::new(Erase::new(range, None)))]);
    test.flush(Index(0));
    assert!(has_secret(&test));
    test
}

/// Runs a pass while so many bytes are free beside the reserve.
fn erase(test: &TestStore, spare_bytes: u64) -> Result<(), IoError> {
    let disk = DiskSpace::simulated(RESERVE);
    disk.set_free(RESERVE + spare_bytes);
    test.store.erase(&test.state.tree().erasures(), Index(0), &disk, &mut || Ok(()))
}

/// Returns whether a compressed part of any file has the secret.
fn has_secret(test: &TestStore) -> bool {
    let zstd_magic = 0xfd2f_b528_u32.to_le_bytes();
    let mut plain = Vec::new();
    for path in paths_in(&test.store.dir).unwrap() {
        let bytes = fs::read(path).unwrap();
        for start in (0..bytes.len()).filter(|at| bytes[*at..].starts_with(&zstd_magic)) {
            let mut frame = zstd::Decoder::with_buffer(&bytes[start..]).unwrap().single_frame();
            let _is_frame = frame.read_to_end(&mut plain);
        }
    }
    String::from_utf8_lossy(&plain).contains(&secret())
}

/// Makes a file impossible to open or delete, and returns its contents. Permissions would not stop root.
fn replace_by_directory(path: &Path) -> Vec<u8> {
    let bytes = fs::read(path).unwrap();
    fs::remove_file(path).unwrap();
    fs::create_dir(path).unwrap();
    bytes
}

fn put_back(path: &Path, bytes: &[u8]) {
    fs::remove_dir(path).unwrap();
    fs::write(path, bytes).unwrap();
}

/// Makes the store close its files, by opening as many others.
fn close_files(test: &TestStore) {
    let dir = tempfile::tempdir().unwrap();
    for number in 0..MAX_FILES {
        test.store.open_files.named(&dir.path().join(number.to_string())).create().unwrap();
    }
}

/// Fills the gaps after a position, as a replay of these batches does.
fn refill(test: &TestStore, after: Position, batches: &[(Position, Vec<Record>)]) {
    let mut filler = test.store.fill(after, DiskSpace::default()).unwrap();
    for (before, records) in batches {
        filler.push(*before, records.clone());
    }
    filler.finish();
}

/// Checks the kept records before the rotation of the secret. Returns how often a gap had to be filled for that.
fn read_with_refills(test: &TestStore) -> usize {
    let oldest = test.oldest();
    let first = test.history.partition_point(|(before, _)| *before < oldest);
    let kept = &test.history[first..test.history.len() - 2];
    let expected: Vec<Record> = stored(kept);
    for refills in 0..10 {
        let (found, gap) = read_all(test.store.after(oldest, Interest::All), 1 << 20);
        if found.starts_with(&expected) {
            return refills;
        }
        assert!(gap.is_some() && expected.starts_with(&found), "a wrong record");
        refill(test, oldest, kept);
    }
    panic!("the gaps return");
}

#[test]
fn other_expired_values_stay_if_a_base_file_fits() {
    let mut test = store_with_secret(100);
    test.flush(MIDDLE);

    erase(&test, 100 * FILE_BYTES).unwrap();
    assert!(!has_secret(&test));
    assert_eq!(read_with_refills(&test), 0);
}

#[test]
fn expired_files_are_deleted_if_no_base_file_fits() {
    for has_base in [false, true] {
        let mut test = store_with_secret(100);
        test.flush(MIDDLE);
        if has_base {
            test.keep_up(32);
        }
        assert_eq!(test.files("values").len(), usize::from(has_base));
        let kept = test.store.ranges();

        // The copy of one file fits.
        erase(&test, 2 * FILE_BYTES).unwrap();
        assert!(!has_secret(&test));
        assert_eq!(test.store.ranges(), kept);
        assert!(read_with_refills(&test) > 0);
    }
}

#[test]
fn file_is_deleted_if_its_copy_would_use_the_reserve() {
    let test = store_with_secret(WRITES);
    let files = test.files("events");

    erase(&test, 0).unwrap();
    assert!(!has_secret(&test));
    assert_eq!(test.files("events"), files[1..files.len() - 1]);
}

#[test]
fn pass_fails_while_a_file_cannot_be_deleted() {
    let mut test = store_with_secret(100);
    test.flush(MIDDLE);
    let path = &test.files("events")[0];
    let bytes = replace_by_directory(path);
    for _ in 0..2 {
        assert_eq!(&erase(&test, 100 * FILE_BYTES).unwrap_err().path, path);
    }

    put_back(path, &bytes);
    erase(&test, 100 * FILE_BYTES).unwrap();
    assert!(!has_secret(&test));
}

/// The compaction has read the secret. Then the pass removes the only reference to the expired files, and retention
/// deletes them.
#[test]
fn running_compaction_does_not_bring_the_value_back() {
    let mut test = store_with_secret(WRITES);
    test.flush(MIDDLE);
    let store = &test.store;
    let disk = &DiskSpace::default();
    let (report_draft, draft_reported) = mpsc::channel();
    let (pass, pass_ended) = mpsc::channel::<()>();
    let is_draft = |path: &PathBuf| path.extension().is_some_and(|it| it == "draft");
    let delay_draft = move || {
        if paths_in(&store.dir).unwrap().iter().any(is_draft) {
            report_draft.send(()).unwrap();
            // This times out if the pass waits for the compaction, as it must.
            let _ended = pass_ended.recv_timeout(Duration::from_secs(1));
        }
        false
    };

    thread::scope(|scope| {
        scope.spawn(move || store.replace_expired(disk, &delay_draft).unwrap());
        draft_reported.recv().unwrap();
        let mut trim = || {
            store.remove_before(MIDDLE);
            Ok::<(), IoError>(())
        };
        store.erase(&test.state.tree().erasures(), Index(0), disk, &mut trim).unwrap();
        drop(pass);
    });
    assert!(!has_secret(&test));
}

#[test]
fn file_that_the_start_could_not_open_is_deleted() {
    for extension in ["events", "values"] {
        let mut test = store_with_secret(100);
        if extension == "values" {
            test.flush(MIDDLE);
            test.keep_up(32);
        }
        let path = &test.files(extension)[0];
        let bytes = replace_by_directory(path);
        test.restart(0);
        put_back(path, &bytes);

        erase(&test, 100 * FILE_BYTES).unwrap();
        assert!(!has_secret(&test), "{extension}");
    }
}

/// The secret is in the discarded end of a file. The rest of that file needs no change.
#[test]
fn file_that_could_not_be_truncated_is_truncated_by_the_pass() {
    let test = store_with_secret(100);
    let (file, block) = test.store.files().at_index(SECRET_SET).unwrap();
    close_files(&test);
    let bytes = replace_by_directory(file.path());
    let damage = file.damaged(block.offset, "a test".to_owned());
    assert!(test.store.discard_damaged(&file, &block, &damage));
    put_back(file.path(), &bytes);
    refill(&test, Position::default(), &test.history);

    erase(&test, 100 * FILE_BYTES).unwrap();
    assert!(!has_secret(&test));
}

//! Snapshots are read as they were written, and damage is reported. `tests/clients` tries them with etcd.

use std::io::{self, Cursor};

use etcd_log::{Batch, ClusterId, Command, KeyPath, LogFormat, LogTime, Ttl};
use etcd_projections::State;

use super::page_writer::PAGE;
use super::{SnapshotKey, SnapshotSettings, SnapshotWriter, read_snapshot};

/// Returns a snapshot of this many keys, and the keys. Most of them fill a page or two.
fn snapshot(count: u16) -> (Vec<u8>, Vec<SnapshotKey>) {
    let mut commands = vec![Command::Sync { cluster: ClusterId(1), format: LogFormat::NEWEST }];
    let mut keys = Vec::new();
    for number in 0..count {
        let (key, value) = (format!("/{number}"), "x".repeat(usize::from(number % 7) * 1000));
        let ttl = Ttl::new(u64::from(number % 3));
        commands.push(Command::Set {
            key: KeyPath::clean(&key).unwrap(),
            value: value.as_str().into(),
            ttl,
        });
        let revision = 2 + u64::from(number);
        keys.push(SnapshotKey {
            key: key.into(),
            value: value.into(),
            revision,
            ttl: ttl.map(Ttl::get),
        });
    }
    let (mut state, mut file) = (State::new(1), Vec::new());
    state.commit(&Batch::new(LogTime(0), commands));
    let settings = SnapshotSettings::of(state.tree(), state.access(), state.quotas());
    SnapshotWriter::new(state.tree(), settings, LogTime(0)).unwrap().write(&mut file).unwrap();
    (file, keys)
}

fn read(file: &[u8]) -> io::Result<Vec<SnapshotKey>> {
    let mut keys = Vec::new();
    read_snapshot(Cursor::new(file), &mut |key| {
        keys.push(key);
        Ok(())
    })?;
    Ok(keys)
}

#[test]
fn keys_are_read_as_they_were_written_with_trees_of_any_depth() {
    for count in [0, 1, 10, 500] {
        let (file, keys) = snapshot(count);
        assert_eq!(read(&file).unwrap(), keys);
    }
}

#[test]
fn changed_and_truncated_files_are_refused() {
    let (mut file, _) = snapshot(10);
    let error = |file: &[u8]| read(file).unwrap_err().to_string();
    assert!(error(&file[..file.len() - 1]).ends_with("it is truncated"));
    assert!(error(&file[..5 * PAGE]).ends_with("after the end of the file"));
    file[4 * PAGE + 100] ^= 1;
    assert!(error(&file).ends_with("its SHA-256 differs"));
}

#[test]
fn wrong_numbers_in_a_file_without_a_hash_invent_no_keys() {
    let (mut file, keys) = snapshot(5);
    file.truncate(file.len() / PAGE * PAGE);
    for at in (0..file.len()).filter(|at| at % PAGE < 64) {
        for wrong in [0, 3, 0xff] {
            let right = std::mem::replace(&mut file[at], wrong);
            assert!(read(&file).unwrap_or_default().len() <= keys.len(), "{wrong} at {at}");
            file[at] = right;
        }
    }
}

//! A store with more data than the minimum distance of checkpoints: what it writes, and the memory of its
//! replays.

use std::fs;
use std::ops::Range;
use std::path::Path;

use tempfile::TempDir;

use crate::support::{Server, eventually};

const ARGS: [&str; 6] = ["-c", "0", "-s", "0", "-m", "10"];
const KEYS: u64 = 1600;
const VALUE_KIB: u64 = 100;

fn value(number: u64) -> String {
    format!("{number:08}").repeat(usize::try_from(VALUE_KIB).unwrap() << 7)
}

/// Sets each key, and then each again.
fn write(server: &Server, numbers: Range<u64>) {
    for number in numbers {
        let path = format!("/v1/keys/k/{}", number % KEYS);
        assert_eq!(server.post(&path, &[("value", &value(number))]).status, 200);
    }
}

/// Returns the last command in each file of a folder, whose name has it as its second number.
fn last_commands(dir: &Path, extension: &str) -> Vec<u64> {
    let paths = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.extension().is_some_and(|it| it == extension));
    paths
        .map(|path| {
            path.file_stem().unwrap().to_str().unwrap().split('-').nth(1).unwrap().parse().unwrap()
        })
        .collect()
}

#[test]
#[ignore = "slow_machine"]
fn large_store_is_replayed_without_a_second_copy() {
    let dir = TempDir::new().unwrap();
    let early_checkpoint = [&ARGS[..], &["--checkpoint-bytes", "64MiB"]].concat();
    let server = Server::start_with(dir.path(), &early_checkpoint);
    write(&server, 0..KEYS / 2);
    let checkpoints = || last_commands(&dir.path().join("checkpoints"), "checkpoint");
    eventually("the checkpoint", || !checkpoints().is_empty());
    server.kill();

    // By default, the next 64 MiB of the log are only sealed.
    let server = Server::start_with(dir.path(), &ARGS);
    write(&server, KEYS / 2..KEYS + KEYS / 8);
    let sealed = || last_commands(&dir.path().join("archive"), "sealed").into_iter().max();
    eventually("sealed files after the checkpoint", || sealed() > Some(KEYS / 2));
    assert!(checkpoints().iter().all(|index| *index < KEYS / 2), "{:?}", checkpoints());
    server.kill();

    fs::remove_dir_all(dir.path().join("events")).unwrap();
    let server = Server::start_with(dir.path(), &ARGS);
    let log = &server.startup_log;
    assert!(log.iter().all(|line| !line.contains("WARN")), "{log:?}");
    eventually("the gap is filled", || {
        server.get("/v1/watch/k/0?index=3").body.contains(&value(0))
    });
    check_memory(&server, "filling the gap");
    // Other threads than those of the start allocate these values.
    write(&server, 2 * KEYS..2 * KEYS + KEYS / 2);
    check_memory(&server, "overwriting");
    let last = value(KEYS - 1);
    assert!(server.lines("/v1/commits", &[]).any(|line| line.contains(&last)));
    check_memory(&server, "streaming commits");
}

fn check_memory(server: &Server, after: &str) {
    // The program itself is resident, too.
    let peak = server.peak_kib() - (server.resident_kib() - server.allocated_kib());
    assert!(peak < KEYS * VALUE_KIB * 3 / 2, "{peak} KiB after {after}");
}

//! A file that the destination refuses to read, as S3 does an archived one, costs only the history that needs it.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use super::home::{BASES, Home, SECRET, get, index_of, set, with_secret};
use crate::support::{Server, eventually};

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Writes until the backup has a base after a new command.
fn write_newer_base(home: &Home, server: &Server) {
    let written = set(server, "a", "kept");
    eventually("a base follows", || {
        home.write_random(server, 2000);
        home.stored("checkpoints").iter().any(|base| index_of(base) > Some(written))
    });
}

/// Starts a machine, and makes the oldest part of its backup unreadable. Returns the machine and that part.
fn with_unreadable_part(home: &mut Home) -> (Server, PathBuf) {
    home.obeys_permissions = true;
    let server = home.start(&format!("{BASES} --backup-check 200ms"));
    // A part with an erasure is never joined with later ones.
    set(&server, "other", "1");
    set(&server, "other", "2");
    home.erase("/other");
    write_newer_base(home, &server);

    let oldest = home.stored("archive").remove(0);
    set_mode(&oldest, 0o000);
    home.until("status -d data", ".sealed cannot be read");
    (server, oldest)
}

#[test]
#[ignore = "slow_machine"]
fn bases_and_retention_go_on_without_the_oldest_part() {
    for mut home in Home::plain_and_encrypted() {
        let (server, oldest) = with_unreadable_part(&mut home);
        let inode = oldest.metadata().unwrap().ino();
        write_newer_base(&home, &server);
        assert_eq!(oldest.metadata().unwrap().ino(), inode, "it is not replaced");
        server.kill();

        let server = home.start(&format!("{BASES} --backup-retain 1s"));
        eventually("retention deletes it", || {
            home.write_random(&server, 2000);
            !oldest.exists()
        });
        server.kill();
        home.run("backup verify place -i key");
    }
}

#[test]
fn restore_leaves_out_only_the_history_that_it_cannot_read() {
    let mut home = Home::new(false);
    with_unreadable_part(&mut home).0.kill();
    set_mode(&home.series().join("reach"), 0o000);

    let printed = home.run("restore place -d restored");
    assert!(printed.contains("left out the history before index #"), "{printed}");
    assert!(printed.contains(": cannot read place/"), "{printed}");
    assert_eq!(get(&Server::start(&home.path("restored")), "a"), "kept");
    let printed = home.try_run("backup verify place").unwrap_err();
    assert!(printed.contains("not verified: cannot read place/"), "{printed}");
    assert!(printed.contains("etcd: 1 of 1 backups could not be verified"), "{printed}");
}

#[test]
fn backup_is_neither_clean_nor_complete_until_the_part_is_readable() {
    let mut home = Home::new(false);
    let (server, oldest) = with_unreadable_part(&mut home);
    home.back_up(&server, "password", SECRET);
    set(&server, "password", "rotated");
    home.run("erase /password -d data");
    home.until("status -d data", "its backup keeps erased values: cannot read place/");

    set_mode(&oldest, 0o600);
    home.until("status -d data", "done, backup clean");
    home.until("status -d data", "restores back to #1 ");
    assert!(with_secret(&home.path("place")).is_empty());
}

#[test]
fn another_series_begins_after_an_unreadable_newest_part() {
    let mut home = Home::new(false);
    home.obeys_permissions = true;
    home.back_up(&home.start(""), "a", "earlier");
    let newest = home.stored("archive").pop().unwrap();
    set_mode(&newest, 0o000);

    home.back_up(&home.start(""), "a", "later");
    assert_eq!(home.run("backup list place").lines().count(), 3);
    assert!(newest.exists());
    assert_eq!(get(&home.restored("restored", ""), "a"), "later");
}

#[test]
fn short_parts_are_not_joined_over_an_unreadable_one() {
    for mut home in Home::plain_and_encrypted() {
        home.obeys_permissions = true;
        let server = home.start(BASES);
        home.back_up(&server, "a", "earlier");
        home.back_up(&server, "a", "later");
        let piece = home.stored("archive").pop().unwrap();
        write_newer_base(&home, &server);
        set_mode(&piece, 0o000);

        // That is more than a part that is joined for good.
        for _ in 0..4 {
            home.write_random(&server, 400_000);
        }
        assert!(piece.exists());
        server.kill();
        set_mode(&piece, 0o600);
        home.run("backup verify place -i key");
    }
}

#[test]
fn repair_during_an_erasure_waits_for_an_unreadable_part() {
    let mut home = Home::new(false);
    home.obeys_permissions = true;
    let server = home.start(BASES);
    for value in [SECRET, "rotated", "rotated again"] {
        home.back_up(&server, "password", value);
    }
    let mut parts = home.stored("archive");
    write_newer_base(&home, &server);
    server.kill();

    let unreadable = parts.pop().unwrap();
    set_mode(&unreadable, 0o000);
    let inode = unreadable.metadata().unwrap().ino();
    fs::remove_file(parts.pop().unwrap()).unwrap();
    let server = home.start_with("");
    home.run("erase /password -d data");
    home.until("status -d data", ": done");
    server.kill();

    let _server = home.start(&format!("{BASES} --backup-check 200ms"));
    home.until("status -d data", "its backup keeps erased values: cannot read place/");
    assert_eq!(unreadable.metadata().unwrap().ino(), inode);
    set_mode(&unreadable, 0o600);
    home.until("status -d data", "done, backup clean");
    home.until("status -d data", "restores back to #1 ");
    assert!(with_secret(&home.path("place")).is_empty());
}

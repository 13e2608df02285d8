//! A backup is as private as the data directory, and what the tools decrypt never has a name.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::copying::ROOT;
use super::home::{BASES, Home, SECRET, files, set};
use crate::support::require::require;

/// Returns a directory, and all files and directories below it.
fn tree(path: &Path) -> Vec<PathBuf> {
    let mut all = vec![path.to_owned()];
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        all.extend(tree(&entry.path()));
    }
    all
}

fn is_open(path: &Path) -> bool {
    path.metadata().unwrap().mode() & 0o077 != 0
}

fn assert_private(path: &Path) {
    let mut open = tree(path);
    open.retain(|path| is_open(path));
    assert_eq!(open, Vec::<PathBuf>::new());
}

#[test]
fn only_the_owner_can_read_a_backup() {
    for home in Home::plain_and_encrypted() {
        let server = home.start(BASES);
        set(&server, "password", SECRET);
        home.write_bases(&server, 2);
        home.run("backup make of/running -d data");
        set(&server, "password", "rotated");
        home.erase("/password");
        server.stop("-TERM");
        home.run("backup make of/stopped -d data");

        assert_private(&home.path("place"));
        assert_private(&home.path("of"));
    }
}

#[test]
fn machine_closes_the_series_that_an_earlier_release_has_left_open() {
    let home = Home::new(false);
    let server = home.start("");
    home.back_up(&server, "password", SECRET);
    server.stop("-TERM");
    for path in tree(&home.path("place")) {
        let mode = if path.is_dir() { 0o755 } else { 0o644 };
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    let server = home.start("");
    home.back_up(&server, "other", "x");
    assert!(!is_open(&home.series()));
    // The place may have other uses.
    assert!(is_open(&home.path("place")));
}

#[test]
#[ignore = "slow_machine: needs root"]
fn files_that_root_adds_to_a_series_belong_to_its_owner() {
    require(&ROOT);
    let home = Home::new(true);
    let server = home.start(BASES);
    set(&server, "password", SECRET);
    set(&server, "password", "rotated");
    home.run("erase /password -d data");
    home.back_up(&server, "other", "x");
    server.stop("-TERM");
    for path in tree(&home.path("place")) {
        lchown(path, Some(12345), Some(12345)).unwrap();
    }

    home.run("backup erase place -i key");
    let mut foreign = files(&home.path("place"));
    foreign.retain(|path| path.metadata().unwrap().uid() != 12345);
    assert_eq!(foreign, Vec::<PathBuf>::new());
}

#[test]
fn tools_give_no_name_to_a_temporary_file() {
    let home = Home::new(true);
    let server = home.start(BASES);
    let before = set(&server, "password", SECRET);
    home.write_bases(&server, 2);
    set(&server, "password", "rotated");
    home.run("erase /password -d data");
    home.back_up(&server, "other", "x");
    server.stop("-TERM");

    // Each name that is added to a directory, or removed from it, changes its time.
    let temporary = File::open(home.path("tmp")).unwrap();
    temporary.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    for line in [
        "backup verify place -i key",
        "snapshot now.db --backup place -i key",
        &format!("snapshot then.db --backup place -i key --at {before}"),
        "backup erase place -i key",
        "backup verify place -i key",
    ] {
        home.run(line);
        let modified = temporary.metadata().unwrap().modified().unwrap();
        assert_eq!(modified, SystemTime::UNIX_EPOCH, "{line}");
    }
}

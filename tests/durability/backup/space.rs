//! Backups that are larger than a volume, and destinations that fill up or are unmounted.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use super::home::{Home, SECRET, files, get, random_value, set, with_secret};
use crate::support::conditions::until_condition;
use crate::support::small_disk::SmallDisk;
use crate::support::{Server, eventually};

/// The settings of a machine on a tiny volume.
const SMALL: &str =
    "--segment-bytes 256KiB --checkpoint-bytes 1MiB --disk-reserve 1MiB --ballast-bytes 1MiB -m 2";

const VALUE_BYTES: usize = 200_000;

/// Lets a directory of the home be on a volume with so much free space.
fn mount(home: &Home, name: &str, free_bytes: u64) -> SmallDisk {
    let disk = SmallDisk::mount();
    fs::create_dir(disk.data()).unwrap();
    disk.take(disk.free_bytes() - free_bytes);
    let _existing = fs::remove_dir(home.path(name));
    symlink(disk.data(), home.path(name)).unwrap();
    disk
}

/// A second mount point of a volume, which is bare again after a drop.
struct BindMount(PathBuf);

impl BindMount {
    fn of(disk: &SmallDisk, point: PathBuf) -> Self {
        let mounted = Command::new("mount").arg("--bind").arg(disk.path()).arg(&point).status();
        assert!(mounted.unwrap().success());
        Self(point)
    }
}

impl Drop for BindMount {
    fn drop(&mut self) {
        // The machine may have a file open.
        let _unmounted = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

fn stored_bytes(home: &Home) -> u64 {
    files(&home.path("place")).iter().flat_map(fs::metadata).map(|file| file.len()).sum()
}

/// Overwrites one key with so many bytes, and waits for the backup after each write.
fn overwrite(home: &Home, server: &Server, bytes: usize) {
    for _ in 0..bytes / VALUE_BYTES {
        home.write_random(server, VALUE_BYTES);
    }
}

#[test]
#[ignore = "slow_machine: needs root"]
fn backup_larger_than_the_volume_is_erased_verified_and_restored() {
    const VOLUME: u64 = 20 << 20;
    let home = Home::new(false);
    let _disks = ["data", "tmp", "restored", "of-release"].map(|name| mount(&home, name, VOLUME));
    let server = home.start(SMALL);
    set(&server, "password", SECRET);
    overwrite(&home, &server, 24 << 20);
    set(&server, "password", "rotated");
    home.erase("/password");
    server.kill();
    assert!(stored_bytes(&home) > VOLUME && with_secret(&home.path("place")).is_empty());
    home.run("backup verify place");

    for name in ["restored", "of-release"] {
        let printed = home.run(&format!("restore place -d {name}"));
        assert!(printed.contains("the machine needs the rest of this volume"), "{printed}");
        let server =
            Server::start_command(&mut home.command(&format!("-c 0 -s 0 -d {name} {SMALL}")));
        assert_eq!(get(&server, "password"), "rotated");
        assert_eq!(server.put("/v1/keys/new", &[("value", "x")]).status, 200);
        // Without a retention, releases before 0.8.0 have stored no bases.
        let _removed = fs::remove_dir_all(home.series().join("checkpoints"));
    }
}

#[test]
#[ignore = "slow_machine"]
fn backup_stays_near_its_size() {
    let home = Home::new(false);
    let server = home.start(&format!("{SMALL} --backup-retain 4MiB"));
    set(&server, "first", "x");
    overwrite(&home, &server, 10 << 20);
    eventually("it is shortened", || stored_bytes(&home) <= 4 << 20);
    overwrite(&home, &server, 1 << 20);
    assert!(!home.try_run("status -d data").unwrap_or_else(|it| it).contains("lacks history"));
    server.kill();
    assert!(stored_bytes(&home) > 1 << 20);
    home.run("backup verify place");
    assert_eq!(get(&home.restored("restored", ""), "first"), "x");
}

#[test]
#[ignore = "slow_machine: needs root"]
fn full_destination_gives_up_history_only_with_a_retention() {
    let home = Home::new(false);
    let _disk = mount(&home, "place", 8 << 20);
    let server = home.start(SMALL);
    home.back_up(&server, "first", "x");
    overwrite(&home, &server, 3 << 20);
    // The log alone exceeds the volume, even with the blocks that are reserved for root.
    for _ in 0..55 {
        set(&server, "filler", &random_value(VALUE_BYTES));
    }
    home.until("status -d data", "the destination is full, and nothing may be deleted");
    home.until("status -d data", "enlarge it, since a checkpoint needs ");
    server.kill();
    assert_eq!(get(&home.restored("oldest", "--at 3"), "first"), "x");

    let server = home.start(&format!("{SMALL} --backup-retain 90d"));
    overwrite(&home, &server, 10 << 20);
    home.back_up(&server, "last", "y");
    server.kill();
    let restored = home.restored("newest", "");
    assert_eq!([get(&restored, "first"), get(&restored, "last")], ["x", "y"]);
}

#[test]
#[ignore = "slow_machine: needs root"]
fn destination_that_is_too_small_for_the_retention_is_reported() {
    for has_earlier_series in [false, true] {
        let home = Home::new(false);
        let _disk = mount(&home, "place", 8 << 20);
        let flags = format!("{SMALL} --backup-retain 30d");
        if has_earlier_series {
            home.back_up(&home.start(&flags), "first", "x");
            fs::write(home.series().join("writer"), "closed").unwrap();
        }
        let server = home.start(&flags);
        eventually("the reach is recorded", || home.path("data/backup.json").exists());
        overwrite(&home, &server, 10 << 20);

        let condition = until_condition(&server, "data", "backup-damaged");
        let facts = condition["facts"].as_str().unwrap();
        assert!(facts.starts_with("backup lacks history before #"), "{facts}");
        assert!(facts.ends_with(": its destination is too small"), "{facts}");
        assert_eq!(condition["remedy"], "enlarge that, or lower --backup-retain");
    }
}

#[test]
#[ignore = "slow_machine: needs root"]
fn refused_deletion_is_reported() {
    let home = Home::new(false);
    let _disk = mount(&home, "place", 20 << 20);
    let server = home.start("");
    home.back_up(&server, "a", "x");
    let piece = home.stored("archive").remove(0);
    let chattr =
        |flag| assert!(Command::new("chattr").arg(flag).arg(&piece).status().unwrap().success());
    chattr("+i");
    overwrite(&home, &server, 2 << 20);
    home.until("status -d data", "cannot check, repair or shorten the backup: cannot remove ");
    home.run(&format!("log verify -d {}", home.series().display()));
    chattr("-i");
    eventually("it is deleted", || {
        !piece.exists() && !home.run("status -d data").contains("cannot")
    });
}

#[test]
#[ignore = "slow_machine: needs root"]
fn bare_mount_point_is_never_written_to() {
    let home = Home::new(false);
    let disk = SmallDisk::mount();
    let place = home.path("place");
    fs::create_dir(&place).unwrap();
    let mounted = BindMount::of(&disk, place.clone());
    let server = home.start("");
    home.back_up(&server, "a", "mounted");
    eventually("the mount point is recorded", || home.path("data/backup.json").exists());

    drop(mounted);
    set(&server, "a", "unmounted");
    home.until("status -d data", "/place is not mounted");
    let (_, lines) = server.stop("-TERM");
    assert!(!lines.iter().any(|line| line.contains("emptied or replaced")), "{lines:?}");
    let refused = home.try_run("backup make place -d data").unwrap_err();
    assert!(refused.contains("/place is not mounted"), "{refused}");
    let server = home.start("");
    home.until("status -d data", "/place is not mounted");
    assert_eq!(fs::read_dir(&place).unwrap().count(), 0);

    let mounted = BindMount::of(&disk, place.clone());
    let last = home.back_up(&server, "a", "mounted again");
    assert!(home.run("backup list place").contains(&format!(" 1 to {last} ")));

    // The operator gives up that volume.
    server.kill();
    drop(mounted);
    fs::remove_file(home.path("data/backup.json")).unwrap();
    home.back_up(&home.start(""), "a", "without it");
}

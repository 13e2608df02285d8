//! A lone machine on an older copy of its directory stops for the later writes in its backup.

use std::fs;
use std::os::unix::fs::symlink;

use super::home::{Home, files, get, set};
use crate::support::{Server, eventually};

/// Leaves the machine with `/k=old`, and its backup with `/k=new`.
fn roll_back(home: &Home) {
    let server = home.start("");
    home.back_up(&server, "k", "old");
    server.stop("-TERM");
    home.rolled_back(|server| home.back_up(server, "k", "new"));
}

/// Waits until the machine has stopped for its backup, and returns its log.
fn last_words(home: &Home, mut server: Server) -> String {
    let status = server.wait();
    let words = server.remaining_log().join("\n");
    assert_eq!(status.code(), Some(3), "{words}");
    for text in ["has writes that it lacks", "to join", "etcd recover --force-new-cluster"] {
        assert!(words.contains(text), "{text}: {words}");
    }
    assert!(!home.path("data/excluded").exists());
    words
}

/// Starts the machine, and checks that it neither serves nor changes the backup.
fn assert_refused(home: &Home) -> String {
    let before = files(&home.path("place"));
    let line = format!("-c 0 -s 0 -d data --backup-to place {}", home.encryption);
    let words = last_words(home, Server::launch(&mut home.command(&line)));
    assert!(!words.contains("ready in") && !words.contains("admin socket"), "{words}");
    assert_eq!(files(&home.path("place")), before);
    words
}

#[test]
fn backup_by_hand_does_not_hide_the_later_writes() {
    let home = Home::new(false);
    let server = home.start("");
    eventually("the place is recorded", || home.path("data/backup.json").exists());
    server.stop("-TERM");
    roll_back(&home);

    let error = home.try_run("backup make place -d data").unwrap_err();
    assert!(error.contains("has writes that it lacks"), "{error}");
    home.run("backup make elsewhere -d data");
    assert_refused(&home);
}

#[test]
fn machine_stops_at_each_start_and_the_named_backup_has_its_writes() {
    for home in Home::plain_and_encrypted() {
        roll_back(&home);
        assert_refused(&home);
        let words = assert_refused(&home);

        let (_, advice) = words.split_once("(etcd restore ").unwrap();
        let (place, _) = advice.split_once(" -d DIR").unwrap();
        fs::rename(home.path("data"), home.path("away")).unwrap();
        home.run(&format!("restore {place} -d data -i key"));
        assert_eq!(get(&home.start(""), "k"), "new");
    }
}

#[test]
fn machine_that_has_written_more_since_stops_too_and_can_keep_its_data() {
    let home = Home::new(false);
    roll_back(&home);
    let server = home.start_with("");
    for _ in 0..10 {
        set(&server, "k", "kept");
    }
    server.kill();
    assert_refused(&home);

    home.run("recover --force-new-cluster -d data");
    let server = home.start("");
    assert_eq!(get(&server, "k"), "kept");
    home.back_up(&server, "k", "goes on");
}

#[test]
fn machine_stops_once_it_can_read_its_backup() {
    let home = Home::new(false);
    roll_back(&home);
    fs::rename(home.path("place"), home.path("away")).unwrap();
    // A link can be replaced in one step.
    fs::write(home.path("no-directory"), "").unwrap();
    symlink("no-directory", home.path("place")).unwrap();
    let server = home.start("");
    assert_eq!(get(&server, "k"), "old");

    symlink("away", home.path("link")).unwrap();
    fs::rename(home.path("link"), home.path("place")).unwrap();
    last_words(&home, server);
}

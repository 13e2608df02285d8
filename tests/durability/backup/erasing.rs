//! An erasure rewrites only what it must, reaches ended series, and no repair brings its values back.

use std::fs;
use std::path::PathBuf;

use super::home::{BASES, Home, SECRET, SHORT_HISTORY, files, get, set, with_secret};
use crate::cluster::erasing::compact_nothing;
use crate::support::conditions::until_condition;
use crate::support::{Server, WAIT_TIMEOUT, agent, eventually};

#[test]
fn files_before_the_value_stay_as_they_are() {
    for home in Home::plain_and_encrypted() {
        let server = home.start(SHORT_HISTORY);
        home.outgrow(&server, home.back_up(&server, "first", "x"));
        let oldest = home.stored("archive").remove(0);
        let bytes = fs::read(&oldest).unwrap();

        home.back_up(&server, "password", SECRET);
        set(&server, "password", "rotated");
        home.erase("/password");
        assert!(fs::read(&oldest).unwrap() == bytes);
        assert!(with_secret(&home.path("place")).is_empty());
        home.run("backup verify place -i key");
        assert_eq!(get(&home.restored("restored", ""), "password"), "rotated");
    }
}

#[test]
fn restore_before_an_erasure_has_its_effect_although_the_backup_is_not_clean() {
    let home = Home::new(true);
    let server = home.start(BASES);
    set(&server, "db/password", SECRET);
    home.write_bases(&server, 2);
    let before = set(&server, "db/user", "alice");
    set(&server, "db/password", "rotated");
    home.run("erase /db/ --prefix -d data");
    home.until("status -d data", "it is encrypted");
    set(&server, "db/user", "bob");
    server.stop("-TERM");

    for (name, flags) in [("log", ""), ("state", "--history 0")] {
        let then = home.restored(name, &format!("--at {before} {flags}"));
        assert_eq!(then.get("/v1/keys/db/password").status, 404, "{name}");
        assert_eq!(get(&then, "db/user"), "alice");
        assert!(with_secret(&home.path(name)).is_empty());
    }
    home.run(&format!("snapshot then.db --backup place -i key --at {before}"));
    let snapshot = fs::read(home.path("then.db")).unwrap();
    let snapshot = String::from_utf8_lossy(&snapshot);
    assert!(snapshot.contains("alice") && !snapshot.contains(SECRET));
}

#[test]
fn encrypted_backup_is_a_problem_only_for_a_requested_erasure() {
    let home = Home::new(true);
    let server = home.start("");
    compact_nothing(&server);
    home.run("retain /db/ 0 -d data");
    for value in ["1", "2", "3"] {
        set(&server, "db/a", value);
    }
    let compaction = agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/compaction", server.url));
    assert_eq!(compaction.send(r#"{"revision":4}"#).unwrap().status(), 200);
    until_condition(&server, "data", "backup-not-cleaned");
    home.run("status -d data");

    set(&server, "password", SECRET);
    set(&server, "password", "rotated");
    home.run("erase /password -d data");
    until_condition(&server, "data", "not-erased");
    home.run("backup erase place -i key");
    home.until("status -d data", "done, backup clean");
}

#[test]
fn series_from_before_a_rollback_is_cleaned_and_keeps_the_rest() {
    for home in Home::plain_and_encrypted() {
        let server = home.start(BASES);
        set(&server, "db/user", "alice");
        home.back_up(&server, "db/password", SECRET);
        server.stop("-TERM");
        home.rolled_back(|server| {
            // Its own erasure has a higher index than the next one will.
            home.write_bases(server, 2);
            home.erase("/filler");
            home.back_up(server, "lost", "x");
        });
        let earlier = home.series();
        let oldest = home.stored("archive").remove(0);
        let original = fs::read(&oldest).unwrap();

        home.begin_series("place");
        let server = home.start("");
        set(&server, "db/password", "rotated");
        home.erase("/db/ --prefix");
        assert!(with_secret(&home.path("place")).is_empty());

        // As if that had been interrupted before the oldest file.
        server.kill();
        fs::write(oldest, original).unwrap();
        fs::remove_file(earlier.join("erased")).unwrap();
        home.run("backup erase place -i key");
        home.run("backup verify place -i key");
        home.run(&format!("restore {} -i key -d earlier", earlier.display()));
        assert!(with_secret(&home.path("earlier")).is_empty());
        let earlier = Server::start(&home.path("earlier"));
        assert_eq!([get(&earlier, "db/user"), get(&earlier, "lost")], ["alice", "x"]);
        assert_eq!(earlier.get("/v1/keys/db/password").status, 404);
    }
}

#[test]
fn erasure_from_before_a_rollback_costs_the_kept_series_nothing() {
    let home = Home::new(false);
    let rotate = |server: &Server, value| {
        set(server, "token", SECRET);
        set(server, "token", value);
        home.erase("/token");
    };
    rotate(&home.start(""), "shared");
    home.rolled_back(|server| rotate(server, "lost"));
    home.begin_series("place");
    let _server = home.start("");
    home.until("status -d data", "done, backup clean");
    home.run(&format!("restore {} -d earlier", home.series().display()));
    assert_eq!(get(&Server::start(&home.path("earlier")), "token"), "lost");
}

#[test]
fn abandoned_history_is_cleaned_although_its_clock_was_ahead() {
    let home = Home::new(true);
    home.back_up(&home.start(""), "password", SECRET);
    home.copy("data", "copy");
    home.set_clock_ahead();
    home.back_up(&home.start(""), "lost", "x");
    fs::remove_dir_all(home.path("data")).unwrap();
    home.copy("copy", "data");
    home.begin_series("place");
    let server = home.start("");
    set(&server, "password", "rotated");
    home.erase("/password");
    home.run(&format!("restore {} -i key -d earlier", home.series().display()));
    assert!(with_secret(&home.path("earlier")).is_empty());
}

#[test]
fn damaged_number_of_the_last_erasure_hides_no_later_one() {
    let home = Home::new(false);
    for _ in 0..2 {
        let server = home.start("");
        home.back_up(&server, "password", SECRET);
        set(&server, "password", "rotated");
        home.erase("/password");
        assert!(with_secret(&home.path("place")).is_empty());
        fs::write(home.series().join("erased"), "9000").unwrap();
    }
}

#[test]
fn series_before_a_gap_is_cleaned() {
    let home = Home::new(false);
    home.back_up(&home.start(""), "password", SECRET);
    let server = home.start_with(SHORT_HISTORY);
    let rotated = set(&server, "password", "rotated");
    eventually("the history is deleted", || {
        set(&server, "filler", &"x".repeat(8000));
        server.get(&format!("/v1/keys/password?at={}", rotated + 1)).status == 410
    });
    home.run("erase /password -d data");
    home.until("status -d data", ": done");
    server.kill();

    let _server = home.start("");
    home.until("status -d data", "done, backup clean");
    assert_eq!(home.run("backup list place").lines().count(), 3);
    assert!(with_secret(&home.path("place")).is_empty());
    home.restored("then", "--at 3");
}

#[test]
fn series_that_cannot_be_replayed_is_cleaned_with_the_erasures_of_its_successor() {
    let home = Home::new(true);
    let server = home.start_with(SHORT_HISTORY);
    let first = set(&server, "first", "x");
    eventually("the history is deleted", || {
        set(&server, "filler", &"x".repeat(8000));
        server.get(&format!("/v1/keys/first?at={}", first + 1)).status == 410
    });
    server.kill();
    let server = home.start("");
    home.back_up(&server, "password", SECRET);
    set(&server, "password", "rotated");
    home.run("erase /password -d data");
    home.until("status -d data", "it is encrypted");
    server.stop("-TERM");

    // Both series end with the same command, and the earlier one has no start.
    let series = home.series();
    let damaged = series.display().to_string();
    home.copy(&damaged, &format!("{damaged}-5"));
    fs::remove_dir_all(series.join("checkpoints")).unwrap();
    let printed = home.run("backup erase place -i key");
    assert_eq!(printed.matches(": clean up to erasure").count(), 2, "{printed}");
    // Nothing tells which of its values have to stay.
    assert_eq!(files(&series.join("archive")), Vec::<PathBuf>::new());
    assert_eq!(get(&home.restored("restored", ""), "password"), "rotated");
}

#[test]
fn backup_of_the_cluster_before_a_restore_is_not_called_clean() {
    let home = Home::new(false);
    home.back_up(&home.start(""), "password", SECRET);
    let earlier = home.series();
    fs::remove_dir_all(home.path("data")).unwrap();
    home.run("restore place -d data");
    let server = home.start("");
    set(&server, "password", "rotated");
    home.run("erase /password -d data");
    home.until("status -d data", "has the backups of the cluster that this one replaces");
    fs::remove_dir_all(earlier.parent().unwrap()).unwrap();
    home.until("status -d data", "done, backup clean");
    assert!(with_secret(&home.path("place")).is_empty());
}

#[test]
fn neither_a_repair_nor_an_old_copy_brings_a_value_back() {
    let home = Home::new(false);
    home.back_up(&home.start(""), "password", SECRET);
    home.copy("place", "old");
    let server = home.start("--backup-check 200ms");
    set(&server, "password", "rotated");
    home.erase("/password");
    home.back_up(&server, "later", "x");
    fs::remove_file(home.stored("archive").remove(0)).unwrap();
    home.until("backup verify place", "good: ");
    assert!(with_secret(&home.path("place")).is_empty());

    server.kill();
    fs::remove_dir_all(home.path("place")).unwrap();
    home.copy("old", "place");
    let _server = home.start("");
    home.until("status -d data", "done, backup clean");
    assert!(with_secret(&home.path("place")).is_empty());
    home.run("backup verify place");
}

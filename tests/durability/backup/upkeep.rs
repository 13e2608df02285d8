//! What leaves a backup: history older than `--backup-retain`, and the copies that an erasure could miss.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime};

use etcd_base::util::clock::Clock;
use etcd_log::LogTime;
use etcd_storage::directory::clock_file::{ClockFile, ClockReading};

use super::home::{Home, SECRET, SHORT_HISTORY, files, get, index_of, set, with_secret};
use crate::support::cluster::Cluster;
use crate::support::conditions::until_condition;
use crate::support::{Server, eventually};

impl Home {
    /// Starts a machine whose backup has two complete files, and then a base with the secret.
    fn with_base(&self) -> (Server, PathBuf) {
        let server = self.start("");
        // A file with an erasure does not grow.
        for _ in 0..2 {
            set(&server, "other", "1");
            set(&server, "other", "2");
            self.erase("/other");
        }
        server.kill();
        // No checkpoint becomes a base while the machine makes no backup.
        let server = self.start_with("--checkpoint-bytes 4KiB");
        let written = set(&server, "password", SECRET);
        eventually("a checkpoint has the secret", || {
            set(&server, "filler", &"x".repeat(4000));
            files(&self.path("data/checkpoints")).iter().any(|it| index_of(it) > Some(written))
        });
        server.kill();
        let server = self.start_with("");
        set(&server, "password", "rotated");
        server.kill();
        // The checkpoints of the erasures may have become bases. Only the newest checkpoint is left for one.
        let mut earlier = files(&self.path("data/checkpoints"));
        earlier.retain(|it| index_of(it).is_some());
        earlier.pop();
        for file in [earlier, self.stored("checkpoints"), self.stored("bases")].concat() {
            fs::remove_file(file).unwrap();
        }
        let server = self.start("--backup-retain 1h");
        eventually("a base is stored", || !self.stored("checkpoints").is_empty());
        (server, self.stored("checkpoints").remove(0))
    }

    /// Lets the logged time pass until the machine logs a line about its backup, which it returns.
    fn expire(&self) -> (Server, String) {
        let server = self.start("--backup-retain 1h");
        // Ages the base, before another one can be added.
        std::thread::sleep(Duration::from_secs(1));
        self.back_up(&server, "clock", "tick");
        assert!(self.run("backup list place").contains(" 1 to "), "nothing is an hour old");
        server.kill();
        let server = self.start("--backup-retain 1s");
        let mut lines = server.startup_log.clone();
        eventually("the base is old enough", || {
            set(&server, "clock", "tick");
            lines.extend(server.new_log_lines());
            lines.retain(|line| line.contains("now begins at"));
            !lines.is_empty()
        });
        (server, lines.remove(0))
    }
}

fn shorten_across_erasures(home: &Home) {
    let (server, base) = home.with_base();
    set(&server, "later", SECRET);
    home.erase("/password");
    home.run("backup verify place -i key");
    let oldest = home.stored("archive").remove(0);
    let bytes = fs::read(&oldest).unwrap();
    server.kill();

    let (server, line) = home.expire();
    let start = line.split(['#', ',']).nth(1).unwrap().parse().ok();
    assert!(start >= index_of(&base), "{line}");
    eventually("old files are deleted", || !oldest.exists());
    server.kill();

    // As after an interrupted deletion, and with a gap after it.
    fs::write(&oldest, bytes).unwrap();
    home.run("backup verify place -i key");
    let server = home.start("--backup-retain 1h");
    eventually("the deletion is completed", || !oldest.exists());

    let first = set(&server, "later", "first");
    set(&server, "later", "second");
    home.erase(&format!("/later --before {first}"));
    server.kill();
    home.run("backup verify place -i key");
    assert!(with_secret(&home.path("place")).is_empty());
    assert_eq!(get(&home.restored("newest", ""), "later"), "second");
    assert_eq!(get(&home.restored("aged", "--at -1s"), "other"), "2");
    let then = home.restored("then", &format!("--at {first}"));
    assert_eq!([get(&then, "later"), get(&then, "password")], ["first", "rotated"]);
    assert!(set(&then, "later", "third") > first);
    let refused = home.try_run("restore place -i key -d early --at 3").unwrap_err();
    assert!(refused.contains("3 is no longer kept") && !home.path("early").exists(), "{refused}");
}

#[test]
#[ignore = "slow_machine"]
fn shortened_backup_restores_its_age_without_erased_values() {
    shorten_across_erasures(&Home::new(false));
}

#[test]
#[ignore = "slow_machine"]
fn encrypted_backup_is_shortened_without_the_private_key() {
    shorten_across_erasures(&Home::new(true));
}

#[test]
#[ignore = "slow_machine"]
fn damaged_base_replaces_no_history() {
    let home = Home::new(true);
    let (server, base) = home.with_base();
    server.kill();
    let mut bytes = fs::read(&base).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&base, bytes).unwrap();
    let oldest = home.stored("archive").remove(0);
    let server = home.start("--backup-retain 1s");
    eventually("a new base takes its place", || {
        set(&server, "clock", "tick");
        !oldest.exists()
    });
    server.kill();
    home.run("backup verify place -i key");
}

#[test]
fn one_start_with_the_clock_far_ahead_deletes_nothing() {
    const YEAR: Duration = Duration::from_hours(365 * 24);
    let home = Home::new(false);
    fs::create_dir(home.path("data")).unwrap();
    let (clock, wall) = (ClockFile::of(&home.path("data")), Clock::default().now());
    let log = LogTime(wall.0 - u64::try_from(YEAR.as_nanos()).unwrap());
    clock.write(Some(ClockReading { wall, log })).unwrap();
    home.with_base().0.kill();
    clock.write(None).unwrap();
    let sealed = files(&home.path("data/archive"));
    for path in &sealed {
        File::open(path).unwrap().set_modified(SystemTime::now() - YEAR).unwrap();
    }
    let oldest = [&sealed[0], &home.stored("archive")[0]];

    let flags = "--retain 30d --backup-retain 30d";
    let server = home.start(flags);
    home.back_up(&server, "other", "3");
    // The machine and the backup each apply their retention before an erasure is done.
    home.erase("/other");
    assert_eq!(oldest.map(|it| it.exists()), [true, true]);
    server.kill();
    let _confirming = home.start(flags);
    eventually("the year counts", || oldest.iter().all(|it| !it.exists()));
}

#[test]
fn damaged_start_hides_no_file() {
    let home = Home::new(false);
    let (server, base) = home.with_base();
    server.kill();
    fs::write(base.ancestors().nth(2).unwrap().join("start"), "9000000").unwrap();
    assert!(home.run("backup list place").contains(" 1 to "));
    home.run("backup verify place");
}

#[test]
fn series_before_a_gap_goes_once_the_next_one_covers_the_age() {
    let home = Home::new(false);
    let (server, base) = home.with_base();
    server.kill();
    let earlier = base.ancestors().nth(2).unwrap();
    let next = format!("{}-2", earlier.display());
    assert!(Command::new("cp").arg("-r").arg(earlier).arg(next).status().unwrap().success());
    let _running = home.expire();
    eventually("it is deleted", || !earlier.exists());
    home.run("backup verify place");
}

#[test]
fn retention_of_a_backup_is_not_ambiguous() {
    let home = Home::new(false);
    for age in ["6m", "90", "6M", "7776000", "0B", "0d"] {
        let refused = home.try_run(&format!("-c 0 -s 0 --backup-to place --backup-retain {age}"));
        assert!(refused.unwrap_err().contains("expected an age like 90d"), "{age}");
    }
}

#[test]
fn status_names_the_backup_of_a_removed_machine() {
    let home = Home::new(false);
    let place = home.path("place");
    let flags = ["--backup-to", place.to_str().unwrap(), "--backup-interval", "50ms"];
    let mut cluster = Cluster::start(2, &flags);
    let url = cluster.server(0).url.clone();
    set(cluster.server(0), "db/user", "alice");
    set(cluster.server(0), "password", SECRET);
    let last = format!(" to {} ", set(cluster.server(0), "password", "rotated"));
    eventually("both have backed it up", || {
        home.try_run("backup list place").is_ok_and(|list| list.matches(&last).count() == 2)
    });
    cluster.machine("remove", 1, 0).unwrap();
    cluster.kill(1);
    let status = format!("status -u {url}");

    // Of these keys, its series has only a value that is still current.
    set(cluster.server(0), "db/token", "first");
    set(cluster.server(0), "db/token", "second");
    home.run(&format!("erase /db/ --prefix -u {url}"));
    until_condition(cluster.server(0), "node1", "backup-not-cleaned");
    let printed = home.run(&status);
    assert!(printed.contains("has none of the erased values"), "{printed}");

    home.run(&format!("erase /password -u {url}"));
    home.until(&status, "is the backup of a removed machine; delete it");
    home.until(&status, &format!("or run etcd backup erase {}", place.display()));
    let left = with_secret(&place).remove(0);
    let series = left.ancestors().nth(2).unwrap();
    home.until(&status, &format!("backup not clean: {} is", series.display()));
    until_condition(cluster.server(0), "node1", "not-erased");
    home.run("backup erase place");
    home.until(&status, "done, backup clean");
    assert!(with_secret(&place).is_empty());

    // The value that it was left with is erased too.
    set(cluster.server(0), "password", "rotated again");
    home.run(&format!("erase /password -u {url}"));
    until_condition(cluster.server(0), "node1", "not-erased");
    home.run("backup erase place");
    home.until(&status, "done, backup clean");

    // From then on, it has only placeholders for this key.
    set(cluster.server(0), "password", "rotated once more");
    home.run(&format!("erase /password -u {url}"));
    until_condition(cluster.server(0), "node1", "backup-not-cleaned");
}

#[test]
fn erasure_reaches_the_backup_before_the_next_one_is_due() {
    let home = Home::new(false);
    home.back_up(&home.start(""), "password", SECRET);
    let server = home.start_with("--backup-to place --backup-interval 1h --backup-check 1s");
    set(&server, "password", "rotated");
    home.erase("/password");
    assert!(with_secret(home.dir.path()).is_empty());
}

#[test]
fn start_removes_the_drafts_of_a_killed_process() {
    let home = Home::new(false);
    home.back_up(&home.start(""), "password", SECRET);
    fs::copy(&with_secret(&home.path("place"))[0], home.path("data/drafts/draft.tmp")).unwrap();
    let _without_backup = home.start_with("");
    assert!(with_secret(&home.path("data/drafts")).is_empty());
}

#[test]
fn killed_command_leaves_no_decrypted_file() {
    let home = Home::new(true);
    home.with_base().0.kill();
    // A command stops at this pipe, in the middle of a fetch.
    let newest = home.stored("archive").pop().unwrap();
    fs::remove_file(&newest).unwrap();
    assert!(Command::new("mkfifo").arg(&newest).status().unwrap().success());
    for action in ["verify", "erase"] {
        let mut tool = home.command(&format!("backup {action} place -i key")).spawn().unwrap();
        let _pipe = File::create(&newest).unwrap();
        tool.kill().unwrap();
        tool.wait().unwrap();
        assert_eq!(fs::read_dir(home.path("tmp")).unwrap().count(), 0);
    }
}

#[test]
fn read_only_directory_is_backed_up() {
    let mut home = Home::new(false);
    home.start("").stop("-TERM");
    let data = home.path("data");
    let chmod = |mode| Command::new("chmod").args(["-R", mode]).arg(&data).status();
    assert!(chmod("a-w").unwrap().success());
    home.obeys_permissions = true;
    let output = home.command("backup make copy -d data").output().unwrap();
    assert!(chmod("u+w").unwrap().success());
    assert!(output.status.success(), "{output:?}");
    home.run("backup verify copy");
    assert_eq!(fs::read_dir(home.path("tmp")).unwrap().count(), 0);
}

/// A reserve that leaves no space for anything else.
const NO_SPACE: &str = "--disk-reserve 1000PB";

/// Leaves a stopped machine whose log lacks the entry with the secret.
fn outgrow_secret(home: &Home) {
    let server = home.start_with(SHORT_HISTORY);
    let written = set(&server, "password", SECRET);
    eventually("history is deleted", || {
        set(&server, "filler", &"x".repeat(8000));
        server.get(&format!("/v1/keys/password?at={written}")).status == 410
    });
}

#[test]
fn base_is_not_encrypted_in_the_reserve_of_the_log() {
    let home = Home::new(true);
    outgrow_secret(&home);
    let server = home.start(&format!("{NO_SPACE} --retain forever"));
    let mut lines = server.startup_log.clone();
    eventually("the backup waits", || {
        lines.extend(server.new_log_lines());
        lines.iter().any(|line| line.contains("no space for an encrypted copy"))
    });
    assert!(home.stored("checkpoints").is_empty());
    server.kill();
    home.back_up(&home.start(""), "other", "1");
    assert!(!home.stored("checkpoints").is_empty());
}

#[test]
fn backup_is_not_erased_in_the_reserve_of_the_log() {
    let home = Home::new(false);
    outgrow_secret(&home);
    home.back_up(&home.start(""), "password", "rotated");
    let server = home.start_with("");
    home.run("erase /password -d data");
    home.until("status -d data", ": done");
    server.kill();
    let server = home.start(&format!("{NO_SPACE} --retain forever"));
    home.until("status -d data", "backup not clean: the disk has no space");
    server.kill();
    let _server = home.start("");
    home.until("status -d data", "done, backup clean");
    home.restored("restored", "");
}

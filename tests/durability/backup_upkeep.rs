//! What leaves a backup: history older than `--backup-retain`, and the copies that an erasure could miss.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use etcd::storage::clock_file::{ClockFile, ClockReading};
use etcd::util::clock::Clock;
use etcd_log::LogTime;
use memchr::memmem;
use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::{Server, etcd, eventually, program};

const SECRET: &str = "hunter2-hunter2";

/// A working directory with the machine `data`, its backup `place`, and the private key `key`.
struct Home {
    dir: TempDir,
    /// The flag for the public key, if the backup is encrypted.
    encryption: String,
}

impl Home {
    fn new(is_encrypted: bool) -> Self {
        let mut home = Self { dir: TempDir::new().unwrap(), encryption: String::new() };
        fs::create_dir(home.path("tmp")).unwrap();
        let recipient = home.run("backup keygen key");
        if is_encrypted {
            home.encryption = format!("--backup-recipient {recipient}");
        }
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = etcd(&line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(&self.dir).env("TMPDIR", self.path("tmp"));
        command
    }

    fn try_run(&self, line: &str) -> Result<String, String> {
        let output = self.command(line).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(printed) } else { Err(printed) }
    }

    fn run(&self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|printed| panic!("{line}: {printed}"))
    }

    fn until(&self, line: &str, text: &str) {
        eventually(text, || self.try_run(line).unwrap_or_else(|printed| printed).contains(text));
    }

    fn start_with(&self, flags: &str) -> Server {
        let line = format!("-c 0 -s 0 -d data {} {flags}", self.encryption);
        Server::start_command(&mut self.command(&line))
    }

    fn start(&self, flags: &str) -> Server {
        self.start_with(&format!("--backup-to place --backup-interval 50ms {flags}"))
    }

    fn back_up(&self, server: &Server, key: &str, value: &str) -> u64 {
        let index = set(server, key, value);
        self.until("backup list place", &format!(" to {index} "));
        index
    }

    /// Returns the complete files in the directories of the backup that have this name.
    fn stored(&self, kind: &str) -> Vec<PathBuf> {
        let mut all = files(&self.path("place"));
        all.retain(|it| it.parent().unwrap().ends_with(kind) && it.extension().unwrap() != "tmp");
        all
    }

    fn erase(&self, key: &str) {
        self.run(&format!("erase {key} -d data"));
        if !self.encryption.is_empty() {
            self.until("status -d data", "it is encrypted");
            self.run("backup erase place -i key");
        }
        self.until("status -d data", "done, backup clean");
    }

    /// Starts a machine whose backup has two complete files, and then a base with the secret.
    fn with_base(&self) -> (Server, PathBuf) {
        let server = self.start("--checkpoint-bytes 4KiB");
        // A file with an erasure does not grow.
        for _ in 0..2 {
            set(&server, "other", "1");
            set(&server, "other", "2");
            self.erase("/other");
        }
        let written = set(&server, "password", SECRET);
        eventually("a checkpoint has the secret", || {
            set(&server, "filler", &"x".repeat(4000));
            files(&self.path("data/checkpoints")).iter().any(|it| index_of(it) > Some(written))
        });
        server.kill();
        let server = self.start("");
        self.back_up(&server, "password", "rotated");
        server.kill();
        assert!(self.stored("checkpoints").is_empty());
        let server = self.start("--backup-retain 1h");
        eventually("a base is stored", || {
            let records = self.stored("bases");
            records.iter().any(|it| fs::read_to_string(it).unwrap().contains(r#""hash":""#))
        });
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
            lines.retain(|line| line.contains("now begins at") || line.contains("is damaged"));
            !lines.is_empty()
        });
        (server, lines.remove(0))
    }

    fn restored(&self, name: &str, flags: &str) -> Server {
        self.run(&format!("restore place -i key -d {name} {flags}"));
        self.run(&format!("log verify -d {name}"));
        assert_eq!(with_secret(&self.path(name)), Vec::<PathBuf>::new());
        Server::start(&self.path(name))
    }
}

fn set(server: &Server, key: &str, value: &str) -> u64 {
    server.put(&format!("/v1/keys/{key}"), &[("value", value)]).number("x-etcd-index")
}

fn get(server: &Server, key: &str) -> String {
    server.get(&format!("/v1/keys/{key}?raw=true")).body
}

fn index_of(checkpoint: &Path) -> Option<u64> {
    checkpoint.file_name()?.to_str()?.strip_suffix(".checkpoint")?.split('-').nth(1)?.parse().ok()
}

fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    let mut all: Vec<_> = entries.flatten().flat_map(|entry| files(&entry.path())).collect();
    all.sort();
    all
}

/// Returns the files that have the secret in a frame of zstd.
fn with_secret(dir: &Path) -> Vec<PathBuf> {
    let has_secret = |path: &PathBuf| {
        let bytes = fs::read(path).unwrap_or_default();
        let mut plain = Vec::new();
        for start in memmem::find_iter(&bytes, b"\x28\xb5\x2f\xfd") {
            let mut frame = zstd::Decoder::new(&bytes[start..]).unwrap().single_frame();
            let _torn = std::io::copy(&mut frame, &mut plain);
        }
        memmem::find(&plain, SECRET.as_bytes()).is_some()
    };
    files(dir).into_iter().filter(has_secret).collect()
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
    assert!(line.contains(&format!("begins at command #{},", index_of(&base).unwrap())), "{line}");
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
#[ignore = "slow"]
fn shortened_backup_restores_its_age_without_erased_values() {
    shorten_across_erasures(&Home::new(false));
}

#[test]
#[ignore = "slow"]
fn encrypted_backup_is_shortened_without_the_private_key() {
    shorten_across_erasures(&Home::new(true));
}

#[test]
#[ignore = "slow"]
fn damaged_base_replaces_no_history() {
    let home = Home::new(true);
    let (server, base) = home.with_base();
    server.kill();
    let mut bytes = fs::read(&base).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&base, bytes).unwrap();
    let oldest = home.stored("archive").remove(0);
    let (server, line) = home.expire();
    assert!(line.contains("is damaged: deleting it"), "{line}");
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
fn age_of_a_backup_is_neither_a_size_nor_ambiguous() {
    let home = Home::new(false);
    for age in ["6m", "90", "10GiB", "0d"] {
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
    set(cluster.server(0), "password", SECRET);
    let last = format!(" to {} ", set(cluster.server(0), "password", "rotated"));
    eventually("both have backed it up", || {
        home.try_run("backup list place").is_ok_and(|list| list.matches(&last).count() == 2)
    });
    cluster.machine("remove", 1, 0).unwrap();
    cluster.kill(1);
    home.run(&format!("erase /password -u {url}"));
    let status = format!("status -u {url}");
    home.until(&status, "is the backup of a removed machine; delete it");
    let left = with_secret(&place).remove(0);
    let series = left.ancestors().nth(2).unwrap();
    home.until(&status, &format!("backup not clean: {} is", series.display()));
    fs::remove_dir_all(series).unwrap();
    home.until(&status, "done, backup clean");
    assert!(with_secret(&place).is_empty());
}

#[test]
fn draft_loses_an_erased_value_before_the_next_backup_is_due() {
    let home = Home::new(false);
    let server = home.start_with("");
    set(&server, "password", SECRET);
    server.stop("-TERM");
    let server = home.start_with("--backup-to place --backup-interval 1h");
    let is_clean = || with_secret(&home.path("data/drafts")).is_empty();
    eventually("the draft has the value", || !is_clean());
    set(&server, "password", "rotated");
    home.run("erase /password -d data");
    eventually("the draft is cleared", is_clean);

    set(&server, "password", SECRET);
    server.kill();
    let server = home.start("");
    eventually("the draft has the value again", || !is_clean());
    server.kill();
    let _without_backup = home.start_with("");
    assert!(is_clean());
}

#[test]
fn interrupted_command_leaves_no_decrypted_file() {
    let home = Home::new(true);
    home.with_base().0.kill();
    // A command stops at this pipe, after it has decrypted the base.
    let newest = home.stored("archive").pop().unwrap();
    fs::remove_file(&newest).unwrap();
    assert!(Command::new("mkfifo").arg(&newest).status().unwrap().success());
    for action in ["verify", "erase"] {
        let mut tool = home.command(&format!("backup {action} place -i key")).spawn().unwrap();
        let _pipe = File::create(&newest).unwrap();
        assert!(!with_secret(&home.path("tmp")).is_empty());
        assert!(Command::new("kill").arg(tool.id().to_string()).status().unwrap().success());
        assert_eq!(tool.wait().unwrap().code(), Some(143));
        assert_eq!(fs::read_dir(home.path("tmp")).unwrap().count(), 0);
    }
}

#[test]
fn plain_backup_of_a_machine_that_encrypts_gets_a_warning() {
    let mut home = Home::new(true);
    let warns = |home: &Home, flags: &str| {
        home.start_with("").stop("-TERM");
        home.run(&format!("backup make -d data {flags}")).contains("is not encrypted")
    };
    assert!(warns(&home, "plain"));
    let key = fs::read_to_string(home.path("data/backup-recipient")).unwrap();
    assert!(!warns(&home, &format!("encrypted --recipient {key}")));
    home.encryption.clear();
    assert!(!warns(&home, "plain"));
}

#[test]
fn read_only_directory_is_backed_up() {
    let home = Home::new(false);
    home.start("").stop("-TERM");
    let chmod = |mode| Command::new("chmod").args(["-R", mode]).arg(home.path("data")).status();
    assert!(chmod("a-w").unwrap().success());
    let mut make = if rustix::process::geteuid().is_root() {
        // Without this capability, permissions also apply to root.
        let limits =
            ["--bounding-set=-dac_override", "--inh-caps=-all", env!("CARGO_BIN_EXE_etcd")];
        program(Path::new("setpriv"), &limits)
    } else {
        etcd(&[])
    };
    make.args(["backup", "make", "copy", "-d", "data"]).env("TMPDIR", home.path("tmp"));
    let output = make.current_dir(&home.dir).output().unwrap();
    assert!(chmod("u+w").unwrap().success());
    assert!(output.status.success(), "{output:?}");
    home.run("backup verify copy");
    assert_eq!(fs::read_dir(home.path("tmp")).unwrap().count(), 0);
}

/// Flags with which the oldest history is soon deleted, so that a backup needs a base.
const SHORT_HISTORY: &str = "--segment-bytes 16KiB --checkpoint-bytes 16KiB --retain 1KiB -m 2";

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
    assert_eq!(home.stored("checkpoints").len(), 1);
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
    home.until("status -d data", "larger than the free disk space");
    server.kill();
    let _server = home.start("");
    home.until("status -d data", "done, backup clean");
    home.restored("restored", "");
}

//! A machine with its backup, as its operator sees them.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use etcd_base::util::clock::Clock;
use etcd_log::LogTime;
use etcd_storage::directory::clock_file::{ClockFile, ClockReading};
use memchr::memmem;
use tempfile::TempDir;

use crate::support::{Server, etcd, eventually, program};

pub(super) const SECRET: &str = "hunter2-hunter2";

/// Flags with which the oldest history is soon deleted, so that a backup needs a base.
pub(super) const SHORT_HISTORY: &str =
    "--segment-bytes 16KiB --checkpoint-bytes 16KiB --retain 1KiB -m 2";

/// A flag with which checkpoints are frequent.
pub(super) const BASES: &str = "--checkpoint-bytes 4KiB -m 2";

/// A working directory with the machine `data`, its backup `place`, and the private key `key`.
pub(super) struct Home {
    pub(super) dir: TempDir,
    /// The flag for the public key, if the backup is encrypted.
    pub(super) encryption: String,
    /// Whether the permissions of files apply to its commands, even if the tests run as root.
    pub(super) obeys_permissions: bool,
}

impl Home {
    pub(super) fn new(is_encrypted: bool) -> Self {
        let dir = TempDir::new().unwrap();
        let mut home = Self { dir, encryption: String::new(), obeys_permissions: false };
        fs::create_dir(home.path("tmp")).unwrap();
        let recipient = home.run("backup keygen key");
        if is_encrypted {
            home.encryption = format!("--backup-recipient {recipient}");
        }
        home
    }

    pub(super) fn plain_and_encrypted() -> [Self; 2] {
        [false, true].map(Self::new)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = if self.obeys_permissions && rustix::process::geteuid().is_root() {
            let limits = ["--bounding-set=-dac_override,-dac_read_search", "--inh-caps=-all"];
            let mut limited = program(Path::new("setpriv"), &limits);
            limited.arg(env!("CARGO_BIN_EXE_etcd"));
            limited
        } else {
            etcd(&[])
        };
        command.args(line.split_whitespace());
        command.current_dir(&self.dir).env("TMPDIR", self.path("tmp"));
        command
    }

    pub(super) fn try_run(&self, line: &str) -> Result<String, String> {
        let output = self.command(line).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(printed) } else { Err(printed) }
    }

    pub(super) fn run(&self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|printed| panic!("{line}: {printed}"))
    }

    pub(super) fn until(&self, line: &str, text: &str) {
        eventually(text, || self.try_run(line).unwrap_or_else(|printed| printed).contains(text));
    }

    pub(super) fn start_with(&self, flags: &str) -> Server {
        let line = format!("-c 0 -s 0 -d data {} {flags}", self.encryption);
        Server::start_command(&mut self.command(&line))
    }

    pub(super) fn start(&self, flags: &str) -> Server {
        self.start_with(&format!("--backup-to place --backup-interval 50ms {flags}"))
    }

    pub(super) fn back_up(&self, server: &Server, key: &str, value: &str) -> u64 {
        let index = set(server, key, value);
        self.until("backup list place", &format!(" to {index} "));
        index
    }

    /// Returns the complete files in the directories of the backup that have this name.
    pub(super) fn stored(&self, kind: &str) -> Vec<PathBuf> {
        let mut all = files(&self.path("place"));
        all.retain(|it| it.parent().unwrap().ends_with(kind) && it.extension().unwrap() != "tmp");
        all
    }

    pub(super) fn erase(&self, key: &str) {
        self.run(&format!("erase {key} -d data"));
        if !self.encryption.is_empty() {
            self.until("status -d data", "it is encrypted");
            self.run("backup erase place -i key");
        }
        self.until("status -d data", "done, backup clean");
    }

    /// Returns the directory of the first series.
    pub(super) fn series(&self) -> PathBuf {
        self.stored("archive")[0].ancestors().nth(2).unwrap().to_owned()
    }

    /// Backs up a value that takes about so many bytes.
    pub(super) fn write_random(&self, server: &Server, bytes: usize) {
        self.back_up(server, "filler", &random_value(bytes));
    }

    /// Writes until the backup has so many bases.
    pub(super) fn write_bases(&self, server: &Server, count: usize) {
        eventually("there are bases", || {
            self.write_random(server, 2000);
            self.stored("checkpoints").len() >= count
        });
    }

    /// Writes until the machine has deleted the entry of a command, and the backup has a later base.
    pub(super) fn outgrow(&self, server: &Server, command: u64) {
        eventually("the history is deleted", || {
            self.write_random(server, 8000);
            let sealed = files(&self.path("data/archive"));
            let Some(first) = sealed.first() else { return false };
            let first = first.file_name().unwrap().to_str().unwrap().split('-').next().unwrap();
            first.parse().is_ok_and(|first: u64| first > command)
                && !self.stored("checkpoints").is_empty()
        });
    }

    /// Writes until the first parts are joined for good.
    pub(super) fn end_part(&self, server: &Server) {
        let pieces = self.stored("archive");
        eventually("the parts are joined", || {
            self.write_random(server, 400_000);
            pieces.iter().all(|piece| !piece.exists())
        });
    }

    /// Lets the next start log times that are 400 days ahead.
    pub(super) fn set_clock_ahead(&self) {
        let wall = Clock::default().now();
        let ahead = u64::try_from(Duration::from_hours(400 * 24).as_nanos()).unwrap();
        let reading = ClockReading { wall, log: LogTime(wall.0 + ahead) };
        ClockFile::of(&self.path("data")).write(Some(reading)).unwrap();
    }

    pub(super) fn copy(&self, from: &str, to: &str) {
        let copied = Command::new("cp").args(["-a", from, to]).current_dir(&self.dir).status();
        assert!(copied.unwrap().success());
    }

    /// Starts the stopped machine for some writes, and then puts its directory back.
    pub(super) fn rolled_back<T>(&self, write: impl FnOnce(&Server) -> T) -> T {
        self.copy("data", "copy");
        let written = write(&self.start(BASES));
        fs::remove_dir_all(self.path("data")).unwrap();
        fs::rename(self.path("copy"), self.path("data")).unwrap();
        written
    }

    /// Begins another series for the stopped machine after a rollback. A lone machine would not start otherwise.
    pub(super) fn begin_series(&self, place: &str) {
        let _may_be_missing = fs::remove_file(self.path("data/backup.json"));
        let encryption = self.encryption.replace("--backup-recipient", "--recipient");
        self.run(&format!("backup make {place} -d data {encryption}"));
    }

    pub(super) fn restored(&self, name: &str, flags: &str) -> Server {
        self.run(&format!("restore place -i key -d {name} {flags}"));
        self.run(&format!("log verify -d {name}"));
        assert_eq!(with_secret(&self.path(name)), Vec::<PathBuf>::new());
        Server::start(&self.path(name))
    }
}

pub(super) fn set(server: &Server, key: &str, value: &str) -> u64 {
    server.put(&format!("/v1/keys/{key}"), &[("value", value)]).number("x-etcd-index")
}

pub(super) fn get(server: &Server, key: &str) -> String {
    server.get(&format!("/v1/keys/{key}?raw=true")).body
}

pub(super) fn index_of(checkpoint: &Path) -> Option<u64> {
    checkpoint.file_name()?.to_str()?.strip_suffix(".checkpoint")?.split('-').nth(1)?.parse().ok()
}

pub(super) fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    let mut all: Vec<_> = entries.flatten().flat_map(|entry| files(&entry.path())).collect();
    all.sort();
    all
}

/// Returns the files that have the secret in a frame of zstd.
pub(super) fn with_secret(dir: &Path) -> Vec<PathBuf> {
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

/// Returns a text that compresses to about so many bytes.
pub(super) fn random_value(bytes: usize) -> String {
    let mut random = vec![0; bytes];
    getrandom::fill(&mut random).unwrap();
    BASE64_URL_SAFE_NO_PAD.encode(random)
}

/// Damages a file, so that neither its size nor its time shows it.
pub(super) fn flip_bit(path: &Path) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let metadata = file.metadata().unwrap();
    let mut byte = [0];
    let at = metadata.len() - 40;
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
    file.set_modified(metadata.modified().unwrap()).unwrap();
}

//! What happens to the continuous backup of a machine.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process;
use std::time::Duration;

use etcd_base::health::Code;
use etcd_log::{Command, Index, Retain};

use super::destination::{CAPACITY, NO_DELETIONS};
use super::host::{DISTANCE, SEGMENT};
use super::model::key;
use super::volume::{bytes_in, files_in};
use super::writes::VALUE_BYTES;
use super::{DAY, Year};

type Fault = (&'static str, fn(&mut Year, &str));

pub(super) const FAULTS: [Fault; 10] = [
    ("is emptied", Year::empty_backup),
    ("is put back to an earlier copy", Year::set_backup_back),
    ("has a flipped bit", Year::flip_bit),
    ("has a truncated file", Year::truncate_file),
    ("loses a file", Year::delete_file),
    ("loses all checkpoints", Year::delete_bases),
    ("is full", Year::fill_backup),
    ("refuses deletions", Year::refuse_deletions),
    ("is ahead of a cluster that is rolled back", Year::roll_back),
    ("lacks a write at a clean stop", Year::stop_after_write),
];

fn copy_aside(dir: &Path) {
    let mut copy = process::Command::new("cp");
    assert!(copy.arg("-a").arg(dir).arg(dir.with_extension("copy")).status().unwrap().success());
}

fn put_back(dir: &Path) {
    fs::remove_dir_all(dir).unwrap();
    fs::rename(dir.with_extension("copy"), dir).unwrap();
}

impl Year {
    fn backup_dir(&self, name: &str) -> PathBuf {
        self.cluster.volumes[name].backup()
    }

    fn empty_backup(&mut self, name: &str) {
        fs::remove_dir_all(self.backup_dir(name)).unwrap();
    }

    fn set_backup_back(&mut self, name: &str) {
        copy_aside(&self.backup_dir(name));
        self.write(2 * SEGMENT);
        if self.dice.one_in(2) {
            self.erase();
        }
        self.check_files(name);
        self.wait_for_backup(name);
        put_back(&self.backup_dir(name));
    }

    /// Picks the oldest or the newest file of a kind, or any other.
    fn pick_file(&self, name: &str) -> PathBuf {
        let kind = self.dice.pick(&["archive", "archive", "checkpoints", "any"]);
        let share = *self.dice.pick(&[0, 999, self.dice.below(1000)]);
        let mut files = files_in(&self.backup_dir(name));
        files.sort();
        let is_of_kind = |file: &PathBuf| file.parent().unwrap().ends_with(kind);
        if files.iter().any(is_of_kind) {
            files.retain(is_of_kind);
        }
        let file = files.swap_remove(files.len() * share / 1000);
        eprintln!("  {}", file.display());
        file
    }

    /// Neither the size nor the time of the file shows it.
    fn flip_bit(&mut self, name: &str) {
        let path = self.pick_file(name);
        let written = path.metadata().unwrap().modified().unwrap();
        let mut bytes = fs::read(&path).unwrap();
        let at = bytes.len() * self.dice.below(1000) / 1000;
        bytes[at] ^= 1;
        fs::write(&path, bytes).unwrap();
        File::open(&path).unwrap().set_modified(written).unwrap();
    }

    fn truncate_file(&mut self, name: &str) {
        let file = File::options().write(true).open(self.pick_file(name)).unwrap();
        file.set_len(file.metadata().unwrap().len() / 2 + 1).unwrap();
    }

    fn delete_file(&mut self, name: &str) {
        fs::remove_file(self.pick_file(name)).unwrap();
    }

    fn delete_bases(&mut self, name: &str) {
        for file in files_in(&self.backup_dir(name)) {
            if file.parent().unwrap().ends_with("checkpoints") {
                fs::remove_file(file).unwrap();
            }
        }
    }

    /// With a retention, the backup has to go on in what it has, if that is enough for two chains.
    fn fill_backup(&mut self, name: &str) {
        let dir = self.backup_dir(name);
        let has_retention = self.cluster.setup.backup_retain() != Retain::Forever;
        let chain = self.data_bytes() + DISTANCE;
        let mut capacity = bytes_in(&dir);
        if has_retention {
            // The only chain may not go before the next base is stored.
            if self.has_one_chain(name) {
                capacity += chain;
            }
            capacity = capacity.max(4 * chain);
        }
        File::create(dir.with_extension(CAPACITY)).unwrap().set_len(capacity).unwrap();
        self.burst();
        if has_retention {
            self.model.has_short_backup = true;
            self.wait_for_backup(name);
        }
        self.cluster.run(Duration::from_secs(5));
        fs::remove_file(dir.with_extension(CAPACITY)).unwrap();
    }

    /// Returns whether a replay of a backup can start at only one point.
    fn has_one_chain(&mut self, name: &str) -> bool {
        let files = files_in(&self.backup_dir(name));
        let bases = files.iter().filter(|file| file.parent().unwrap().ends_with("checkpoints"));
        let has_whole_log = self.cluster.serving(name).backup.checked().oldest == Some(Index(1));
        bases.count() + usize::from(has_whole_log) == 1
    }

    fn refuse_deletions(&mut self, name: &str) {
        let switch = self.backup_dir(name).with_extension(NO_DELETIONS);
        fs::write(&switch, "").unwrap();
        // One of these stays a short part, which the next write replaces.
        for _ in 0..2 {
            self.write_outside_model();
            self.wait_for_backup(name);
        }
        self.write(SEGMENT);
        self.cluster.until(|cluster| {
            let conditions = cluster.conditions(name);
            let is_reported = conditions.iter().any(|it| it.is_any(&[Code::BackupUpkeepFails]));
            is_reported.then_some(()).ok_or("the refusal is not reported")
        });
        fs::remove_file(switch).unwrap();
    }

    /// All directories are put back, and the cluster writes fewer or more commands than it has lost.
    fn roll_back(&mut self, name: &str) {
        self.cluster.next_crash = None;
        self.with_all_stopped(copy_aside);
        for _ in 0..*self.dice.pick(&[1, 9]) {
            self.write_outside_model();
        }
        self.wait_for_backup(name);
        self.with_all_stopped(put_back);
        self.model.is_rolled_back = true;
        self.write(SEGMENT);
    }

    fn stop_after_write(&mut self, name: &str) {
        self.cluster.next_crash = None;
        self.write(VALUE_BYTES);
        let last = self.last_command(name);
        self.cluster.finish_backup(name);
        assert!(self.cluster.serving(name).backup.backed_up() >= Some(last));
        self.cluster.crash(name);
        self.cluster.start(name);
    }

    /// Starts the cluster once with clocks that are 400 days ahead. That must cost the backup no recent state.
    /// It comes last, because the model knows only one time.
    pub(super) fn jump_ahead(&mut self) {
        let name = self.any_machine();
        eprintln!("the backup of {name} sees a clock that is ahead");
        self.cluster.next_crash = None;
        self.write(VALUE_BYTES);
        let before = self.last_command(&name);
        self.wait_for_backup(&name);
        for ahead in [400 * DAY, Duration::ZERO] {
            self.cluster.clock_ahead = ahead;
            self.with_all_stopped(|_| {});
            self.write(SEGMENT);
            self.wait_for_backup(&name);
        }
        self.check_restore(&name);
        assert!(self.cluster.serving(&name).backup.checked().oldest <= Some(before));
    }

    fn with_all_stopped(&mut self, change: fn(&Path)) {
        let names = self.cluster.names();
        for name in &names {
            self.cluster.crash(name);
            change(&self.cluster.volumes[name].data());
        }
        for name in &names {
            self.cluster.start(name);
        }
    }

    fn write_outside_model(&mut self) {
        self.propose(&Command::Set { key: key("/other"), value: "x".into(), ttl: None });
    }
}

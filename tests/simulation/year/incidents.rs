//! What happens to a cluster in a year, and what its operator does.

use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};

use etcd_commands::restore::Target;
use etcd_log::LogStorage as _;
use etcd_machine::operations::LeaveError;
use etcd_storage::backup::BackupUrl;

use super::checks::read_history;
use super::cluster::{Setup, TIMEOUT};
use super::host::{DISTANCE, RESERVE, SEGMENT};
use super::volume::bytes_in;
use super::{DAY, Year};
use crate::dice::Dice;
use crate::machine_storage::memory_dir;

pub(super) type Incident = (&'static str, fn(&mut Year));

pub(super) const INCIDENTS: [Incident; 10] = [
    ("a burst", Year::burst),
    ("an erasure", Year::erase),
    ("a long absence", Year::long_absence),
    ("a rolling restart", Year::rolling_restart),
    ("new machines", Year::replace_machines),
    ("a lost event store", Year::lose_events),
    ("a damaged sealed file", Year::damage_file),
    ("a full disk", Year::fill_disk),
    ("a failing backup", Year::fail_backup),
    ("a restore", Year::restore),
];

/// Long enough for a machine to delete whatever it is going to.
const REST: Duration = Duration::from_secs(3);

/// Returns half of the incidents, in a random order. An even seed has those that the one before it lacks.
pub(super) fn draw(seed: u64) -> Vec<Incident> {
    let dice = Dice::new(!seed.div_ceil(2));
    let mut first = INCIDENTS.to_vec();
    first.sort_by_cached_key(|_| dice.number());
    let second = first.split_off(INCIDENTS.len() / 2);
    if seed % 2 == 1 { first } else { second }
}

impl Year {
    pub(super) fn burst(&mut self) {
        self.write(DISTANCE * self.dice.pick(&[1, 2, 2]));
    }

    fn long_absence(&mut self) {
        let name = self.any_machine();
        self.cluster.crash(&name);
        self.burst();
        if self.dice.one_in(2) {
            self.erase();
        }
        self.skip(DAY * *self.dice.pick(&[1, 10]));
        self.start(&name);
    }

    /// Each machine misses an erasure, and so continues from a checkpoint of the leader.
    fn rolling_restart(&mut self) {
        for (at, name) in (self.dice.below(2)..).zip(self.cluster.names()) {
            self.cluster.crash(&name);
            self.write(SEGMENT);
            if at % 2 == 0 {
                self.erase();
            } else {
                self.compact();
                self.skip(DAY / 24);
                self.wait_for_retention(&self.any_machine());
            }
            self.cluster.run(REST);
            self.start(&name);
        }
    }

    /// Starts a machine, which must not deny history while it still fetches it.
    fn start(&mut self, name: &str) {
        self.cluster.start(name);
        if self.dice.one_in(3) {
            self.write(2 * SEGMENT);
        }
        if self.dice.one_in(6) {
            self.erase();
        }
        if self.dice.one_in(2) {
            self.check_oldest_keys(name);
        }
        self.check_history(name);
    }

    /// Adds machines until there are three.
    pub(super) fn complete(&mut self) {
        while self.cluster.volumes.len() < 3 {
            let name = self.cluster.add();
            self.start(&name);
        }
    }

    fn replace_machines(&mut self) {
        for old in self.cluster.names() {
            self.cluster.crash(&old);
            self.cluster.volumes.remove(&old);
            self.cluster.request(&self.any_machine(), |client| {
                let old = Arc::from(&*old);
                async move {
                    match client.leave(&old, TIMEOUT).await {
                        Err(LeaveError::NotFound(_)) => Ok(()),
                        left => left,
                    }
                }
            });
            self.complete();
        }
    }

    /// The history must then follow from the log and the checkpoints alone.
    fn lose_events(&mut self) {
        let name = self.any_machine();
        self.cluster.crash(&name);
        fs::remove_dir_all(self.cluster.volumes[&name].data().join("events")).unwrap();
        self.start(&name);
    }

    fn damage_file(&mut self) {
        // A start would need the newest files, and would forget the damage.
        self.cluster.next_crash = None;
        let name = self.any_machine();
        let place = self.dice.below(1000);
        let has_erasure = self.dice.one_in(2);
        let mut wal = self.cluster.wal(&name);
        // The other machines need not have older ones.
        self.model.release(self.cluster.setup, self.cluster.now() + DAY / 24);
        let Some(promised) = self.model.writes.get(self.model.promised) else { return };
        let mut files = wal.files();
        files.retain(|it| {
            it.sealed.is_some() && it.before >= promised.index && it.bytes > SEGMENT / 8
        });
        let Some(file) = files.get(files.len() * place / 1000) else { return };
        let path = file.sealed.as_ref().unwrap();
        let mut bytes = fs::read(path).unwrap();
        let middle = bytes.len() / 2;
        // A start needs the files after the newest checkpoint, and learns from its neighbours what one had.
        let state = wal.state();
        let inner_end = state.purged.min(wal.reader().last_archived()).map(|id| id.index);
        if place % 2 == 1
            && state.oldest.0 < file.entries.start
            && Some(file.entries.end) < inner_end
        {
            self.cluster.crash(&name);
            fs::write(path, &bytes[..middle]).unwrap();
            self.cluster.start(&name);
            wal = self.cluster.wal(&name);
        } else {
            bytes[middle] ^= 1;
            fs::write(path, bytes).unwrap();
        }
        eprintln!("  damaged {} of {name}", path.display());
        if has_erasure {
            self.erase();
        }
        // The log verifies its files in real time, and first those that could not be read.
        while wal.damaged_file().is_none() && wal.reader().verify_archive().is_err() {
            let _read = wal.entries(file.entries.clone(), usize::MAX);
            thread::sleep(Duration::from_millis(100));
        }
        self.cluster.until(|_| wal.reader().verify_archive());
    }

    /// Another program takes all but half of the reserve, and then the space of the ballast too.
    fn fill_disk(&mut self) {
        self.cluster.next_crash = None;
        let name = self.any_machine();
        let client = self.cluster.client(&name);
        let position = client.position();
        self.cluster.run(REST);
        let before = self.check_history(&name);
        let first_entry = self.cluster.wal(&name).first();
        // Restored events repeat previous values, and may take twice the space. History makes room for them.
        let data = self.cluster.volumes[&name].data();
        let restored_bytes = bytes_in(&data) + bytes_in(&data.join("events"));
        let has_room = restored_bytes < self.cluster.setup.volume_bytes / 3 * 2;
        for _ in 0..2 {
            let volume = &self.cluster.volumes[&name];
            volume.set_foreign(
                self.cluster.setup.volume_bytes - bytes_in(&volume.data()) - RESERVE / 2,
            );
            self.cluster.run(REST);
        }
        let is_unchanged = client.position() == position;
        let has_deleted = self.cluster.wal(&name).first() > first_entry;
        self.cluster.volumes[&name].set_foreign(0);
        let after = self.check_history(&name);
        // What is beyond an explicit retention may go at any time.
        if self.cluster.setup.retain.is_none() && is_unchanged {
            assert!(
                !has_deleted && (after <= before || !has_room),
                "{name} has deleted writes {before}..{after} for another program"
            );
        }
    }

    /// What the continuous backup lacks stays, whatever the retention.
    fn fail_backup(&mut self) {
        // On a small volume, writes come first.
        if !self.cluster.setup.has_backup || self.cluster.setup.retain.is_none() {
            return self.burst();
        }
        let name = self.any_machine();
        let backup = self.cluster.volumes[&name].backup();
        let aside = backup.with_extension("aside");
        fs::create_dir_all(&backup).unwrap();
        fs::rename(&backup, &aside).unwrap();
        fs::write(&backup, "not a directory").unwrap();
        let lacked = self.model.writes.len();
        self.burst();
        self.cluster.run(REST);
        let first = self.check_history(&name);
        assert!(
            first <= lacked,
            "{name} has deleted writes {lacked}..{first}, which its backup lacks"
        );
        fs::remove_file(&backup).unwrap();
        fs::rename(&aside, &backup).unwrap();
    }

    /// All machines are lost after a backup.
    fn restore(&mut self) {
        let source = self.any_machine();
        self.check_history(&source);
        let folder = memory_dir();
        let from = if self.cluster.setup.has_backup {
            self.wait_for_backup(&source);
            self.cluster.volumes[&source].backup()
        } else {
            let url = BackupUrl::Folder(folder.path().to_owned());
            self.cluster.request(&source, |client| {
                let url = url.clone();
                async move { client.back_up(url, None, TIMEOUT).await }
            });
            folder.path().to_owned()
        };
        for name in self.cluster.names() {
            self.cluster.crash(&name);
        }
        let _lost = std::mem::take(&mut self.cluster.volumes);
        let name = self.cluster.add();
        let into = self.cluster.volumes[&name].data();
        self.restore_into(&from, Target::Newest, &into, &name);
        self.cluster.volumes[&name].shrink_segments();
        self.model.note_restore(self.cluster.setup);
        self.start(&name);
        self.complete();
    }

    /// Restarts all machines with a longer retention. Each must get all history that one of them has.
    pub(super) fn lengthen_retention(&mut self, setup: Setup) {
        let Self { cluster, model, .. } = self;
        let names = cluster.names();
        model.release(cluster.setup, cluster.now());
        model.promised_in_backups = model.promised_in_backups.max(model.promised);
        cluster.setup = setup;
        for name in &names {
            cluster.crash(name);
            cluster.start(name);
        }
        let firsts: Vec<_> = names.iter().map(|name| read_history(cluster, model, name)).collect();
        eprintln!("  the histories begin at writes {firsts:?}");
        model.promised = firsts.into_iter().fold(model.promised, usize::min);
        for name in &names {
            cluster.until(|cluster| {
                cluster.run(REST / 3);
                let first = read_history(cluster, model, name);
                (first <= model.promised)
                    .then_some(())
                    .ok_or(format!("{name} fetches nothing before write {first}"))
            });
        }
    }
}

//! The promise of a continuous backup: if its verdict is good, and the time for its check has passed, a restore onto a
//! volume of the original size equals the model.

use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;
use std::{fs, io};

use age::secrecy::ExposeSecret as _;
use age::x25519::Identity;
use etcd_base::health::Code;
use etcd_commands::backup::erase_all;
use etcd_commands::log::{LogPath, replay};
use etcd_commands::restore::{Restore, RestoreError, Room, Target, restore};
use etcd_log::Index;
use etcd_machine::operations::{Freshness, PointInTime};
use etcd_storage::backup::{BackupUrl, Identities, Recipient};

use super::Year;
use super::backup_faults::FAULTS;
use super::cluster::TIMEOUT;
use super::host::{BACKUP_INTERVAL, CHECK_INTERVAL, SEGMENT};
use super::model::{GUARD, key};
use super::volume::bytes_in;
use crate::machine_storage::memory_dir;

#[expect(deprecated, reason = "a classic key is faster")]
static KEY: LazyLock<Identity> = LazyLock::new(Identity::generate);

pub(super) fn recipient() -> Recipient {
    KEY.to_public().to_string().parse().unwrap()
}

fn identities() -> Identities {
    Identities::parse(KEY.to_string().expose_secret()).unwrap()
}

/// Does what the status asks for if a backup keeps erased values.
pub(super) fn follow_advice(obstacle: &str, backup: &Path) {
    let mut advice = obstacle.to_owned();
    if obstacle.contains("run etcd backup erase") {
        let mut out = Vec::new();
        let _is_clean = erase_all(&BackupUrl::Folder(backup.to_owned()), &identities(), &mut out);
        advice = String::from_utf8(out).unwrap();
        eprint!("{advice}");
    }
    for line in advice.lines().filter(|line| line.ends_with("delete that file")) {
        let mut words = line.split([' ', ':']);
        let file = words.find(|it| it.contains("/archive/") || it.contains("/checkpoints/"));
        let _removed = fs::remove_file(file.unwrap());
    }
}

impl Year {
    /// Lets a fault happen to the backup of a machine, and restores it once that is called good.
    pub(super) fn disturb_backup(&mut self) {
        let name = self.any_machine();
        let (what, fault) = *self.dice.pick(&FAULTS);
        self.wait_for_backup(&name);
        eprintln!("  the backup of {name} {what}");
        fault(self, &name);
        if self.dice.one_in(3) {
            self.cluster.crash(&name);
            self.cluster.start(&name);
        }
        if self.dice.one_in(2) {
            self.write(SEGMENT);
        }

        self.cluster.next_crash = None;
        self.check_restore(&name);
    }

    /// Returns the last command, once a machine has applied it.
    pub(super) fn last_command(&mut self, name: &str) -> Index {
        self.cluster.request(name, |client| async move {
            let now = client.read(&key(GUARD), Freshness::Linearizable, TIMEOUT).await;
            now.map(|now| now.state.position().index)
        })
    }

    /// Waits until a machine says that its backup has all writes, and is verified.
    pub(super) fn wait_for_backup(&mut self, name: &str) {
        let last = self.last_command(name);
        self.cluster.until(|cluster| {
            let conditions = cluster.conditions(name);
            let backup = &cluster.serving(name).backup;
            let is_good = !conditions.iter().any(|it| it.is_any(&[Code::BackupUnusable]))
                && backup.backed_up() >= Some(last)
                && backup.checked().verified.is_some();
            is_good.then_some(()).ok_or(format!(
                "{:?} of {last}: {:?}",
                backup.backed_up(),
                backup.checked()
            ))
        });
    }

    /// Restores the newest and the oldest state that a machine claims to have in its backup.
    pub(super) fn check_restore(&mut self, name: &str) {
        // After a fault or a restart, it takes this long until all older files are read.
        self.cluster.serving(name);
        self.skip(7 * CHECK_INTERVAL);
        self.cluster.run(BACKUP_INTERVAL + Duration::from_secs(1));
        self.wait_for_backup(name);

        let backup = self.cluster.volumes[name].backup();
        let task = self.cluster.serving(name).backup.clone();
        let home = memory_dir();
        let newest = home.path().join("newest");
        self.restore_into(&backup, Target::Newest, &newest, name);
        let state = replay(&LogPath::new(&newest), None, 1).unwrap();
        self.model.check_state(state.tree());
        let bytes = 3 * bytes_in(&newest.join("archive")) + bytes_in(&newest.join("checkpoints"));
        assert!(bytes + 30 * SEGMENT <= self.cluster.setup.volume_bytes, "it takes {bytes} bytes");
        if task.cleanliness().unwrap().done >= state.tree().erasures().last() {
            assert!(self.search(&newest), "the search misses a restored value");
        }

        let oldest = Target::At(PointInTime::Index(task.checked().oldest.unwrap()));
        self.restore_into(&backup, oldest, &home.path().join("oldest"), name);
    }

    /// Restores a machine for a volume of the original size. After a rollback, it takes the first choice.
    pub(super) fn restore_into(&self, backup: &Path, target: Target, into: &Path, name: &str) {
        let free = self.cluster.setup.volume_bytes;
        let mut arguments = Restore {
            from: vec![BackupUrl::Folder(backup.to_owned())],
            target,
            room: Some(Room::Volume { free, segment_bytes: SEGMENT }),
            into: into.to_owned(),
            name: Some(name.to_owned()),
            identities: identities(),
            compatible_with: None,
            allows_open: false,
        };
        match restore(&arguments, &mut io::stderr()) {
            Err(RestoreError::Diverged(choices)) if self.model.is_rolled_back => {
                arguments.from = vec![choices.split(' ').next().unwrap().parse().unwrap()];
                restore(&arguments, &mut io::stderr()).unwrap();
            }
            restored => restored.unwrap(),
        }
    }
}

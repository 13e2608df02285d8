//! `backup.json` in the data directory: what a machine knows of its continuous backup without the destination.
//!
//! ```json
//! {"destination":"/mnt/backups","mountPoint":"/mnt/backups","machine":"3816718fef008d20/52914696b7ec10ac","reach":4711}
//! ```
//!
//! Nothing at a destination can show that it was emptied or unmounted. An operator accepts either by deleting this
//! file, also while the machine runs. One that is damaged, or is about another destination, counts as missing.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use etcd_log::{Index, IoError, write_durably};
use serde::{Deserialize, Serialize};

use super::layout::Series;
use super::mount::Mount;
use super::source::BackupSource;
use super::store::BackupUrl;

/// The name of the file.
const NAME: &str = "backup.json";

/// The file as it was read, for one destination.
pub(super) struct ReachFile {
    path: PathBuf,
    destination: String,
    machine: String,
    stored: Option<Contents>,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Contents {
    destination: String,
    mount_point: Option<String>,
    /// The cluster and the machine that `reach` is about. A recovery keeps the directory, but begins another backup.
    machine: String,
    /// The command after which the backup has had its oldest state, as far as the retention keeps that.
    reach: Index,
}

impl ReachFile {
    /// Reads the file of a machine. It does not access the destination.
    pub(super) fn read(source: &BackupSource, url: &BackupUrl) -> Self {
        let machine = Series::first_of(source.node).folder(source.cluster);
        Self::read_in(&source.dir, url, machine)
    }

    fn read_in(dir: &Path, url: &BackupUrl, machine: String) -> Self {
        let path = dir.join(NAME);
        let destination = url.absolute().unwrap_or_else(|_| url.clone()).below(".");
        let text = fs::read(&path).unwrap_or_default();
        let stored = serde_json::from_slice::<Contents>(&text).ok();
        let stored = stored.filter(|stored| stored.destination == destination);
        Self { path, destination, machine, stored }
    }

    /// Returns whether the machine has had its continuous backup at the destination.
    pub(super) fn is_of_destination(&self) -> bool {
        self.stored.is_some()
    }

    /// Returns the mount point that the destination has had.
    pub(super) fn mount_point(&self) -> Option<&Path> {
        self.stored.as_ref()?.mount_point.as_deref().map(Path::new)
    }

    /// Returns the command after which the backup should have its oldest state.
    pub(super) fn reach(&self) -> Option<Index> {
        let stored = self.stored.as_ref()?;
        (stored.machine == self.machine).then_some(stored.reach)
    }

    /// Writes the file durably, unless it had these contents when it was read.
    pub(super) fn update(self, reach: Index, mount: Option<&Mount>) -> Result<(), IoError> {
        let contents = Contents {
            destination: self.destination,
            mount_point: mount.map(|mount| mount.point.display().to_string()),
            machine: self.machine,
            reach,
        };
        if self.stored.as_ref() == Some(&contents) {
            return Ok(());
        }
        let line = serde_json::to_string(&contents).expect("it has only texts and numbers");
        write_durably(&self.path, |mut file: &File| writeln!(file, "{line}"))
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn reach_is_of_one_machine_and_mount_point_of_one_destination() {
        let dir = TempDir::new().unwrap();
        let read = |place: &str, machine: &str| {
            ReachFile::read_in(dir.path(), &BackupUrl::Folder(place.into()), machine.to_owned())
        };
        let mount = Mount::of(&BackupUrl::Folder(dir.path().to_owned())).unwrap();
        read("place", "first").update(Index(7), Some(&mount)).unwrap();

        assert_eq!(read("place/", "first").reach(), Some(Index(7)));
        let recovered = read("place", "second");
        assert_eq!(recovered.reach(), None);
        assert_eq!(recovered.mount_point(), Some(mount.point.as_path()));
        let moved = read("elsewhere", "first");
        assert_eq!(moved.reach(), None);
        assert_eq!(moved.mount_point(), None);
    }
}

//! The file system on which a destination is mounted.
//!
//! Once that is unmounted, its mount point looks like an emptied destination. A backup there would fill another disk,
//! and be hidden by the next mount.
//!
//! The numbers of devices change with a boot, so only those of the directories in one path are compared. The
//! *mount point* of a directory is the outermost one above it with the same device. That sees through the sandbox
//! of systemd, which binds a bare mount point into a tmpfs.
//!
//! *Limits*: a bind mount from the file system of its own mount point is not recognised.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::BackupError;
use super::store::{BackupUrl, resolved};

/// A directory, and the mount point that it has had at some moment. Its methods block.
#[derive(Clone, Debug)]
pub(super) struct Mount {
    dir: PathBuf,
    pub(super) point: PathBuf,
}

impl Mount {
    /// Returns the current one of a destination, which need not exist. A bucket has none.
    pub(super) fn of(url: &BackupUrl) -> Option<Self> {
        match url {
            BackupUrl::Folder(dir) => Self::of_dir(dir),
            #[cfg(feature = "s3")]
            BackupUrl::Bucket(_) => None,
        }
    }

    fn of_dir(dir: &Path) -> Option<Self> {
        let path = resolved(dir)?;
        let device = path.ancestors().find_map(device_of)?;
        let point = path.ancestors().filter(|above| device_of(above) == Some(device)).last()?;
        // The resolved path may end with a slash.
        Some(Self { dir: dir.to_owned(), point: point.components().collect() })
    }

    /// Fails if the directory has been unmounted since.
    pub(super) fn check(&self) -> Result<(), BackupError> {
        match Self::of_dir(&self.dir) {
            Some(now) => now.require(&self.point),
            None => Ok(()),
        }
    }

    /// Fails if an earlier mount point of the directory is bare: it belongs to the file system above it.
    pub(super) fn require(&self, earlier: &Path) -> Result<(), BackupError> {
        if earlier != self.point.as_path() && earlier.starts_with(&self.point) {
            return Err(BackupError::NotMounted(earlier.to_owned()));
        }
        Ok(())
    }
}

/// Returns the device of a directory, if it exists.
fn device_of(dir: &Path) -> Option<u64> {
    let metadata = dir.metadata().ok()?;
    metadata.is_dir().then(|| metadata.dev())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_directory_has_the_mount_point_of_its_parent() {
        let mount = Mount::of_dir(Path::new("/dev/missing/backups")).unwrap();
        assert_eq!(mount.point, Path::new("/dev"));
        mount.check().unwrap();
        assert_eq!(Mount::of_dir(Path::new("/dev")).unwrap().point.to_str(), Some("/dev"));
    }

    #[test]
    fn only_a_bare_mount_point_is_refused() {
        let is_refused = |earlier: &str, now: &str| {
            let mount = Mount { dir: PathBuf::new(), point: now.into() };
            mount.require(Path::new(earlier)).is_err()
        };
        assert!(is_refused("/mnt/a", "/") && is_refused("/mnt/a", "/mnt"));
        assert!(!is_refused("/mnt/a", "/mnt/a"));
        assert!(!is_refused("/", "/mnt/a"), "a disk was mounted later");
        assert!(!is_refused("/mnt/a", "/mnt/b"), "a link leads to another disk");
    }
}

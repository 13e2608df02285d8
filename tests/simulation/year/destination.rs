//! The destination of a backup: a real directory, which can be full or refuse deletions.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etcd_log::IoError;
use etcd_storage::backup::{BackupError, BackupStore, BackupUrl, Sink, StoredFile};

use super::volume::bytes_in;

/// The extensions of files beside the directory. The length of the first is its capacity.
pub(super) const CAPACITY: &str = "capacity";
pub(super) const NO_DELETIONS: &str = "no-deletions";

#[derive(Debug)]
struct Destination {
    path: PathBuf,
    folder: Arc<dyn BackupStore>,
}

pub(super) fn open(url: &BackupUrl) -> Result<Arc<dyn BackupStore>, BackupError> {
    Ok(Arc::new(Destination { path: url.to_string().into(), folder: url.open()? }))
}

impl Destination {
    fn check_room(&self, file: &Path) -> Result<(), BackupError> {
        if self.free_bytes().is_some_and(|free| free < file.metadata().unwrap().len()) {
            return Err(BackupError::Full("no space left".to_owned()));
        }
        Ok(())
    }
}

impl BackupStore for Destination {
    fn list(&self, folder: &str) -> Result<Vec<StoredFile>, BackupError> {
        self.folder.list(folder)
    }

    fn folders(&self, folder: &str) -> Result<Vec<String>, BackupError> {
        self.folder.folders(folder)
    }

    fn put(&self, name: &str, file: &Path) -> Result<(), BackupError> {
        self.check_room(file)?;
        self.folder.put(name, file)
    }

    fn replace(&self, name: &str, file: &Path) -> Result<(), BackupError> {
        self.check_room(file)?;
        self.folder.replace(name, file)
    }

    fn read(&self, name: &str, sink: Sink<'_>) -> Result<(), BackupError> {
        self.folder.read(name, sink)
    }

    fn remove(&self, name: &str) -> Result<(), BackupError> {
        if self.path.with_extension(NO_DELETIONS).exists() {
            return Err(IoError::at("remove", name.as_ref())(
                io::ErrorKind::PermissionDenied.into(),
            )
            .into());
        }
        self.folder.remove(name)
    }

    fn remove_if_empty(&self, folder: &str) {
        self.folder.remove_if_empty(folder);
    }

    fn free_bytes(&self) -> Option<u64> {
        let capacity = fs::metadata(self.path.with_extension(CAPACITY)).ok()?.len();
        Some(capacity.saturating_sub(bytes_in(&self.path)))
    }
}

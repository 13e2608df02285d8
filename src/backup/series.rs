//! The files of one series at its destination.

use std::path::Path;

use etcd_log::Index;

use super::BackupError;
use super::layout::{commands_of, split_replaced};
use super::store::{BackupStore, StoredFile};

/// A series, and an empty local directory to work in. Its methods block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredSeries<'s> {
    pub(crate) destination: &'s dyn BackupStore,
    pub(crate) folder: &'s str,
    pub(crate) drafts: &'s Path,
}

impl StoredSeries<'_> {
    /// Returns the path of a file in one of the directories of the series.
    pub(super) fn path(self, kind: &str, name: &str) -> String {
        format!("{}/{kind}/{name}", self.folder)
    }

    /// Returns the names in one of these directories, oldest first.
    pub(super) fn names(self, kind: &str) -> Result<Vec<String>, BackupError> {
        let files = self.destination.list(&format!("{}/{kind}", self.folder))?;
        Ok(files.into_iter().map(|file| file.name).collect())
    }

    /// Returns the sealed files, oldest first.
    pub(super) fn files(self) -> Result<Vec<StoredFile>, BackupError> {
        Ok(split_replaced(self.destination.list(&format!("{}/archive", self.folder))?).0)
    }

    /// Returns the first and the last command of the newest sealed files that have no gap between them.
    pub(super) fn commands(self) -> Result<Option<(Index, Index)>, BackupError> {
        let ranges = self.files()?.into_iter().filter_map(|file| commands_of(&file.name));
        Ok(ranges.reduce(|run, next| if run.1.next() == next.0 { (run.0, next.1) } else { next }))
    }

    /// Returns whether it has neither a sealed file nor a checkpoint.
    pub(super) fn is_empty(self) -> Result<bool, BackupError> {
        Ok(self.names("archive")?.is_empty() && self.names("checkpoints")?.is_empty())
    }

    /// Deletes the series. The newest files go first, so that the rest stays valid.
    pub(super) fn remove_all(self) -> Result<(), BackupError> {
        for below in ["/archive", "/checkpoints", "/bases", ""] {
            let folder = format!("{}{below}", self.folder);
            self.destination.clear_up(&folder)?;
            for file in self.destination.list(&folder)?.iter().rev() {
                self.destination.remove(&format!("{folder}/{}", file.name))?;
            }
            self.destination.remove_if_empty(&folder);
        }
        Ok(())
    }
}

//! Moves earlier data into a subdirectory of the data directory, so that nothing is deleted to make room.

use std::fs;
use std::path::{Path, PathBuf};

use chrono::Utc;
use etcd_base::util::files::paths_in;
use etcd_log::{IoError, sync_dir};

use super::data_dir::{CONTENTS, DataDir, DataDirError};
use super::other_etcd::OtherEtcd;

/// How the names of the subdirectories with data that was moved aside begin.
pub(super) const ASIDE_PREFIX: &str = "replaced-";

impl DataDir {
    /// Moves the directory's contents, including data of another etcd, into a subdirectory, so that
    /// a new machine can start. Returns the subdirectory; `None` if there was nothing to move.
    ///
    /// # Errors
    ///
    /// If a file cannot be moved.
    pub fn move_aside(&self) -> Result<Option<PathBuf>, DataDirError> {
        let mut present = CONTENTS.to_vec();
        present.retain(|name| self.path().join(name).exists());
        present.extend(OtherEtcd::find(self.path()).into_iter().flat_map(|other| other.names));
        if present.is_empty() {
            return Ok(None);
        }
        self.move_to_subdirectory(&present).map(Some)
    }

    /// Creates a subdirectory for data that is moved aside.
    pub(super) fn create_aside(&self) -> Result<PathBuf, IoError> {
        let time = Utc::now().format("%Y%m%dT%H%M%S%.3fZ");
        let aside = self.path().join(format!("{ASIDE_PREFIX}{time}"));
        fs::create_dir(&aside).map_err(IoError::at("create", &aside))?;
        sync_dir(self.path())?;
        Ok(aside)
    }

    /// Moves these entries into a new such subdirectory, and returns it.
    pub(super) fn move_to_subdirectory(&self, names: &[&str]) -> Result<PathBuf, DataDirError> {
        let aside = self.create_aside()?;
        for name in names {
            let path = self.path().join(name);
            fs::rename(&path, aside.join(name)).map_err(IoError::at("move", &path))?;
        }
        sync_dir(&aside)?;
        sync_dir(self.path())?;
        Ok(aside)
    }

    /// Undoes [`Self::move_aside`] after a start that failed.
    ///
    /// # Errors
    ///
    /// If a file cannot be moved.
    pub fn undo_move_aside(&self, aside: &Path) -> Result<(), DataDirError> {
        for from in paths_in(aside)? {
            let to = self.path().join(from.file_name().unwrap_or_default());
            fs::rename(&from, &to).map_err(IoError::at("move back", &from))?;
        }
        fs::remove_dir(aside).map_err(IoError::at("remove", aside))?;
        Ok(sync_dir(self.path())?)
    }
}

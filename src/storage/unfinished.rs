//! The mark of a data directory that a restore is filling.
//!
//! The directory was empty when it got the mark. So the next restore may clear what a killed one has left, and no
//! machine may start on that.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use etcd_log::{IoError, sync_dir};

use super::data_dir::{DataDir, DataDirError};
use crate::util::files::if_found;

/// The name of the file, which is empty.
const RESTORING: &str = "restoring";

/// Marks a directory durably. Returns the path of the mark.
pub(crate) fn mark(dir: &Path) -> Result<PathBuf, IoError> {
    let path = dir.join(RESTORING);
    File::create(&path).map_err(IoError::at("create", &path))?;
    sync_dir(dir)?;
    Ok(path)
}

/// Removes the mark durably, if there is one.
pub(crate) fn unmark(dir: &Path) -> Result<(), IoError> {
    let path = dir.join(RESTORING);
    if if_found(fs::remove_file(&path)).map_err(IoError::at("remove", &path))?.is_some() {
        sync_dir(dir)?;
    }
    Ok(())
}

pub(crate) fn is_marked(dir: &Path) -> bool {
    // The identity is written last. With one, the mark is only left over.
    dir.join(RESTORING).is_file() && !dir.join("node.json").exists()
}

/// Fails if a locked directory is marked. Removes a mark that is left over.
pub(crate) fn refuse(dir: &Path) -> Result<(), DataDirError> {
    if is_marked(dir) { Err(DataDirError::Unfinished(dir.to_owned())) } else { Ok(unmark(dir)?) }
}

/// Removes the files of a machine if the directory is marked. All others stay, and so does the mark.
pub(crate) fn remove_files(dir: &DataDir) -> Result<(), IoError> {
    if !is_marked(dir.path()) {
        return Ok(());
    }
    for path in dir.data_paths() {
        let removed =
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        if_found(removed).map_err(IoError::at("remove", &path))?;
    }
    Ok(())
}

//! Files and directories that may be missing.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use etcd_log::IoError;

/// Returns the result of a file operation; `None` if the file does not exist.
pub fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Lists the paths in a directory; none if it does not exist.
pub fn paths_in(dir: &Path) -> Result<Vec<PathBuf>, IoError> {
    let entries = if_found(fs::read_dir(dir)).map_err(IoError::at("list", dir))?;
    let paths = entries.into_iter().flatten().map(|entry| Ok(entry?.path()));
    paths.collect::<io::Result<_>>().map_err(IoError::at("list", dir))
}

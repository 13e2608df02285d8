//! Files and directories that may be missing, and files without a name.

use std::fs::{self, File};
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

/// Creates a file without a name, which ends with the process. If the temporary directory cannot be written, as in a
/// read-only container, Linux keeps it in memory.
pub fn unnamed_file() -> io::Result<File> {
    let created = tempfile::tempfile_in(unnamed_files_place());
    #[cfg(target_os = "linux")]
    let created = created.or_else(|error| {
        let in_memory = rustix::fs::memfd_create("etcd", rustix::fs::MemfdFlags::CLOEXEC);
        in_memory.map(File::from).map_err(|_| error)
    });
    created
}

/// Returns the directory whose file system has the files without a name.
pub fn unnamed_files_place() -> PathBuf {
    std::env::temp_dir()
}

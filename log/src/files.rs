//! File errors with the path and the failed action, and functions that write files durably.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// An error of the operating system, with the file and the action that failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {}", path.display())]
pub struct IoError {
    /// The action, as a verb: "read", "sync".
    pub action: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The error of the operating system.
    pub source: io::Error,
}

impl IoError {
    /// Returns a function that wraps an [`io::Error`]: `result.map_err(IoError::at("read", path))`.
    pub fn at(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self { action, path, source }
    }
}

/// Syncs a directory, which makes the names of its files durable.
///
/// # Errors
///
/// If the operating system reports an error.
pub fn sync_dir(dir: &Path) -> Result<(), IoError> {
    let file = File::open(dir).map_err(IoError::at("open", dir))?;
    file.sync_all().map_err(IoError::at("sync", dir))
}

/// Creates a directory and its missing parents, so that they survive a crash.
///
/// # Errors
///
/// If the operating system reports an error.
pub fn create_dir_durably(dir: &Path) -> Result<(), IoError> {
    if dir.as_os_str().is_empty() || dir.is_dir() {
        return Ok(());
    }
    dir.parent().map_or(Ok(()), create_dir_durably)?;
    match fs::create_dir(dir) {
        Err(error) if !dir.is_dir() => Err(IoError::at("create", dir)(error)),
        // Another process may have created it, and not synced it yet.
        _ => sync_dir(directory_of(dir)),
    }
}

/// Writes or replaces a file with the defaults of [`DurableFile`].
///
/// # Errors
///
/// If the operating system reports an error. The temporary file is removed.
pub fn write_durably(
    path: &Path,
    write: impl FnOnce(&File) -> io::Result<()>,
) -> Result<(), IoError> {
    DurableFile::at(path).write(write)
}

/// A file that is written atomically and durably.
///
/// ```text
/// write NAME.tmp ─▶ sync it ─▶ name it NAME ─▶ sync the directory
/// ```
#[derive(Clone, Copy, Debug)]
pub struct DurableFile<'p> {
    path: &'p Path,
    mode: u32,
    replaces: bool,
}

impl<'p> DurableFile<'p> {
    /// Describes a file that has the default permissions, and replaces an existing one.
    pub fn at(path: &'p Path) -> Self {
        Self { path, mode: 0o666, replaces: true }
    }

    /// Sets the permissions with which the file is created. The umask applies to them.
    pub fn with_mode(self, mode: u32) -> Self {
        Self { mode, ..self }
    }

    /// Makes writing fail if the file exists.
    pub fn only_new(self) -> Self {
        Self { replaces: false, ..self }
    }

    /// Writes the file.
    ///
    /// # Errors
    ///
    /// If the operating system reports an error. The temporary file is removed.
    pub fn write(self, write: impl FnOnce(&File) -> io::Result<()>) -> Result<(), IoError> {
        let draft = self.path.with_added_extension("tmp");
        let written = self.write_draft(&draft, write).and_then(|()| self.publish(&draft));
        if written.is_err() {
            // The draft would use space that the log may need. A failure to remove it matters less
            // than the original error.
            let _removed = fs::remove_file(&draft);
        }
        written?;
        sync_dir(directory_of(self.path))
    }

    fn write_draft(
        self,
        draft: &Path,
        write: impl FnOnce(&File) -> io::Result<()>,
    ) -> Result<(), IoError> {
        // A draft that a crash has left would keep its permissions.
        let _removed = fs::remove_file(draft);
        let file = File::options().write(true).create_new(true).mode(self.mode).open(draft);
        let file = file.map_err(IoError::at("create", draft))?;
        write(&file).map_err(IoError::at("write", draft))?;
        file.sync_all().map_err(IoError::at("sync", draft))
    }

    fn publish(self, draft: &Path) -> Result<(), IoError> {
        if !self.replaces {
            // Unlike a rename, a hard link never replaces a file.
            match fs::hard_link(draft, self.path) {
                Ok(()) => return fs::remove_file(draft).map_err(IoError::at("remove", draft)),
                Err(error) if lacks_hard_links(&error) && !self.path.exists() => {}
                Err(error) => return Err(IoError::at("create", self.path)(error)),
            }
        }
        fs::rename(draft, self.path).map_err(IoError::at("rename", draft))
    }
}

/// Returns whether an error means that the file system has no hard links, like those of many USB
/// sticks.
fn lacks_hard_links(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::PermissionDenied)
}

/// Returns the directory that has the name of a file.
fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

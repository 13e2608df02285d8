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
///
/// On Linux, the draft of a file that must be new has no name, so that a process that is killed leaves nothing.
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
        #[cfg(target_os = "linux")]
        if !self.replaces
            && let Some(draft) = UnnamedDraft::create(directory_of(self.path), self.mode)
        {
            write(&draft.file).map_err(IoError::at("write", self.path))?;
            draft.file.sync_all().map_err(IoError::at("sync", self.path))?;
            draft.name(self.path).map_err(IoError::at("create", self.path))?;
            return sync_dir(directory_of(self.path));
        }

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

/// A file that ends with the process, unless it gets a name.
#[cfg(target_os = "linux")]
struct UnnamedDraft {
    file: File,
    /// Its entry in `/proc`, by which a user without privileges can name it.
    link: PathBuf,
}

#[cfg(target_os = "linux")]
impl UnnamedDraft {
    /// Returns `None` if the file system has no such files, or `/proc` is not mounted.
    fn create(dir: &Path, mode: u32) -> Option<Self> {
        use std::os::fd::AsRawFd as _;

        use rustix::fs::OFlags;

        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(dir, flags, mode.into()).ok()?);
        let link = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        link.exists().then_some(Self { file, link })
    }

    /// Fails if a file has that name.
    fn name(&self, path: &Path) -> io::Result<()> {
        use rustix::fs::{AtFlags, CWD, linkat};

        Ok(linkat(CWD, &self.link, CWD, path, AtFlags::SYMLINK_FOLLOW)?)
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn new_file_has_no_name_until_it_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new");
        let write = |text: &str, names_meanwhile: usize| {
            DurableFile::at(&path).only_new().write(|mut draft| {
                assert_eq!(fs::read_dir(dir.path())?.count(), names_meanwhile);
                draft.write_all(text.as_bytes())
            })
        };
        write("first", 0).unwrap();
        assert_eq!(write("second", 1).unwrap_err().source.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&path).unwrap(), "first");
    }
}

//! The temporary files of a backup, which have its plain contents.
//!
//! Within a data directory they have names, so a restore can keep them, and the next start removes what a crash has
//! left. Anywhere else they have none, and end with the process.

use std::fs::{self, File};
use std::io;
use std::ops::Deref;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use etcd_base::util::files::{unnamed_file, unnamed_files_place};
use etcd_log::IoError;
use tempfile::{NamedTempFile, TempPath};

/// Where temporary files are.
#[derive(Clone, Debug)]
pub enum Drafts {
    /// In a folder within a data directory, which no other thread uses.
    Within(PathBuf),
    /// In the temporary directory of the system, without names.
    Unnamed,
}

impl Drafts {
    /// Returns the directory whose file system has the files.
    pub fn dir(&self) -> PathBuf {
        match self {
            Self::Within(dir) => dir.clone(),
            Self::Unnamed => unnamed_files_place(),
        }
    }

    /// Returns the drafts of another thread.
    pub(super) fn below(&self, name: &str) -> Self {
        match self {
            Self::Within(dir) => Self::Within(dir.join(name)),
            Self::Unnamed => Self::Unnamed,
        }
    }

    /// Creates their folder, if they have one.
    pub(super) fn create_folder(&self) -> Result<(), IoError> {
        match self {
            Self::Within(dir) => fs::create_dir_all(dir).map_err(IoError::at("create", dir)),
            Self::Unnamed => Ok(()),
        }
    }

    /// Removes their folder with all files, if they have one. The next start repeats a removal that fails.
    pub(super) fn remove_folder(&self) {
        if let Self::Within(dir) = self {
            let _removed = fs::remove_dir_all(dir);
        }
    }

    /// Creates an empty file.
    pub(super) fn create(&self) -> Result<Draft, IoError> {
        let created = match self {
            Self::Unnamed if cfg!(target_os = "linux") => Draft::unnamed(),
            // Only Linux can open a file without a name again, with an offset of its own.
            Self::Unnamed | Self::Within(_) => Draft::named_in(&self.dir()),
        };
        created.map_err(IoError::at("create a file in", &self.dir()))
    }
}

/// A temporary file, and a path that opens it. Dropping it removes the file.
#[derive(Debug)]
pub struct Draft {
    pub(super) file: File,
    path: PathBuf,
    name: Option<TempPath>,
}

impl Draft {
    fn unnamed() -> io::Result<Self> {
        let file = unnamed_file()?;
        let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        Ok(Self { file, path, name: None })
    }

    fn named_in(dir: &Path) -> io::Result<Self> {
        let (file, name) = NamedTempFile::new_in(dir)?.into_parts();
        Ok(Self { file, path: name.to_path_buf(), name: Some(name) })
    }

    /// Syncs the file, and moves it to a path on the same volume.
    ///
    /// # Panics
    ///
    /// If it is not within a data directory.
    pub(super) fn keep(self, path: &Path) -> Result<(), IoError> {
        self.file.sync_all().map_err(IoError::at("sync", path))?;
        let name = self.name.expect("only a restore keeps drafts, within its data directory");
        name.persist(path).map_err(|failed| IoError::at("create", path)(failed.error))
    }
}

impl Deref for Draft {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

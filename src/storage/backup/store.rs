//! Backup destinations: their URLs, and the operations that each kind provides.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::SystemTime;

use etcd_log::IoError;

use super::BackupError;
use super::drafts::Drafts;
use super::folder::Folder;

/// The buffer size for reading files, in bytes.
pub(super) const PIECE_BYTES: usize = 64 << 10;

/// Receives the bytes of a file, piece by piece.
pub type Sink<'s> = &'s mut dyn FnMut(&[u8]) -> Result<(), IoError>;

/// The URL of a backup destination: a path, `file:///backups`, or `s3://bucket/prefix`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupUrl {
    /// A directory.
    Folder(PathBuf),
    /// A bucket, by its URL.
    #[cfg(feature = "s3")]
    Bucket(String),
}

/// The reason why a text is not a backup URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidUrl {
    /// This program was built without support for S3.
    #[error("this build does not support S3: build with --features s3")]
    WithoutS3,
    /// The scheme is unknown.
    #[error("unsupported scheme {0}://: use a path, file:// or s3://")]
    Scheme(String),
    /// The path is missing, or names another host.
    #[error("expected a path, file:///PATH or s3://BUCKET/PREFIX")]
    Path,
}

/// A file in a backup.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoredFile {
    /// The file's name in the listed directory.
    pub name: String,
    /// The file's size.
    pub bytes: u64,
    /// The time at which the file was written.
    pub written: SystemTime,
}

/// A store of files by name. Names may contain slashes. All methods may block.
pub trait BackupStore: fmt::Debug + Send + Sync {
    /// Lists the files in a directory by name, without those in subdirectories. A missing directory
    /// is empty.
    ///
    /// # Errors
    ///
    /// If the directory cannot be read.
    fn list(&self, folder: &str) -> Result<Vec<StoredFile>, BackupError>;

    /// Lists the subdirectories of a directory by name.
    ///
    /// # Errors
    ///
    /// As [`Self::list`].
    fn folders(&self, folder: &str) -> Result<Vec<String>, BackupError>;

    /// Stores a file durably and atomically. Succeeds if the same file exists already.
    ///
    /// # Errors
    ///
    /// If the file cannot be written, or another one has this name.
    fn put(&self, name: &str, file: &Path) -> Result<(), BackupError>;

    /// Stores a file durably and atomically, also in the place of another one.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    fn replace(&self, name: &str, file: &Path) -> Result<(), BackupError>;

    /// Stores a line as a file, through a draft.
    ///
    /// # Errors
    ///
    /// As [`Self::replace`].
    fn write_text(&self, name: &str, line: &str, drafts: &Drafts) -> Result<(), BackupError> {
        let draft = drafts.create()?;
        std::fs::write(&*draft, format!("{line}\n")).map_err(IoError::at("write", &draft))?;
        self.replace(name, &draft)
    }

    /// Reads a file without holding all of it.
    ///
    /// # Errors
    ///
    /// If the file does not exist or cannot be read, or the sink fails.
    fn read(&self, name: &str, sink: Sink<'_>) -> Result<(), BackupError>;

    /// Deletes the incomplete files in a directory, which an interrupted process has left, if `is_left` holds for
    /// their final names. Buckets never show any.
    ///
    /// # Errors
    ///
    /// As [`Self::remove`].
    fn clear_up(&self, _folder: &str, _is_left: &dyn Fn(&str) -> bool) -> Result<(), BackupError> {
        Ok(())
    }

    /// Deletes a file durably, if it exists.
    ///
    /// # Errors
    ///
    /// If the file cannot be deleted.
    fn remove(&self, name: &str) -> Result<(), BackupError>;

    /// Tries to delete an empty directory. Buckets have none.
    fn remove_if_empty(&self, _folder: &str) {}

    /// Returns the free space, if the destination tells it.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Returns the version of a file, if the destination keeps the files that are replaced.
    ///
    /// # Errors
    ///
    /// If the file cannot be read.
    fn version_of(&self, _name: &str) -> Result<Option<String>, BackupError> {
        Ok(None)
    }

    /// Returns whether it still has such a version.
    ///
    /// # Errors
    ///
    /// If it does not tell.
    fn has_version(&self, _name: &str, _version: &str) -> Result<bool, BackupError> {
        Ok(false)
    }
}

/// Passes a local file to a sink.
pub(super) fn read_pieces(path: &Path, sink: Sink<'_>) -> Result<(), IoError> {
    let file = File::open(path).map_err(IoError::at("read", path))?;
    let mut file = BufReader::with_capacity(PIECE_BYTES, file);
    while !file.fill_buf().map_err(IoError::at("read", path))?.is_empty() {
        sink(file.buffer())?;
        file.consume(file.buffer().len());
    }
    Ok(())
}

impl BackupUrl {
    /// Returns the URL with an absolute path, for processes with another working directory.
    ///
    /// # Errors
    ///
    /// If the working directory cannot be determined.
    pub fn absolute(&self) -> io::Result<Self> {
        match self {
            Self::Folder(path) => std::path::absolute(path).map(Self::Folder),
            #[cfg(feature = "s3")]
            Self::Bucket(_) => Ok(self.clone()),
        }
    }

    /// Returns whether both URLs refer to the same destination.
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Folder(one), Self::Folder(other)) => {
                one == other || resolved(one).is_some_and(|one| resolved(other) == Some(one))
            }
            #[cfg(feature = "s3")]
            _ => self == other,
        }
    }

    /// Returns the URL of a subdirectory, for output; `.` is the destination itself.
    pub fn below(&self, folder: &str) -> String {
        let url = self.to_string();
        let url = url.trim_end_matches('/');
        if folder == "." { url.to_owned() } else { format!("{url}/{folder}") }
    }

    /// Returns a subdirectory as a destination of its own.
    pub fn join(&self, folder: &str) -> Self {
        match self {
            Self::Folder(path) => Self::Folder(path.join(folder)),
            #[cfg(feature = "s3")]
            Self::Bucket(_) => Self::Bucket(self.below(folder)),
        }
    }

    /// Opens the destination.
    ///
    /// # Errors
    ///
    /// If its configuration is invalid.
    pub fn open(&self) -> Result<Arc<dyn BackupStore>, BackupError> {
        match self {
            Self::Folder(path) => Ok(Arc::new(Folder::new(path.clone()))),
            #[cfg(feature = "s3")]
            Self::Bucket(url) => Ok(Arc::new(super::bucket::Bucket::open(url)?)),
        }
    }
}

impl FromStr for BackupUrl {
    type Err = InvalidUrl;

    fn from_str(text: &str) -> Result<Self, InvalidUrl> {
        let path = match text.split_once("://") {
            Some(("file", path)) if path.starts_with('/') => path,
            #[cfg(feature = "s3")]
            Some(("s3", bucket)) if !bucket.is_empty() => {
                return Ok(Self::Bucket(text.trim_end_matches('/').to_owned()));
            }
            #[cfg(not(feature = "s3"))]
            Some(("s3", bucket)) if !bucket.is_empty() => return Err(InvalidUrl::WithoutS3),
            Some(("file" | "s3", _)) => return Err(InvalidUrl::Path),
            Some((scheme, _)) => return Err(InvalidUrl::Scheme(scheme.to_owned())),
            None => text,
        };
        if path.is_empty() { Err(InvalidUrl::Path) } else { Ok(Self::Folder(path.into())) }
    }
}

impl fmt::Display for BackupUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => path.display().fmt(f),
            #[cfg(feature = "s3")]
            Self::Bucket(url) => url.fmt(f),
        }
    }
}

/// Returns an absolute path without links. Its last parts need not exist yet.
pub(super) fn resolved(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let through =
        |above: &Path| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?));
    path.ancestors().find_map(through)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a backup by hand could begin in the place of the continuous one.
    #[test]
    fn folder_is_recognised_before_it_exists() {
        let dir = tempfile::TempDir::new().unwrap();
        let here = std::env::current_dir().unwrap();
        std::os::unix::fs::symlink(&here, dir.path().join("link")).unwrap();
        let is_same = |path| BackupUrl::Folder("new/a".into()).is_same(&BackupUrl::Folder(path));
        assert!(is_same(here.join("new/a")) && is_same(dir.path().join("link/new/a")));
        assert!(!is_same(here.join("new/b")));
    }

    #[test]
    fn url_is_a_path_or_has_a_known_scheme() {
        let folder = |text: &str| text.parse().map(|url: BackupUrl| url.to_string());
        for (text, path) in [("file:///b/c", "/b/c"), ("b", "b"), ("/b", "/b")] {
            assert_eq!(folder(text).as_deref(), Ok(path));
        }
        assert_eq!(folder("ftp://b"), Err(InvalidUrl::Scheme("ftp".to_owned())));
        let bucket = folder("s3://b/c/");
        let without = Err(InvalidUrl::WithoutS3);
        assert_eq!(bucket, if cfg!(feature = "s3") { Ok("s3://b/c".to_owned()) } else { without });
        for text in ["", "file://host/b", "file://", "s3://"] {
            assert_eq!(folder(text), Err(InvalidUrl::Path), "{text}");
        }
    }
}

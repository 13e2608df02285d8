//! A limit on the number of open event files. Their total grows with the history, and the file
//! descriptors are needed for the log and for clients.
//!
//! The files of a served replay have no names. They stay open, and their paths only tell them apart.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use etcd_base::util::files::unnamed_file;
use etcd_base::util::lock::lock;

/// The maximum number of open files, not counting those being read or written.
pub(super) const MAX_FILES: usize = 32;

/// The open files, in the order in which they were opened. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenFiles {
    recent: Arc<Mutex<VecDeque<Weak<NamedFile>>>>,
    pub(super) naming: Naming,
}

/// Whether the files of a store are in its directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Naming {
    #[default]
    Named,
    Unnamed,
}

impl Naming {
    /// Creates a file for reading and writing, which must not exist.
    pub(super) fn create(self, path: &Path) -> io::Result<File> {
        match self {
            Self::Named => File::create_new(path),
            Self::Unnamed => unnamed_file(),
        }
    }

    /// Deletes a file. One without a name ends when it is closed.
    pub(super) fn remove(self, path: &Path) -> io::Result<()> {
        match self {
            Self::Named => fs::remove_file(path),
            Self::Unnamed => Ok(()),
        }
    }
}

/// A file that is opened on demand.
#[derive(Debug)]
pub(super) struct NamedFile {
    path: PathBuf,
    open_files: OpenFiles,
    file: Mutex<Option<Arc<File>>>,
}

impl OpenFiles {
    pub(super) fn unnamed() -> Self {
        Self { naming: Naming::Unnamed, ..Self::default() }
    }

    /// Returns a handle to the file at this path, without opening it.
    pub(super) fn named(&self, path: &Path) -> Arc<NamedFile> {
        let (path, open_files) = (path.to_owned(), self.clone());
        Arc::new(NamedFile { path, open_files, file: Mutex::default() })
    }

    /// Registers an opened file, and closes the oldest one if there are too many.
    fn note(&self, opened: &Arc<NamedFile>) {
        let first = {
            let mut recent = lock(&self.recent);
            recent.push_back(Arc::downgrade(opened));
            if recent.len() > MAX_FILES { recent.pop_front() } else { None }
        };
        let first = first.and_then(|first| first.upgrade());
        if let Some(first) = first {
            *lock(&first.file) = None;
        }
    }
}

impl NamedFile {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the file, which must not exist.
    pub(super) fn create(self: &Arc<Self>) -> io::Result<()> {
        self.keep(self.open_files.naming.create(&self.path)?);
        Ok(())
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        self.open_files.naming.remove(&self.path)
    }

    /// Returns the file, and opens it if necessary.
    pub(super) fn open(self: &Arc<Self>) -> io::Result<Arc<File>> {
        if let Some(file) = &*lock(&self.file) {
            return Ok(Arc::clone(file));
        }
        Ok(self.keep(OpenOptions::new().read(true).write(true).open(&self.path)?))
    }

    fn keep(self: &Arc<Self>, file: File) -> Arc<File> {
        let file = Arc::new(file);
        *lock(&self.file) = Some(Arc::clone(&file));
        if self.open_files.naming == Naming::Named {
            self.open_files.note(self);
        }
        file
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_files_are_open_and_each_can_be_read() {
        let dir = tempfile::tempdir().unwrap();
        let open_files = OpenFiles::default();
        let names = (0..3 * MAX_FILES).map(|number| dir.path().join(number.to_string()));
        let files: Vec<_> = names.map(|path| open_files.named(&path)).collect();
        for file in &files {
            file.create().unwrap();
        }
        let open = || files.iter().filter(|file| lock(&file.file).is_some()).count();
        assert_eq!(open(), MAX_FILES);
        assert!(files.iter().all(|file| file.open().is_ok()) && open() == MAX_FILES);
        assert_eq!(open_files.recent.lock().unwrap().len(), MAX_FILES);
    }
}

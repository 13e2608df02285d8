//! A limit on the number of open event files. Their total grows with the history, and the file
//! descriptors are needed for the log and for clients.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use etcd_base::util::lock::lock;

/// The maximum number of open files, not counting those being read or written.
const MAX_FILES: usize = 32;

/// The open files, in the order in which they were opened. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenFiles {
    recent: Arc<Mutex<VecDeque<Weak<NamedFile>>>>,
}

/// A file that is opened on demand.
#[derive(Debug)]
pub(super) struct NamedFile {
    path: PathBuf,
    open_files: OpenFiles,
    file: Mutex<Option<Arc<File>>>,
}

impl OpenFiles {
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
        self.open_with(OpenOptions::new().read(true).write(true).create_new(true)).map(drop)
    }

    /// Returns the file, and opens it if necessary.
    pub(super) fn open(self: &Arc<Self>) -> io::Result<Arc<File>> {
        if let Some(file) = &*lock(&self.file) {
            return Ok(Arc::clone(file));
        }
        self.open_with(OpenOptions::new().read(true).write(true))
    }

    fn open_with(self: &Arc<Self>, options: &OpenOptions) -> io::Result<Arc<File>> {
        let file = Arc::new(options.open(&self.path)?);
        *lock(&self.file) = Some(Arc::clone(&file));
        self.open_files.note(self);
        Ok(file)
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

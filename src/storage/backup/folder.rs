//! Backups in a directory: on another disk, or on a mounted network file system.
//!
//! A backup has all values, so it is as private as a data directory: only the owner can read its files and folders.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::files::if_found;
use etcd_log::{DurableFile, IoError, sync_dir};

use super::BackupError;
use super::store::{BackupStore, PIECE_BYTES, Sink, StoredFile, read_pieces};
use crate::directory::file_system::measure_file_system;

/// How many times a directory is listed until two lists in a row agree.
const MAX_LISTS: usize = 1000;

const FILE_MODE: u32 = 0o600;
const FOLDER_MODE: u32 = 0o700;

/// A directory with backups.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
}

impl Folder {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path }
    }

    /// Lists a directory. The flag is set if an entry is a directory itself.
    ///
    /// While the running machine replaces its newest files by a longer one, a list may contain
    /// none of them. So a list only counts if the next one begins with the same files.
    fn entries(&self, folder: &str) -> Result<Vec<(StoredFile, bool)>, IoError> {
        let path = self.path.join(folder);
        let mut before: Option<Vec<String>> = None;
        for _ in 0..MAX_LISTS {
            let entries = entries_at(&path)?;
            let names = entries.as_ref().map(|entries| {
                let complete = entries.iter().filter(|(stored, _)| !is_incomplete(&stored.name));
                complete.map(|(stored, _)| stored.name.clone()).collect::<Vec<_>>()
            });
            match (entries, &names, &before) {
                (Some(entries), Some(names), Some(before)) if names.starts_with(before) => {
                    return Ok(entries);
                }
                _ => before = names,
            }
        }
        Err(IoError::at("list", &path)(io::Error::other("its files change all the time")))
    }
}

/// Lists a directory once, by name. Returns `None` if a complete file was deleted meanwhile.
fn entries_at(path: &Path) -> Result<Option<Vec<(StoredFile, bool)>>, IoError> {
    let listed = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Some(Vec::new())),
        listed => listed.map_err(IoError::at("list", path))?,
    };
    let mut entries = Vec::new();
    for entry in listed {
        let entry = entry.map_err(IoError::at("list", path))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let metadata = match entry.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if is_incomplete(&name) {
                    continue;
                }
                return Ok(None);
            }
            metadata => metadata.map_err(IoError::at("read", &entry.path()))?,
        };
        let written = metadata.modified().map_err(IoError::at("read", &entry.path()))?;
        entries.push((StoredFile { name, bytes: metadata.len(), written }, metadata.is_dir()));
    }
    entries.sort();
    Ok(Some(entries))
}

impl BackupStore for Folder {
    fn list(&self, folder: &str) -> Result<Vec<StoredFile>, BackupError> {
        let entries = self.entries(folder)?.into_iter();
        let files =
            entries.filter(|(stored, is_folder)| !is_folder && !is_incomplete(&stored.name));
        Ok(files.map(|(stored, _)| stored).collect())
    }

    fn folders(&self, folder: &str) -> Result<Vec<String>, BackupError> {
        let entries = self.entries(folder)?.into_iter();
        Ok(entries.filter(|(_, is_folder)| *is_folder).map(|(stored, _)| stored.name).collect())
    }

    fn put(&self, name: &str, file: &Path) -> Result<(), BackupError> {
        let path = self.path.join(name);
        match copy(file, &path, DurableFile::at(&path).only_new()) {
            Err(error) if error.path == path && path.exists() => {
                let is_same = is_same(file, &path).map_err(IoError::at("read", &path))?;
                if is_same { Ok(()) } else { Err(BackupError::Other(path)) }
            }
            written => written.map_err(write_error),
        }
    }

    fn replace(&self, name: &str, file: &Path) -> Result<(), BackupError> {
        let path = self.path.join(name);
        copy(file, &path, DurableFile::at(&path)).map_err(write_error)
    }

    fn read(&self, name: &str, sink: Sink<'_>) -> Result<(), BackupError> {
        Ok(read_pieces(&self.path.join(name), sink)?)
    }

    fn clear_up(&self, folder: &str, is_left: &dyn Fn(&str) -> bool) -> Result<(), BackupError> {
        for (StoredFile { name, .. }, _) in self.entries(folder)? {
            if name.strip_suffix(".tmp").is_some_and(is_left) {
                self.remove(&format!("{folder}/{name}"))?;
            }
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> Result<(), BackupError> {
        let path = self.path.join(name);
        if if_found(fs::remove_file(&path)).map_err(IoError::at("remove", &path))?.is_some() {
            sync_dir(path.parent().unwrap_or(&self.path))?;
        }
        Ok(())
    }

    fn remove_if_empty(&self, folder: &str) {
        let _removed = fs::remove_dir(self.path.join(folder));
    }

    fn free_bytes(&self) -> Option<u64> {
        let (free, total) = measure_file_system(&self.path).ok()?;
        // Some network file systems report no sizes.
        (total > 0).then_some(free)
    }
}

/// Copies a file to `path`, which `new` describes.
fn copy(file: &Path, path: &Path, new: DurableFile<'_>) -> Result<(), IoError> {
    let mut from = File::open(file).map_err(IoError::at("read", file))?;
    let folder = path.parent().expect("a file of a backup is in a folder");
    create_private_folder(folder)?;
    let owner = folder.metadata().map_err(IoError::at("read", folder))?;
    if owner.mode() & 0o077 != 0 {
        // This also closes the files that are there. It fails on a file system without modes.
        let _closed = fs::set_permissions(folder, Permissions::from_mode(FOLDER_MODE));
    }

    new.with_mode(FILE_MODE).write(|mut out| {
        // The machine must be able to read what root adds to its series. Only root can do this.
        let _given = fchown(out, Some(owner.uid()), Some(owner.gid()));
        io::copy(&mut from, &mut out).map(drop)
    })
}

/// Creates a folder and its missing parents, so that they survive a crash.
fn create_private_folder(folder: &Path) -> Result<(), IoError> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.is_dir();
    let missing: Vec<_> = folder.ancestors().take_while(is_missing).collect();
    let created = DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(folder);
    created.map_err(IoError::at("create", folder))?;
    missing.into_iter().try_for_each(|new| sync_dir(&new.join("..")))
}

/// Tells a full destination from other failures.
fn write_error(error: IoError) -> BackupError {
    match error.source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            BackupError::Full(ErrorChain(&error).to_string())
        }
        _ => error.into(),
    }
}

/// Returns whether a file is incomplete: it is being written, or its writer was stopped.
fn is_incomplete(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|end| end == "tmp")
}

fn is_same(one: &Path, other: &Path) -> io::Result<bool> {
    let (mut one, mut other) = (File::open(one)?, File::open(other)?);
    if one.metadata()?.len() != other.metadata()?.len() {
        return Ok(false);
    }
    let (mut piece, mut its) = (vec![0; PIECE_BYTES], vec![0; PIECE_BYTES]);
    loop {
        let length = one.read(&mut piece)?;
        if length == 0 {
            return Ok(true);
        }
        other.read_exact(&mut its[..length])?;
        if piece[..length] != its[..length] {
            return Ok(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::thread;

    use tempfile::TempDir;

    use super::*;

    #[test]
    fn file_is_stored_once_and_never_replaced() {
        let dir = TempDir::new().unwrap();
        let (file, other) = (dir.path().join("file"), dir.path().join("other"));
        fs::write(&file, "one").unwrap();
        fs::write(&other, "two").unwrap();
        let folder = Folder::new(dir.path().join("b"));
        for _ in 0..2 {
            folder.put("c/m/x", &file).unwrap();
        }
        assert!(matches!(folder.put("c/m/x", &other), Err(BackupError::Other(_))));
        let stored = folder.list("c/m").unwrap();
        assert_eq!(
            stored.iter().map(|file| (&*file.name, file.bytes)).collect::<Vec<_>>(),
            [("x", 3)]
        );
        assert_eq!(folder.folders("c").unwrap(), ["m"]);
        assert_eq!(fs::read(dir.path().join("b/c/m/x")).unwrap(), b"one");
        for _ in 0..2 {
            folder.remove("c/m/x").unwrap();
        }
        assert!(folder.list("c/m").unwrap().is_empty() && folder.list("none").unwrap().is_empty());
    }

    /// The running machine replaces the newest file by a longer one at any time.
    #[test]
    fn list_contains_a_file_that_is_being_replaced() {
        let dir = TempDir::new().unwrap();
        let folder = Folder::new(dir.path().to_owned());
        let named = |last: u32| dir.path().join(format!("1-{last}.sealed"));
        fs::write(named(0), "").unwrap();
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    assert_ne!(folder.list("").unwrap(), []);
                }
            });
            for last in 0..20_000 {
                fs::write(named(last + 1), "").unwrap();
                fs::remove_file(named(last)).unwrap();
            }
            is_over.store(true, Ordering::Relaxed);
        });
    }
}

//! Fetching a backup into a local directory, where it can be read as a log.
//!
//! Its machine may change it meanwhile. An erasure replaces files from the newest to the oldest, so they are
//! fetched in the opposite order: after a redacted file, all later ones are redacted too. Where that order
//! cannot be kept, the replay detects the mixture, and the caller [fetches again](FetchAttempts).

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use etcd_log::IoError;

use super::BackupError;
use super::bases::Start;
use super::encryption::{Identities, Recipient};
use super::layout::split_replaced;
use super::store::{BackupStore, StoredFile};

/// How often the files that were added during a fetch are fetched in order. A backup may grow faster than it
/// can be read.
const MAX_ROUNDS: usize = 4;

/// How often a backup that keeps changing is fetched.
const MAX_ATTEMPTS: usize = 3;

/// The purpose of fetching a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The files become those of a new machine, and must be copies.
    Keep,
    /// The files are only read, and may be links to the backup.
    Read,
}

impl Purpose {
    fn get(self, destination: &dyn BackupStore, name: &str, to: &Path) -> Result<(), BackupError> {
        match self {
            Self::Keep => destination.get(name, to),
            Self::Read => destination.link_or_copy(name, to),
        }
    }
}

/// Makes the files of a backup available in an empty directory, decrypted.
pub(crate) fn fetch(
    destination: &dyn BackupStore,
    folder: &str,
    into: &Path,
    purpose: Purpose,
    identities: &Identities,
) -> Result<(), BackupError> {
    let identity =
        Recipient::of_series(destination, folder)?.map(|it| identities.of(&it)).transpose()?;
    // Fetch the checkpoints first: the archive, which is fetched later, then reaches at least as
    // far as they do. Its newest file is copied because it may be replaced meanwhile.
    for (kind, newest_is_for) in [("checkpoints", purpose), ("archive", Purpose::Keep)] {
        let (from, into) = (format!("{folder}/{kind}"), into.join(kind));
        fs::create_dir(&into).map_err(IoError::at("create", &into))?;
        let mut fetched = BTreeSet::new();
        let mut fetch_new = |mut files: Vec<StoredFile>| {
            files.retain(|file| fetched.insert(file.name.clone()));
            for StoredFile { name, .. } in &files {
                purpose.get(destination, &format!("{from}/{name}"), &into.join(name))?;
            }
            Ok::<_, BackupError>(files.len())
        };
        for _ in 0..MAX_ROUNDS {
            let mut older = list(destination, folder, kind)?;
            older.pop();
            if fetch_new(older)? == 0 {
                break;
            }
        }
        let mut missed = None;
        let others = loop {
            let mut files = list(destination, folder, kind)?;
            let Some(StoredFile { name, .. }) = files.pop() else { break files };
            match newest_is_for.get(destination, &format!("{from}/{name}"), &into.join(&name)) {
                // The running machine may have replaced the file by a longer one.
                Err(error) if error.is_missing() && missed != Some(name.clone()) => {
                    missed = Some(name);
                }
                newest => break newest.map(|()| files)?,
            }
        };
        fetch_new(others)?;
        identity.map_or(Ok(()), |identity| identity.decrypt_all(&into))?;
    }
    Ok(())
}

/// Lists the checkpoints or the archive of a backup, oldest first.
fn list(
    destination: &dyn BackupStore,
    folder: &str,
    kind: &str,
) -> Result<Vec<StoredFile>, BackupError> {
    let start = Start::of(destination, folder)?;
    let mut files = destination.list(&format!("{folder}/{kind}"))?;
    files.retain(|file| start.keeps(&file.name));
    Ok(if kind == "archive" { split_replaced(files).0 } else { files })
}

/// Tells a damaged backup from one whose files were replaced while it was read.
#[derive(Debug)]
pub(crate) struct FetchAttempts<'b> {
    destination: &'b dyn BackupStore,
    folder: &'b str,
    /// The files before the current attempt.
    files: BTreeSet<StoredFile>,
    failed: usize,
}

impl<'b> FetchAttempts<'b> {
    /// Begins the first attempt.
    pub(crate) fn begin(destination: &'b dyn BackupStore, folder: &'b str) -> Self {
        Self { destination, folder, files: all_files(destination, folder), failed: 0 }
    }

    /// Notes that an attempt has failed. Returns whether another one may succeed.
    pub(crate) fn retry(&mut self) -> bool {
        let before = std::mem::replace(&mut self.files, all_files(self.destination, self.folder));
        self.failed += 1;
        let retries = self.failed < MAX_ATTEMPTS && !before.is_subset(&self.files);
        if retries {
            tracing::warn!("the backup has changed while it was read; fetching it again");
        }
        retries
    }
}

/// Returns the files that can be listed. The fetch reports a failure.
fn all_files(destination: &dyn BackupStore, folder: &str) -> BTreeSet<StoredFile> {
    let kinds = ["checkpoints", "archive"].into_iter();
    kinds.flat_map(|kind| list(destination, folder, kind).unwrap_or_default()).collect()
}

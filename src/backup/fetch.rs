//! Fetching a backup into a local directory, where it can be read as a log.

use std::fs;
use std::path::Path;

use etcd_log::IoError;

use super::BackupError;
use super::encryption::{Identities, Recipient};
use super::layout::split_replaced;
use super::store::{BackupStore, StoredFile};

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

/// Makes the files of a backup available in a new directory, decrypted.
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
        fs::create_dir_all(&into).map_err(IoError::at("create", &into))?;
        let mut missed = None;
        let others = loop {
            let mut files = destination.list(&from)?;
            if kind == "archive" {
                (files, _) = split_replaced(files);
            }
            let Some(StoredFile { name, .. }) = files.pop() else { break files };
            match newest_is_for.get(destination, &format!("{from}/{name}"), &into.join(&name)) {
                // The running machine may have replaced the file by a longer one.
                Err(error) if error.is_missing() && missed != Some(name.clone()) => {
                    missed = Some(name);
                }
                fetched => break fetched.map(|()| files)?,
            }
        };
        for StoredFile { name, .. } in others {
            purpose.get(destination, &format!("{from}/{name}"), &into.join(&name))?;
        }
        identity.map_or(Ok(()), |identity| identity.decrypt_all(&into))?;
    }
    Ok(())
}

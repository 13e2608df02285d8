//! Resuming a backup from the files that it already contains.
//!
//! ```text
//! 1-20 1-25             1-25 is longer: 1-20 is deleted, and 1-25 grows
//! 1-20 1-25 (damaged)   1-20 grows, and the new file replaces both
//! 1-25 (damaged)        written again, if the log still has all of its commands
//! ```
//!
//! No file is deleted before its replacement exists.

use std::fs;
use std::path::Path;

use etcd_log::{CopiedFile, Copier, IoError, LogError};

use super::BackupError;
use super::layout::{commands_of, first_of, split_replaced};
use super::store::{BackupStore, StoredFile};

/// The point from which a backup continues.
#[derive(Debug, Default)]
pub(super) struct Resumed {
    /// The newest intact file. A longer one with the same first command replaces it.
    pub(super) newest: Option<String>,
    /// The files to delete once the next file exists.
    pub(super) obsolete: Vec<String>,
}

/// Positions a copier after the files in a directory. They are copied to `drafts` for verification.
///
/// # Errors
///
/// If they do not match the log, if the log has dropped the entries after them, or if a file cannot
/// be read or written.
pub(super) fn resume(
    destination: &dyn BackupStore,
    archive: &str,
    drafts: &Path,
    copier: &mut Copier,
) -> Result<Resumed, BackupError> {
    destination.clear_up(archive)?;
    let mut files = destination.list(archive)?;
    files.retain(|file| commands_of(&file.name).is_some());
    let mut resumed = Resumed::default();
    let open =
        |file: &StoredFile, copier: &Copier| open(destination, archive, &file.name, drafts, copier);
    while let Some(newest) = files.pop() {
        let Some(opened) = open(&newest, copier)? else {
            let path = format!("{archive}/{}", newest.name);
            let (held, requested) = (copier.commands(), commands_of(&newest.name));
            if requested.is_none_or(|(first, _)| first < held.0) {
                return Err(BackupError::Damaged(path.into()));
            }
            if requested.is_some_and(|(_, last)| last > held.1) {
                return Err(BackupError::Ahead(path.into()));
            }
            tracing::warn!("backup file {path} is damaged: writing it again");
            resumed.obsolete.push(newest.name);
            continue;
        };
        let (mut before, mut shorter) = split_replaced(files);
        shorter.extend(before.pop_if(|before| first_of(&before.name) == first_of(&newest.name)));
        match before.last().map(|before| open(before, copier)).transpose()? {
            // A damaged previous file does not show what follows it.
            Some(None) => copier.resume_after(&opened)?,
            before => copier.resume(&opened, before.flatten().as_ref())?,
        }
        for file in shorter {
            super::remove(destination, &format!("{archive}/{}", file.name));
        }
        resumed.newest = Some(newest.name);
        break;
    }
    Ok(resumed)
}

/// Positions a copier after the encrypted files in a directory, by their names. None of them grows.
///
/// # Errors
///
/// As [`resume`].
pub(super) fn resume_encrypted(
    destination: &dyn BackupStore,
    archive: &str,
    copier: &mut Copier,
) -> Result<Resumed, BackupError> {
    destination.clear_up(archive)?;
    let (mut files, shorter) = split_replaced(destination.list(archive)?);
    let newest = files.pop().map(|file| file.name);
    let last = newest.as_deref().and_then(commands_of).map(|(_, last)| last);
    if last > Some(copier.commands().1) {
        return Err(BackupError::Ahead(format!("{archive}/{}", newest.unwrap_or_default()).into()));
    }
    copier.resume_blindly(last)?;
    Ok(Resumed { newest, obsolete: shorter.into_iter().map(|file| file.name).collect() })
}

/// Fetches and opens a file of a backup; `None` if it is damaged.
fn open(
    destination: &dyn BackupStore,
    archive: &str,
    name: &str,
    drafts: &Path,
    copier: &Copier,
) -> Result<Option<CopiedFile>, BackupError> {
    let (name, draft) = (format!("{archive}/{name}"), drafts.join(name));
    let _left = fs::remove_file(&draft);
    destination.get(&name, &draft)?;
    let opened = CopiedFile::open(&draft).map_err(BackupError::from).and_then(|file| {
        if !copier.reaches(&file) {
            return Err(BackupError::Ahead(name.clone().into()));
        }
        if copier.agrees(&file)? { Ok(file) } else { Err(BackupError::Other(name.into())) }
    });
    fs::remove_file(&draft).map_err(IoError::at("remove", &draft))?;
    match opened {
        // Damage elsewhere, such as in the machine's own log, is not a fault of the backup.
        Err(BackupError::Log(LogError::Damage(damage))) if damage.path == draft => Ok(None),
        opened => opened.map(Some),
    }
}

//! `etcd backup`: creates, lists and verifies backups, and removes erased values from them.

pub(crate) mod args;
mod erase;
mod found;
mod histories;
mod make;
mod replay;
mod verify;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::SystemTime;

use bytesize::ByteSize;
use chrono::{DateTime, SecondsFormat, Utc};
use etcd_storage::backup::{BackupError, BackupUrl, Drafts, Identities};
use etcd_storage::directory::data_dir::DataDirError;

use super::accounts::AccountError;
use super::log::ToolError;
use crate::shared::starting::NotRunning;
use crate::shared::table;

pub use erase::erase_all;
pub(super) use found::{Found, is_damage};
pub(super) use histories::History;
pub(crate) use make::Make;
pub(super) use replay::{IntactPart, Replay};
pub(crate) use verify::verify_all;

/// The reason why a backup command fails.
#[derive(Debug, thiserror::Error)]
pub enum BackupCommandError {
    /// The log cannot be read, or the destination fails.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The log of a stopped machine cannot be read.
    #[error(transparent)]
    Log(#[from] ToolError),
    /// The data directory cannot be read.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// There is no machine in the directory.
    #[error(transparent)]
    NoMachine(#[from] NotRunning),
    /// The machine is stopped, and others can have acknowledged writes without it.
    #[error(
        "the stopped machine in {} may lack acknowledged writes, since its cluster has other voters; start a majority and back up a running machine, or add --stale to back up what this one has",
        .0.display()
    )]
    StoppedMember(PathBuf),
    /// The machine cannot confirm that it is up to date, for this reason.
    #[error(
        "the machine may lack acknowledged writes: {0}; start a majority, or add --stale to back up what this machine has"
    )]
    Unconfirmed(String),
    /// The request to the machine failed or was rejected.
    #[error(transparent)]
    Asked(#[from] AccountError),
    /// The response of the machine is malformed.
    #[error("cannot read the response")]
    Response(#[from] serde_json::Error),
    /// Some of the backups are damaged: their number, and the total.
    #[error("{0} of {1} backups are damaged")]
    Invalid(usize, usize),
    /// No backup was found damaged, but some cannot be read to their end: their number, and the total.
    #[error("{0} of {1} backups could not be verified")]
    NotVerified(usize, usize),
    /// Some of the backups may still have erased values: their number, and the total.
    #[error("{0} of {1} backups are not clean")]
    NotClean(usize, usize),
    /// The path of a backup is the data directory of a machine.
    #[error("{0} is a data directory, not a backup; its machine erases there by itself")]
    NotBackup(String),
    /// There is no backup at this URL.
    #[error("no backup in {0}")]
    Nothing(BackupUrl),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

/// Lists the backups at a URL, one series per line.
///
/// # Errors
///
/// If there are none, or they cannot be read.
pub(crate) fn list(from: &BackupUrl, out: &mut dyn Write) -> Result<(), BackupCommandError> {
    let all = Found::all(from, &Identities::default(), &Drafts::Unnamed)?;
    let rows = all.into_iter().map(|Found { cluster, machine, listing, .. }| {
        let last = listing.last();
        let first = listing.parts.first().map_or(last, |part| part.before.next());
        let written = listing.files().map(|file| file.written).max();
        let written = DateTime::<Utc>::from(written.unwrap_or(SystemTime::UNIX_EPOCH));
        [
            cluster,
            machine,
            format!("{} to {}", first.0, last.0),
            ByteSize(listing.bytes()).to_string(),
            written.to_rfc3339_opts(SecondsFormat::Secs, true),
        ]
    });
    Ok(table::write(out, ["CLUSTER", "MACHINE", "COMMANDS", "SIZE", "WRITTEN"], rows)?)
}

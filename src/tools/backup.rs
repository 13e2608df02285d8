//! `etcd backup`: creates, lists and verifies backups.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytesize::ByteSize;
use chrono::{DateTime, SecondsFormat, Utc};
use etcd_follow::{Method, Request};
use etcd_log::{Index, IoError, NodeId};

use super::accounts::{AccountError, ask_for};
use super::client::admin_client;
use super::log::{LogPath, Opened, ToolError, verify};
use super::starting::{self, NotRunning};
use super::table;
use crate::backup::{
    BackupError, BackupStatus, BackupStore, BackupTask, BackupUrl, Series, StoredFile, commands_of,
    split_replaced,
};
use crate::storage::checkpoint::CheckpointStore;
use crate::storage::data_dir::{DataDir, DataDirError, identity_of};
use crate::util::error_chain::ErrorChain;

/// The reason why a backup command fails.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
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
    /// The request to the machine failed or was rejected.
    #[error(transparent)]
    Asked(#[from] AccountError),
    /// The response of the machine is malformed.
    #[error("cannot read the response")]
    Response(#[from] serde_json::Error),
    /// Some of the backups are damaged or cannot be read: their number, and the total.
    #[error("{0} of {1} backups are damaged")]
    Invalid(usize, usize),
    /// There is no backup at this URL.
    #[error("no backup in {0}")]
    Nothing(BackupUrl),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

/// A backup series of a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BackupSeries {
    pub(super) cluster: String,
    pub(super) machine: String,
    /// The path below the URL.
    pub(super) folder: String,
    pub(super) first: Index,
    pub(super) last: Index,
    bytes: u64,
    /// The time at which the newest file was written.
    written: SystemTime,
}

/// Backs up the log of a machine, running or stopped.
///
/// # Errors
///
/// If there is no machine, its log cannot be read, or the destination fails.
pub async fn back_up(
    dir: &Path,
    to: &BackupUrl,
    out: &mut impl Write,
) -> Result<(), BackupCommandError> {
    let begun = std::time::Instant::now();
    let identity = loop {
        match identity_of(dir)? {
            Some(identity) => break identity,
            None => starting::pause(dir, begun).await?,
        }
    };
    let to = to.absolute()?;
    let status = match Opened::open(dir) {
        Ok(opened) => {
            let task = BackupTask {
                log: opened.log.clone(),
                checkpoints: CheckpointStore::new(dir.join("checkpoints"), 1),
                drafts: dir.join(DataDir::DRAFTS),
                of: (identity.cluster, identity.node),
                end: Some(opened.settled.end),
                always: None,
                turn: Arc::default(),
            };
            let status = task.run_once(&to, Duration::MAX);
            // This command may run as root: left here, the directory would be unusable for the
            // machine's own user.
            let _removed = fs::remove_dir(&task.drafts);
            status?
        }
        Err(ToolError::InUse(_)) => ask_for_backup(dir, &to).await?,
        Err(error) => return Err(error.into()),
    };
    Ok(writeln!(
        out,
        "backed up all commands up to {} to {}",
        status.index,
        to.below(&status.folder)
    )?)
}

/// Asks a running machine to back up, until everything is copied. Each request is limited in time.
async fn ask_for_backup(dir: &Path, to: &BackupUrl) -> Result<BackupStatus, BackupCommandError> {
    let mut client = admin_client(dir);
    let request = Request::new(Method::POST, "/v1/backup").form("to", to);
    loop {
        let body = ask_for(&mut client, request.clone()).await?;
        let status: BackupStatus = serde_json::from_slice(&body)?;
        if status.is_all {
            return Ok(status);
        }
    }
}

/// Lists the backups at a URL, one machine per line.
///
/// # Errors
///
/// If there are none, or they cannot be read.
pub fn list(from: &BackupUrl, out: &mut dyn Write) -> Result<(), BackupCommandError> {
    let rows = found(&*from.open()?, from)?.into_iter().map(|found| {
        let BackupSeries { cluster, machine, first, last, bytes, written, .. } = found;
        let (commands, size) = (format!("{} to {}", first.0, last.0), ByteSize(bytes).to_string());
        let written = DateTime::<Utc>::from(written).to_rfc3339_opts(SecondsFormat::Secs, true);
        [cluster, machine, commands, size, written]
    });
    Ok(table::write(out, ["CLUSTER", "MACHINE", "COMMANDS", "SIZE", "WRITTEN"], rows)?)
}

/// Verifies every byte of all backups at a URL, and replays them.
///
/// # Errors
///
/// If a backup is damaged. The others are verified too.
pub fn verify_all(from: &BackupUrl, out: &mut dyn Write) -> Result<(), BackupCommandError> {
    let destination = from.open()?;
    let all = found(&*destination, from)?;
    let mut bad = 0;
    for found in &all {
        let location = from.below(&found.folder);
        writeln!(out, "{location}:")?;
        let near = std::env::temp_dir().join(format!("etcd-{}", NodeId::random()));
        let verified = fetch(&*destination, &found.folder, &near, Purpose::Read)
            .map_err(BackupCommandError::from);
        let verified = verified.and_then(|()| {
            let path = near.clone();
            Ok(verify(&LogPath { path, without_end: false }, (false, false), out)?)
        });
        let _removed = fs::remove_dir_all(&near);
        match verified {
            Err(BackupCommandError::Output(error)) => return Err(error.into()),
            Err(error) => {
                let why =
                    ErrorChain(&error).to_string().replace(&*near.to_string_lossy(), &location);
                writeln!(out, "damaged: {why}")?;
                bad += 1;
            }
            Ok(()) => {}
        }
    }
    if bad > 0 { Err(BackupCommandError::Invalid(bad, all.len())) } else { Ok(()) }
}

/// The purpose of fetching a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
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

/// Makes the files of a backup available in a new directory.
pub(super) fn fetch(
    destination: &dyn BackupStore,
    folder: &str,
    into: &Path,
    purpose: Purpose,
) -> Result<(), BackupError> {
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
    }
    Ok(())
}

/// Returns the backups at a URL: all of a destination, those of a cluster (`URL/CLUSTER`), or one
/// of a machine (`URL/CLUSTER/MACHINE`).
pub(super) fn found(
    destination: &dyn BackupStore,
    url: &BackupUrl,
) -> Result<Vec<BackupSeries>, BackupCommandError> {
    let mut all = Vec::new();
    for (cluster, machine, folder) in folders(destination, url)? {
        let files = destination.list(&format!("{folder}/archive"))?;
        let commands: Vec<_> = files.iter().filter_map(|file| commands_of(&file.name)).collect();
        let (Some((first, _)), Some((_, last))) = (commands.first(), commands.last()) else {
            continue;
        };
        let (first, last) = (*first, *last);
        let bytes = files.iter().map(|file| file.bytes).sum();
        let written = files.iter().map(|file| file.written).max().unwrap_or(SystemTime::UNIX_EPOCH);
        all.push(BackupSeries { cluster, machine, folder, first, last, bytes, written });
    }
    if all.is_empty() { Err(BackupCommandError::Nothing(url.clone())) } else { Ok(all) }
}

/// Returns cluster, machine and path of each backup. Ignores directories with other names, which do
/// not belong to backups and may not even be readable.
fn folders(
    destination: &dyn BackupStore,
    url: &BackupUrl,
) -> Result<Vec<(String, String, String)>, BackupCommandError> {
    let url = url.to_string();
    let mut above = url.trim_end_matches('/').rsplit('/').map(str::to_owned);
    let last = above.next().unwrap_or_default();
    let top = destination.folders("")?;
    if top.iter().any(|folder| folder == "archive") {
        return Ok(vec![(above.next().unwrap_or_default(), last, ".".to_owned())]);
    }
    let mut found = Vec::new();
    for folder in top.into_iter().filter(|name| Series::parse(name).is_some()) {
        let below = destination.folders(&folder)?;
        if below.iter().any(|folder| folder == "archive") {
            found.push((last.clone(), folder.clone(), folder));
        } else {
            let machines = below.into_iter().filter(|name| Series::parse(name).is_some());
            found.extend(machines.map(|machine| {
                let below = format!("{folder}/{machine}");
                (folder.clone(), machine, below)
            }));
        }
    }
    Ok(found)
}

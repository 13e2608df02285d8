//! `etcd backup`: creates, lists and verifies backups, and removes erased values from them.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytesize::ByteSize;
use chrono::{DateTime, SecondsFormat, Utc};
use etcd_follow::{Method, Request};
use etcd_log::Index;

use super::accounts::{AccountError, ask_for};
use super::client::admin_client;
use super::log::{LogPath, Opened, ToolError, verify};
use super::scratch_dir::{ScratchDir, is_interrupted};
use super::starting::{self, NotRunning};
use super::table;
use crate::backup::{
    BackupError, BackupStatus, BackupStore, BackupTask, BackupUrl, FetchAttempts, Identities,
    Purpose, Recipient, Series, StoredSeries, commands_of, fetch,
};
use crate::redaction::Pace;
use crate::storage::checkpoint::CheckpointStore;
use crate::storage::data_dir::{DataDir, DataDirError, identity_of};
use crate::storage::disk_space::DiskSpace;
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
    recipient: Option<Recipient>,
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
            if let (None, Some(file)) = (&recipient, Recipient::file_in(dir)) {
                tracing::warn!(
                    "this backup is not encrypted, unlike those of the running machine; give --recipient the key in {}",
                    file.display()
                );
            }
            // The data directory comes first: a container may have no other place to write to.
            let scratch = tempfile::tempfile_in(dir).is_err().then(private_dir).transpose()?;
            let task = BackupTask {
                log: opened.log.clone(),
                checkpoints: CheckpointStore::new(dir.join("checkpoints"), 1),
                drafts: scratch.as_ref().map_or(dir, ScratchDir::path).join(DataDir::DRAFTS),
                of: (identity.cluster, identity.node),
                end: Some(opened.settled.end),
                always: None,
                retain: None,
                wake: Arc::default(),
                turn: Arc::default(),
                recipient,
                cleanliness: Arc::default(),
                copied: Arc::default(),
            };
            let status = task.run_once(&to, Duration::MAX);
            // This command may run as root: left here, the directory would be unusable for the
            // machine's own user.
            let _removed = fs::remove_dir(&task.drafts);
            status?
        }
        Err(ToolError::InUse(_)) => ask_for_backup(dir, &to, recipient).await?,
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
async fn ask_for_backup(
    dir: &Path,
    to: &BackupUrl,
    recipient: Option<Recipient>,
) -> Result<BackupStatus, BackupCommandError> {
    let mut client = admin_client(dir);
    let request =
        Request::new(Method::POST, "/v1/backup").form("to", to).form_some("recipient", recipient);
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
pub fn verify_all(
    from: &BackupUrl,
    identities: &Identities,
    out: &mut dyn Write,
) -> Result<(), BackupCommandError> {
    let destination = from.open()?;
    let all = found(&*destination, from)?;
    let mut bad = 0;
    for found in &all {
        let location = from.below(&found.folder);
        writeln!(out, "{location}:")?;
        let mut attempts = FetchAttempts::begin(&*destination, &found.folder);
        loop {
            let private = private_dir()?;
            let near = private.path().to_owned();
            let verified = fetch(&*destination, &found.folder, &near, Purpose::Read, identities)
                .map_err(BackupCommandError::from);
            let verified = verified.and_then(|()| {
                let path = near.clone();
                Ok(verify(&LogPath::new(path), (false, false), out)?)
            });
            drop(private);
            match verified {
                Err(
                    error @ (BackupCommandError::Output(_)
                    | BackupCommandError::Backup(BackupError::NoIdentity(_))),
                ) => return Err(error),
                Err(_) if attempts.retry() => {}
                Err(error) => {
                    let why =
                        ErrorChain(&error).to_string().replace(&*near.to_string_lossy(), &location);
                    writeln!(out, "damaged: {why}")?;
                    bad += 1;
                    break;
                }
                Ok(()) => break,
            }
        }
    }
    if bad > 0 { Err(BackupCommandError::Invalid(bad, all.len())) } else { Ok(()) }
}

/// Removes the values that their clusters have erased from all backups at a URL.
///
/// # Errors
///
/// If a backup cannot be read or written, or ends before an erasure. The others are cleaned too.
pub fn erase_all(
    from: &BackupUrl,
    identities: &Identities,
    out: &mut dyn Write,
) -> Result<(), BackupCommandError> {
    let destination = from.open()?;
    let mut all = found(&*destination, from)?;
    for BackupSeries { folder, .. } in &all {
        if destination.folders(folder)?.iter().any(|name| name == "wal") {
            return Err(BackupCommandError::NotBackup(from.below(folder)));
        }
    }
    // The longest series of a cluster knows of all erasures.
    all.sort_by_key(|series| (series.cluster.clone(), std::cmp::Reverse(series.last)));
    let mut bad = 0;
    for cluster in all.chunk_by(|one, next| one.cluster == next.cluster) {
        let mut newest = Index(0);
        for BackupSeries { folder, .. } in cluster {
            let (location, drafts) = (from.below(folder), private_dir()?);
            let series = StoredSeries { destination: &*destination, folder, drafts: drafts.path() };
            let mut pace = Pace::new(|| None, is_interrupted);
            let done =
                series.redact(identities, &DiskSpace::default(), &mut pace).and_then(|done| {
                    if done < newest {
                        Err(BackupError::EndsBefore("it".to_owned(), newest))
                    } else {
                        Ok(done)
                    }
                });
            let near = drafts.path().to_owned();
            drop(drafts);
            match done {
                Ok(Index(0)) => {
                    writeln!(out, "{location}: contains no erasure, and keeps all its values")?;
                }
                Ok(done) => {
                    newest = done;
                    writeln!(out, "{location}: clean up to erasure {done}")?;
                }
                Err(error) => {
                    bad += 1;
                    let why =
                        ErrorChain(&error).to_string().replace(&*near.to_string_lossy(), &location);
                    writeln!(out, "{location}: not clean: {why}")?;
                }
            }
        }
    }
    if bad > 0 { Err(BackupCommandError::NotClean(bad, all.len())) } else { Ok(()) }
}

fn private_dir() -> Result<ScratchDir, BackupError> {
    Ok(ScratchDir::create()?)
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
        let checkpoints = destination.list(&format!("{folder}/checkpoints"))?;
        let bytes = files.iter().chain(&checkpoints).map(|file| file.bytes).sum();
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

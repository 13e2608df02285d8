//! `etcd restore`: creates a machine from a backup, when all others are lost.
//!
//! ```text
//! backup ─▶ fetched and verified ─▶ entire log │ membership: this machine │ skip │ sync of a new cluster
//!                              └──▶ or forked at a point in time
//! ```
//!
//! If there are backups of several machines, the intact one with the most commands is used. The
//! cluster gets a new ID, so that lost machines that come back are not taken for members.

use std::cmp::Reverse;
use std::error::Error;
use std::fs;
use std::io::{self, Write};
use std::iter::successors;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etcd_log::{Index, IoError, LogError, Wal, WalOptions};
use etcd_projections::Position;

use super::backup::{BackupCommandError, BackupSeries, found};
use super::force_new_cluster::{RecoverError, SurvivingLog, append, replay};
use super::log::{Fork, LogPath, ToolError, fork_into};
use super::new_cluster::Founding;
use super::previous_tls::PreviousTls;
use crate::backup::{
    BackupError, BackupStore, BackupUrl, FetchAttempts, Identities, Purpose, Series, fetch,
};
use crate::storage::data_dir::{DataDir, DataDirError, Identity};
use crate::storage::etcd_guard::is_guard;
use crate::storage::unstarted;
use crate::util::error_chain::ErrorChain;
use crate::util::point_in_time::PointInTime;
use crate::util::printable::Printable;

/// The errors of a local disk that accepts no more data.
const DISK_FULL: [io::ErrorKind; 4] = [
    io::ErrorKind::StorageFull,
    io::ErrorKind::QuotaExceeded,
    io::ErrorKind::ReadOnlyFilesystem,
    io::ErrorKind::PermissionDenied,
];

/// The arguments of a restore.
#[derive(Clone, Debug)]
pub struct Restore {
    /// The URL of the backup.
    pub from: BackupUrl,
    /// The point in time to restore; `None` for the newest.
    pub at: Option<PointInTime>,
    /// The data directory of the new machine: it must be empty or not exist.
    pub into: PathBuf,
    /// The name of the new machine. The default is the name of the original one.
    pub name: Option<String>,
    /// The private keys of encrypted backups.
    pub identities: Identities,
}

/// The reason why a restore fails.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// There is no backup, or it cannot be read.
    #[error(transparent)]
    Kept(#[from] BackupCommandError),
    /// The backup cannot be fetched.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The URL contains the backups of several clusters.
    #[error("{destination} holds {clusters}; choose one with {destination}/CLUSTER")]
    Clusters {
        /// The URL.
        destination: BackupUrl,
        /// The IDs of the clusters.
        clusters: String,
    },
    /// The backup lacks the history before the point in time.
    #[error(
        "--at requires a backup with all history, and this one begins with command {0}; restore it without --at, start the machine, and restore the keys there (POST /v1/restore/KEY with at=)"
    )]
    Late(Index),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The fetched log is damaged or cannot be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The fetched log cannot be replayed.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// The fetched log cannot be forked at the point in time.
    #[error(transparent)]
    Tool(#[from] ToolError),
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

/// A machine that was restored.
struct Restored {
    identity: Identity,
    /// The end of the history that it has.
    position: Position,
    tls: PreviousTls,
}

/// Creates a machine from a backup, as the only member of a new cluster.
///
/// # Errors
///
/// If there is no intact backup, or if the directory is in use or not empty. The directory is then
/// left unchanged.
pub async fn restore(restore: &Restore, out: &mut impl Write) -> Result<(), RestoreError> {
    let destination = restore.from.open()?;
    let all = found(&*destination, &restore.from)?;
    let newest = all.iter().map(|found| found.last).max().unwrap_or_default();
    let all = best_first(all, restore)?;
    if !is_free(&restore.into) {
        return Err(DataDirError::NotEmpty(restore.into.clone()).into());
    }
    let data_dir = DataDir::open(&restore.into)?;
    let mut skipped = Vec::new();
    for found in &all {
        let mut attempts = FetchAttempts::begin(&*destination, &found.folder);
        let restored = loop {
            match restore_from(&*destination, (found, newest), &data_dir, restore).await {
                Err(error) if is_of_backup(&error) && attempts.retry() => {}
                restored => break restored,
            }
        };
        match restored {
            Ok(restored) => {
                for (folder, error) in skipped {
                    let location = restore.from.below(folder);
                    writeln!(out, "skipped backup {location}: {}", ErrorChain(&error))?;
                }
                return Ok(report(&restored, &restore.into, out)?);
            }
            Err(error) if is_of_backup(&error) => skipped.push((&found.folder, error)),
            Err(error) => {
                data_dir.remove_created();
                return Err(error);
            }
        }
    }
    data_dir.remove_created();
    Err(skipped.swap_remove(0).1)
}

/// Returns whether an error concerns this backup alone, so that another one may succeed. A full
/// local disk does not.
fn is_of_backup(error: &RestoreError) -> bool {
    let is_of_kind = matches!(
        error,
        RestoreError::Log(_)
            | RestoreError::Backup(BackupError::Log(_) | BackupError::Io(_))
            | RestoreError::Recover(_)
            | RestoreError::Tool(ToolError::Log(_) | ToolError::Replay(_) | ToolError::History(_))
    );
    let is_of_kind = is_of_kind || matches!(error, RestoreError::Backup(it) if it.is_missing());
    let causes = successors(Some(error as &dyn Error), |&error| error.source());
    let refused = causes.filter_map(|error| Some(error.downcast_ref::<io::Error>()?.kind()));
    is_of_kind && !refused.into_iter().any(|kind| DISK_FULL.contains(&kind))
}

/// Creates a machine from one backup. `newest` is the last command in any of the backups.
/// Removes all files if that fails.
async fn restore_from(
    destination: &dyn BackupStore,
    (found, newest): (&BackupSeries, Index),
    data_dir: &DataDir,
    restore: &Restore,
) -> Result<Restored, RestoreError> {
    let (fetched, founding) = (data_dir.drafts(), Founding::Replacement { reached: newest });
    let restored = async {
        fetch(destination, &found.folder, &fetched, Purpose::Keep, &restore.identities)?;
        unstarted::mark(data_dir.path())?;
        match restore.at {
            Some(at) => {
                restore_to((at, found.last < newest), data_dir, &fetched, restore, founding)
            }
            None => restore_all(data_dir, &fetched, found, restore, founding).await,
        }
    };
    let restored = restored.await;
    let _removed = fs::remove_dir_all(&fetched);
    if restored.is_err() {
        for half in [data_dir.wal(), data_dir.archive(), data_dir.checkpoints()] {
            let _removed = fs::remove_dir_all(half);
        }
        let _removed = fs::remove_file(data_dir.tls_required());
        let _removed = unstarted::clear(data_dir.path());
    }
    restored
}

/// Returns whether a directory is missing or empty, except for files that any directory may
/// contain.
pub(super) fn is_free(dir: &Path) -> bool {
    let mut paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.all(|path| path.ends_with("LOCK") || path.ends_with("lost+found") || is_guard(&path))
}

/// Returns the backups of the only cluster, those with the latest commands first. For a point in
/// time, only those with the complete history.
fn best_first(
    mut all: Vec<BackupSeries>,
    restore: &Restore,
) -> Result<Vec<BackupSeries>, RestoreError> {
    let mut clusters: Vec<_> = all.iter().map(|found| found.cluster.clone()).collect();
    clusters.dedup();
    if clusters.len() > 1 {
        let clusters = format!("{} clusters: {}", clusters.len(), clusters.join(", "));
        return Err(RestoreError::Clusters { destination: restore.from.clone(), clusters });
    }
    if let Some(at) = restore.at {
        let newest =
            all.iter().max_by_key(|found| found.last).map(|found| (found.first, found.last));
        let (begins, last) = newest.expect("`found` returns at least one");
        all.retain(|found| found.first == Index(1));
        let requested = match at {
            PointInTime::Index(index) => index.min(last),
            // A duration before now counts from the end of the newest backup.
            PointInTime::Ago(_) => last,
            PointInTime::Time(_) | PointInTime::Revision(_) => Index(0),
        };
        if all.iter().all(|found| found.last < requested) {
            return Err(RestoreError::Late(begins));
        }
    }
    // Among equals, prefer the one with the longest history.
    all.sort_by_key(|found| (Reverse(found.last), found.first));
    Ok(all)
}

/// Restores everything that was fetched.
async fn restore_all(
    data_dir: &DataDir,
    fetched: &Path,
    found: &BackupSeries,
    restore: &Restore,
    founding: Founding,
) -> Result<Restored, RestoreError> {
    for (from, to) in [("archive", data_dir.archive()), ("checkpoints", data_dir.checkpoints())] {
        fs::rename(fetched.join(from), &to).map_err(IoError::at("create", &to))?;
    }
    let founder = Identity::founder("restored");
    let on_fatal = Arc::new(|error| crate::server::end_process(&error));
    let options = WalOptions::new(data_dir.wal(), data_dir.archive(), founder.node, on_fatal);
    let (wal, _) = Wal::open(&options)?;
    wal.reader().verify_archive()?;
    let survived = replay(data_dir, &wal).await?;
    let name =
        restore.name.as_deref().map(Arc::from).or_else(|| name_of(&survived, &found.machine));
    let identity = Identity { name: name.unwrap_or_else(|| Arc::clone(&founder.name)), ..founder };
    let position = survived.state.position();
    append(&wal, &survived, &identity, founding)?;
    wal.close()?;
    let tls = PreviousTls::of(survived.state.machines().iter());
    tls.keep_in(data_dir)?;
    // Write the identity last: it marks the directory as complete.
    data_dir.claim(&identity, founding.format(&survived.state))?;
    Ok(Restored { identity, position, tls })
}

/// Restores the state at a point in time.
fn restore_to(
    (at, is_outdated): (PointInTime, bool),
    data_dir: &DataDir,
    fetched: &Path,
    restore: &Restore,
    founding: Founding,
) -> Result<Restored, RestoreError> {
    let from = LogPath { path: fetched.to_owned(), without_end: false };
    let (into, name) = (restore.into.clone(), restore.name.clone());
    let tls = PreviousTls::at_end_of_log(fetched)?;
    tls.keep_in(data_dir)?;
    let fork = Fork { from, at, into, name, is_outdated };
    let (identity, position) = fork_into(data_dir, &fork, founding)?;
    Ok(Restored { identity, position, tls })
}

/// Returns the name of the machine that the backup was made of.
fn name_of(survived: &SurvivingLog, machine: &str) -> Option<Arc<str>> {
    let Series { node, .. } = Series::parse(machine)?;
    let mut machines = survived.state.machines().iter();
    machines.find(|machine| machine.node == node).map(|machine| Arc::clone(&machine.name))
}

fn report(restored: &Restored, into: &Path, out: &mut impl Write) -> io::Result<()> {
    let Restored { identity, position, tls } = restored;
    let Position { index, time, .. } = position;
    let (name, cluster) = (Printable(&identity.name), identity.cluster);
    writeln!(out, "restored up to index {index}, at {time}; later writes are not included")?;
    writeln!(
        out,
        "machine {name} is the first machine of new cluster {cluster}, which others can join"
    )?;
    writeln!(
        out,
        "start it with the flags of the previous machine: etcd -d {}",
        Printable(into.display())
    )?;
    tls.report(into, out)
}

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

use etcd_log::{Index, IoError, LogError};
use etcd_projections::{Position, State};

use super::backup::{BackupCommandError, BackupSeries, found};
use super::force_new_cluster::replay;
use super::log::{Fork, LogPath, StateAt, ToolError, fork_into, state_at};
use super::new_cluster::{LogWriter, NewCluster, NewMachine, report_founder};
use super::previous_tls::PreviousTls;
use super::scratch_dir::ScratchDir;
use crate::backup::{
    BackupError, BackupStore, BackupUrl, FetchAttempts, Identities, Purpose, Series, fetch,
};
use crate::storage::data_dir::{DataDirError, Identity};
use crate::storage::etcd_member::UnusableMember;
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
    Kept(#[from] Box<BackupCommandError>),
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
    /// The snapshot cannot be read, or has what this store cannot hold.
    #[error("cannot restore {}", path.display())]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The database in a data directory of etcd may lack writes.
    #[error("cannot restore {}: {}; {}", dir.display(), ErrorChain(why), remedy(why))]
    Member {
        /// The data directory.
        dir: PathBuf,
        /// The reason.
        why: UnusableMember,
    },
    /// The machine is not in the list of its cluster.
    #[error("--initial-cluster has no member {0}; set --name to that of this member")]
    Unlisted(String),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The fetched log is damaged.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The fetched log cannot be replayed, or the new one cannot be written.
    #[error(transparent)]
    Tool(#[from] ToolError),
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

fn remedy(why: &UnusableMember) -> &'static str {
    match why {
        UnusableMember::Running => "stop it with SIGTERM, or use etcdctl snapshot save",
        _ => {
            "start its cluster, and use etcdctl snapshot save, or put a key and stop it with SIGTERM; to accept a loss of writes, restore member/snap/db with --skip-hash-check"
        }
    }
}

/// A machine that was restored.
struct RestoredMachine {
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
pub fn restore(restore: &Restore, out: &mut impl Write) -> Result<(), RestoreError> {
    let backups = Backups::find(&restore.from)?;
    NewMachine::check_unused(&restore.into)?;
    let restored = backups.read_best(restore.at, out, |found| {
        restore_from(&*backups.destination, found, backups.newest, restore)
    })?;
    Ok(report(&restored, &restore.into, out)?)
}

/// Returns the state at a point in time, from the backup that a restore would use.
pub(super) fn state_in_backups(
    (from, identities): (&BackupUrl, &Identities),
    at: Option<PointInTime>,
    out: &mut impl Write,
) -> Result<StateAt, RestoreError> {
    let backups = Backups::find(from)?;
    backups.read_best(at, out, |found| {
        let fetched = ScratchDir::create()?;
        fetch(&*backups.destination, &found.folder, fetched.path(), Purpose::Read, identities)?;
        let log = LogPath::new(fetched.path());
        Ok(state_at(&log, at, found.last < backups.newest)?)
    })
}

/// The backups of one cluster.
struct Backups<'u> {
    url: &'u BackupUrl,
    destination: Box<dyn BackupStore>,
    /// The best one first.
    all: Vec<BackupSeries>,
    /// The last command in any of them.
    newest: Index,
}

impl<'u> Backups<'u> {
    fn find(url: &'u BackupUrl) -> Result<Self, RestoreError> {
        let destination = url.open()?;
        let all = found(&*destination, url).map_err(Box::new)?;
        let newest = all.iter().map(|found| found.last).max().unwrap_or_default();
        Ok(Self { url, destination, all: best_first(all, url)?, newest })
    }

    /// Reads the best one that is intact and has a point in time, and reports those that it has skipped.
    fn read_best<T>(
        &self,
        at: Option<PointInTime>,
        out: &mut impl Write,
        read: impl Fn(&BackupSeries) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        let mut skipped = Vec::new();
        for found in &self.all {
            // A duration would count from another end there.
            if matches!(at, Some(PointInTime::Ago(_)))
                && found.last < self.newest
                && skipped.iter().any(|(_, error)| !is_of_backup(error))
            {
                break;
            }
            let mut attempts = FetchAttempts::begin(&*self.destination, &found.folder);
            let result = loop {
                match read(found) {
                    Err(error) if is_of_backup(&error) && attempts.retry() => {}
                    result => break result,
                }
            };
            match result {
                Ok(contents) => {
                    for (folder, error) in skipped {
                        let location = self.url.below(folder);
                        writeln!(out, "skipped backup {location}: {}", ErrorChain(&error))?;
                    }
                    return Ok(contents);
                }
                Err(error) if is_of_backup(&error) || lacks_point(&error, found, self.newest) => {
                    skipped.push((&found.folder, error));
                }
                Err(error) => return Err(error),
            }
        }
        Err(skipped.swap_remove(0).1)
    }
}

/// Returns whether an error concerns this backup alone, so that another one may succeed. A full
/// local disk does not.
fn is_of_backup(error: &RestoreError) -> bool {
    let is_of_kind = matches!(
        error,
        RestoreError::Log(_)
            | RestoreError::Backup(BackupError::Log(_) | BackupError::Io(_))
            | RestoreError::Tool(
                ToolError::Log(_)
                    | ToolError::Replay(_)
                    | ToolError::Recovery(_)
                    | ToolError::NoStart(_)
            )
    );
    let is_of_kind = is_of_kind || matches!(error, RestoreError::Backup(it) if it.is_missing());
    let causes = successors(Some(error as &dyn Error), |&error| error.source());
    let refused = causes.filter_map(|error| Some(error.downcast_ref::<io::Error>()?.kind()));
    is_of_kind && !refused.into_iter().any(|kind| DISK_FULL.contains(&kind))
}

/// Returns whether an error is that of a backup without the point in time, which another one may have.
fn lacks_point(error: &RestoreError, found: &BackupSeries, newest: Index) -> bool {
    match error {
        RestoreError::Tool(ToolError::NoLongerKept { .. }) => true,
        RestoreError::Tool(ToolError::NotReached { .. }) => found.last < newest,
        _ => false,
    }
}

/// Creates a machine from one backup. `newest` is the last command in any of the backups.
/// Removes all files if that fails.
fn restore_from(
    destination: &dyn BackupStore,
    found: &BackupSeries,
    newest: Index,
    restore: &Restore,
) -> Result<RestoredMachine, RestoreError> {
    let machine = NewMachine::create(&restore.into, "restored")?;
    let fetched = machine.dir.drafts();
    fs::create_dir_all(&fetched).map_err(IoError::at("create", &fetched))?;
    fetch(destination, &found.folder, &fetched, Purpose::Keep, &restore.identities)?;
    unstarted::mark(machine.dir.path())?;
    let cluster = NewCluster::Replacement { reached: newest };
    let Some(at) = restore.at else { return restore_all(machine, found, restore, cluster) };
    let tls = PreviousTls::at_end_of_log(&fetched)?;
    tls.keep_in(&machine.dir)?;
    let fork = Fork {
        from: LogPath::new(fetched),
        at,
        into: restore.into.clone(),
        name: restore.name.clone(),
        is_outdated: found.last < newest,
    };
    let (identity, position) = fork_into(machine, &fork, cluster)?;
    Ok(RestoredMachine { identity, position, tls })
}

/// Returns the backups of the only cluster, those with the latest commands first. One that ends
/// earlier may have values that were erased since.
fn best_first(
    mut all: Vec<BackupSeries>,
    url: &BackupUrl,
) -> Result<Vec<BackupSeries>, RestoreError> {
    let mut clusters: Vec<_> = all.iter().map(|found| found.cluster.clone()).collect();
    clusters.dedup();
    if clusters.len() > 1 {
        let clusters = format!("{} clusters: {}", clusters.len(), clusters.join(", "));
        return Err(RestoreError::Clusters { destination: url.clone(), clusters });
    }
    // Among equals, prefer the one with the longest history.
    all.sort_by_key(|found| (Reverse(found.last), found.first));
    Ok(all)
}

/// Restores everything that was fetched.
fn restore_all(
    mut machine: NewMachine,
    found: &BackupSeries,
    restore: &Restore,
    cluster: NewCluster,
) -> Result<RestoredMachine, RestoreError> {
    let dir = &machine.dir;
    for (from, to) in [("archive", dir.archive()), ("checkpoints", dir.checkpoints())] {
        fs::rename(dir.drafts().join(from), &to).map_err(IoError::at("create", &to))?;
    }
    let mut log = LogWriter::open(dir, machine.identity.node)?;
    log.wal.reader().verify_archive()?;
    let state = replay(dir, &log.wal)?.state;
    if let Some(name) = restore.name.as_deref().or_else(|| name_of(&state, &found.machine)) {
        machine.identity.name = name.into();
    }
    log.begin(None)?;
    log.close(cluster.batches(&state, &machine.identity))?;
    let tls = PreviousTls::of(state.machines().iter());
    tls.keep_in(dir)?;
    let identity = machine.finish_after(&state, cluster)?;
    Ok(RestoredMachine { identity, position: state.position(), tls })
}

/// Returns the name of the machine that the backup was made of.
fn name_of<'s>(state: &'s State, machine: &str) -> Option<&'s str> {
    let Series { node, .. } = Series::parse(machine)?;
    state.machines().iter().find(|machine| machine.node == node).map(|machine| &*machine.name)
}

fn report(restored: &RestoredMachine, into: &Path, out: &mut impl Write) -> io::Result<()> {
    let RestoredMachine { identity, position, tls } = restored;
    let Position { index, time, .. } = position;
    writeln!(out, "restored up to index {index}, at {time}; later writes are not included")?;
    report_founder(identity, out)?;
    writeln!(
        out,
        "start it like the previous machine, by its service or with all its flags, with the directory {}",
        Printable(into.display())
    )?;
    tls.report(into, out)
}

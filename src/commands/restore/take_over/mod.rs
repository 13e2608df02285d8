//! `etcd restore SNAPSHOT`: creates the machines of a cluster that replaces an etcd. The data directory of a
//! stopped etcd serves as a snapshot if its database is complete.
//!
//! ```text
//! the first member   snapshot ─▶ log: sync │ leases │ revisions │ accounts     creates the cluster
//! the others         the addresses of the members                              join it, and get the log
//! ```
//!
//! So the log is written once, and the members cannot differ. As with any list of machines, the cluster accepts
//! writes once a majority has joined.

mod history;

use std::fs::File;
use std::io::{self, BufReader, Read as _, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::thread;

use etcd_base::util::printable::Printable;
use etcd_log::LogFormat;
use etcd_storage::directory::founding_file::{Founding, FoundingFile};
use etcd_storage::directory::restored_file::{RestoreOrigin, RestoredFile};
use etcd_storage::etcd_files::member::EtcdMember;
use etcd_storage::etcd_files::snapshot::{SnapshotReader, is_snapshot};

use super::RestoreError;
use crate::shared::new_cluster::NewMachine;
use history::{Survey, convert};

pub(crate) use history::Summary;

pub(crate) use history::trial::{accounts_of, lease_footprint, try_keys};

type Snapshot = SnapshotReader<BufReader<File>>;

/// The arguments of a restore from a snapshot of etcd.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotRestore {
    /// The snapshot, or a data directory of etcd.
    pub file: PathBuf,
    /// Whether to accept one without a hash, such as the database of a stopped etcd.
    pub(crate) without_hash: bool,
    /// What is added to the revision. Unless it is 0, all earlier revisions count as compacted.
    pub(crate) revision_bump: u64,
    /// The data directory of the new machine: it must be empty or not exist.
    pub into: PathBuf,
    /// The name of the new machine.
    pub name: String,
    /// The names and peer addresses of all members, in the same order on each; empty for one member.
    pub members: Vec<(String, String)>,
}

impl SnapshotRestore {
    /// Returns whether a path is a file or a data directory of etcd, and so no directory with backups.
    pub(crate) fn takes(path: &Path) -> bool {
        path.is_file() || EtcdMember::is_in(path)
    }

    /// Creates the data directory of one member.
    ///
    /// # Errors
    ///
    /// If the snapshot is damaged or cannot be taken over exactly, or if the directory is in use or not
    /// empty. The directory is then left unchanged.
    pub(crate) fn run(&self, out: &mut impl Write) -> Result<(), RestoreError> {
        let first = self.first();
        if *first != self.name && !self.members.iter().any(|(name, _)| *name == self.name) {
            return Err(RestoreError::Unlisted(self.name.clone()));
        }
        let summary = if EtcdMember::is_in(&self.file) {
            self.run_for_stopped_member()?
        } else {
            self.create(open(&self.file, self.without_hash).map_err(|it| self.invalid(it))?)?
        };
        let Summary { keys, revision, compacted, leases, users, has_skip } = summary;
        if has_skip {
            writeln!(
                out,
                "restored {revision}; the numbers jump ahead, so clients read their keys again"
            )?;
        } else {
            writeln!(out, "restored {revision}, with the history from {compacted} on")?;
        }
        writeln!(out, "keys: {keys}, leases: {leases}, users: {users}")?;
        let (name, dir) = (Printable(&self.name), Printable(self.into.display()));
        if self.members.len() < 2 {
            writeln!(out, "{name} is the only member of its cluster")?;
        } else if *first != self.name {
            writeln!(out, "{name} gets the data from {} when both run", Printable(first))?;
        }
        if self.revision_bump == 0 && !has_skip {
            tracing::warn!(
                "if the cluster had writes after this snapshot, the revision goes back, and clients that watch or cache keys, such as Kubernetes, miss changes; in that case, restore with --bump-revision 1000000000 --mark-compacted"
            );
        }
        Ok(writeln!(out, "start {name} with the settings of etcd, and the data directory {dir}")?)
    }

    fn run_for_stopped_member(&self) -> Result<Summary, RestoreError> {
        let unusable = |why| RestoreError::Member { dir: self.file.clone(), why };
        let member = EtcdMember::open(&self.file).map_err(unusable)?;
        member.check_complete().map_err(unusable)?;
        self.run_for_database(&member.database())
    }

    /// Restores a database of etcd that is known to be complete.
    pub(crate) fn run_for_database(&self, path: &Path) -> Result<Summary, RestoreError> {
        let opened = File::open(path).and_then(|file| SnapshotReader::open(BufReader::new(file)));
        self.create(opened.map_err(|it| self.invalid(it))?)
    }

    /// Returns the name of the member that gets the log.
    fn first(&self) -> &String {
        self.members.first().map_or(&self.name, |(name, _)| name)
    }

    fn create(&self, mut snapshot: Snapshot) -> Result<Summary, RestoreError> {
        let mut machine = NewMachine::for_restore(&self.into, &self.name)?;
        let survey = Survey::of(&mut snapshot).map_err(|it| self.invalid(it))?;
        let survey = survey.bumped_by(self.revision_bump);
        let all: Vec<_> = self.members.iter().map(|(_, address)| address.clone()).collect();
        let others = self.members.iter().filter(|(name, _)| *name != self.name);
        let others = others.map(|(_, address)| address.clone()).collect();
        let restored = RestoredFile::new(RestoreOrigin::of(survey.last, &all), others);
        let cluster = restored.origin.new_cluster();
        if *self.first() != self.name {
            // Without a log, but so that a restore fails on all members if it fails on one.
            let converted = convert(&mut snapshot, survey, cluster, &mut |_| Ok(()));
            let summary = converted.map_err(|it| self.invalid(it))?;
            restored.write(&self.into)?;
            machine.finish_for_join()?;
            return Ok(summary);
        }
        machine.identity.cluster = cluster;
        let mut log = machine.begin_log()?;
        let summary = thread::scope(|scope| {
            // The conversion continues during each fsync.
            let (sender, batches) = sync_channel(2);
            let writer = scope.spawn(move || {
                batches.into_iter().try_for_each(|batch| log.append(batch))?;
                log.close(Vec::new())
            });
            let mut send = |batch| sender.send(batch).map_err(|_| io::ErrorKind::BrokenPipe.into());
            let converted = convert(&mut snapshot, survey, cluster, &mut send);
            drop(sender);
            writer.join().expect("the writer does not panic")?;
            converted.map_err(|it| self.invalid(it))
        })?;
        restored.write(&self.into)?;
        if all.len() > 1 {
            FoundingFile::of(&self.into).write(&Founding::new(cluster, all.len(), all))?;
        }
        machine.finish(LogFormat::NEWEST)?;
        Ok(summary)
    }

    fn invalid(&self, source: io::Error) -> RestoreError {
        RestoreError::Snapshot { path: self.file.clone(), source }
    }
}

pub(crate) fn open(path: &Path, without_hash: bool) -> io::Result<Snapshot> {
    if path.is_dir() {
        return Err(io::Error::other(
            "it is a directory without member/snap/db; for backups, omit the flags for snapshots",
        ));
    }
    let (file, mut start) = (File::open(path)?, Vec::new());
    (&file).take(64).read_to_end(&mut start)?;
    if !is_snapshot(&start) {
        return Err(io::Error::other("it is neither a snapshot nor a directory with backups"));
    }
    let snapshot = SnapshotReader::open(BufReader::new(file))?;
    if !snapshot.has_hash && !without_hash {
        return Err(io::Error::other(
            "it has no hash, so it may be incomplete; use the file of etcdctl snapshot save, or --skip-hash-check",
        ));
    }
    snapshot.warn_if_database();
    Ok(snapshot)
}

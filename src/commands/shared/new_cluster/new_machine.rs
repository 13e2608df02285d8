//! The data directory of a new machine, until it is complete.
//!
//! A directory is *empty* if it has no identity, no log, and no data of etcd. Other files, such as settings or
//! the input itself, may be there, and are never removed.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use etcd_base::util::files::paths_in;
use etcd_base::util::printable::Printable;
use etcd_log::LogFormat;
use etcd_projections::State;
use etcd_storage::directory::data_dir::{DataDir, DataDirError, Identity, check_other_etcd};
use etcd_storage::directory::etcd_guard;
use etcd_storage::directory::marker::{self, Marker};

use super::batches::NewCluster;
use super::log_writer::LogWriter;
use crate::log::ToolError;

/// A locked directory that was empty. Dropping it before it is finished removes what was written.
pub(crate) struct NewMachine {
    pub dir: DataDir,
    pub identity: Identity,
    /// The files and subdirectories of a machine that were not there.
    missing: Vec<PathBuf>,
    is_finished: bool,
}

impl NewMachine {
    /// Locks an empty directory, and creates it if it does not exist.
    pub(crate) fn create(path: &Path, name: &str) -> Result<Self, DataDirError> {
        let dir = DataDir::open(path)?;
        marker::refuse_unfinished(path)?;
        Self::in_locked(dir, name)
    }

    /// As [`Self::create`], for a restore, which may be killed and run again.
    pub(crate) fn for_restore(path: &Path, name: &str) -> Result<Self, DataDirError> {
        if !marker::is_unfinished(path) {
            Self::check_unused(path)?;
        }
        let dir = DataDir::open(path)?;
        marker::remove_unfinished_files(&dir)?;
        let mut machine = Self::in_locked(dir, name)?;
        // The mark comes first, and goes last.
        machine.missing.push(marker::record_restoring(path)?);
        Ok(machine)
    }

    fn in_locked(dir: DataDir, name: &str) -> Result<Self, DataDirError> {
        let path = dir.path();
        if dir.identity()?.is_some() || dir.wal().exists() || dir.archive().exists() {
            dir.remove_created();
            return Err(DataDirError::NotEmpty(path.to_owned()));
        }
        check_other_etcd(path).inspect_err(|_| dir.remove_created())?;
        let own = dir.data_paths().chain(etcd_guard::paths(path));
        let missing = own.filter(|path| path.symlink_metadata().is_err()).collect();
        Ok(Self { dir, identity: Identity::founder(name), missing, is_finished: false })
    }

    /// Refuses a directory with other files, for a restore. It could be that of the backups, which a new
    /// archive would hide, or one above the directory that the machine serves.
    fn check_unused(path: &Path) -> Result<(), DataDirError> {
        let is_guard = |it: &PathBuf| etcd_guard::paths(path).contains(it) && it.is_file();
        let mut found = paths_in(path).unwrap_or_default().into_iter();
        if found.all(|it| it.ends_with("LOCK") || it.ends_with("lost+found") || is_guard(&it)) {
            return Ok(());
        }
        Err(DataDirError::NotEmpty(path.to_owned()))
    }

    /// Begins a log without earlier entries.
    pub(crate) fn begin_log(&self) -> Result<LogWriter, ToolError> {
        let mut log = LogWriter::open(&self.dir, self.identity.node)?;
        log.begin(None)?;
        Ok(log)
    }

    /// Writes the identity, which marks the directory as complete. The log must be closed.
    pub(crate) fn finish(mut self, format: LogFormat) -> Result<Identity, DataDirError> {
        let _removed = fs::remove_dir_all(self.dir.drafts());
        self.dir.claim(&self.identity, format)?;
        Marker::Restoring.remove(self.dir.path())?;
        self.is_finished = true;
        Ok(self.identity.clone())
    }

    /// Finishes a machine whose history has led to a state. Its first start must know of a mirror before it listens.
    pub(crate) fn finish_after(
        self,
        state: &State,
        cluster: NewCluster,
    ) -> Result<Identity, DataDirError> {
        if let Some(mirror) = state.tree().mirror() {
            self.dir.note_mirror(mirror.source.is_protected)?;
        }
        self.finish(cluster.format(state))
    }

    /// Keeps the directory for a machine that gets its log and its identity when it joins.
    pub(crate) fn finish_for_join(mut self) -> Result<(), DataDirError> {
        self.dir.keep_etcd_out()?;
        self.dir.clear_pending_join()?;
        self.dir.restore_ownership();
        Marker::Restoring.remove(self.dir.path())?;
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for NewMachine {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        for path in self.missing.drain(..) {
            let _removed = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
        }
        self.dir.remove_created();
    }
}

/// Prints the name and the cluster of a new machine.
pub(crate) fn report_founder(identity: &Identity, out: &mut dyn Write) -> io::Result<()> {
    writeln!(
        out,
        "machine {} is the first machine of new cluster {}, which others can join",
        Printable(&identity.name),
        identity.cluster
    )
}

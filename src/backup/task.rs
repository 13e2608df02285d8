//! The backup task: copies committed entries to a backup, at intervals or once.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use etcd_log::{
    ClusterId, CopiedFile, Copier, Index, IoError, LogError, LogReader, NodeId, RaftIndex,
};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::clean::Cleanliness;
use super::encryption::{Recipient, encrypted};
use super::layout::{Series, first_of};
use super::resume::{Resumed, resume, resume_encrypted};
use super::series::StoredSeries;
use super::store::{BackupStore, BackupUrl};
use super::{BackupError, remove};
use crate::metrics::Metrics;
use crate::redaction::{LogFiles, Progress};
use crate::storage::checkpoint::{CheckpointFile, CheckpointStore, leads_into};
use crate::util::blocking::blocking;
use crate::util::error_chain::ErrorChain;
use crate::util::files::if_found;
use crate::util::lock::lock;
use crate::util::rate_limit::RateLimit;

/// The interval between warnings that a backup is behind.
pub(super) const WARNING_INTERVAL: Duration = Duration::from_hours(1);

/// A task that backs up the log of a machine. Clones share the lock for single backups.
#[derive(Clone, Debug)]
pub struct BackupTask {
    /// The machine's log.
    pub log: LogReader,
    /// The machine's checkpoints. One of them replaces the entries that the log has dropped.
    pub checkpoints: CheckpointStore,
    /// The directory for temporary files, on the machine's disk.
    pub drafts: PathBuf,
    /// The IDs of the cluster and the machine.
    pub of: (ClusterId, NodeId),
    /// The end of the committed entries, for the log of a stopped machine.
    pub end: Option<RaftIndex>,
    /// The destination of continuous backups, and their interval. If all machines are lost, so are
    /// the writes of about one interval.
    pub always: Option<(BackupUrl, Duration)>,
    /// The age up to which the continuous backup keeps history; `None` keeps all.
    pub retain: Option<Duration>,
    /// Makes the continuous backup copy at once.
    pub wake: Arc<Notify>,
    /// Allows one backup on demand at a time.
    pub turn: Arc<Mutex<()>>,
    /// The public key for which the files are encrypted, if they are.
    pub recipient: Option<Recipient>,
    /// How far the continuous backup is with the erasures.
    pub cleanliness: Arc<Mutex<Cleanliness>>,
    /// The last command that is known to be in the continuous backup.
    pub copied: Arc<Mutex<Index>>,
}

/// The progress of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The backup's directory at its destination.
    pub folder: String,
    /// The last command in the backup.
    pub index: Index,
    /// Whether the backup contains all committed commands.
    #[serde(rename = "all")]
    pub is_all: bool,
}

/// A backup in progress.
struct ActiveBackup {
    destination: Box<dyn BackupStore>,
    folder: String,
    copier: Copier,
    task: BackupTask,
    /// The files that the next one may replace.
    files: Resumed,
}

impl BackupTask {
    /// Returns the last command in the continuous backup, if there is one.
    pub fn backed_up(&self) -> Option<Index> {
        self.always.as_ref().map(|_| *lock(&self.copied))
    }

    /// Brings a backup up to date, or as far as possible within about `timeout`. Blocks.
    ///
    /// # Errors
    ///
    /// If the log cannot be read, if the destination fails, or if the machine already backs up to
    /// it continuously.
    pub fn run_once(
        &self,
        url: &BackupUrl,
        timeout: Duration,
    ) -> Result<BackupStatus, BackupError> {
        if self.always.as_ref().is_some_and(|(always, _)| always.is_same(url)) {
            return Err(BackupError::Always(url.clone()));
        }
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        // The continuous backup may run at the same time, with temporary files of its own.
        let task = Self { drafts: self.drafts.join("once"), ..self.clone() };
        // A timeout beyond the range of the clock never expires.
        let until = Instant::now().checked_add(timeout);
        let status = loop {
            match task.begin(url).and_then(|mut active| active.catch_up(until)) {
                // The log has dropped entries since this attempt began: try again.
                Err(BackupError::Log(LogError::NoLongerKept { .. })) if !is_over(until) => {}
                status => break status,
            }
        };
        let _removed = fs::remove_dir_all(&task.drafts);
        status
    }

    /// Backs up continuously while the process runs.
    pub async fn run(self, metrics: Metrics) {
        let Some((url, interval)) = self.always.clone() else { return };
        metrics.begin_backups();
        let (mut active, mut is_behind): (Option<ActiveBackup>, _) = (None, false);
        let warning_limit = RateLimit::every(WARNING_INTERVAL);
        loop {
            let begun = Instant::now();
            let (task, destination, before) = (self.clone(), url.clone(), active.take());
            let (status, now) = blocking(move || {
                let mut now = match before.map_or_else(|| task.begin(&destination), Ok) {
                    Ok(now) => now,
                    Err(error) => return (Err(error), None),
                };
                let status = now.catch_up(None);
                // After a fault, the next attempt reads the state of the backup again.
                let continues = status.is_ok();
                if !continues {
                    // The draft would keep values that are erased meanwhile.
                    let _removed = now.copier.clear_up();
                }
                (status, continues.then_some(now))
            })
            .await;
            active = now;
            match status {
                Ok(status) => {
                    *lock(&self.copied) = status.index;
                    metrics.backed_up(begun.into_std());
                    if std::mem::take(&mut is_behind) {
                        tracing::info!(
                            "backup to {url} is up to date again, at command {}",
                            status.index
                        );
                    }
                }
                Err(error) if error.is_permanent() => {
                    let why = ErrorChain(&error);
                    tracing::error!("backup to {url} stopped: {why}");
                    return;
                }
                Err(error) => {
                    let is_due = warning_limit.is_due();
                    if is_due || !is_behind {
                        let why = ErrorChain(&error);
                        tracing::warn!("backup to {url} is behind: {why}");
                    }
                    is_behind = true;
                }
            }
            let _woken = tokio::time::timeout_at(begun + interval, self.wake.notified()).await;
        }
    }

    /// Resumes the machine's newest backup; or starts a new one, if the log has dropped the next
    /// entries.
    fn begin(&self, url: &BackupUrl) -> Result<ActiveBackup, BackupError> {
        if self.log.state().missing.is_some() {
            return Err(BackupError::Missing);
        }
        fs::create_dir_all(&self.drafts).map_err(IoError::at("create", &self.drafts))?;
        let destination = url.open()?;
        // The base must fit the copier, while retention and fetched history move the start of the log.
        let (first, mut copier) = loop {
            let first = self.log.first();
            let copier = Copier::new(self.log.clone(), self.drafts.clone());
            if first == self.log.first() {
                break (first, copier);
            }
        };
        copier.clear_up()?;
        let mut series = self
            .own_series(&*destination)?
            .pop()
            .unwrap_or(Series { node: self.of.1, first: Index(1) });
        let mut folder = series.folder(self.of.0);
        destination.clear_up(&format!("{folder}/checkpoints"))?;
        let archive = format!("{folder}/archive");
        let is_new = destination.folders(&folder)?.is_empty();
        let other = |how| Err(BackupError::OtherRecipient(url.below(&folder), how));
        let resumed = match (Recipient::of_series(&*destination, &folder)?, &self.recipient) {
            (None, None) => resume(&*destination, &archive, &self.drafts, &mut copier),
            (None, Some(_)) if !is_new => other("not encrypted"),
            (Some(_), None) => other("encrypted, and this backup is not"),
            (Some(its), Some(own)) if its != *own => other("encrypted for another key"),
            (_, Some(_)) => resume_encrypted(&*destination, &archive, &mut copier),
        };
        let files = match resumed {
            Err(
                why @ (BackupError::Log(LogError::NoLongerKept { .. }) | BackupError::Damaged(_)),
            ) => {
                series.first = copier.last().next();
                let before = std::mem::replace(&mut folder, series.folder(self.of.0));
                let (before, new, why) = (url.below(&before), url.below(&folder), ErrorChain(&why));
                let first = series.first;
                tracing::warn!(
                    "cannot continue the backup in {before}: {why}; starting another one at command {first}, in {new}"
                );
                Resumed::default()
            }
            resumed => resumed?,
        };
        if files.newest.is_none() {
            self.begin_series(&*destination, &folder, first)?;
        }
        Ok(ActiveBackup { destination, folder, copier, task: self.clone(), files })
    }

    /// Returns the machine's backups at a destination, oldest first.
    pub(super) fn own_series(
        &self,
        destination: &dyn BackupStore,
    ) -> Result<Vec<Series>, BackupError> {
        let mut own = self.all_series(destination)?;
        own.retain(|series| series.node == self.of.1);
        Ok(own)
    }

    /// Returns the cluster's backups at a destination, by machine and oldest first.
    pub(super) fn all_series(
        &self,
        destination: &dyn BackupStore,
    ) -> Result<Vec<Series>, BackupError> {
        let names = destination.folders(&self.of.0.to_string())?;
        let mut all: Vec<_> = names.iter().filter_map(|name| Series::parse(name)).collect();
        all.sort();
        Ok(all)
    }

    /// Stores what precedes the first sealed file of a series, which begins with the entry `first`.
    fn begin_series(
        &self,
        destination: &dyn BackupStore,
        folder: &str,
        first: RaftIndex,
    ) -> Result<(), BackupError> {
        let series = StoredSeries { destination, folder, drafts: &self.drafts };
        series.forget_bases()?;
        if let Some(recipient) = &self.recipient {
            recipient.claim(destination, folder, &self.drafts)?;
        }
        let erased = Progress::read(&self.checkpoints).done;
        if erased > Index(0) || self.recipient.is_some() {
            // The checkpoint of an earlier attempt has other bytes.
            for file in destination.list(&format!("{folder}/checkpoints"))? {
                destination.remove(&format!("{folder}/checkpoints/{}", file.name))?;
            }
        }
        if erased > Index(0) {
            series.finish(erased)?;
        }
        self.put_base(series, first)
    }

    fn put(
        &self,
        destination: &dyn BackupStore,
        name: &str,
        file: &Path,
    ) -> Result<(), BackupError> {
        encrypted(self.recipient.as_ref(), file, &self.drafts, |file| destination.put(name, file))
    }

    /// Stores the checkpoint that the log continues from, if the log lacks its oldest entries.
    fn put_base(&self, series: StoredSeries<'_>, first: RaftIndex) -> Result<(), BackupError> {
        if first == RaftIndex(0) {
            return Ok(());
        }
        let drafts = self.drafts.join("base");
        in_empty_dir(&drafts, || {
            for file in self.checkpoints.list()?.iter().filter(|file| leads_into(file, first)) {
                if let Some(path) = self.pin(file, &drafts)?
                    && self.checkpoints.verify(&path).is_ok()
                {
                    self.check_space_to_encrypt(&path)?;
                    let name = series.path("checkpoints", &name_of(&path));
                    return self.put(series.destination, &name, &path);
                }
            }
            Err(BackupError::NoStart(first))
        })
    }

    /// Fails if the encrypted copy of a checkpoint would take the space that the log needs.
    pub(super) fn check_space_to_encrypt(&self, checkpoint: &Path) -> Result<(), BackupError> {
        let bytes = fs::metadata(checkpoint).map_err(IoError::at("read", checkpoint))?.len();
        if self.recipient.is_some() && !self.checkpoints.disk().has_space_besides_reserve(bytes) {
            return Err(BackupError::NoSpaceToEncrypt);
        }
        Ok(())
    }

    /// Returns a path of a checkpoint that the machine neither deletes nor replaces; `None` if it is deleted.
    pub(super) fn pin(
        &self,
        file: &CheckpointFile,
        dir: &Path,
    ) -> Result<Option<PathBuf>, IoError> {
        let from = &file.path;
        if self.end.is_some() {
            return Ok(Some(from.clone()));
        }
        let to = dir.join(name_of(from));
        // A copy onto an earlier link would empty the checkpoint.
        if_found(fs::remove_file(&to)).map_err(IoError::at("remove", &to))?;
        let pinned = fs::hard_link(from, &to).or_else(|_| fs::copy(from, &to).map(drop));
        Ok(if_found(pinned).map_err(IoError::at("copy", from))?.map(|()| to))
    }
}

impl ActiveBackup {
    /// Backs up all entries that are committed at the start of the call, or as many as the time
    /// allows. Later ones are left for the next call, which lets this one end under constant
    /// writes.
    fn catch_up(&mut self, until: Option<Instant>) -> Result<BackupStatus, BackupError> {
        if Progress::read(&self.task.checkpoints).files == LogFiles::Mixed {
            return Err(BackupError::Erasing);
        }
        let end = self.task.end.unwrap_or_else(|| self.copier.settled());
        while let Some(file) = self.copier.copy(end)? {
            self.put(&file)?;
            if is_over(until) {
                return Ok(self.status(false));
            }
        }
        Ok(self.status(true))
    }

    /// Stores a file, and deletes the ones that it replaces.
    fn put(&mut self, file: &CopiedFile) -> Result<(), BackupError> {
        let (name, path) = (file.name(), |name: &str| format!("{}/archive/{name}", self.folder));
        if self.files.obsolete.contains(&name) {
            // The damaged file has the same name, and `put` never replaces a file.
            self.destination.remove(&path(&name))?;
        }
        self.task.put(&*self.destination, &path(&name), file.path())?;
        let grown = self.files.newest.take().filter(|newest| first_of(newest) == first_of(&name));
        for old in self.files.obsolete.drain(..).chain(grown).filter(|old| *old != name) {
            remove(&*self.destination, &path(&old));
        }
        self.files.newest = Some(name);
        Ok(())
    }

    fn status(&self, is_all: bool) -> BackupStatus {
        BackupStatus { folder: self.folder.clone(), index: self.copier.last(), is_all }
    }
}

fn is_over(until: Option<Instant>) -> bool {
    until.is_some_and(|until| Instant::now() >= until)
}

/// Creates a directory for the duration of some work.
pub(super) fn in_empty_dir(
    dir: &Path,
    work: impl FnOnce() -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    let _removed = fs::remove_dir_all(dir);
    fs::create_dir_all(dir).map_err(IoError::at("create", dir))?;
    let done = work();
    fs::remove_dir_all(dir).map_err(IoError::at("remove", dir))?;
    done
}

pub(super) fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

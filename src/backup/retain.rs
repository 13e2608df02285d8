//! `--backup-retain`: adds bases to the continuous backup, and deletes what precedes one that is old enough.
//!
//! ```text
//!                    │◀────────── the age ──────────▶│
//! ─ deleted ─ base ─────── base ─────── base ─────── the last command in the backup
//! ```
//!
//! The age is logged time, and counts from the end of the backup, so one that is behind loses nothing.

use std::path::PathBuf;
use std::time::Duration;

use etcd_log::{Digest, Index, LogTime};
use etcd_projections::SnapshotHeader;

use super::BackupError;
use super::bases::Base;
use super::encryption::encrypted;
use super::series::StoredSeries;
use super::task::{BackupTask, in_empty_dir, name_of};
use crate::storage::checkpoint::CheckpointFile;

/// The number of bases within the age. More of them make the log shorter, and each has all the data.
const BASES: u32 = 4;

/// A verified checkpoint of the machine, under a name that neither retention nor an erasure changes.
pub(super) struct HeldCheckpoint {
    name: String,
    path: PathBuf,
    header: SnapshotHeader,
}

impl BackupTask {
    /// Applies the retention to the continuous backup, whose last command is `last`, at the time `end`. Blocks.
    ///
    /// # Errors
    ///
    /// If the destination fails, or a checkpoint cannot be read. Each step can be repeated.
    pub(super) fn apply_retention(&self, last: Index, end: LogTime) -> Result<(), BackupError> {
        let (Some((url, _)), Some(age)) = (&self.always, self.retain) else { return Ok(()) };
        let destination = url.open()?;
        let mut own = self.own_series(&*destination)?;
        let Some(folder) = own.pop().map(|series| series.folder(self.of.0)) else { return Ok(()) };
        let drafts = self.drafts.join("retain");
        let series = StoredSeries { destination: &*destination, folder: &folder, drafts: &drafts };
        in_empty_dir(&drafts, || {
            if let Some(base) = next_start(series, before(end, age))? {
                series.set_start(&base)?;
                let Base { index, record, .. } = base;
                tracing::info!("backup to {url} now begins at command {index}, at {}", record.time);
            }
            series.remove_before_start()?;
            if series.start()?.0 > Index(0) {
                for earlier in own {
                    StoredSeries { folder: &earlier.folder(self.of.0), ..series }.remove_all()?;
                }
            }
            let due = before(end, age / BASES);
            if series.bases()?.last().is_none_or(|base| base.record.time <= due) {
                self.add_base(series, last)?;
            }
            Ok(())
        })
    }

    /// Returns the time of a command, if the log has it.
    pub(super) fn time_of(&self, command: Index) -> Result<Option<LogTime>, BackupError> {
        let (entry, before) = self.log.find(command)?;
        if before >= command {
            return Ok(None);
        }
        let entries = self.log.entries(entry..entry.next(), 0)?;
        Ok(entries.first().and_then(|entry| entry.batch()).map(|batch| batch.time))
    }

    /// Stores the machine's newest checkpoint before the command `last`, if the series has none as new.
    fn add_base(&self, series: StoredSeries<'_>, last: Index) -> Result<(), BackupError> {
        let newest = series.checkpoints()?.last().map(|file| file.index).unwrap_or_default();
        // An earlier one may have values that have left the series.
        let done = series.done()?;
        let fits = |file: &CheckpointFile| (newest.next().max(done)..last).contains(&file.index);
        let Some(file) = self.checkpoints.list()?.into_iter().rfind(fits) else { return Ok(()) };
        match self.hold(&file, series)? {
            // A redacted state must not precede the original entries that the series still has.
            Some(held) if held.header.digest != Digest::ERASED => {
                self.store_base(&held, series, done)
            }
            _ => Ok(()),
        }
    }

    /// Keeps and verifies a checkpoint of the machine; `None` if it is deleted.
    pub(super) fn hold(
        &self,
        file: &CheckpointFile,
        series: StoredSeries<'_>,
    ) -> Result<Option<HeldCheckpoint>, BackupError> {
        let Some(path) = self.pin(file, series.drafts)? else { return Ok(None) };
        self.checkpoints.verify(&path)?;
        let read = self.checkpoints.read_as(&path, |contents| {
            contents.items.for_each(drop);
            Ok(contents.header.clone())
        });
        Ok(Some(HeldCheckpoint { name: name_of(&file.path), header: read?.state, path }))
    }

    /// Stores a checkpoint that has no values of the erasures up to `done`.
    pub(super) fn store_base(
        &self,
        held: &HeldCheckpoint,
        series: StoredSeries<'_>,
        done: Index,
    ) -> Result<(), BackupError> {
        let HeldCheckpoint { name, path, header } = held;
        self.check_space_to_encrypt(path)?;
        series.write_record(name, header.position.time, None)?;
        encrypted(self.recipient.as_ref(), path, series.drafts, |stored| {
            series.destination.put(&series.path("checkpoints", name), stored)?;
            // `etcd backup erase` may have ended meanwhile, without seeing this file.
            if series.done()? > done.max(header.position.index) {
                return series.remove_base(name);
            }
            series.write_record(name, header.position.time, Some(stored))
        })
    }
}

/// Returns the newest intact base up to a time that the whole log follows. Deletes those that are incomplete or
/// found damaged.
fn next_start(series: StoredSeries<'_>, limit: LogTime) -> Result<Option<Base>, BackupError> {
    let Some((first, last)) = series.commands()? else { return Ok(None) };
    for base in series.spare_bases()?.into_iter().rev() {
        if base.record.hash.is_none() {
            series.remove_base(&base.name)?;
        } else if base.record.time <= limit && (first..last).contains(&base.index) {
            if series.is_intact(&base)? {
                return Ok(Some(base));
            }
            let path = series.path("checkpoints", &base.name);
            tracing::warn!(
                "backup file {path} is damaged: deleting it, and keeping the log before it"
            );
            series.remove_base(&base.name)?;
        }
    }
    Ok(None)
}

pub(super) fn before(time: LogTime, age: Duration) -> LogTime {
    LogTime(time.0.saturating_sub(u64::try_from(age.as_nanos()).unwrap_or(u64::MAX)))
}

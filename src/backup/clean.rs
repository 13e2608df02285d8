//! Carrying a machine's erasures over to its continuous backup.

use std::collections::BTreeSet;

use etcd_log::{Index, NodeId, RaftIndex};

use super::BackupError;
use super::encryption::{Identities, Recipient};
use super::layout::Series;
use super::series::StoredSeries;
use super::store::BackupUrl;
use super::task::{BackupTask, in_empty_dir, name_of};
use crate::redaction::{EraseError, LogFiles, Pace, Progress};
use crate::storage::checkpoint::CheckpointFile;
use crate::util::lock::lock;

/// How far a continuous backup is with the erasures.
#[derive(Clone, Debug, Default)]
pub struct Cleanliness {
    /// The newest erasure whose values have left it, and the backups of removed machines beside it.
    pub done: Index,
    /// Whether its files are being replaced. A further erasure would make that start again.
    pub is_rewriting: bool,
    /// Why a later one is not done, if waiting does not help.
    pub obstacle: Option<String>,
}

impl BackupTask {
    /// Returns how far the continuous backup is with the erasures, if there is one.
    pub fn cleanliness(&self) -> Option<Cleanliness> {
        self.always.as_ref().map(|_| lock(&self.cleanliness).clone())
    }

    /// Cleans all series of this machine, the newest first. Then fails if that of a removed one is not clean.
    pub(super) fn clean(
        &self,
        url: &BackupUrl,
        progress: &Progress,
        members: &BTreeSet<NodeId>,
        pace: &mut Pace,
    ) -> Result<(), BackupError> {
        let (cluster, node) = self.of;
        let destination = url.open()?;
        let drafts = self.drafts.join("erase");
        let template = StoredSeries { destination: &*destination, folder: "", drafts: &drafts };
        let mut all = self.all_series(&*destination)?;
        all.retain(|series| series.node == node || !members.contains(&series.node));
        all.sort_by_key(|series| series.node == node);
        let newest = all.last().copied().filter(|series| series.node == node);
        let mut unclean: Vec<(Series, Index)> = Vec::new();
        for series in all.into_iter().rev() {
            let stored = StoredSeries { folder: &series.folder(cluster), ..template };
            let done = stored.done()?;
            if done < progress.done && (Some(series) == newest || !stored.is_empty()?) {
                unclean.push((series, done));
            }
        }
        // An operator may have cleaned or deleted some.
        let done = unclean.iter().map(|(_, done)| *done).min();
        lock(&self.cleanliness).done = done.unwrap_or(progress.done);
        for (series, _) in unclean {
            let stored = StoredSeries { folder: &series.folder(cluster), ..template };
            let location = url.below(stored.folder);
            let ends_before = stored.commands()?.is_none_or(|(_, last)| last < progress.done);
            if series.node != node {
                let advice = if ends_before { "" } else { ", or run etcd backup erase" };
                return Err(BackupError::OfRemoved(location, advice));
            }
            if ends_before && Some(series) == newest {
                return Err(EraseError::Waiting("the next backup").into());
            }
            if ends_before {
                return Err(BackupError::EndsBefore(location, progress.done));
            }
            if Recipient::of_series(&*destination, stored.folder)?.is_some() {
                return Err(BackupError::Encrypted(url.clone()));
            }
            lock(&self.cleanliness).is_rewriting = true;
            let cleaned = in_empty_dir(&drafts, || self.clean_series(stored, progress, pace));
            lock(&self.cleanliness).is_rewriting = false;
            cleaned?;
        }
        lock(&self.cleanliness).done = progress.done;
        Ok(())
    }

    fn clean_series(
        &self,
        series: StoredSeries<'_>,
        progress: &Progress,
        pace: &mut Pace,
    ) -> Result<(), BackupError> {
        series.remove_before_start()?;
        let checkpoints = series.destination.list(&format!("{}/checkpoints", series.folder))?;
        let bytes: u64 = series.files()?.iter().chain(&checkpoints).map(|file| file.bytes).sum();
        let has_space = |bytes| self.checkpoints.disk().has_space_besides_reserve(bytes);
        if let Some(since) = progress.first_redacted_after(series.done()?)
            && since >= self.log.first()
        {
            let mut outdated = series.checkpoints()?;
            outdated.retain(|file| file.raft_index >= since && file.index < progress.done);
            let spare = series.spare_bases()?;
            let own = self.checkpoints.list()?;
            // A base that moves delays retention, but a copy of the series must not crowd the volume.
            let is_replaceable = |file: &CheckpointFile| {
                spare.iter().any(|base| base.index == file.index)
                    && (!has_space(4 * bytes)
                        || own.iter().any(|own| own.raft_index == file.raft_index))
            };
            if outdated.iter().all(is_replaceable) {
                return self.copy_redacted(series, since, &outdated, progress, pace);
            }
        }
        // A pass writes a checkpoint again, and the values of a state.
        let largest = checkpoints.iter().map(|file| file.bytes).max().unwrap_or(0);
        if !has_space(bytes + 2 * largest) {
            return Err(BackupError::NoSpaceToErase);
        }
        series.redact(&Identities::default(), self.checkpoints.disk(), pace).map(drop)
    }

    /// Replaces the entries from `since` on by those of the machine, and each outdated base by its next checkpoint.
    fn copy_redacted(
        &self,
        series: StoredSeries<'_>,
        since: RaftIndex,
        outdated: &[CheckpointFile],
        progress: &Progress,
        pace: &mut Pace,
    ) -> Result<(), BackupError> {
        // What a later erasure has redacted must not precede the originals after this one.
        let mut before_store = || {
            pace.pause()?;
            let is_same = progress.files == LogFiles::Uniform
                && Progress::read(&self.checkpoints) == *progress;
            is_same.then_some(()).ok_or(EraseError::Waiting("a later erasure"))
        };
        series.copy_again(&self.log, (since, progress.done), &mut before_store)?;
        let mut end = progress.done;
        for base in outdated.iter().rev() {
            let own = self.checkpoints.list()?;
            let next = own.iter().find(|own| own.raft_index >= base.raft_index && own.index < end);
            let held = next.map(|file| self.hold(file, series)).transpose()?.flatten();
            before_store()?;
            series.remove_base(&name_of(&base.path))?;
            held.map_or(Ok(()), |held| self.store_base(&held, series, progress.done))?;
            end = base.index;
        }
        series.finish(progress.done)
    }
}

//! The task that carries a machine's erasures over to its continuous backup. It runs beside the one that
//! copies, so new commands are backed up however long it takes.

use std::fs;
use std::time::Duration;

use etcd_log::{Index, IoError};

use super::BackupError;
use super::encryption::{Identities, Recipient};
use super::erase::SeriesEraser;
use super::layout::commands_of;
use super::store::BackupUrl;
use super::task::BackupTask;
use crate::erasure::{EraseError, Pace, Progress};
use crate::storage::checkpoint::parse_name;
use crate::util::blocking::blocking;
use crate::util::error_chain::ErrorChain;
use crate::util::lock::lock;

/// The longest interval at which the task looks for work.
const INTERVAL: Duration = Duration::from_secs(10);

/// How many times as long as a failed attempt the pause after it is.
const PAUSE_FACTOR: u32 = 10;

/// How far a continuous backup is with the erasures.
#[derive(Clone, Debug, Default)]
pub struct Cleanliness {
    /// The newest erasure whose values have left it.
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

    /// Removes erased values from the continuous backup, until `must_stop` holds.
    pub async fn keep_clean(self, must_stop: impl Fn() -> bool + Clone + Send + 'static) {
        let Some((url, interval)) = self.always.clone() else { return };
        while !must_stop() {
            let (task, url, log) = (self.clone(), url.clone(), self.log.clone());
            let (mut pace, begun) = (
                Pace::new(move || log.state().last, must_stop.clone()),
                tokio::time::Instant::now(),
            );
            let obstacle = match blocking(move || task.clean(&url, &mut pace)).await {
                Ok(()) | Err(BackupError::Erase(EraseError::Waiting(_) | EraseError::Stopped)) => {
                    None
                }
                Err(error) => Some(ErrorChain(&error).to_string()),
            };
            let before = std::mem::replace(&mut lock(&self.cleanliness).obstacle, obstacle.clone());
            if let (Some(why), None) = (&obstacle, before) {
                tracing::warn!("the backup still has erased values: {why}");
            }
            let pause = obstacle.map_or(Duration::ZERO, |_| begun.elapsed() * PAUSE_FACTOR);
            if !must_stop() {
                tokio::time::sleep(interval.min(INTERVAL) + pause).await;
            }
        }
    }

    /// Cleans all series of this machine, the newest first.
    fn clean(&self, url: &BackupUrl, pace: &mut Pace) -> Result<(), BackupError> {
        let progress = Progress::read(&self.checkpoints);
        if progress.done <= lock(&self.cleanliness).done {
            return Ok(());
        }
        let (destination, drafts) = (url.open()?, self.drafts.join("erase"));
        let own = self.own_series(&*destination)?.into_iter().rev();
        let folders: Vec<_> = own.map(|series| series.folder(self.of.0)).collect();
        let all = folders.iter().map(|folder| SeriesEraser {
            destination: &*destination,
            folder,
            drafts: &drafts,
        });
        let done = all.clone().map(SeriesEraser::done).collect::<Result<Vec<_>, _>>()?;
        // An operator may have cleaned them.
        lock(&self.cleanliness).done = done.iter().copied().min().unwrap_or_default();
        for (age, series) in all.enumerate() {
            if done[age] >= progress.done {
                continue;
            }
            let last = series.files()?.last().and_then(|file| commands_of(&file.name));
            if last.is_none_or(|(_, last)| last < progress.done) {
                let ended = BackupError::EndsBefore(url.below(series.folder), progress.done);
                return Err(if age == 0 {
                    EraseError::Waiting("the next backup").into()
                } else {
                    ended
                });
            }
            if Recipient::of_series(&*destination, series.folder)?.is_some() {
                return Err(BackupError::Encrypted(url.clone()));
            }
            let _removed = fs::remove_dir_all(&drafts);
            fs::create_dir_all(&drafts).map_err(IoError::at("create", &drafts))?;
            lock(&self.cleanliness).is_rewriting = true;
            let cleaned = self.clean_series(series, &progress, pace);
            lock(&self.cleanliness).is_rewriting = false;
            fs::remove_dir_all(&drafts).map_err(IoError::at("remove", &drafts))?;
            cleaned?;
        }
        lock(&self.cleanliness).done = progress.done;
        Ok(())
    }

    fn clean_series(
        &self,
        series: SeriesEraser<'_>,
        progress: &Progress,
        pace: &mut Pace,
    ) -> Result<(), BackupError> {
        let bases = series.destination.list(&format!("{}/checkpoints", series.folder))?;
        let mut bases = bases.iter().filter_map(|file| parse_name(file.name.as_ref()));
        if let Some(since) = progress.first_redacted_after(series.done()?)
            && since >= self.log.first()
            && bases.all(|base| base.raft_index < since)
        {
            // Entries that a later erasure has redacted must not precede the originals after this one.
            return series.copy_again(&self.log, (since, progress.done), || {
                pace.pause()?;
                let is_same = !progress.is_rewriting
                    && !progress.is_mixed
                    && Progress::read(&self.checkpoints) == *progress;
                is_same.then_some(()).ok_or(EraseError::Waiting("a later erasure"))
            });
        }
        let bytes = series.files()?.iter().map(|file| file.bytes).sum();
        if !self.checkpoints.disk().has_space_besides_reserve(bytes) {
            return Err(BackupError::NoSpaceToErase);
        }
        series.redact(&Identities::default(), pace).map(drop)
    }
}

//! When the writer copies: once, at intervals, and before the machine stops.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::metrics::Metrics;
use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_base::util::rate_limit::RateLimit;
use etcd_log::LogError;
use tokio::time::Instant;

use super::Writer;
use crate::backup::BackupError;
use crate::backup::reach_file::ReachFile;
use crate::backup::rollback::Comparison;
use crate::backup::shared::WriterAction;
use crate::backup::store::BackupUrl;
use crate::backup::task::{BackupStatus, BackupTask, Continuous};

/// The interval between warnings that a backup is behind.
const WARNING_INTERVAL: Duration = Duration::from_hours(1);

/// The interval between copies until the backup has the commands from before the start.
const STARTING_INTERVAL: Duration = Duration::from_secs(1);

impl BackupTask {
    /// Brings a backup up to date, or as far as possible within about `timeout`. Blocks.
    ///
    /// # Errors
    ///
    /// If the log cannot be read, if the destination fails, if the machine already backs up to
    /// it continuously, or if only this backup there would not be encrypted.
    pub fn run_once(
        &self,
        url: &BackupUrl,
        timeout: Duration,
    ) -> Result<BackupStatus, BackupError> {
        if self.continuous.as_ref().is_some_and(|continuous| continuous.url.is_same(url)) {
            return Err(BackupError::Always(url.clone()));
        }
        let _turn = lock(&self.shared.turn);
        if self.recipient.is_none() {
            self.place(url, &self.drafts)?.refuse_plain_beside_encrypted()?;
        }

        // The continuous backup may run at the same time, with temporary files of its own.
        let drafts = self.drafts.below("once");
        drafts.remove_folder();
        let task = Self { drafts, continuous: None, shared: Arc::default(), ..self.clone() };
        // A newer series there would hide a rollback from the next start.
        if self.source.end.is_some() && ReachFile::read(&self.source, url).is_of_destination() {
            task.shared.comparison.send_replace(Comparison::Due);
        }
        // A timeout beyond the range of the clock never expires.
        let until = Instant::now().checked_add(timeout);
        let is_over = || until.is_some_and(|until| Instant::now() >= until);
        let status = loop {
            match Writer::open(&task, url, WriterAction::Continue)
                .and_then(|mut it| it.catch_up(is_over))
            {
                // The log has dropped entries since this attempt began: try again.
                Err(BackupError::Log(LogError::NoLongerKept { .. })) if !is_over() => {}
                status => break status,
            }
        };
        task.drafts.remove_folder();
        status
    }

    /// Backs up continuously while the process runs, or until a machine that has started as a sole member is found to be
    /// older than its backup.
    pub async fn run(self, metrics: Metrics, is_sole_member: bool) {
        let Some(Continuous { url, interval, .. }) = self.continuous.clone() else { return };
        if is_sole_member {
            self.shared.comparison.send_replace(Comparison::Due);
        }
        metrics.begin_backups();
        let warning_limit = RateLimit::every(WARNING_INTERVAL);
        let found_at_start = self.source.log.last_command();
        let mut writer = None;
        let mut is_behind = false;
        loop {
            let begun = Instant::now();
            let task = self.clone();
            let destination = url.clone();
            // After a fault, the next round reads the state of the backup again.
            let previous = writer.take();
            match blocking(move || task.round(&destination, previous)).await {
                Ok(next) => {
                    writer = Some(next);
                    metrics.backed_up(begun.into_std());
                    if std::mem::take(&mut is_behind) {
                        let last = self.shared.facts().copied;
                        tracing::info!("backup to {url} is up to date again, at command {last}");
                    }
                }
                Err(BackupError::Later(_)) => return,
                Err(error @ (BackupError::OtherRecipient(..) | BackupError::Setting(_))) => {
                    tracing::error!("backup to {url} stopped: {error}");
                    self.shared.facts().checked.unusable = Some(error.to_string());
                    self.shared.comparison.send_replace(Comparison::Done);
                    return;
                }
                Err(error) => {
                    self.shared.facts().is_full |= matches!(error, BackupError::Full(_));
                    if warning_limit.is_due() || !is_behind {
                        tracing::warn!("backup to {url} is behind: {}", ErrorChain(&error));
                    }
                    is_behind = true;
                }
            }
            self.shared.rounds.send_replace(Some(begun));
            // After a crash, the last commands count as committed only once there is a leader.
            let found = found_at_start.min(self.source.log.last_command());
            let is_starting = !is_behind && self.shared.facts().copied < found;
            let pause = if is_starting { interval.min(STARTING_INTERVAL) } else { interval };
            let _woken = tokio::time::timeout_at(begun + pause, self.shared.wake.notified()).await;
        }
    }

    /// Copies all that is committed. Returns the writer for the next round.
    fn round(&self, url: &BackupUrl, previous: Option<Writer>) -> Result<Writer, BackupError> {
        let action = std::mem::take(&mut self.shared.facts().action);
        if let Some(mut writer) = previous.filter(|_| action == WriterAction::Continue) {
            match writer.catch_up(|| false) {
                Err(error @ BackupError::Replaced(_)) => tracing::warn!("backup {error}"),
                // The machine has received a checkpoint, or deleted history.
                Err(BackupError::Log(LogError::NoLongerKept { .. })) => {}
                copied => return copied.map(|_| writer),
            }
        }
        let mut writer = Writer::open(self, url, action)?;
        writer.catch_up(|| false)?;
        Ok(writer)
    }

    /// Sends the rest of the log to the continuous backup, as far as that is possible before a deadline.
    pub async fn finish(&self, deadline: Instant) {
        let Some(Continuous { url, .. }) = &self.continuous else { return };
        let has_all = || self.shared.facts().copied >= self.source.log.last_command();
        if has_all() {
            return;
        }
        let asked = Some(Instant::now());
        let mut rounds = self.shared.rounds.subscribe();
        self.wake();
        let _ended =
            tokio::time::timeout_at(deadline, rounds.wait_for(|begun| *begun >= asked)).await;
        if !has_all() {
            tracing::warn!(
                "backup to {url} may lack the last writes; the next start or etcd backup make adds them"
            );
        }
    }
}

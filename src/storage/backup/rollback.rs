//! A sole member that is older than its continuous backup: its directory was put back.
//!
//! ```text
//! start ─▶ first comparison with its series ─┬─ that has commands which the log lacks ─▶ the machine has to stop
//!                                            └─ otherwise ─▶ the backup goes on, and no later finding stops it
//! ```
//!
//! Only the first comparison counts, whenever the destination allows it. Commands that appear later are those of a second
//! process, and this one has the directory that the backup has belonged to.
//!
//! Not here: a member of a larger cluster, which gets missing commands from the others, or is excluded by them.

use super::BackupError;
use super::store::BackupUrl;
use super::task::BackupTask;

/// A backup with commands that its machine lacks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this machine runs on an older copy of its directory: its backup in {0} has writes that it lacks"
)]
pub struct LaterBackup(
    /// The URL of the cluster's directory at the destination.
    pub String,
);

/// The progress of the first comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Comparison {
    /// The machine is not known to be a sole member, or the backup is not continuous.
    #[default]
    NotNeeded,
    Due,
    /// It has found nothing, or the settings rule it out.
    Done,
    Failed(LaterBackup),
}

impl BackupTask {
    /// Waits until a sole member has compared its log with the continuous backup, or has failed to read that once.
    pub async fn until_compared(&self) {
        let mut comparison = self.shared.comparison.subscribe();
        let mut rounds = self.shared.rounds.subscribe();
        // `self` holds the senders.
        tokio::select! {
            _ = comparison.wait_for(|it| matches!(it, Comparison::Done | Comparison::Failed(_))) => {}
            _ = rounds.wait_for(Option::is_some) => {}
        }
    }

    /// Waits until that comparison finds commands that the machine lacks.
    pub async fn until_later(&self) -> LaterBackup {
        let mut comparison = self.shared.comparison.subscribe();
        loop {
            if let Comparison::Failed(later) = &*comparison.borrow_and_update() {
                return later.clone();
            }
            comparison.changed().await.expect("`self` holds the sender");
        }
    }

    /// Notes whether the newest series has commands that the log lacks. Fails if the machine has to stop for that.
    pub(super) fn note_comparison(
        &self,
        url: &BackupUrl,
        has_other_commands: bool,
    ) -> Result<(), BackupError> {
        let comparison = &self.shared.comparison;
        if *comparison.borrow() != Comparison::Due {
            return Ok(());
        }
        if !has_other_commands {
            comparison.send_replace(Comparison::Done);
            return Ok(());
        }
        let later = LaterBackup(url.below(&self.source.cluster.to_string()));
        comparison.send_replace(Comparison::Failed(later.clone()));
        Err(BackupError::Later(later))
    }
}

//! A sole member that has an empty or an old store. No majority can correct it, so it has to stop.
//!
//! It relies only on what it has asked for itself: its backup, and a cluster that lists it (`members::outdated`).

use std::time::Duration;

use etcd_cluster::consensus::Timing;
use etcd_cluster::members::ListedElsewhere;
use etcd_log::Revision;
use etcd_storage::backup::{BackupTask, LaterBackup};
use futures_util::FutureExt as _;
use futures_util::future::{OptionFuture, join3};

use super::Node;

/// How long a start waits for the backup and for the addresses of `-C`. A later response still stops the machine.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// The heartbeats for which a start waits for a notice from the leader of a cluster.
const NOTICE_HEARTBEATS: u32 = 3;

/// Why a sole member must not serve its store.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Outdated {
    /// Its backup has commands that it lacks.
    #[error(transparent)]
    Backup(LaterBackup),
    /// Another cluster, or a later history of its own, lists it as a member.
    #[error(transparent)]
    Listed(ListedElsewhere),
}

impl Node {
    /// Checks the store of a sole member, before it serves clients. Its peer port must be open. `may_be_expected` says
    /// whether another cluster can know the address of that port.
    ///
    /// # Errors
    ///
    /// If it is outdated.
    pub async fn check_not_outdated(&self, may_be_expected: bool) -> Result<(), Outdated> {
        if self.inner.consensus.sole_member_since().is_none() {
            return Ok(());
        }
        let members = &self.inner.members;
        // Without `-C`, it learns whom to ask only from a notice.
        let awaits_notice = may_be_expected && members.hints.is_empty();
        let notice = awaits_notice.then(|| tokio::time::sleep(self.notice_wait()));
        let backup = self.continuous_backup().map(BackupTask::until_compared);
        let checks = join3(
            members.ask_listed_addresses(),
            OptionFuture::from(backup),
            OptionFuture::from(notice),
        );
        tokio::select! {
            biased;
            outdated = self.until_outdated() => return Err(outdated),
            _in_time = tokio::time::timeout(START_TIMEOUT, checks) => {}
        }
        // The last check may have found it.
        self.until_outdated().now_or_never().map_or(Ok(()), Err)
    }

    /// Returns how long another cluster may take to call this machine, if that has the same timing.
    fn notice_wait(&self) -> Duration {
        let Timing { heartbeat, election: (_, longest_election), .. } = self.inner.consensus.timing;
        if self.inner.published.now().state.tree().revision() == Revision::FIRST {
            // It may have lost its directory. The cluster may have lost its leader with it, and then calls only for
            // an election.
            longest_election + heartbeat
        } else {
            NOTICE_HEARTBEATS * heartbeat
        }
    }

    /// Waits until this machine is found to be an outdated sole member.
    pub async fn until_outdated(&self) -> Outdated {
        let backup = OptionFuture::from(self.continuous_backup().map(BackupTask::until_later));
        tokio::select! {
            biased;
            listed = self.inner.members.until_listed_elsewhere() => Outdated::Listed(listed),
            Some(later) = backup => Outdated::Backup(later),
        }
    }
}

//! What operators and monitoring ask of a machine: its status, backups and certificates.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::health::{FullDisk, LimitKind};
use etcd_base::metrics::Metrics;
use etcd_base::util::blocking::blocking;
use etcd_cluster::authentication::Principal;
use etcd_cluster::members::MemberStatus;
use etcd_cluster::peers::Details;
use etcd_cluster::reads_and_writes::error::{ReadError, Unavailable};
use etcd_log::{Alarm, AlarmKind, KeyPath, Machine, MemberRole};
use etcd_projections::{Denied, Permission, alarms};
use etcd_storage::backup::{BackupError, BackupStatus, BackupUrl, Recipient};

use super::certificate_authority::RotateError;
use super::client::Client;
use super::reads::Freshness;

/// Why a machine's log was not backed up.
#[derive(Debug, thiserror::Error)]
pub enum BackUpError {
    /// Only the owner of the machine's directory may do this.
    #[error("not permitted: use the admin socket in the machine's directory")]
    NotOwner,
    /// The machine has no log on disk.
    #[error("its log is not on disk")]
    NotOnDisk,
    /// The log cannot be read, or not written to the destination.
    #[error(transparent)]
    Failed(#[from] BackupError),
}

impl Client {
    /// Replaces the certificate authority of the cluster on all machines, if they issue their
    /// certificates themselves. Returns the names of the machines.
    ///
    /// # Errors
    ///
    /// If the client does not own the machine's directory, or not all machines complete each step.
    pub async fn rotate_authority(&self) -> Result<Vec<Arc<str>>, RotateError> {
        if self.principal != Principal::Owner {
            return Err(RotateError::NotOwner);
        }
        self.node.rotate_authority().await
    }

    /// Backs up the machine's log, as far as possible within about `timeout`. A recipient replaces its own.
    ///
    /// # Errors
    ///
    /// If the client does not own the machine's directory, the log cannot be read, or the
    /// destination cannot be written.
    pub async fn back_up(
        &self,
        to: BackupUrl,
        recipient: Option<Recipient>,
        timeout: Duration,
    ) -> Result<BackupStatus, BackUpError> {
        if self.principal != Principal::Owner {
            return Err(BackUpError::NotOwner);
        }
        let mut backup_task = self.node.inner.backup_task.clone().ok_or(BackUpError::NotOnDisk)?;
        backup_task.recipient = recipient.or(backup_task.recipient);
        Ok(blocking(move || backup_task.run_once(&to, timeout)).await?)
    }

    /// Returns internal state for debugging. Returns `None` if the client does not own the
    /// machine's directory.
    pub fn debug(&self) -> Option<String> {
        if self.principal != Principal::Owner {
            return None;
        }
        let inner = &self.node.inner;
        let (consensus, waiting) = (inner.consensus.debug(), inner.proposer.waiting());
        Some(format!("consensus: {consensus}\nwaiting requests: {waiting}\n"))
    }

    /// Returns all machines and their status.
    ///
    /// # Errors
    ///
    /// If the client is not authenticated.
    pub async fn list_machines(&self) -> Result<Vec<MemberStatus>, Denied> {
        self.require_user()?;
        let members = &self.node.inner.members;
        if !self.node.is_replay() {
            return Ok(members.list().await);
        }
        // It knows nothing of the machines in its log.
        let machine = members.identity.machine.clone();
        let mut status = members.own_status();
        status.leads = true;
        let status = Some(status);
        Ok(vec![MemberStatus { machine, votes: true, role: MemberRole::Voter, status }])
    }

    /// Returns the details of a listed machine; `None` if it does not report them.
    pub async fn details_of(&self, listed: &MemberStatus) -> Option<Details> {
        // A machine that has just failed to respond is not waited for again.
        listed.status.as_ref()?;
        let mut details = self.node.details_of(listed.machine.node).await?;
        if let Some(recording) = &mut details.mirror {
            // It may name a key, and any user may read the details.
            recording.reason = None;
        }
        Some(details)
    }

    /// Returns all machines that this one knows, once it serves stale reads.
    ///
    /// # Errors
    ///
    /// If that takes longer than `timeout`, or the client is not authenticated.
    pub async fn machines(&self, timeout: Duration) -> Result<Vec<Machine>, ReadError> {
        let now = self.node.inner.reads.state(Freshness::Stale, timeout).await?;
        self.require_user()?;
        Ok(now.state.machines().iter().cloned().collect())
    }

    /// Returns the leader, if it is known.
    ///
    /// # Errors
    ///
    /// If the client is not authenticated.
    pub fn leader(&self) -> Result<Option<Machine>, Denied> {
        self.require_user()?;
        Ok(self.node.leader())
    }

    /// Returns the metrics in the Prometheus text format.
    ///
    /// # Errors
    ///
    /// If they need a user, and the client is not authenticated.
    pub fn metrics(&self) -> Result<String, Denied> {
        if !self.node.has_open_metrics() {
            self.require_user()?;
        }
        Ok(self.node.metrics().text(self.node.readings(&self.known_alarms())))
    }

    /// Returns the counters and histograms of the machine, to record what is done for this client.
    pub fn counters(&self) -> &Metrics {
        self.node.metrics()
    }

    /// Waits until this machine can serve a linearizable read. Requires no permission.
    ///
    /// # Errors
    ///
    /// If it cannot within `timeout`.
    pub async fn until_readable(&self, timeout: Duration) -> Result<(), Unavailable> {
        if self.node.is_replay() {
            return Ok(());
        }
        self.node.inner.reads.barrier.pass(timeout).await
    }

    /// Returns whether the machine still waits for its vote. A replica does not. Requires no permission.
    pub fn lacks_vote(&self) -> bool {
        !self.node.has_vote() && self.node.role() != MemberRole::Replica && !self.node.is_replay()
    }

    /// Returns whether the cluster is new, and still refuses writes. Requires no permission.
    pub fn is_founding(&self) -> bool {
        self.node.is_founding()
    }

    /// Returns what a lack of disk space means for requests; `None` if there is space. Requires no permission.
    pub fn full_disk(&self) -> Option<FullDisk> {
        self.node.full_disk()
    }

    /// Returns whether the disk completes writes. Requires no permission.
    pub fn has_working_disk(&self) -> bool {
        !self.node.inner.log.is_hanging()
    }

    /// Returns whether files of the data directory have vanished. Requires no permission.
    pub fn has_lost_files(&self) -> bool {
        self.node.inner.log.vanished_file().is_some()
    }

    /// Returns whether the events that this machine applies are stored. Requires no permission.
    pub fn stores_events(&self) -> bool {
        self.node.inner.past.stores_events()
    }

    /// Returns the name of a damaged sealed file of the log, if one was found. Requires no
    /// permission.
    pub fn damaged_file(&self) -> Option<String> {
        self.node.inner.log.damaged_file()
    }

    /// Returns whether writes that add data are refused. Requires no permission.
    pub fn is_at_data_limit(&self) -> bool {
        let limit = self.node.inner.data_limits.lowest();
        limit.used >= limit.max
    }

    /// Returns what sets the data limit of the cluster. Requires no permission.
    pub fn kind_of_data_limit(&self) -> LimitKind {
        self.node.kind_of_data_limit()
    }

    /// Returns the current alarms, if the client is authenticated.
    pub async fn alarms(&self, timeout: Duration) -> Result<Vec<Alarm>, ReadError> {
        drop(self.node.inner.reads.state(Freshness::Linearizable, timeout).await?);
        self.require_user()?;
        Ok(self.known_alarms())
    }

    /// Returns the alarms that this machine knows of. Those for a full disk and for the data limit are
    /// not stored: they end as soon as there is space. Requires no permission.
    pub fn known_alarms(&self) -> Vec<Alarm> {
        let (inner, now) = (&self.node.inner, self.node.current());
        let reached = inner.data_limits.all().filter(|limit| limit.used >= limit.max);
        let full_disk = inner.disk.is_low().then(|| inner.consensus.me());
        let mut known: Vec<_> = alarms(now.state.tree()).collect();
        for machine in reached.map(|limit| limit.machine).chain(full_disk) {
            let alarm = Alarm { machine, kind: AlarmKind::NoSpace };
            if !known.contains(&alarm) {
                known.push(alarm);
            }
        }
        known
    }

    /// Returns a size and its limit, in bytes: those of the quota of `/` if that is lower than the data
    /// limit, and otherwise those of the data limit. Requires no permission.
    pub fn size_and_limit(&self) -> (u64, u64) {
        let (now, limit) = (self.node.current(), self.node.inner.data_limits.lowest());
        let mut quotas = now.state.quotas().iter();
        let lower = quotas.find(|quota| quota.prefix.is_root() && quota.most < limit.max);
        lower.map_or((limit.used, limit.max), |quota| (quota.used, quota.most))
    }

    /// Waits for a state that is fresh enough, and checks that the client is `root` in it.
    pub async fn require_root(
        &self,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<(), ReadError> {
        self.read_permitted(|_| Permission::Everything, freshness, timeout).await.map(drop)
    }

    /// Fails if authentication is enabled and the client is not a user. Every user may list the
    /// machines, to be able to contact another one.
    pub fn require_user(&self) -> Result<(), Denied> {
        self.require_open()?;
        let access = self.node.access();
        if access.is_enabled() && self.principal.name(&access).is_none() {
            return Err(Denied { by: None, wanted: Permission::Read(KeyPath::root()) });
        }
        Ok(())
    }
}

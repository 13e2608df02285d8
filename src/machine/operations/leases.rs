//! The client's operations on leases, for the etcd v3 API.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::blocking::busy;
use etcd_cluster::publishing::log_clock::Speed;
use etcd_cluster::reads_and_writes::error::{ReadError, WriteError};
use etcd_cluster::reads_and_writes::proposer::RETRY;
use etcd_log::{Command, KeyPath, KeyRange, LeaseChange, LeaseId, LogTime, Revision, Ttl};
use etcd_projections::{Access, Denied, Lease, Permission, Refusal};
use tokio::time::Instant;

use super::client::Client;
use super::reads::Freshness;
use super::transactions::TxnError;

/// With this many leases, their extensions are written together.
const MANY_LEASES: usize = 1000;

/// The time between such writes.
const TICK: Duration = Duration::from_millis(100);

/// A lease with less time left is extended at once.
const URGENT: Duration = Duration::from_secs(5);

/// Returns how long the extension of one of `count` leases waits for others, to share their sync.
///
/// It waits only in the first half of the lifetime, so a client that extends many leases one after
/// the other catches up.
fn extension_delay(lease: Lease, count: usize, now: LogTime) -> Option<Duration> {
    let left = Duration::from_nanos(lease.deadline.0.saturating_sub(now.0));
    let has_time = left > URGENT.max(Duration::from_secs(lease.ttl.get()) / 2);
    let tick = u64::from(TICK.subsec_nanos());
    (count >= MANY_LEASES && has_time).then(|| Duration::from_nanos(tick - now.0 % tick))
}

/// Returns whether a lease has used up so much of its lifetime that a schedule would extend it.
fn is_due(lease: Lease, now: LogTime) -> bool {
    let left = Duration::from_nanos(lease.deadline.0.saturating_sub(now.0));
    left <= Duration::from_secs(lease.ttl.get()) / 10 * 9
}

/// A lease, as it is at the moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseStatus {
    /// Its lifetime.
    pub ttl: Ttl,
    /// What remains of it.
    pub left: Duration,
    /// Its keys, in byte order, if they were asked for.
    pub keys: Vec<KeyPath>,
}

/// The result of a keep-alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptAlive {
    /// The lifetime that the lease has again.
    pub ttl: Ttl,
    /// The revision at which it was extended.
    pub revision: Revision,
}

impl Client {
    /// Creates a lease. Returns the revision at which that happened.
    ///
    /// # Errors
    ///
    /// If there is one with this id, or the outcome is not known within `timeout`.
    pub async fn grant_lease(
        &self,
        id: LeaseId,
        ttl: Ttl,
        timeout: Duration,
    ) -> Result<Revision, TxnError> {
        self.change_lease(id, LeaseChange::Grant(ttl), timeout).await
    }

    /// Ends a lease, with its keys. Returns the revision of their deletion.
    ///
    /// # Errors
    ///
    /// If it does not exist, the client may not write all of its keys, or the outcome is not known
    /// within `timeout`.
    pub async fn revoke_lease(&self, id: LeaseId, timeout: Duration) -> Result<Revision, TxnError> {
        self.change_lease(id, LeaseChange::Revoke, timeout).await
    }

    /// Gives a lease its whole lifetime again; `None` if the lease does not exist.
    ///
    /// # Errors
    ///
    /// If the client may not write all of its keys, or the outcome is not known within `timeout`.
    pub async fn keep_lease_alive(
        &self,
        id: LeaseId,
        timeout: Duration,
    ) -> Result<Option<KeptAlive>, TxnError> {
        // Otherwise each extension of a lease that has ended would write to the log.
        let mut lease = self.lease_here(id);
        if lease.is_none() {
            let now = self.node.inner.reads.state(Freshness::Linearizable, timeout).await?;
            lease = now.state.tree().leases().get(id);
        }
        // The log does not check this: up to format 8, it lets every user extend every lease.
        let permit = |access: &Access| {
            self.require_user()?;
            if access.is_enabled() { self.permit_lease_write(id) } else { Ok(()) }
        };
        self.permit_current(permit, timeout).await?;
        // A mirror knows only the leases that have keys, so it must not report that one has ended.
        if let Some(mirror) = self.node.current().state.tree().mirror() {
            return Err(WriteError::Mirror(Arc::clone(&mirror.source.urls)).into());
        }
        let Some(Lease { ttl, .. }) = lease else { return Ok(None) };
        let until = Instant::now() + timeout;
        let extended = loop {
            match self.change_lease(id, LeaseChange::KeepAlive, timeout).await {
                // The leader may hand over, or get space, before the lease runs on.
                Err(TxnError::Write(WriteError::DiskFull)) if Instant::now() < until => {
                    tokio::time::sleep(RETRY).await;
                }
                extended => break extended,
            }
        };
        match extended {
            // It may have been revoked meanwhile, and granted again with another lifetime.
            Ok(revision) => {
                let ttl = self.lease_here(id).map_or(ttl, |lease| lease.ttl);
                Ok(Some(KeptAlive { ttl, revision }))
            }
            Err(TxnError::Refused(Refusal::LeaseNotFound(_))) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns how long an extension for which no client waits should be delayed, to be written with others.
    pub fn extension_delay(&self, id: LeaseId) -> Option<Duration> {
        let now = self.node.current();
        let tree = now.state.tree();
        extension_delay(tree.leases().get(id)?, tree.leases().len(), self.time(&now))
    }

    /// Returns whether a lease is old enough for an extension on a schedule.
    pub fn is_lease_due(&self, id: LeaseId) -> bool {
        let now = self.node.current();
        now.state.tree().leases().get(id).is_some_and(|lease| is_due(lease, self.time(&now)))
    }

    fn lease_here(&self, id: LeaseId) -> Option<Lease> {
        self.node.current().state.tree().leases().get(id)
    }

    async fn change_lease(
        &self,
        id: LeaseId,
        change: LeaseChange,
        timeout: Duration,
    ) -> Result<Revision, TxnError> {
        self.commit(Command::Lease { id, change, from: None }, timeout).await
    }

    /// Returns a lease; `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// If there is no current state within `timeout`, or the client is not authenticated, or asks
    /// for keys that it may not read.
    pub async fn lease(
        &self,
        id: LeaseId,
        with_keys: bool,
        timeout: Duration,
    ) -> Result<Option<LeaseStatus>, ReadError> {
        let now = self.node.inner.reads.state(Freshness::Linearizable, timeout).await?;
        self.require_user()?;
        let tree = now.state.tree();
        let Some(found) = tree.leases().get(id) else { return Ok(None) };
        let mut keys = Vec::new();
        if with_keys {
            now.state.permit_lease_read(self.author(&now.state).as_ref(), id)?;
            keys = tree.leases().keys(id);
        }
        let left = Duration::from_nanos(found.deadline.0.saturating_sub(self.time(&now).0));
        // While the log clock catches up, it is faster than real time, and deadlines have a margin.
        let is_faster = self.node.inner.log_clock.speed() == Speed::Faster;
        let left = if is_faster { left * 10 / 11 } else { left };
        let left = left.min(Duration::from_secs(found.ttl.get()));
        Ok(Some(LeaseStatus { ttl: found.ttl, left, keys }))
    }

    /// Returns the ids of all leases.
    ///
    /// # Errors
    ///
    /// If there is no current state within `timeout`, or the client is not authenticated, or may
    /// not read the keys of every lease.
    pub async fn leases(&self, timeout: Duration) -> Result<Vec<LeaseId>, ReadError> {
        let now = self.node.inner.reads.state(Freshness::Linearizable, timeout).await?;
        self.require_user()?;
        let (state, by) = (&now.state, self.author(&now.state));
        let reads_all = Permission::ReadRange(KeyRange::all());
        let is_restricted = state.access().permit(by.as_ref(), &reads_all).is_err();
        let permitted = |id| -> Result<LeaseId, Denied> {
            if is_restricted {
                state.permit_lease_read(by.as_ref(), id)?;
            }
            Ok(id)
        };
        let is_long = is_restricted || state.tree().leases().len() >= MANY_LEASES;
        Ok(busy(is_long, || state.tree().leases().ids().map(permitted).collect::<Result<_, _>>())?)
    }

    /// Returns the number of leases, as this machine knows it.
    pub fn lease_count(&self) -> usize {
        self.node.current().state.tree().leases().len()
    }

    /// Returns the number of keys of a lease, as this machine knows it.
    pub fn keys_of_lease(&self, id: LeaseId) -> usize {
        self.node.current().state.tree().leases().key_count(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the delay in milliseconds, at `age` milliseconds after the last extension.
    fn delay(ttl: u64, age: u64, count: usize) -> Option<u128> {
        let lease = Lease { ttl: Ttl::new(ttl).unwrap(), deadline: LogTime(ttl * 1_000_000_000) };
        extension_delay(lease, count, LogTime(age * 1_000_000)).map(|delay| delay.as_millis())
    }

    #[test]
    fn extensions_of_many_leases_wait_for_the_same_moment() {
        assert_eq!([10_010, 10_070].map(|age| delay(30, age, 1000)), [Some(90), Some(30)]);
        assert_eq!(delay(30, 10_010, 999), None);
    }

    #[test]
    fn lease_is_due_after_a_tenth_of_its_lifetime() {
        let at = |seconds| LogTime(0).plus_seconds(seconds);
        let lease = Lease { ttl: Ttl::new(30).unwrap(), deadline: at(30) };
        assert_eq!([2, 3].map(|age| is_due(lease, at(age))), [false, true]);
    }

    #[test]
    fn urgent_extension_does_not_wait() {
        for (ttl, age) in [(30, 15_000), (30, 31_000), (5, 0)] {
            assert_eq!(delay(ttl, age, 1000), None, "{ttl} s after {age} ms");
        }
    }
}

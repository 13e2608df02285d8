//! The details of this machine and of the others, for `etcd status`.

use std::time::Duration;

use bytesize::ByteSize;
use etcd_log::NodeId;

use super::Node;
use crate::backup::BackupTask;
use crate::peers::{BackupAge, Details, ErasureStatus, Request, Response};
use crate::replica::data_limit::Usage;

/// How long another machine may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Returns the details of a machine; `None` if it does not respond, or runs an earlier version.
    pub(super) async fn details_of(&self, node: NodeId) -> Option<Details> {
        if node == self.inner.consensus.me() {
            return Some(self.details());
        }
        match self.inner.peers.ask(node, &Request::Details, &[], RESPONSE_TIMEOUT).await {
            Ok(Response::Details(details)) => Some(details),
            Ok(_) | Err(_) => None,
        }
    }

    /// Returns the details of this machine.
    pub(super) fn details(&self) -> Details {
        let inner = &self.inner;
        let continuous = inner.backup_task.as_ref().and_then(|task| task.always.as_ref());
        let backup = continuous.map(|(_, interval)| BackupAge {
            age_seconds: inner.metrics.backup_age().unwrap_or_default().as_secs(),
            interval_seconds: interval.as_secs(),
            pending: !inner.metrics.has_backed_up(),
        });
        let certificates = inner.metrics.certificate_expiries().into_iter();
        let faults = [
            (inner.disk.is_low(), "disk nearly full: writes are refused"),
            (inner.log.is_hanging(), "disk stalled: a write has not finished"),
            (!inner.past.stores_events(), "the event store cannot be opened or written"),
        ];
        let faults = faults.into_iter().filter(|(is_so, _)| *is_so).map(|(_, it)| it.to_owned());
        let damaged = inner.log.damaged_file().map(|file| format!("sealed file damaged: {file}"));
        let unerased =
            inner.past.erasure_failure().map(|why| format!("cannot remove erased values: {why}"));
        let bytes = self.current().state.quotas().total();
        Details {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            bytes,
            authentication: self.access().is_enabled(),
            backup,
            certificates: certificates.map(|(port, until)| (port, until.into())).collect(),
            faults: faults.chain(damaged).chain(self.data_limit_fault()).chain(unerased).collect(),
            warnings: self.warnings(),
            erasure: self.erasure_status(),
        }
    }

    fn erasure_status(&self) -> Option<ErasureStatus> {
        let erasures = Some(self.inner.published.erasures()).filter(|all| !all.is_empty())?;
        let backup = self.inner.backup_task.as_ref().and_then(BackupTask::cleanliness);
        Some(ErasureStatus {
            newest: erasures.last(),
            done: self.erased(),
            backup: backup.as_ref().map(|backup| backup.done),
            backup_obstacle: backup.and_then(|backup| backup.obstacle),
        })
    }

    /// Describes how full this machine is, if an operator has to act.
    fn data_limit_fault(&self) -> Option<String> {
        let (footprint, limit) = (self.current().state.footprint(), self.inner.data_limits.own());
        let sizes = format!("{} of {} used", ByteSize(footprint), ByteSize(limit));
        let has_vote = self.inner.consensus.is_voter(self.inner.consensus.me());
        let fault = match Usage::of(footprint, limit) {
            Usage::Normal => return None,
            Usage::High => format!("data limit nearly reached: {sizes}"),
            Usage::Full if !has_vote => format!("data limit reached: {sizes}"),
            Usage::Full => format!("data limit reached: {sizes}, writes that add data are refused"),
        };
        Some(fault + "; delete keys, or add memory")
    }
}

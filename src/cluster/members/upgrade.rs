//! Log format upgrades: the log never contains a command that a member cannot read.
//!
//! ```text
//! ask each member for its format ─▶ all read n or later ─▶ leader: `upgrade` to n
//!                                     └─ one reads less, or does not respond: not yet
//! ```
//!
//! A machine stops at a command that it cannot read. A command that needs a later format than the
//! one in force is therefore refused where it is requested, and the refusal names the member that
//! prevents the upgrade. A member that does not respond prevents it too, because it may return with
//! the old version.
//!
//! A log below [`LogFormat::OLDEST_WRITTEN`] takes no writes at all, but its members can be changed. So an absent
//! one can be removed, and the upgrade follows.
//!
//! A machine with `--compatible-with` reports the format of that release, as if it still ran it. So one such
//! machine holds the format of the whole cluster, under a leader of any version.
//!
//! No machine that reads less can join meanwhile: joins and upgrades exclude each other
//! (`change`), and a join is checked against the format in force.

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Command, LogFormat, Machine, NodeId};
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::{Members, RESPONSE_TIMEOUT};
use crate::peers::{Request, Response};
use crate::reads_and_writes::{Unavailable, WriteError};

/// The interval at which a leader checks whether all members read a later format.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long writing the upgrade may take.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How long a write to an old log waits before a member counts as absent: all may have just started.
const GRACE: Duration = Duration::from_secs(2);

impl Members {
    /// Raises the format in force to the newest one that all members read, while this machine
    /// leads.
    pub(super) async fn upgrade(self) {
        let mut shutdown = self.shutdown.clone();
        let allowed = self.identity.allowed_format();
        while self.published.format() < allowed && shutdown.sleep(INTERVAL).await {
            if self.consensus.leads() {
                // The next round tries again after a failure.
                let _tried = self.try_to_upgrade().await;
            }
        }
    }

    async fn try_to_upgrade(&self) -> Result<(), WriteError> {
        let change = self.begin_change(TIMEOUT).await?;
        // The log is empty until the founder has registered.
        if change.machines.iter().next().is_none() {
            return Ok(());
        }
        let asked = join_all(self.others().into_iter().map(|node| self.ask_format(node))).await;
        let Some(others) = asked.into_iter().collect::<Option<Vec<_>>>() else { return Ok(()) };
        let format = others.into_iter().fold(self.identity.allowed_format(), LogFormat::min);
        if format <= change.format {
            return Ok(());
        }
        change.propose(Command::Upgrade { format }).await?;
        tracing::info!("now using log format {format}, which all machines read");
        Ok(())
    }

    /// Returns the newest format that another machine allows, or `None` if it does not respond.
    async fn ask_format(&self, node: NodeId) -> Option<LogFormat> {
        let asking = self.peers.ask(node, &Request::LogFormat, &[], RESPONSE_TIMEOUT);
        match asking.await {
            Ok(Response::LogFormat(reads)) => Some(reads),
            Ok(_) | Err(_) => None,
        }
    }

    /// Waits until the log takes a command. Fails if a member prevents the upgrade that it needs, or
    /// there is no leader to write that.
    pub async fn wait_until_writable(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        if self.published.summary().is_too_old_for(command) {
            // Otherwise the future of every write would be larger, and its type too deep for the compiler.
            self.wait_for_upgrade_of_old_log(deadline).boxed().await?;
        }
        self.wait_for_format(command.format(), deadline).await
    }

    /// Waits until the log has a format that this version writes.
    async fn wait_for_upgrade_of_old_log(&self, deadline: Instant) -> Result<(), WriteError> {
        let left = || deadline.saturating_duration_since(Instant::now());
        // The upgrade may be committed, and not yet applied here.
        self.barrier.pass(left()).await?;

        let needed = LogFormat::OLDEST_WRITTEN;
        let upgraded = self.published.wait_for(|now| now.state.format() >= needed);
        // The other half of the time is for finding the member that prevents it.
        let _in_time = tokio::time::timeout(GRACE.min(left() / 2), upgraded).await.is_ok();

        match self.wait_for_format(needed, deadline).await {
            Err(WriteError::UpgradeNotFinished(why)) => {
                Err(WriteError::OldLog { format: self.published.format(), why })
            }
            result => result,
        }
    }

    /// Waits until the log may contain commands of this format.
    async fn wait_for_format(
        &self,
        format: LogFormat,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        if format == LogFormat::FIRST || format <= self.published.format() {
            return Ok(());
        }
        // Boxed: otherwise the future of every write would be larger.
        if let Some(member) = Box::pin(self.preventing_member(format)).await {
            return Err(WriteError::UpgradeNotFinished(Arc::from(member)));
        }
        // The leader is about to write the upgrade.
        let in_force = self.published.wait_for(|now| now.state.format() >= format);
        let in_time = tokio::time::timeout_at(deadline, in_force).await;
        in_time.ok().flatten().map(drop).ok_or(Unavailable::NoLeader.into())
    }

    /// Returns the format that this machine tells the others: the newest that it allows, or already has.
    pub fn reported_format(&self) -> LogFormat {
        self.identity.allowed_format().max(self.published.format())
    }

    /// Describes a member that does not allow a format, or does not respond.
    async fn preventing_member(&self, format: LogFormat) -> Option<String> {
        let me = &self.identity.machine;
        if self.reported_format() < format {
            let release = self.identity.compatible_with.map(|release| release.to_string());
            return Some(describe(me, self.identity.reads, release));
        }

        let machines = self.published.machines();
        let others = machines.iter().filter(|machine| machine.node != me.node);
        let asking =
            others.map(|machine| async move { (machine, self.ask_format(machine.node).await) });
        let asked = join_all(asking).await.into_iter();
        let preventing = asked.filter(|(_, reported)| *reported < Some(format));
        // A member that reads less takes precedence over one that does not respond.
        let (machine, reported) = preventing.min_by_key(|(_, reported)| reported.is_none())?;
        Some(match reported {
            Some(reported) => describe(machine, reported, self.ask_release(machine.node).await),
            None => format!("{} does not respond", machine.name),
        })
    }

    /// Returns the release with which another machine stays compatible, if it tells one.
    async fn ask_release(&self, node: NodeId) -> Option<String> {
        match self.peers.ask(node, &Request::Details, &[], RESPONSE_TIMEOUT).await {
            Ok(Response::Details(details)) => details.compatible_with,
            Ok(_) | Err(_) => None,
        }
    }
}

/// Describes why a machine prevents an upgrade: by its setting, or else by the newest format that it reads.
fn describe(machine: &Machine, reads: LogFormat, compatible_with: Option<String>) -> String {
    match compatible_with {
        Some(release) => format!("{} has --compatible-with {release}", machine.name),
        None => format!("{} reads log format {reads}", machine.name),
    }
}

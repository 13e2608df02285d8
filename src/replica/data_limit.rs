//! The data limit: the footprint from which the cluster refuses writes that add data.
//!
//! ```text
//! memory of a machine ─▶ its limit ─▶ all other machines ─▶ the lowest limit of the voters
//! ```
//!
//! Every machine knows all limits, so a new leader needs no round of requests, and every machine can
//! list the alarms. The limit of a voter that is down still counts: it must be able to return. The
//! leader applies the limit in `proposer/growth.rs`.
//!
//! The quota of etcd's settings counts keys and values alone. It limits the footprint to what those may have, plus
//! what the state counts besides them at the moment.
//!
//! *Limits*: A voter does not count if it runs a version without a limit, or has not responded since
//! this machine was started.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytesize::ByteSize;
use etcd_log::{Command, LogFormat, MirrorStep, NodeId};
use etcd_projections::{State, deletes_many, deletions};
use futures_util::future::join_all;

use super::error::WriteError;
use super::large_command::{self, BATCH_DELETIONS};
use super::shutdown::Shutdown;
use crate::consensus::Consensus;
use crate::memory::{CHANGE_BYTES, MemoryPlan, Pool};
use crate::peers::{CallError, PeerRefusal, Peers, Request, Response};
use crate::state::published::StateReader;
use crate::util::blocking::{LARGE_BYTES, busy};
use crate::util::lock::lock;
use crate::util::rate_limit::RateLimit;

/// The first log format in which all machines know the quotas of others.
const QUOTAS: LogFormat = LogFormat(10);

/// The interval at which a machine that has never responded is asked: shorter than an election.
const INTERVAL: Duration = Duration::from_millis(200);

/// The others are asked in every so many rounds, as they may have restarted with another limit.
const ROUNDS: u64 = 5;

/// How long another machine may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How much data a machine takes, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The largest [footprint](State::footprint) that it accepts.
    pub footprint: u64,
    /// The largest that it has the memory for, if that is known. It is higher if the limit was lowered.
    pub capacity: Option<u64>,
    /// The largest size of all keys and values.
    pub quota: Option<u64>,
}

impl Limits {
    /// Returns the limits of a machine with these settings, and logs them.
    pub(crate) fn of(plan: &MemoryPlan, setting: Option<u64>, quota: Option<u64>) -> Self {
        let (default, memory) = (plan.share(Pool::Data), ByteSize(plan.total()));
        let footprint = setting.unwrap_or(default);
        tracing::info!("data limit: {}, with {memory} of memory", ByteSize(footprint));
        if footprint > default {
            tracing::warn!(
                "--data-limit exceeds the {} that are safe with {memory} of memory: the process may run out of it",
                ByteSize(default)
            );
        }
        Self { footprint, capacity: Some(footprint.max(default)), quota }
    }

    fn applied_to(self, state: &State, machine: NodeId) -> DataLimit {
        let (footprint, size) = (state.footprint(), state.quotas().total());
        let of_memory =
            DataLimit { bytes: self.footprint, machine, used: footprint, max: self.footprint };
        let Some(quota) = self.quota else { return of_memory };
        let bytes = self.footprint.min(quota.saturating_add(footprint - size));
        let of_quota = DataLimit { used: size, max: quota, ..of_memory };
        // An empty store uses nothing of its quota, but has to show it.
        let is_empty = size == 0 && quota < self.footprint;
        DataLimit { bytes, ..if is_empty { of_quota } else { of_memory.fuller(of_quota) } }
    }
}

/// The data limit of one machine, for the current state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DataLimit {
    /// The footprint from which writes are refused.
    pub(crate) bytes: u64,
    pub(crate) machine: NodeId,
    /// The footprint and its limit, or the size and its quota if more of that is used.
    pub(crate) used: u64,
    pub(crate) max: u64,
}

impl DataLimit {
    fn fuller(self, other: Self) -> Self {
        let part = |one: Self, of: Self| u128::from(one.used) * u128::from(of.max);
        if part(other, self) > part(self, other) { other } else { self }
    }
}

/// How much of a limit is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Usage {
    #[default]
    Normal,
    /// Four fifths or more, as in `ops/alerts.yml`.
    High,
    /// Writes that add data are refused.
    Full,
}

impl Usage {
    pub(crate) fn of(footprint: u64, limit: u64) -> Self {
        if footprint >= limit {
            Self::Full
        } else if footprint >= limit - limit / 5 {
            Self::High
        } else {
            Self::Normal
        }
    }

    /// Returns the usage to log after this one. It falls only with a margin, so that a footprint close
    /// to a threshold does not fill the log.
    fn next(self, footprint: u64, limit: u64) -> Self {
        let with_margin = Self::of(footprint.saturating_add(limit / 20), limit);
        self.clamp(Self::of(footprint, limit), with_margin)
    }
}

/// The data limits of all machines, as far as this one knows them. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct DataLimits {
    own: Limits,
    consensus: Consensus,
    published: StateReader,
    /// The last response of each other machine; `None` if its version has no limit.
    others: Arc<Mutex<BTreeMap<NodeId, Option<Limits>>>>,
    logged: Arc<Mutex<Usage>>,
    refusal_warning: Arc<RateLimit>,
}

impl DataLimits {
    /// Begins with the limits of this machine.
    pub(crate) fn new(own: Limits, consensus: Consensus, published: StateReader) -> Self {
        let (others, logged, refusal_warning) = Default::default();
        Self { own, consensus, published, others, logged, refusal_warning }
    }

    /// Returns the limit of this machine.
    pub(crate) fn own(&self) -> DataLimit {
        self.own.applied_to(&self.published.now().state, self.consensus.me())
    }

    /// Returns the response to another machine. Earlier versions know no quota.
    pub(crate) fn response(&self) -> Response {
        if self.published.format() < QUOTAS {
            return Response::DataLimit { bytes: self.own().bytes, capacity: None, quota: None };
        }
        let Limits { footprint, capacity, quota } = self.own;
        Response::DataLimit { bytes: footprint, capacity, quota }
    }

    /// Returns the limits of the voters.
    pub(crate) fn all(&self) -> impl Iterator<Item = DataLimit> + use<> {
        let now = self.published.now();
        self.of_voters().map(move |(machine, limits)| limits.applied_to(&now.state, machine))
    }

    /// Until this machine knows another one, it counts as a voter.
    fn of_voters(&self) -> impl Iterator<Item = (NodeId, Limits)> + use<> {
        let others = lock(&self.others).clone();
        let voters = (!others.is_empty()).then(|| self.consensus.membership().voters);
        let others = others.into_iter().filter_map(|(machine, limits)| Some((machine, limits?)));
        others.chain([(self.consensus.me(), self.own)]).filter(move |(machine, _)| {
            voters.as_ref().is_none_or(|all| all.iter().any(|it| it.contains(machine)))
        })
    }

    /// Returns the limit of the cluster, with the use of the machine that is fullest.
    pub(crate) fn lowest(&self) -> DataLimit {
        let lower = |one: DataLimit, other: DataLimit| DataLimit {
            bytes: one.bytes.min(other.bytes),
            ..one.min(other).fuller(one.max(other))
        };
        self.all().reduce(lower).unwrap_or_else(|| self.own())
    }

    /// Returns the largest footprint that all voters have the memory for.
    fn capacity(&self) -> u64 {
        let capacities = self.of_voters().map(|(_, it)| it.capacity.unwrap_or(it.footprint));
        capacities.min().unwrap_or(u64::MAX)
    }

    /// Refuses a command that does not fit into the memory beside the data, or whose changes do not.
    pub(crate) fn admit(&self, command: &Command) -> Result<(), WriteError> {
        if command.size() > LARGE_BYTES
            && let Err(why) = large_command::check(command, self.capacity())
        {
            if self.refusal_warning.is_due() {
                tracing::warn!("refused a write: {why}");
            }
            return Err(WriteError::TooLarge);
        }
        let is_staged = matches!(
            command.inner(),
            Command::RestoreStaged(_)
                | Command::Mirror(MirrorStep::Revision { staged: Some(_), .. })
        );
        if !deletes_many(command) && !is_staged {
            return Ok(());
        }
        let state = &self.published.now().state;
        let room = self.capacity().saturating_mul(2).saturating_sub(state.footprint());
        let max = usize::try_from(room / CHANGE_BYTES).unwrap_or(usize::MAX).max(BATCH_DELETIONS);
        let changes = match command.inner() {
            Command::RestoreStaged(revert) => state.staged().changes(&revert.scope()).count(),
            Command::Mirror(_) => command.changes(),
            _ if state.tree().len() <= max => 0,
            _ => busy(true, || deletions(state.tree(), command, max)),
        };
        if changes <= max { Ok(()) } else { Err(WriteError::TooManyDeletions) }
    }

    /// Returns whether another machine is known to run a version with a limit.
    pub(crate) fn is_reported_by(&self, machine: NodeId) -> bool {
        matches!(lock(&self.others).get(&machine), Some(Some(_)))
    }

    /// Logs it if the footprint has crossed a threshold of a limit.
    pub(crate) fn log_usage(&self) {
        let limit = self.lowest();
        let mut logged = lock(&self.logged);
        let usage = logged.next(limit.used, limit.max);
        let before = std::mem::replace(&mut *logged, usage);
        if usage == before {
            return;
        }
        let machines = self.published.machines();
        let found = machines.iter().find(|machine| machine.node == limit.machine);
        let name = found.map_or_else(|| limit.machine.to_string(), |it| it.name.to_string());
        let (used, max) = (ByteSize(limit.used), ByteSize(limit.max));
        let sizes = format!("{used} of {max} used on machine {name}");
        match (before, usage) {
            (_, Usage::Full) => tracing::warn!(
                "data limit reached: {sizes}; refusing writes that add data; delete keys, or add memory"
            ),
            (Usage::Normal, _) => {
                tracing::warn!("data limit nearly reached: {sizes}; delete keys, or add memory");
            }
            (Usage::Full, _) => tracing::info!("below the data limit: {sizes}; accepting writes"),
            (Usage::High, _) => tracing::info!("well below the data limit: {sizes}"),
        }
    }

    /// Keeps the limits of the other machines up to date, until this one shuts down.
    pub(crate) async fn run(self, peers: Peers, mut shutdown: Shutdown) {
        let mut timer = self.consensus.idle_timer();
        for round in 0_u64.. {
            let mut members = self.consensus.membership().nodes;
            members.remove(&self.consensus.me());
            {
                let mut others = lock(&self.others);
                others.retain(|machine, _| members.contains_key(machine));
                members.retain(|machine, _| round % ROUNDS == 0 || !others.contains_key(machine));
            }
            join_all(members.into_keys().map(|machine| self.ask(&peers, machine))).await;
            self.log_usage();
            if !shutdown.allows(timer.next(INTERVAL)).await {
                return;
            }
        }
    }

    async fn ask(&self, peers: &Peers, machine: NodeId) {
        let limits = match peers.ask(machine, &Request::DataLimit, &[], RESPONSE_TIMEOUT).await {
            Ok(Response::DataLimit { bytes, capacity, quota }) => {
                Some(Limits { footprint: bytes, capacity, quota })
            }
            Err(CallError::Refused { refusal: PeerRefusal::NotUnderstood(_), .. }) => None,
            Ok(_) | Err(_) => return,
        };
        lock(&self.others).insert(machine, limits);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logged_usage_rises_at_once_and_falls_with_a_margin() {
        use Usage::{Full, High, Normal};
        let mut usage = Normal;
        let footprints = [79, 80, 79, 99, 100, 96, 94, 75, 74, 200, 0];
        let logged = footprints.map(|footprint| {
            usage = usage.next(footprint, 100);
            usage
        });
        assert_eq!(
            logged,
            [Normal, High, High, High, Full, Full, High, High, Normal, Full, Normal]
        );
    }
}

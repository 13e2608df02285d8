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
//! A machine whose limit the data has already reached gets no vote, since that would stop the writes of all others.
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
use etcd_base::health::{Limit, LimitKind};
use etcd_base::memory::{CHANGE_BYTES, MemoryPlan, Pool};
use etcd_base::util::blocking::{LARGE_BYTES, busy};
use etcd_base::util::lock::lock;
use etcd_base::util::rate_limit::RateLimit;
use etcd_log::{Command, MirrorStep, NodeId};
use etcd_projections::{State, deletes_many, deletions};
use futures_util::future::join_all;

use super::error::WriteError;
use super::large_command::{self, BATCH_DELETIONS};
use super::shutdown::Shutdown;
use crate::consensus::Consensus;
use crate::peers::{Peers, Request, Response};
use crate::publishing::published::StateReader;
use crate::publishing::summary::Summary;

/// The interval at which a machine that has never responded is asked: shorter than an election.
const INTERVAL: Duration = Duration::from_millis(200);

/// The others are asked in every so many rounds, as they may have restarted with another limit.
const ROUNDS: u64 = 5;

/// How long another machine may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A new voter may lower the limit of the cluster by one part in so many, however full the store is. Computers of
/// one size differ a little in their memory, and a full cluster must be able to replace a machine.
const TOLERANCE: u64 = 16;

/// How much data a machine takes, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The largest [footprint](etcd_projections::State::footprint) that it accepts.
    pub footprint: u64,
    /// The largest that it has the memory for, if that is known. It is higher if the limit was lowered.
    pub capacity: Option<u64>,
    /// The largest size of all keys and values.
    pub quota: Option<u64>,
}

impl Limits {
    /// Returns the limits of a machine with these settings, and logs them.
    pub fn of(plan: &MemoryPlan, setting: Option<u64>, quota: Option<u64>) -> Self {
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

    fn applied_to(self, state: &Summary, machine: NodeId) -> DataLimit {
        let Summary { footprint, size, .. } = *state;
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
pub struct DataLimit {
    /// The footprint from which writes are refused.
    pub bytes: u64,
    pub machine: NodeId,
    /// The footprint and its limit, or the size and its quota if more of that is used.
    pub used: u64,
    pub max: u64,
}

impl DataLimit {
    fn fuller(self, other: Self) -> Self {
        let part = |one: Self, of: Self| u128::from(one.used) * u128::from(of.max);
        if part(other, self) > part(self, other) { other } else { self }
    }
}

/// The data limit of a machine that must not get a vote yet.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "the data exceeds the machine's data limit: {used} of {max} used; restart it with more memory or a higher limit, or delete keys"
)]
pub struct TooLowForVote {
    used: ByteSize,
    max: ByteSize,
}

/// The data limits of all machines, as far as this one knows them. Clones share them.
#[derive(Clone, Debug)]
pub struct DataLimits {
    own: Limits,
    consensus: Consensus,
    published: StateReader,
    /// The last response of each other machine.
    others: Arc<Mutex<BTreeMap<NodeId, Limits>>>,
    refusal_warning: Arc<RateLimit>,
}

impl DataLimits {
    /// Begins with the limits of this machine.
    pub fn new(own: Limits, consensus: Consensus, published: StateReader) -> Self {
        Self { own, consensus, published, others: Arc::default(), refusal_warning: Arc::default() }
    }

    /// Returns the limit of this machine.
    pub fn own(&self) -> DataLimit {
        self.own.applied_to(&self.published.summary(), self.consensus.me())
    }

    /// Returns that limit with the setting behind it, on a machine with this memory.
    pub fn binding(&self, plan: &MemoryPlan) -> Limit {
        let DataLimit { used, max, .. } = self.own();
        let kind = if self.own.quota == Some(max) {
            LimitKind::QuotaBackendBytes
        } else if max == plan.share(Pool::Data) {
            LimitKind::Memory
        } else {
            LimitKind::DataLimit
        };
        Limit { kind, used_bytes: used, max_bytes: max }
    }

    /// Returns the setting behind the limit of the cluster. This machine has this memory.
    pub fn kind_of_lowest(&self, plan: &MemoryPlan) -> LimitKind {
        let state = &self.published.summary();
        let me = self.consensus.me();
        let bytes_of =
            |&(machine, limits): &(NodeId, Limits)| limits.applied_to(state, machine).bytes;
        let lowest = self.of_voters().min_by_key(bytes_of).unwrap_or((me, self.own));
        let (machine, Limits { footprint, capacity, .. }) = lowest;
        // Of another machine, a setting is recognized only if it is below the default.
        let is_set = if machine == me {
            footprint != plan.share(Pool::Data)
        } else {
            capacity > Some(footprint)
        };
        if bytes_of(&lowest) < footprint {
            LimitKind::QuotaBackendBytes
        } else if is_set {
            LimitKind::DataLimit
        } else {
            LimitKind::Memory
        }
    }

    /// Returns the response to another machine.
    pub fn response(&self) -> Response {
        let Limits { footprint, capacity, quota } = self.own;
        Response::DataLimit { bytes: footprint, capacity, quota }
    }

    /// Returns the limits of the voters.
    pub fn all(&self) -> impl Iterator<Item = DataLimit> + use<> {
        let now = self.published.summary();
        self.of_voters().map(move |(machine, limits)| limits.applied_to(&now, machine))
    }

    /// Until this machine knows another one, it counts as a voter.
    fn of_voters(&self) -> impl Iterator<Item = (NodeId, Limits)> + use<> {
        let others = lock(&self.others).clone();
        let voters = (!others.is_empty()).then(|| self.consensus.membership().voters);
        others.into_iter().chain([(self.consensus.me(), self.own)]).filter(move |(machine, _)| {
            voters.as_ref().is_none_or(|all| all.iter().any(|it| it.contains(machine)))
        })
    }

    /// Returns the limit of the cluster, with the use of the machine that is fullest.
    pub fn lowest(&self) -> DataLimit {
        let lower = |one: DataLimit, other: DataLimit| DataLimit {
            bytes: one.bytes.min(other.bytes),
            ..one.min(other).fuller(one.max(other))
        };
        self.all().reduce(lower).unwrap_or_else(|| self.own())
    }

    /// Returns the limit of a machine, if it is known and a vote for that machine would stop the writes that add data.
    pub fn too_low_for_vote(&self, machine: NodeId) -> Option<TooLowForVote> {
        let limits = if machine == self.consensus.me() {
            Some(self.own)
        } else {
            lock(&self.others).get(&machine).copied()
        };
        let state = self.published.summary();
        let limit = limits?.applied_to(&state, machine);
        if state.footprint < limit.bytes {
            return None;
        }

        let of_cluster = self.lowest().bytes;
        if limit.bytes >= of_cluster - of_cluster / TOLERANCE {
            return None;
        }
        Some(TooLowForVote { used: ByteSize(limit.used), max: ByteSize(limit.max) })
    }

    /// Returns whether the limit of another machine allows it a vote. If the last response does not, it asks again: the
    /// machine may just have started.
    pub(crate) async fn allows_vote(&self, peers: &Peers, machine: NodeId) -> bool {
        if !self.is_known_to_allow_vote(machine) {
            self.ask(peers, machine).await;
        }
        self.is_known_to_allow_vote(machine)
    }

    fn is_known_to_allow_vote(&self, machine: NodeId) -> bool {
        let has_responded = lock(&self.others).contains_key(&machine);
        has_responded && self.too_low_for_vote(machine).is_none()
    }

    /// Returns the largest footprint that all voters have the memory for.
    fn capacity(&self) -> u64 {
        let capacities = self.of_voters().map(|(_, it)| it.capacity.unwrap_or(it.footprint));
        capacities.min().unwrap_or(u64::MAX)
    }

    /// Refuses a command that does not fit into the memory beside the data, or whose changes do not.
    pub fn admit(&self, command: &Command) -> Result<(), WriteError> {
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
        let max = self.max_changes(state);
        let changes = match command.inner() {
            Command::RestoreStaged(revert) => state.staged().changes(&revert.scope()).count(),
            Command::Mirror(_) => command.changes(),
            _ if state.tree().len() <= max => 0,
            _ => busy(true, || deletions(state.tree(), command, max)),
        };
        if changes <= max { Ok(()) } else { Err(WriteError::TooManyDeletions) }
    }

    /// Returns how many changes one command may make in a state.
    pub fn max_changes(&self, state: &State) -> usize {
        let room = self.capacity().saturating_mul(2).saturating_sub(state.footprint());
        usize::try_from(room / CHANGE_BYTES).unwrap_or(usize::MAX).max(BATCH_DELETIONS)
    }

    /// Keeps the limits of the other machines up to date, until this one shuts down.
    pub async fn run(self, peers: Peers, mut shutdown: Shutdown) {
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
            if !shutdown.allows(timer.next(INTERVAL)).await {
                return;
            }
        }
    }

    async fn ask(&self, peers: &Peers, machine: NodeId) {
        let response = peers.ask(machine, &Request::DataLimit, &[], RESPONSE_TIMEOUT).await;
        if let Ok(Response::DataLimit { bytes, capacity, quota }) = response {
            lock(&self.others).insert(machine, Limits { footprint: bytes, capacity, quota });
        }
    }
}

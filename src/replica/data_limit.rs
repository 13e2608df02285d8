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
//! *Limits*: A voter does not count if it runs a version without a limit, or has not responded since
//! this machine was started.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytesize::ByteSize;
use etcd_log::NodeId;
use futures_util::future::join_all;

use super::shutdown::Shutdown;
use crate::consensus::Consensus;
use crate::peers::{CallError, PeerRefusal, Peers, Request, Response};
use crate::state::published::StateReader;
use crate::util::lock::lock;
use crate::util::memory;

/// The memory for what does not grow with the data: the program, its threads, queues and caches.
const FIXED_BYTES: u64 = 192 << 20;

/// The interval at which a machine that has never responded is asked: shorter than an election.
const INTERVAL: Duration = Duration::from_millis(200);

/// The others are asked in every so many rounds, as they may have restarted with another limit.
const ROUNDS: u64 = 5;

/// How long another machine may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the limit of this process, given its setting and an upper bound, and logs it.
pub(crate) fn of_this_process(setting: Option<u64>, max: Option<u64>) -> u64 {
    let memory = memory::limit();
    let (default, memory) = (default_limit(memory), ByteSize(memory));
    let limit = setting.unwrap_or(default).min(max.unwrap_or(u64::MAX));
    tracing::info!("data limit: {}, with {memory} of memory", ByteSize(limit));
    if limit > default {
        tracing::warn!(
            "--data-limit exceeds the {} that are safe with {memory} of memory: the process may run out of it",
            ByteSize(default)
        );
    }
    limit
}

/// Returns the default limit of a machine with this much memory. The data may be there twice: while a
/// checkpoint is written, it keeps the values that are overwritten, and while one is received, the
/// previous state is still in use.
fn default_limit(memory: u64) -> u64 {
    (memory.saturating_sub(FIXED_BYTES) / 2).max(memory / 8)
}

/// The data limit of one machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DataLimit {
    pub(crate) bytes: u64,
    pub(crate) machine: NodeId,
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
    own: DataLimit,
    consensus: Consensus,
    published: StateReader,
    /// The last response of each other machine; `None` if its version has no limit.
    others: Arc<Mutex<BTreeMap<NodeId, Option<u64>>>>,
    logged: Arc<Mutex<Usage>>,
}

impl DataLimits {
    /// Begins with the limit of this machine, in bytes.
    pub(crate) fn new(bytes: u64, consensus: Consensus, published: StateReader) -> Self {
        let own = DataLimit { bytes, machine: consensus.me() };
        Self { own, consensus, published, others: Arc::default(), logged: Arc::default() }
    }

    /// Returns the limit of this machine, in bytes.
    pub(crate) fn own(&self) -> u64 {
        self.own.bytes
    }

    /// Returns the limits of the voters. Until this machine knows another one, that is its own.
    pub(crate) fn all(&self) -> impl Iterator<Item = DataLimit> + use<> {
        let others = lock(&self.others).clone();
        let voters = (!others.is_empty()).then(|| self.consensus.membership().voters);
        let others = others
            .into_iter()
            .filter_map(|(machine, bytes)| Some(DataLimit { bytes: bytes?, machine }));
        others.chain([self.own]).filter(move |limit| {
            voters.as_ref().is_none_or(|all| all.iter().any(|it| it.contains(&limit.machine)))
        })
    }

    /// Returns the limit of the cluster.
    pub(crate) fn lowest(&self) -> DataLimit {
        self.all().min().unwrap_or(self.own)
    }

    /// Returns whether another machine is known to run a version with a limit.
    pub(crate) fn is_reported_by(&self, machine: NodeId) -> bool {
        matches!(lock(&self.others).get(&machine), Some(Some(_)))
    }

    /// Logs it if the footprint has crossed a threshold of a limit.
    pub(crate) fn log_usage(&self, limit: DataLimit) {
        let footprint = self.published.now().state.footprint();
        let mut logged = lock(&self.logged);
        let usage = logged.next(footprint, limit.bytes);
        let before = std::mem::replace(&mut *logged, usage);
        if usage == before {
            return;
        }
        let machines = self.published.machines();
        let found = machines.iter().find(|machine| machine.node == limit.machine);
        let name = found.map_or_else(|| limit.machine.to_string(), |it| it.name.to_string());
        let (used, max) = (ByteSize(footprint), ByteSize(limit.bytes));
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
            members.remove(&self.own.machine);
            {
                let mut others = lock(&self.others);
                others.retain(|machine, _| members.contains_key(machine));
                members.retain(|machine, _| round % ROUNDS == 0 || !others.contains_key(machine));
            }
            join_all(members.into_keys().map(|machine| self.ask(&peers, machine))).await;
            self.log_usage(self.lowest());
            if !shutdown.allows(timer.next(INTERVAL)).await {
                return;
            }
        }
    }

    async fn ask(&self, peers: &Peers, machine: NodeId) {
        let bytes = match peers.ask(machine, &Request::DataLimit, &[], RESPONSE_TIMEOUT).await {
            Ok(Response::DataLimit { bytes }) => Some(bytes),
            Err(CallError::Refused { refusal: PeerRefusal::NotUnderstood(_), .. }) => None,
            Ok(_) | Err(_) => return,
        };
        lock(&self.others).insert(machine, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_limit_leaves_more_than_half_of_the_memory() {
        let mebibytes = [64, 256, 512, 16_576].map(|memory| default_limit(memory << 20) >> 20);
        assert_eq!(mebibytes, [8, 32, 160, 8192]);
    }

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

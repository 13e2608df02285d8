//! The handle of a machine, and its tasks.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use arc_swap::Guard;
use etcd_base::metrics::Metrics;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_cluster::authentication::Logins;
use etcd_cluster::consensus::{Consensus, Environment, NodeIdentity};
use etcd_cluster::members::{Members, MembersContext};
use etcd_cluster::peers::Peers;
use etcd_cluster::publishing::log_clock::LogClock;
use etcd_cluster::publishing::published::{Published, StateGuard, StateReader};
use etcd_cluster::publishing::recent_commits::Receipt;
use etcd_cluster::publishing::summary::Summary;
use etcd_cluster::reads_and_writes::data_limit::{DataLimits, Limits};
use etcd_cluster::reads_and_writes::error::{Unavailable, WriteError};
use etcd_cluster::reads_and_writes::precedence::is_renewal;
use etcd_cluster::reads_and_writes::proposed::Proposed;
use etcd_cluster::reads_and_writes::proposer::{Proposer, ProposerContext};
use etcd_cluster::reads_and_writes::shutdown::Shutdown;
use etcd_log::{
    ClusterId, Command, IdempotentCommand, LogTime, Machine, MemberRole, NodeId, RequestId,
};
use etcd_storage::backup::BackupTask;
use etcd_storage::directory::disk_space::DiskSpace;
use etcd_storage::directory::log_stream::LogSource;
use etcd_storage::events::EventStore;
use tokio::sync::watch as latest;
use tokio::time::Instant;

use super::certificate_authority::PeerAutoTls;
use super::compactions::Compactions;
use super::condition_log::LoggedConditions;
use super::reads::Reads;
use crate::mirror::Recorder;
use crate::past::{Past, PastOptions};
use crate::upkeep::Upkeep;

/// The interval at which a machine checks whether it has its vote.
const VOTE_INTERVAL: Duration = Duration::from_millis(10);

/// A machine. Clones share it.
#[derive(Clone, Debug)]
pub struct Node {
    pub(super) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) consensus: Consensus,
    pub(super) peers: Peers,
    pub(super) members: Members,
    pub(super) published: StateReader,
    pub(super) log_clock: LogClock,
    pub(super) disk: DiskSpace,
    pub(super) data_limits: DataLimits,
    pub(super) proposer: Proposer,
    pub(super) reads: Reads,
    pub(super) log: LogSource,
    pub(super) upkeep: Upkeep,
    pub(super) past: Past,
    pub(super) logins: Logins,
    pub(super) peer_auto_tls: Option<PeerAutoTls>,
    pub(super) backup_task: Option<BackupTask>,
    /// What records the changes of an etcd, with `--mirror`.
    pub(super) recorder: OnceLock<Recorder>,
    /// Limits the log lines about the clock of a leader.
    pub(super) skew_warning: RateLimit,
    /// How far the log clock of the leader was behind this follower's wall clock.
    pub(super) leader_lag: Mutex<Duration>,
    pub(super) compactions: Mutex<Compactions>,
    pub(super) logged_conditions: Mutex<LoggedConditions>,
    pub(super) metrics: Metrics,
    pub(super) shutdown: latest::Sender<bool>,
    /// Set at a shutdown, and while the history differs from that of the leader.
    pub(super) ends_watches: latest::Sender<bool>,
    pub(super) is_replay: bool,
}

/// What a machine is built on.
pub(super) struct Foundation {
    pub(super) identity: NodeIdentity,
    pub(super) environment: Environment,
    pub(super) limits: Limits,
    pub(super) disk: DiskSpace,
    pub(super) log: LogSource,
    pub(super) events: Option<EventStore>,
    pub(super) peer_auto_tls: Option<PeerAutoTls>,
    pub(super) backup_task: Option<BackupTask>,
    pub(super) consensus: Consensus,
    pub(super) peers: Peers,
    pub(super) published: StateReader,
    pub(super) log_clock: LogClock,
    pub(super) is_replay: bool,
}

impl Node {
    /// Builds a machine on top of its consensus engine, and starts the tasks that serve requests.
    pub(super) fn on(parts: Foundation, start_upkeep: impl FnOnce(Shutdown) -> Upkeep) -> Self {
        let Foundation { disk, log, consensus, peers, published, log_clock, is_replay, .. } = parts;
        let Environment { hints, metrics, .. } = parts.environment;
        let (shutdown, closes) = latest::channel(false);
        let ends_watches = latest::Sender::new(false);
        let data_limits = DataLimits::new(parts.limits, consensus.clone(), published.clone());
        task::spawn(data_limits.clone().run(peers.clone(), closes.clone().into()));
        let context = ProposerContext {
            consensus: consensus.clone(),
            peers: peers.clone(),
            published: published.clone(),
            clock: log_clock.clone(),
            disk: disk.clone(),
            data_limits: data_limits.clone(),
        };
        let proposer = Proposer::start(context.clone());
        let reads = Reads::start(context, is_replay);
        let upkeep = start_upkeep(closes.clone().into());
        let past = Past::new(PastOptions {
            events: parts.events,
            log: log.clone(),
            upkeep: upkeep.clone(),
            published: published.clone(),
            clock: log_clock.clone(),
            consensus: consensus.clone(),
            peers: peers.clone(),
            shutdown: closes.clone().into(),
            end_of_watches: ends_watches.subscribe().into(),
            is_replay,
        });
        let members = Members::start(MembersContext {
            identity: parts.identity,
            hints,
            consensus: consensus.clone(),
            peers: peers.clone(),
            published: published.clone(),
            proposer: proposer.clone(),
            barrier: reads.barrier.clone(),
            data_limits: data_limits.clone(),
            shutdown: closes.into(),
        });
        let inner = Inner {
            consensus,
            peers,
            members,
            published,
            log_clock,
            disk,
            data_limits,
            proposer,
            reads,
            log,
            upkeep,
            past,
            logins: Logins::default(),
            peer_auto_tls: parts.peer_auto_tls,
            backup_task: parts.backup_task,
            recorder: OnceLock::new(),
            skew_warning: RateLimit::default(),
            leader_lag: Mutex::default(),
            compactions: Mutex::default(),
            logged_conditions: Mutex::default(),
            metrics,
            shutdown,
            ends_watches,
            is_replay,
        };
        Self { inner: Arc::new(inner) }
    }

    /// Returns whether this is a served replay, which can only be read.
    pub fn is_replay(&self) -> bool {
        self.inner.is_replay
    }

    /// Proposes a command. Returns its commit once it is committed, and applied on this machine.
    ///
    /// # Errors
    ///
    /// If that takes longer than `timeout`. The error tells whether the command may still be
    /// executed.
    pub(super) async fn propose(
        &self,
        command: Command,
        timeout: Duration,
    ) -> Result<Receipt, WriteError> {
        self.propose_and_note(command, timeout, &Proposed::default()).await
    }

    /// As [`Self::propose`], and notes when the command was proposed.
    pub(super) async fn propose_and_note(
        &self,
        mut command: Command,
        timeout: Duration,
        at: &Proposed,
    ) -> Result<Receipt, WriteError> {
        if self.is_replay() {
            return Err(WriteError::Replay);
        }
        if self.summary().is_mirror {
            self.current().state.tree().permit_on_mirror(&command).map_err(WriteError::Mirror)?;
        }
        self.inner.data_limits.admit(&command)?;
        if self.inner.log.vanished_file().is_some() {
            return Err(Unavailable::LostFiles.into());
        }
        // It would never learn the outcome. A renewal is of use even so: on the leader, the time runs on.
        if self.inner.consensus.lacks_space_to_catch_up() && !is_renewal(&command) {
            return Err(Unavailable::NoSpace.into());
        }
        if self.is_founding() {
            return Err(Unavailable::NoMajority.into());
        }
        let begun = Instant::now();
        command.decode_values();
        self.inner.members.wait_until_writable(&command, begun + timeout).await?;
        let disk = Some(&self.inner.disk);
        let result = self.inner.proposer.propose_within(disk, command, (begun, timeout), at).await;
        if let Err(WriteError::Unavailable(_) | WriteError::Unknown) = result {
            self.inner.metrics.proposal_failed();
        }
        result
    }

    /// Gives a command a request id, which makes it idempotent from here on.
    ///
    /// # Panics
    ///
    /// If the command does not contain everything that the client has sent: see
    /// [`IdempotentCommand::new`].
    pub(super) fn once(&self, id: RequestId, command: Command) -> Command {
        Command::As(IdempotentCommand::new(id, self.inner.published.index(), command))
    }

    /// Returns the applied state, for programs that embed a machine. Drop it before waiting: while
    /// it is held, each change has to copy parts of it.
    pub fn now(&self) -> Arc<Published> {
        self.current().into_shared()
    }

    /// Returns the applied state. This crate uses this instead of [`Self::now`].
    pub fn current(&self) -> StateGuard {
        self.inner.published.now()
    }

    /// Returns the summary of the applied state, which does not wait while an entry is applied.
    pub fn summary(&self) -> Guard<Arc<Summary>> {
        self.inner.published.summary()
    }

    /// Returns the id of the cluster.
    pub fn cluster(&self) -> ClusterId {
        self.inner.members.identity.cluster
    }

    /// Returns the current time for a state: the log clock's, which is never before the state's
    /// own.
    pub(super) fn time(&self, published: &Published) -> LogTime {
        self.inner.log_clock.now(published.state.position().time)
    }

    /// Returns the leader, if it is known.
    pub(super) fn leader(&self) -> Option<Machine> {
        if self.is_replay() {
            return Some(self.inner.members.identity.machine.clone());
        }
        let leader = self.inner.consensus.leader()?;
        let now = self.current();
        now.state.machines().by_node(leader).cloned()
    }

    /// Ends all watches, with an error that names the reason.
    pub fn close(&self) {
        self.inner.shutdown.send_replace(true);
        self.inner.ends_watches.send_replace(true);
    }

    /// Returns the signal that the machine is shutting down.
    pub fn shutdown(&self) -> Shutdown {
        Shutdown { shutdown: self.inner.shutdown.subscribe() }
    }
}

/// The members of the cluster: see [`etcd_cluster::members`].
impl Node {
    /// Registers this machine with the cluster, retrying until it succeeds.
    pub async fn introduce(&self) {
        self.inner.members.register().await;
    }

    /// Waits until this machine has its vote, unless it is not meant to have one. Before that, the
    /// cluster may not survive the loss of another machine.
    pub async fn until_in_role(&self) {
        let me = self.inner.consensus.me();
        let warning = RateLimit::default();
        while !self.has_vote() && self.role() == MemberRole::Voter {
            if let Some(limit) = self.inner.data_limits.too_low_for_vote(me)
                && warning.is_due()
            {
                tracing::warn!("this machine gets no vote: {limit}");
            }
            tokio::time::sleep(VOTE_INTERVAL).await;
        }
    }

    /// Returns whether this machine is meant to have a vote.
    pub fn role(&self) -> MemberRole {
        self.inner.members.own_role()
    }

    /// Prepares a stop: hands the leadership over within `timeout`, and accepts it no more.
    pub async fn retire(&self, timeout: Duration) {
        self.inner.consensus.decline_leadership();
        self.inner.members.give_up_leadership(timeout).await;
    }

    /// Returns whether this machine has its vote, in a settled configuration.
    pub(crate) fn has_vote(&self) -> bool {
        self.inner.consensus.has_settled_vote()
    }

    /// Returns the names of the voters that have been silent recently.
    pub fn missing(&self) -> Vec<Arc<str>> {
        self.inner.members.missing()
    }

    /// Counts a time as spent in applying, for a simulation.
    pub fn simulate_apply_time(&self, took: Duration) {
        self.inner.published.simulate_apply_time(took);
    }

    /// Returns whether a machine with this name is known here.
    pub fn knows_name(&self, name: &str) -> bool {
        self.inner.published.machines().get(name).is_some()
    }

    /// Returns a machine's name, if this machine has applied it.
    pub fn known_name(&self, node: NodeId) -> Option<Arc<str>> {
        self.inner.members.known_name(node)
    }
}

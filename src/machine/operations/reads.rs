//! Reads: a state that is fresh enough for a request, and the current time.

use std::time::Duration;

use etcd_base::util::point_in_time::PointInTime;
use etcd_cluster::consensus::Consensus;
use etcd_cluster::publishing::log_clock::LogClock;
use etcd_cluster::publishing::published::{Published, StateGuard, StateReader};
use etcd_cluster::reads_and_writes::error::Unavailable;
use etcd_cluster::reads_and_writes::proposer::ProposerContext;
use etcd_cluster::reads_and_writes::read_barrier::Barrier;
use etcd_cluster::reads_and_writes::view::Views;
use etcd_log::{Index, LogTime};
use tokio::time::Instant;

use super::leader_clock::{self, LeaderClock};
use super::overdue_keys::OverdueKeys;
use super::startup_gate::StartupGate;

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Sees every write that was answered before the read arrived.
    Linearizable,
    /// Sees what this machine has applied. After a restart this includes everything that it had
    /// acknowledged before, unless the other machines do not respond.
    Stale,
    /// Sees at least this command.
    AtLeast(Index),
}

/// What reads need.
#[derive(Debug)]
pub(super) struct Reads {
    pub(super) barrier: Barrier,
    pub(super) views: Views,
    pub(super) startup_gate: StartupGate,
    overdue_keys: OverdueKeys,
    consensus: Consensus,
    pub(super) leader_clock: LeaderClock,
    log_clock: LogClock,
    published: StateReader,
    /// Whether the machine is a served replay. Its state is always current, and its time stands still.
    is_replay: bool,
}

impl Reads {
    /// Starts the tasks that confirm that the state is current.
    pub(super) fn start(context: ProposerContext, is_replay: bool) -> Self {
        let ProposerContext { consensus, peers, published, clock: log_clock, .. } = context.clone();
        let barrier = Barrier::start(consensus.clone(), peers, published.clone());
        let leader_clock = leader_clock::start(context.clone());
        let overdue_keys = OverdueKeys::start(context, leader_clock.clone());
        let startup_gate = if is_replay {
            StartupGate::open()
        } else {
            StartupGate::start(consensus.clone(), barrier.clone(), overdue_keys.clone())
        };
        let views = Views::new(published.clone(), log_clock.clone());
        Self {
            barrier,
            views,
            startup_gate,
            overdue_keys,
            consensus,
            leader_clock,
            log_clock,
            published,
            is_replay,
        }
    }

    /// Returns a state that is fresh enough, waiting for it up to `timeout`.
    pub(super) async fn state(
        &self,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<StateGuard, Unavailable> {
        match freshness {
            Freshness::Linearizable if self.is_replay => return Ok(self.published.now()),
            Freshness::Linearizable if self.barrier.is_state_current() => {}
            Freshness::Linearizable if self.consensus.lacks_space_to_catch_up() => {
                return Err(Unavailable::NoSpace);
            }
            Freshness::Linearizable => self.barrier.pass_to_read(timeout).await?,
            Freshness::Stale => {
                self.startup_gate.wait_until_open(timeout).await?;
                return Ok(self.published.now());
            }
            // Waiting would not help.
            Freshness::AtLeast(index) if self.is_replay && index > self.published.index() => {
                return Err(Unavailable::NotReached);
            }
            Freshness::AtLeast(index) => return self.state_at_least(index, timeout).await,
        }
        {
            let now = self.published.now();
            if self.overdue_keys.have_expired(&now) {
                return Ok(now);
            }
        }
        // Boxed, since every read would carry the space for it.
        Box::pin(self.overdue_keys.until_expired(timeout)).await?;
        Ok(self.published.now())
    }

    /// Returns a state that contains a command, waiting for it up to `timeout`.
    async fn state_at_least(
        &self,
        index: Index,
        timeout: Duration,
    ) -> Result<StateGuard, Unavailable> {
        let deadline = Instant::now() + timeout;
        self.startup_gate.wait_until_open(timeout).await?;
        let reached = |published: &Published| published.state.position().index >= index;
        let waiting = self.published.wait_for(reached);
        let reached = tokio::time::timeout_at(deadline, waiting).await;
        reached.ok().flatten().ok_or(Unavailable::NotReached)
    }

    /// Returns the current time for a request about points in time. The leader is asked only if
    /// one of them is relative, or later than the newest logged time. A read that does not need
    /// the leader takes this machine's log clock instead.
    ///
    /// # Errors
    ///
    /// If the leader does not respond within `timeout`.
    pub(super) async fn current_time(
        &self,
        points: &[Option<PointInTime>],
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<LogTime, Unavailable> {
        let newest = self.published.logged();
        let needs_clock = |point: &PointInTime| match point {
            PointInTime::Index(_) | PointInTime::Revision(_) => false,
            PointInTime::Time(time) => *time > newest,
            PointInTime::Ago(_) => true,
        };
        if self.is_replay || !points.iter().flatten().any(needs_clock) {
            return Ok(newest);
        }
        match freshness {
            Freshness::Linearizable => self.leader_clock.succeed(Instant::now() + timeout).await,
            Freshness::Stale | Freshness::AtLeast(_) => Ok(self.log_clock.now(newest)),
        }
    }
}

//! The current time, from which relative points in time count: `at=-10m`.
//!
//! It is the time that the leader would write into the log next, on every machine:
//!
//! ```text
//! requests ─▶ those that wait ─▶ leader:   its own log clock
//!                                follower: asks the leader, once for all of them
//! ```

use etcd_cluster::consensus::Role;
use etcd_cluster::peers::{Peers, Request, Response};
use etcd_cluster::reads_and_writes::error::Unavailable;
use etcd_cluster::reads_and_writes::proposer::ProposerContext;
use etcd_cluster::reads_and_writes::read_barrier::{ROUND_TIMEOUT, Rounds};
use etcd_log::{LogTime, NodeId};

/// Reads the leader's log clock.
pub(super) type LeaderClock = Rounds<LogTime>;

type LeaderTime = Result<LogTime, Unavailable>;

/// Starts the task that asks the leader.
pub(super) fn start(context: ProposerContext) -> LeaderClock {
    Rounds::start(context.consensus.clone(), move || round(context.clone()))
}

async fn round(context: ProposerContext) -> LeaderTime {
    let ProposerContext { consensus, peers, published, clock, .. } = context;
    match consensus.role() {
        Role::Leader => Ok(clock.now(published.logged())),
        Role::Follower(leader) => ask(&peers, leader).await,
        Role::LeaderWithoutQuorum => Err(Unavailable::NoMajority),
        Role::NoLeader => Err(Unavailable::NoLeader),
    }
}

async fn ask(peers: &Peers, leader: NodeId) -> LeaderTime {
    match peers.ask(leader, &Request::LogTime, &[], ROUND_TIMEOUT).await {
        Ok(Response::LogTime(time)) => Ok(time),
        Ok(_) | Err(_) => Err(Unavailable::NoLeader),
    }
}

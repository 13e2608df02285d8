//! The current time, from which relative points in time count: `at=-10m`.
//!
//! It is the time that the leader would write into the log next, on every machine:
//!
//! ```text
//! requests ─▶ those that wait ─▶ leader:   its own log clock
//!                                follower: asks the leader, once for all of them
//! ```
//!
//! A leader of an earlier version does not know the request. Then the newest logged time is
//! the current time, as in that version.

use etcd_cluster::consensus::Role;
use etcd_cluster::peers::{CallError, PeerRefusal, Peers, Request, Response};
use etcd_cluster::reads_and_writes::error::Unavailable;
use etcd_cluster::reads_and_writes::proposer::ProposerContext;
use etcd_cluster::reads_and_writes::read_barrier::{ROUND_TIMEOUT, Rounds};
use etcd_log::{LogTime, NodeId};

/// Reads the leader's log clock. The time is `None` if the leader does not know the request.
pub(super) type LeaderClock = Rounds<Option<LogTime>>;

type LeaderTime = Result<Option<LogTime>, Unavailable>;

/// Starts the task that asks the leader.
pub(super) fn start(context: ProposerContext) -> LeaderClock {
    Rounds::start(context.consensus.clone(), move || round(context.clone()))
}

async fn round(context: ProposerContext) -> LeaderTime {
    let ProposerContext { consensus, peers, published, clock, .. } = context;
    match consensus.role() {
        Role::Leader => Ok(Some(clock.now(published.logged()))),
        Role::Follower(leader) => ask(&peers, leader).await,
        Role::LeaderWithoutQuorum => Err(Unavailable::NoMajority),
        Role::NoLeader => Err(Unavailable::NoLeader),
    }
}

async fn ask(peers: &Peers, leader: NodeId) -> LeaderTime {
    match peers.ask(leader, &Request::LogTime, &[], ROUND_TIMEOUT).await {
        Ok(Response::LogTime(time)) => Ok(Some(time)),
        Err(CallError::Refused { refusal: PeerRefusal::NotUnderstood(_), .. }) => Ok(None),
        Ok(_) | Err(_) => Err(Unavailable::NoLeader),
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use etcd_cluster::peers::Incoming;
    use etcd_cluster::peers::testing::{Respond, peers_with};

    use super::*;

    /// A leader that responds to every request like this.
    #[derive(Clone, Debug)]
    struct Leader(Result<Response, PeerRefusal>);

    impl Respond for Leader {
        async fn respond(
            &self,
            _request: Request,
            _incoming: Incoming<'_>,
        ) -> Result<Response, PeerRefusal> {
            self.0.clone()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn leader_of_an_earlier_version_has_no_time() {
        timeout::begin();
        let unknown = PeerRefusal::NotUnderstood("unknown variant `logTime`".to_owned());
        for (response, time) in [
            (Ok(Response::LogTime(LogTime(7))), Ok(Some(LogTime(7)))),
            (Err(unknown), Ok(None)),
            (Err(PeerRefusal::NotLeader(None)), Err(Unavailable::NoLeader)),
        ] {
            assert_eq!(ask(&peers_with(Leader(response)), NodeId(2)).await, time);
        }
    }
}

//! State that a leader's connections to the other machines share.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use etcd_log::{LogId, NodeId};
use openraft::error::{NetworkError, RPCError, RaftError, Unreachable};
use openraft::{BasicNode, Vote};

use super::acknowledged::Acknowledged;
use super::in_flight::InFlight;
use super::liveness::Liveness;
use super::sent_checkpoints::SentCheckpoints;
use super::types::to_vote;
use super::unreadable::Unreadable;
use super::unsynced::Unsynced;
use crate::peers::{CallError, Peers, Response};
use crate::util::clock::Clock;
use crate::util::lock::lock;
use crate::util::rate_limit::RateLimit;

/// The result of a request to another machine.
pub(super) type RpcResult<T> = Result<T, RPCError<u64, BasicNode, RaftError<u64>>>;

/// An entry, and its encoding for the network.
pub(super) type Encoded = (LogId, Arc<[u8]>);

/// The maximum number of leadership checks that may be in progress with one machine.
const MAX_LEADERSHIP_CHECKS: usize = 4;

/// The state that all connections share.
#[derive(Debug)]
pub(super) struct Network {
    pub(super) peers: Peers,
    pub(super) liveness: Liveness,
    pub(super) in_flight: InFlight,
    pub(super) unsynced: Unsynced,
    pub(super) unreadable: Unreadable,
    pub(super) clock: Clock,
    /// The last single entry that was encoded. Every follower gets the same bytes.
    pub(super) encoded: Mutex<Option<Encoded>>,
    pub(super) acknowledged: Acknowledged,
    pub(super) sent_checkpoints: SentCheckpoints,
    /// The number of leadership checks in progress with each machine.
    pub(super) leadership_checks: Arc<Mutex<BTreeMap<NodeId, usize>>>,
    /// Limits the log lines about checkpoints that cannot be sent.
    pub(super) log_limit: RateLimit,
}

impl Network {
    /// Makes the shared state for these peers.
    pub(super) fn new(
        peers: Peers,
        liveness: Liveness,
        (in_flight, unsynced, unreadable): (InFlight, Unsynced, Unreadable),
        clock: Clock,
    ) -> Self {
        Self {
            peers,
            liveness,
            in_flight,
            unsynced,
            unreadable,
            clock,
            encoded: Mutex::default(),
            acknowledged: Acknowledged::default(),
            sent_checkpoints: SentCheckpoints::default(),
            leadership_checks: Arc::default(),
            log_limit: RateLimit::default(),
        }
    }

    /// Begins a leadership check with a machine. It lasts until the guard is dropped. Returns
    /// `None` if too many are in progress.
    pub(super) fn begin_leadership_check(&self, node: NodeId) -> Option<LeadershipCheck> {
        let mut checks = lock(&self.leadership_checks);
        let count = checks.entry(node).or_default();
        if *count >= MAX_LEADERSHIP_CHECKS {
            return None;
        }
        *count += 1;
        Some(LeadershipCheck { leadership_checks: Arc::clone(&self.leadership_checks), node })
    }

    /// Returns an error if this machine has stepped down in the term of a vote: nothing may be sent
    /// in it.
    pub(super) fn stepped_down(&self, vote: &Vote<u64>) -> Option<Unreachable> {
        let has_stepped_down = self.liveness.has_stepped_down(to_vote(*vote).term);
        has_stepped_down
            .then(|| Unreachable::new(&io::Error::other("this machine has stepped down")))
    }
}

/// A leadership check in progress: an empty append that confirms to a read that this machine leads.
pub(super) struct LeadershipCheck {
    leadership_checks: Arc<Mutex<BTreeMap<NodeId, usize>>>,
    node: NodeId,
}

impl Drop for LeadershipCheck {
    fn drop(&mut self) {
        let mut checks = lock(&self.leadership_checks);
        if let Some(count) = checks.get_mut(&self.node) {
            *count -= 1;
        }
    }
}

/// Converts a failed call to openraft's error.
pub(super) fn failed(error: &CallError) -> RPCError<u64, BasicNode, RaftError<u64>> {
    if error.is_timeout() {
        NetworkError::new(error).into()
    } else {
        // openraft waits before it retries an unreachable machine, and retries other errors at
        // once.
        Unreachable::new(error).into()
    }
}

pub(super) fn unexpected(response: &Response) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("unexpected response: {response:?}"))
}

#[cfg(test)]
impl Network {
    /// Makes the shared state for these peers, with nothing known.
    pub(super) fn for_tests(peers: Peers) -> Arc<Self> {
        Arc::new(Self::new(peers, Liveness::default(), Default::default(), Clock::default()))
    }
}

//! Replaces a leader that reaches the other machines, while they cannot reach it: a firewall or a proxy blocks its
//! peer port.
//!
//! ```text
//! a request to the leader fails ─▶ still heard? ─▶ probe it ─▶ a majority probes in vain ─▶ take over
//! ```
//!
//! Its heartbeats get their responses, so it stays in office, and no follower times out. But no follower can forward a
//! write, or confirm a read. The takeover is that of a `handover`, so safety depends on none of these steps.
//!
//! While the leader takes writes, the candidate's log may be too short. Its term deposes the leader nevertheless, and
//! in the election that follows, the machines that could not reach that leader refuse its pre-votes.

use std::pin::pin;

use etcd_log::NodeId;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use super::engine::Consensus;
use super::quorum;
use crate::peers::{Request, Response, is_from_expected};

/// For how many election timeouts a machine refuses the pre-votes of a leader that it could not reach.
const INELIGIBLE_ELECTIONS: u32 = 3;

impl Consensus {
    /// Awaits a request to the leader. If it fails or takes long, the leader is probed.
    pub(crate) async fn suspecting_leader<T, E>(
        &self,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut request = pin!(request);
        let in_time = timeout(self.timing.election.0, &mut request).await;
        if !matches!(in_time, Ok(Ok(_))) {
            self.liveness.suspect_leader();
        }
        match in_time {
            Ok(result) => result,
            Err(_) => request.await,
        }
    }

    /// Takes over whenever a majority hears a leader that it cannot reach. Ends with the engine.
    pub(super) async fn replace_unreachable_leader(self) {
        let mut timer = self.idle_timer();
        while !self.has_stopped() {
            timer.next(self.timing.heartbeat).await;
            if !self.liveness.take_suspicion() || !self.is_voter(self.me) {
                continue;
            }
            let vote = self.known_vote();
            // A leader that has failed is no longer heard by then, and an ordinary election follows.
            sleep(self.timing.election.0).await;
            if self.is_leader_unreachable(vote.node).await
                && self.majority_finds_unreachable(vote.node).await
                && self.is_fit_to_lead()
                && !self.disk.is_low()
                && self.campaign_as_successor(vote, None).await.is_ok()
            {
                tracing::warn!(
                    "campaigning against the leader of term {}: a majority hears it, but cannot reach its peer port",
                    vote.term.0
                );
            }
        }
    }

    /// Returns whether this machine hears from a leader, and gets no response from it.
    pub async fn is_leader_unreachable(&self, leader: NodeId) -> bool {
        let within = self.timing.election.0;
        let is_heard = || self.liveness.leader(within) == Some(leader);
        let is_unreachable = is_heard()
            && !is_from_expected(&self.peers.ask(leader, &Request::Process, &[], within).await)
            && is_heard();
        if is_unreachable {
            self.liveness.note_unreachable_leader(leader);
        }
        is_unreachable
    }

    /// Returns whether a machine was recently such a leader, and so should not be elected again.
    pub fn was_unreachable_leader(&self, node: NodeId) -> bool {
        self.liveness.was_unreachable_leader(node, self.timing.election.1 * INELIGIBLE_ELECTIONS)
    }

    /// Returns whether enough other voters say so, too. One of an earlier version refuses the question.
    async fn majority_finds_unreachable(&self, leader: NodeId) -> bool {
        // The probe may take one timeout to connect, and one for the response.
        let (request, max_wait) = (&Request::OnlyHears { leader }, self.timing.election.0 * 3);
        let others = self.other_voters().into_iter().filter(|node| *node != leader);
        let asked = others.map(|node| async move {
            let response = self.peers.ask(node, request, &[], max_wait).await;
            matches!(response, Ok(Response::OnlyHears(true))).then_some(node)
        });
        let mut asking: FuturesUnordered<_> = asked.collect();
        let (voters, mut agreeing) = (self.membership().voters, vec![self.me]);
        while !quorum::has_majority(&voters, None, |node| agreeing.contains(&node)) {
            let Some(node) = asking.next().await else { return false };
            agreeing.extend(node);
        }
        true
    }
}

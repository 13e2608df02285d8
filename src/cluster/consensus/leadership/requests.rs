//! What other machines, and the rest of this one, ask of the state machine or report to it.

use std::pin::pin;
use std::time::Duration;

use etcd_log::{LogId, NodeId, Vote};
use futures_util::future::join_all;
use tokio::sync::RwLockReadGuard;
use tokio::time::timeout;

use super::phase::{Event, HandoverError, Objection, Question};
use crate::consensus::engine::Consensus;
use crate::peers::{PeerRefusal, Request, Response};

/// Requests of other machines.
impl Consensus {
    /// Responds to a pre-vote request: whether this machine would vote for another one.
    pub async fn pre_vote(&self, candidate: NodeId, last: Option<LogId>) -> Response {
        let granted = self.leadership.ask(Question::PreVote { candidate, last }).await.is_ok();
        let following = self.leader().and_then(|node| self.following(node));
        Response::PreVote { granted, following }
    }

    /// Campaigns at once, as the leader requests. `last` is the leader's last entry.
    ///
    /// # Errors
    ///
    /// If the request is invalid or outdated, or this machine is not ready to lead.
    pub async fn take_over(
        &self,
        from: NodeId,
        vote: Vote,
        last: Option<LogId>,
    ) -> Result<Response, PeerRefusal> {
        self.check_vote(from, vote, true)?;
        self.leadership.ask(Question::WouldLead).await.map_err(refusal_to_lead)?;

        // A leader proposes nothing before it has applied its log.
        let committed = self.committed();
        let applied = self.published.wait_for(|now| now.applied >= committed);
        if timeout(self.timing.election.0 / 2, applied).await.is_err() {
            return Err(PeerRefusal::NotReady);
        }

        let question = Question::TakeOver { leader: vote, last };
        self.leadership.ask(question).await.map_err(refusal_to_lead)?;
        self.campaign_as_successor(vote, last).await
    }

    /// Returns whether this machine hears from a leader, and gets no response from it.
    pub async fn is_leader_unreachable(&self, leader: NodeId) -> bool {
        let is_unreachable = self.probe_leader(leader).await;
        if is_unreachable {
            self.leadership.tell(Event::FoundUnreachable(leader));
        }
        is_unreachable
    }
}

/// Requests of this machine.
impl Consensus {
    /// Hands the leadership to the first wanted voter that is ready, and returns it once it leads.
    pub(crate) async fn hand_over(
        &self,
        is_wanted: impl Fn(NodeId) -> bool,
    ) -> Result<NodeId, HandoverError> {
        let wanted = self.other_voters().into_iter().filter(|node| is_wanted(*node)).collect();
        self.leadership.hand_over(wanted).await
    }

    /// Waits for the end of a handover. None begins while the guard is held.
    pub(crate) async fn begin_proposing(&self) -> RwLockReadGuard<'_, ()> {
        self.proposing.read().await
    }

    /// Returns whether a handover waits for the batches in flight.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.proposing.try_read().is_err()
    }

    /// Keeps this machine from becoming the leader, since it is about to stop.
    pub fn decline_leadership(&self) {
        self.leadership.tell(Event::Stopping);
    }

    /// Asks the other voters for their last entries, so that the longest log goes first.
    pub(crate) async fn find_longest_log(&self, timeout: Duration) {
        let asking = self.other_voters().into_iter().map(async |node| {
            let response = self.peers.ask(node, &Request::LastEntry, &[], timeout).await;
            if let Ok(Response::LastEntry(last)) = response {
                self.leadership.tell(Event::LastEntryReported { node, last });
            }
        });
        join_all(asking).await;
    }

    /// Awaits a request to the leader. If it fails or takes long, the leader is probed after the next beat.
    pub(crate) async fn suspecting_leader<T, E>(
        &self,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut request = pin!(request);
        let in_time = timeout(self.timing.election.0, &mut request).await;
        if !matches!(in_time, Ok(Ok(_))) {
            self.liveness.note_failed_request();
        }
        match in_time {
            Ok(result) => result,
            Err(_) => request.await,
        }
    }
}

fn refusal_to_lead(objection: Objection) -> PeerRefusal {
    let text = match objection {
        Objection::DiskLow => "its disk is nearly full",
        Objection::Unfit => "it is stopping, its disk was slow recently, or its clock is wrong",
        _ => return PeerRefusal::NotReady,
    };
    PeerRefusal::Impossible(text.to_owned())
}

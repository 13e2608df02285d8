//! The checks by which a machine finds that it has forgotten an entry or runs twice, and what it knows of others.

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{LogState, NodeId};
use futures_util::future::{join, join_all};

use super::Exclusion;
use crate::consensus::engine::Consensus;
use crate::peers::{Acknowledgement, Request, Response, is_from_expected};

/// How long a member may take to respond. A silent one keeps a starting machine out of Raft for this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The interval at which the voters are asked that have not responded since the start.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Consensus {
    /// Fails if a machine that has moved still runs at its old address, on the directory of which this one is a copy.
    ///
    /// This must be known before the machine votes, so it relies on the local log alone. Addresses that only the
    /// other members know are checked later (`members::duplicates`).
    pub(in crate::consensus) async fn check_no_duplicate(&self) -> Result<(), Exclusion> {
        match self.membership().nodes.get(&self.me) {
            Some(known) if **known != *self.address && self.peers.has_duplicate_at(known).await => {
                Err(Exclusion::Duplicate(Arc::from(&**known)))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns whether an exclusion is certain enough to outlast this process.
    pub async fn confirms(&self, exclusion: &Exclusion) -> bool {
        match exclusion {
            Exclusion::SetBack(_) | Exclusion::Contradiction { .. } | Exclusion::Duplicate(_) => {
                true
            }
            Exclusion::ReportedDuplicate(address) => self.peers.has_duplicate_at(address).await,
        }
    }

    /// Checks that this machine had forgotten nothing at its start, by asking each voter until it has responded once.
    /// The machine takes part after the first round, since a voter may be down for good. An old log also lacks the
    /// voters that have joined since. Ends with the engine.
    pub(in crate::consensus) async fn check_at_start(self) {
        let mut timer = self.idle_timer();
        let first_round = self.ask_acknowledged(self.other_voters());
        let (mut responded, ()) = join(first_round, self.find_longest_log(RESPONSE_TIMEOUT)).await;
        self.is_checked.send_replace(true);
        loop {
            timer.next(RETRY_INTERVAL).await;
            if self.has_stopped() {
                return;
            }
            let mut unasked = self.other_voters();
            unasked.retain(|node| !responded.contains(node));
            responded.extend(self.ask_acknowledged(unasked).await);
        }
    }

    /// Asks members what this machine has acknowledged, and excludes it if it lacks that. Returns those that respond.
    async fn ask_acknowledged(&self, nodes: Vec<NodeId>) -> Vec<NodeId> {
        let asking = nodes.into_iter().map(async |node| {
            let response =
                self.peers.ask(node, &Request::Acknowledged, &[], RESPONSE_TIMEOUT).await;
            // A leader that this process has heard finds a loss by itself: its appends do not fit.
            if let Ok(Response::Acknowledged(Some(acknowledged))) = response
                && self.liveness.has_heard_only_after(acknowledged.leader)
                && let Some(exclusion) = self.find_loss(acknowledged)
            {
                self.exclude(exclusion);
            }
            is_from_expected(&response).then_some(node)
        });
        join_all(asking).await.into_iter().flatten().collect()
    }

    /// Waits for the first round of that check. Until then, this machine must not vote, campaign or follow.
    pub(in crate::consensus) async fn until_checked(&self) {
        // `self` holds the sender, so this only ends with the value.
        drop(self.is_checked.subscribe().wait_for(|is_checked| *is_checked).await);
    }

    /// Waits for it only if a request needs a voter or a follower.
    pub async fn until_ready_for(&self, request: &Request) {
        if request.is_of_raft() {
            self.until_checked().await;
        }
    }

    /// Returns the exclusion that follows if the log lacks what this machine has acknowledged.
    pub(in crate::consensus) fn find_loss(
        &self,
        acknowledged: Acknowledgement,
    ) -> Option<Exclusion> {
        // What an earlier process has acknowledged was due at the start, and catching up would hide its loss.
        let log = if self.liveness.has_heard_only_after(acknowledged.leader) {
            self.exclusions.at_start
        } else {
            (self.log_state)()
        };
        has_forgotten(&log, acknowledged).then_some(Exclusion::SetBack(acknowledged.entry))
    }

    /// Returns what a machine has last acknowledged to this process.
    pub fn acknowledged_by(&self, node: NodeId) -> Option<Acknowledgement> {
        self.network.acknowledged.last_of(node)
    }

    /// Returns whether this leader has found that a member lacks entries that it had acknowledged.
    pub fn has_lost_entries(&self, node: NodeId) -> bool {
        self.network.acknowledged.is_set_back(node)
    }

    /// Returns whether this leader has found that a member has committed another history.
    pub fn has_other_history(&self, node: NodeId) -> bool {
        let refused = |leader| self.network.acknowledged.refused_by(node, leader);
        self.leads_by().and_then(refused).is_some()
    }

    /// Notes that this machine must not take part in its cluster again.
    pub(crate) fn exclude(&self, exclusion: Exclusion) {
        self.exclusions.found.send_replace(Some(exclusion));
    }

    /// Returns why this machine is excluded, if it is.
    pub fn exclusion(&self) -> Option<Exclusion> {
        self.exclusions.found.borrow().clone()
    }

    /// Waits until this machine is excluded. It then responds to no Raft message, and has to stop.
    pub async fn until_excluded(&self) -> Exclusion {
        let mut excluded = self.exclusions.found.subscribe();
        let found = excluded.wait_for(Option::is_some).await;
        found.ok().and_then(|found| found.clone()).expect("`self` holds the sender")
    }
}

/// Returns whether a log lacks what was durable in it at an acknowledgement.
fn has_forgotten(log: &LogState, Acknowledgement { leader, entry }: Acknowledgement) -> bool {
    let own = log.vote.unwrap_or_default();
    if (own.term, own.node) > (leader.term, leader.node) {
        // A later leader may have replaced the entry.
        return false;
    }
    let has_forgotten_vote = (own.term, own.node) < (leader.term, leader.node);
    has_forgotten_vote || log.last.is_none_or(|last| last < entry || last.index < entry.index)
}

#[cfg(test)]
mod tests {
    use etcd_log::{LogId, RaftIndex, Term, Vote};

    use super::*;

    #[test]
    fn only_a_later_leader_may_take_an_acknowledged_entry_away() {
        let vote = |term| Vote { term: Term(term), node: NodeId(1), committed: true };
        let id = |term, index| LogId { term: Term(term), node: NodeId(1), index: RaftIndex(index) };
        let acknowledged = Acknowledgement { leader: vote(5), entry: id(4, 20) };
        for (term, last, expected) in [
            (5, Some(id(4, 20)), false),
            (5, Some(id(5, 21)), false),
            (6, Some(id(4, 19)), false),
            (5, Some(id(4, 19)), true),
            (5, Some(id(3, 25)), true),
            (5, None, true),
            (4, Some(id(4, 20)), true),
        ] {
            let log = LogState { vote: Some(vote(term)), last, ..LogState::default() };
            assert_eq!(has_forgotten(&log, acknowledged), expected, "term {term}, {last:?}");
        }
    }
}

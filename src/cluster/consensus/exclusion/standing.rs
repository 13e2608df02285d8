//! The heartbeat as a message: the leader tells a member what it knows of its log, and the member compares.
//!
//! ```text
//! leader ── heartbeat: acknowledged, refused ─▶ member     its log agrees: it follows
//!        ◀─ challenge ─────────────────────────            otherwise
//!        ── the same, with the challenge ─────▶            it compares again, and is excluded
//! ```
//!
//! The member needs no connection of its own, so this works if it does not know where the leader is.
//!
//! The challenge is a random number of the member's process. So one false message excludes no member, and neither does one that
//! was sent to an earlier process. A delayed heartbeat only names an earlier acknowledgement.
//!
//! An acknowledgement is a fact about the member, and is confirmed even without a majority. A refusal only shows that two
//! logs differ, so the leader first proves that the majority is on its side, as for a read.

use std::time::Duration;

use etcd_base::util::task;
use etcd_log::{NodeId, Vote};

use crate::consensus::engine::Consensus;
use crate::peers::{CallError, Request, Response, Standing};

impl Consensus {
    /// Sends one heartbeat. Returns the vote of the member, if its response counts for this leader.
    pub(in crate::consensus) async fn exchange_heartbeat(
        &self,
        node: NodeId,
        vote: Vote,
        timeout: Duration,
    ) -> Option<Vote> {
        let standing = self.network.acknowledged.standing_of(node, vote);
        match self.send_standing(node, vote, standing, timeout).await {
            // A member that refuses all entries does not count.
            Ok(Response::Pulse { vote: known }) if standing.refused.is_none() => Some(known),
            Ok(Response::Challenge(number)) => {
                self.begin_confirming(node, vote, Standing { challenge: Some(number), ..standing });
                None
            }
            Ok(_) | Err(_) => None,
        }
    }

    async fn send_standing(
        &self,
        node: NodeId,
        vote: Vote,
        standing: Standing,
        timeout: Duration,
    ) -> Result<Response, CallError> {
        let request = Request::Pulse { vote, time: self.network.clock.now() };
        self.peers.ask(node, &request, &standing.encode(), timeout).await
    }

    /// Responds to a challenge in the background, since that may take further heartbeats.
    fn begin_confirming(&self, node: NodeId, vote: Vote, mut standing: Standing) {
        if standing.refused.is_none() {
            self.network.acknowledged.note_set_back(node);
        }
        let this = self.clone();
        task::spawn(async move {
            let timeout = this.timing.election.0;
            if standing.refused.is_some() && !this.is_followed(vote, timeout).await {
                standing.refused = None;
            }
            if this.network.check_leads(vote).is_ok() {
                // If this is lost, the next heartbeat is challenged again.
                let _sent = this.send_standing(node, vote, standing, timeout).await;
            }
        });
    }

    /// Returns whether a majority has committed an entry of this leader, and still follows it.
    async fn is_followed(&self, vote: Vote, timeout: Duration) -> bool {
        let confirmed = tokio::time::timeout(timeout, self.read_index()).await;
        matches!(confirmed, Ok(Some(_))) && self.leads_by() == Some(vote)
    }

    /// Compares the log with what a leader says of it. Returns the challenge if they disagree.
    pub(in crate::consensus) fn dispute(
        &self,
        leader: Vote,
        standing: Standing,
    ) -> Option<Response> {
        let contradiction = standing.refused.and_then(|refused| self.find_contradiction(refused));
        let exclusion = contradiction.or_else(|| self.find_loss(standing.acknowledged?))?;
        // After the comparison: what a later leader has committed meanwhile proves nothing.
        if self.is_overruled(leader) {
            return None;
        }

        let challenge = self.exclusions.challenge;
        if standing.challenge == Some(challenge) {
            self.exclude(exclusion);
        }
        Some(Response::Challenge(challenge))
    }
}

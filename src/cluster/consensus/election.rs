//! Elections: when a machine becomes a candidate, and whether a majority would vote for it
//! (pre-vote).
//!
//! ```text
//! no leader for a random time ─▶ pre-vote request ─ a majority grants it ─▶ campaign
//!             ▲                         │ another machine has a leader
//!             └─────────────────────────┘ and responds with its address
//! ```
//!
//! Without pre-vote (Raft dissertation, section 9.6), a machine that was paused or partitioned
//! would return with a higher term and depose a healthy leader.
//!
//! An election takes three syncs in a row: the candidate's vote, the voter's, and the result. On slow disks,
//! that exceeds the timeout. So a voter that waits for one of them neither campaigns nor grants a pre-vote.
//!
//! The request carries the current address of the sender, and the response names the leader. This
//! is how the members find a machine that has moved.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::task;
use etcd_log::{LogId, NodeId};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::Instant;

use super::engine::Consensus;
use super::exclusion::Exclusion;
use super::quorum;
use super::status::Role;
use super::timing::Jitter;
use crate::peers::{CallError, LeaderHint, PeerRefusal, Request, Response, is_from_expected};

/// The first election timeout after a start. It is short, as there may be no leader.
const FIRST_WAIT: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(150));

/// The addresses that pre-vote requests use.
#[derive(Clone, Debug)]
pub(super) struct Hints {
    /// The address of this machine.
    pub(super) address: Arc<str>,
    /// The addresses from the command line.
    pub(super) others: Vec<String>,
}

/// Runs the election timer. Ends with the engine.
pub(super) async fn run(consensus: Consensus, hints: Hints) {
    let mut jitter = Jitter::new(consensus.timing.seed.map(|seed| seed ^ consensus.me.0));
    let begun = Instant::now();
    let mut since = begun;
    let mut timer = consensus.idle_timer();
    let mut wait = if consensus.is_alone() { Duration::ZERO } else { jitter.between(FIRST_WAIT) };
    loop {
        tokio::time::sleep_until(since + wait).await;
        timer.while_alone().await;
        consensus.until_checked().await;
        if consensus.has_stopped() || consensus.stays_out() {
            return;
        }
        let reset = consensus.timeout_reset().filter(|reset| *reset > since);
        if let Some(reset) = reset {
            since = reset;
        } else {
            since = Instant::now();
            // A leader without a majority sends pre-votes too: another machine may lead in a later
            // term.
            let may_stand = consensus.role() != Role::Leader;
            if may_stand && consensus.has_wrong_clock() {
                consensus.align_log_clock().await;
            }
            let would_be_elected = may_stand && consensus.would_be_elected(&hints).await;
            if would_be_elected && consensus.may_stand(begun) {
                consensus.campaign().await;
            }
        }
        wait = jitter.between(consensus.timing.election);
    }
}

impl Consensus {
    /// Stands for election. A leader that has stepped down and knows no later term resumes its own
    /// instead: to Raft, its silence was a partition.
    async fn campaign(&self) {
        assert!(*self.is_checked.borrow(), "a campaign before the check of the directory");
        if self.elected_by().is_some() {
            tracing::debug!("resuming the leadership in the same term");
            return self.liveness.resume();
        }
        // openraft refuses a candidate with a shorter log without entering its term. This machine
        // skips that term, where it could lose to the candidate's vote for itself.
        if self.liveness.refused_in() > self.term() {
            tracing::debug!("skipping the term of a refused candidate");
            let _skipped = self.raft.trigger().elect(false).await;
        }
        let _campaigned = self.raft.trigger().elect(false).await;
    }

    /// Returns when the election timeout restarts. While disks are slow, that may be in the future.
    pub(super) fn timeout_reset(&self) -> Option<Instant> {
        self.liveness.timeout_reset().max(self.voting_until())
    }

    /// Returns until when slow disks hold up an election that this machine shares with others.
    fn voting_until(&self) -> Option<Instant> {
        self.unsynced
            .voting_until(self.timing.election.1 * 2)
            .filter(|_| self.is_voter(self.me) && !self.is_alone())
    }

    /// Returns whether this machine is fit to lead, or no other machine has become leader for a
    /// long time. Just after its start, a machine with a longer log goes first.
    fn may_stand(&self, begun: Instant) -> bool {
        if self.longest_log.goes_before(self.last_entry()) {
            return false;
        }
        let (shortest, longest) = self.timing.election;
        let wait = if !self.is_fit_to_lead() {
            longest * 3
        } else if self.disk.is_low() && !self.is_alone() {
            // The others go first. If only this log can win, a handover follows.
            longest + shortest
        } else {
            return true;
        };
        self.liveness.last_led().unwrap_or(begun).elapsed() >= wait
    }

    /// Returns whether this machine would work as the leader, given disk space.
    ///
    /// A machine that stepped down because of its disk leaves the first attempts to others, and so does
    /// one whose clock they would refuse. While a write takes long, this machine's vote would be written
    /// after it, for an election that is over by then.
    pub(super) fn is_fit_to_lead(&self) -> bool {
        self.unsynced.stall() < self.timing.election.0
            && !self.stays_out()
            && !self.liveness.is_cooling_down()
            && !self.has_wrong_clock()
    }

    /// Returns whether other machines would probably refuse the times that this one writes.
    fn has_wrong_clock(&self) -> bool {
        !self.is_alone() && self.leader_validation.would_be_refused()
    }

    /// Asks the other voters for their log clocks. If no majority would accept the time of this
    /// machine, sets its log clock back to the latest of those that would refuse it.
    ///
    /// The machine cannot decide that alone: it may be its wall clock that is wrong.
    async fn align_log_clock(&self) {
        let (membership, timeout) = (self.membership(), self.timing.election.0);
        let voters = &membership.voters;
        let mut asking = FuturesUnordered::new();
        for &node in membership.nodes.keys() {
            if node != self.me && voters.iter().any(|voters| voters.contains(&node)) {
                let asked = self.peers.ask(node, &Request::LogClock, &[], timeout);
                asking.push(async move { (node, asked.await) });
            }
        }
        let (mut accepting, mut latest) = (vec![self.me], None);
        while let Some((node, response)) = asking.next().await {
            let Ok(Response::LogTime(time)) = response else { continue };
            if self.leader_validation.is_accepted_at(time) {
                accepting.push(node);
            } else {
                latest = latest.max(Some(time));
            }
            if quorum::has_majority(voters, None, |node| accepting.contains(&node)) {
                return;
            }
        }
        if let Some(time) = latest {
            self.leader_validation.set_clock_back(time);
        }
    }

    /// Returns whether this machine is the only voter.
    pub fn is_alone(&self) -> bool {
        self.membership().voters.iter().all(|voters| voters.iter().all(|node| *node == self.me))
            && self.is_voter(self.me)
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.raft.metrics().borrow_watched().running_state.is_err()
    }

    /// Sends a pre-vote request to the other machines. Returns whether a majority would vote for
    /// this machine, and it has neither heard from a leader nor voted for another machine
    /// meanwhile: it would lose its majority at once.
    async fn would_be_elected(&self, hints: &Hints) -> bool {
        let begun = Instant::now();
        let request =
            Request::PreVote { last: self.last_entry(), address: Arc::clone(&hints.address) };
        let membership = self.membership();
        let timeout = self.timing.election.0;
        let mut asking = FuturesUnordered::new();
        for node in membership.nodes.keys().filter(|node| **node != self.me) {
            let request = &request;
            asking.push(async move { (*node, self.peers.ask(*node, request, &[], timeout).await) });
        }
        let mut granted = vec![self.me];
        // Until its removal is committed, a machine may be the only one whose log can win.
        let voted = self.committed_membership().voters.iter().any(|it| it.contains(&self.me));
        let may_lead = voted || self.is_voter(self.me);
        let elected = |granted: &[NodeId]| {
            may_lead
                && quorum::has_majority(&membership.voters, None, |node| granted.contains(&node))
        };
        while !elected(&granted) {
            let Some((node, response)) = asking.next().await else { break };
            // A new machine may respond at the address of one that has lost its disk.
            if is_from_expected(&response) {
                self.liveness.reached(node);
            }
            if self.process_response(response) {
                granted.push(node);
            }
        }
        if !elected(&granted) {
            // In the background: a leader may be heard from meanwhile, or the next round begin.
            task::spawn(self.clone().ask_configured_peers(hints.clone(), request.clone(), timeout));
            return false;
        }
        self.timeout_reset().is_none_or(|reset| reset < begun)
    }

    /// Sends the request to the configured addresses too, as all other machines may have moved.
    async fn ask_configured_peers(self, hints: Hints, request: Request, timeout: Duration) {
        let mut asking = FuturesUnordered::new();
        for address in &hints.others {
            let asked = self.peers.ask_at(address, &request, timeout);
            asking.push(async move { (address, asked.await) });
        }
        while let Some((address, response)) = asking.next().await {
            if let Ok((node, _)) = &response {
                self.peers.learn(*node, address);
            }
            self.process_response(response.map(|(_, response)| response));
        }
        // The leader may have joined or moved after this machine last heard of the others, and it
        // alone can confirm that this machine is no longer a member.
        let hint = self.liveness.take_leader_hint();
        // Other machines may still take this one for the leader.
        if let Some(leader) = hint.filter(|leader| leader.node != self.me) {
            self.process_response(self.peers.ask_hinted(&leader, &request, timeout).await);
        }
    }

    /// Processes a response. Returns whether it grants the vote.
    fn process_response(&self, response: Result<Response, CallError>) -> bool {
        match response {
            Ok(Response::PreVote { granted, following }) => {
                if let Some(leader) = following {
                    self.liveness.note_leader_hint(leader);
                }
                granted
            }
            Err(CallError::Refused { refusal: PeerRefusal::Removed, .. }) => {
                self.liveness.removed();
                false
            }
            Err(CallError::Refused { refusal: PeerRefusal::DuplicateMember(address), .. }) => {
                self.exclude(Exclusion::ReportedDuplicate(address));
                false
            }
            Ok(_) | Err(_) => false,
        }
    }

    /// Responds to a pre-vote request: whether this machine would vote for another one.
    ///
    /// The term does not matter. A candidate in a past term learns the current one, and stands
    /// again in a later one.
    pub fn pre_vote(&self, candidate: NodeId, last: Option<LogId>) -> Response {
        self.note_last_entry(candidate, last);
        let leader = self.leader();
        let now = Instant::now();
        let is_voting = self.voting_until() >= Some(now);
        let is_free = !self.stays_out() && !self.hears_leader() && !is_voting;
        let granted = is_free && last >= self.last_entry() && !self.longest_log.goes_before(last);
        let following = leader.and_then(|node| self.following(node));
        Response::PreVote { granted, following }
    }

    /// Returns whether this machine leads, or has heard from a leader within the election timeout.
    pub(super) fn hears_leader(&self) -> bool {
        self.leader() == Some(self.me) || self.liveness.leader(self.timing.election.0).is_some()
    }

    /// Returns the address of a leader. For this machine it is the current address, which the
    /// membership may not contain yet.
    pub fn following(&self, node: NodeId) -> Option<LeaderHint> {
        let address = if node == self.me {
            Some(Arc::clone(&self.address))
        } else {
            self.peers.address(node)
        };
        address.map(|address| LeaderHint { node, address })
    }

    /// Checks that this machine leads, before it carries out what only a leader can.
    ///
    /// # Errors
    ///
    /// If it does not. The refusal names the leader, if it is known.
    pub fn check_leads(&self) -> Result<(), PeerRefusal> {
        match self.role() {
            Role::Leader => Ok(()),
            Role::Follower(leader) => Err(PeerRefusal::NotLeader(self.following(leader))),
            Role::NoLeader | Role::LeaderWithoutQuorum => Err(PeerRefusal::NotReady),
        }
    }
}

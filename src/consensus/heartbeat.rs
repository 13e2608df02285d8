//! Heartbeats, and the conditions under which a leader steps down.
//!
//! ```text
//! leader ─┬─ entries ──────────────▶ follower     in transit, or waiting for its disk
//!         └─ heartbeat  heartbeat ─▶              if it has not answered recently
//!                     ◀─ responses: a majority is reachable
//! ```
//!
//! openraft sends no heartbeat to a follower while entries are in flight to it. These heartbeats
//! are sent beside the entries, and their responses need neither the disk nor openraft.
//!
//! openraft also keeps a leader in office without responses from a majority, or whose disk hangs.
//! Its heartbeats would prevent an election for ever. Such a leader therefore steps down (check
//! quorum; Raft dissertation, section 6.2) when:
//!
//! * no majority has responded for an election timeout, or
//! * its own disk delays what the others have on theirs, for an election timeout or for half of the
//!   last ten seconds, and the others are a majority without it. It then names a successor
//!   (`handover`).

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_log::{NodeId, Term, Vote};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::engine::{Consensus, ConsensusParts};
use super::snapshot::empty_snapshot;
use super::types::from_vote;
use crate::peers::{Request, Response};
use crate::util::task;

/// The period over which the delays of a slow disk are added up.
const DELAY_PERIOD: Duration = Duration::from_secs(10);

/// The number of consecutive heartbeats without a majority after which a leader steps down.
const MAX_MISSED: u32 = 3;

/// How long a machine whose disk was too slow does not campaign.
const COOLDOWN: Duration = Duration::from_secs(10);

/// The state of the leader's heartbeat task.
#[derive(Default)]
struct HeartbeatState {
    /// Heartbeats that have not been answered yet.
    without_response: BTreeMap<NodeId, JoinHandle<bool>>,
    /// The number of consecutive heartbeats without a majority.
    missed: u32,
    /// The attempt in progress to make openraft step down.
    demotion: Option<JoinHandle<()>>,
}

/// Why a leader steps down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum StepDownReason {
    #[error("no majority responds")]
    NoMajority,
    #[error("slow disk: commits waited {} ms for it in 10 s", .0.as_millis())]
    SlowDisk(Duration),
}

/// Sends heartbeats while this machine leads, and makes it step down when necessary. Ends with the
/// engine.
pub(super) async fn run(consensus: Consensus) {
    let (mut state, mut timer) = (HeartbeatState::default(), consensus.idle_timer());
    while !consensus.has_stopped() {
        // openraft's timer has work only if there are other members: it sends them heartbeats, and
        // ends the leadership of a leader that has left them.
        let has_others = consensus.membership().nodes.keys().any(|node| *node != consensus.me);
        consensus.raft.runtime_config().tick(has_others);
        timer.next(consensus.timing.heartbeat).await;
        match consensus.leads_by() {
            None => state = HeartbeatState::default(),
            Some(vote) if consensus.liveness.has_stepped_down(vote.term) => {
                state.demote_openraft(&consensus, vote);
            }
            Some(vote) => match state.reason_to_step_down(&consensus) {
                None => state.send_heartbeats(&consensus, vote),
                Some(reason) => step_down(&consensus, vote, reason),
            },
        }
    }
}

/// Steps down: from here on nothing is sent in this term.
fn step_down(consensus: &Consensus, vote: Vote, reason: StepDownReason) {
    tracing::warn!("stepped down as leader in term {}: {reason}", vote.term.0);
    if let StepDownReason::SlowDisk(_) = reason {
        consensus.liveness.begin_cooldown(COOLDOWN);
        task::spawn(consensus.clone().name_successor(vote));
    }
    consensus.liveness.step_down(vote.term);
}

impl HeartbeatState {
    /// Sends a heartbeat to every machine that has not answered recently.
    fn send_heartbeats(&mut self, consensus: &Consensus, vote: Vote) {
        let ConsensusParts { liveness, timing, .. } = &**consensus;
        for node in consensus.membership().nodes.into_keys() {
            let is_waiting =
                self.without_response.get(&node).is_some_and(|request| !request.is_finished());
            let has_responded = liveness.has_responded(node, timing.heartbeat * 2);
            if node != consensus.me && !is_waiting && !has_responded {
                let (consensus, timeout) = (consensus.clone(), timing.election.0);
                let heartbeat = async move { consensus.send_heartbeat(node, vote, timeout).await };
                self.without_response.insert(node, task::spawn(heartbeat));
            }
        }
    }

    /// Returns why this leader has to step down, if it has to.
    fn reason_to_step_down(&mut self, consensus: &Consensus) -> Option<StepDownReason> {
        let ConsensusParts { timing, unsynced, .. } = &**consensus;
        // A machine that was paused has responses that it has not read yet. Therefore heartbeats
        // are counted, not time.
        self.missed = if consensus.has_quorum(None) { 0 } else { self.missed + 1 };
        if self.missed > 0 {
            return (self.missed >= MAX_MISSED).then_some(StepDownReason::NoMajority);
        }
        let (now, total) = unsynced.delay(DELAY_PERIOD);
        let is_slow = now >= timing.election.1 || total >= DELAY_PERIOD / 2;
        (is_slow && consensus.has_quorum(Some(consensus.me)))
            .then_some(StepDownReason::SlowDisk(total))
    }

    /// Makes openraft step down. While the disk hangs, openraft cannot store the vote and keeps
    /// leading, but nothing that it sends leaves this machine.
    fn demote_openraft(&mut self, consensus: &Consensus, vote: Vote) {
        if self.demotion.as_ref().is_some_and(|before| !before.is_finished()) {
            return;
        }
        // The next heartbeat tries again if this fails.
        let (consensus, next_term) = (consensus.clone(), vote.term.next());
        self.demotion = Some(task::spawn(async move { consensus.enter_term(next_term).await }));
    }
}

impl Consensus {
    /// Moves openraft into a later term without a leader. It has no call for that, and refuses vote
    /// requests while it hears a leader. So it receives an empty snapshot from [`NodeId::NONE`], which
    /// no machine has (see [`Self::start`]). That id is lower than any other, so the first real
    /// candidate of that term still gets this machine's vote.
    pub(super) async fn enter_term(&self, term: Term) {
        let vote = Vote { term, node: NodeId::NONE, committed: false };
        let _entered = self.raft.install_full_snapshot(from_vote(vote), empty_snapshot()).await;
    }

    /// Sends a heartbeat to a machine, and notes its response. Returns whether it has accepted it.
    pub(super) async fn send_heartbeat(&self, node: NodeId, vote: Vote, timeout: Duration) -> bool {
        let sent = Instant::now();
        let request = Request::Pulse { vote, time: self.clock.now() };
        let response = self.peers.ask(node, &request, &[], timeout).await;
        // A machine that follows another leader tells openraft so in its response to the next
        // entries.
        let is_accepted = matches!(
            response,
            Ok(Response::Pulse { vote: known }) if (known.term, known.node) <= (vote.term, vote.node)
        );
        if is_accepted {
            self.liveness.note_response(node, sent);
        }
        is_accepted
    }
}

//! Heartbeats, and the conditions under which a leader steps down.
//!
//! ```text
//! leader ─┬─ entries ──────────────▶ follower     in transit, or waiting for its disk
//!         └─ heartbeat  heartbeat ─▶              if it has not answered recently
//!                     ◀─ responses: a majority is reachable
//! ```
//!
//! openraft's heartbeats wait while either machine writes a vote, a truncation or a checkpoint. Those
//! here need neither a disk nor openraft.
//!
//! openraft keeps a leader in office without responses from a majority, or whose disk hangs.
//! Its heartbeats would prevent an election for ever. Such a leader therefore steps down, and sends
//! nothing more (check quorum; Raft dissertation, section 6.2), when:
//!
//! * no majority has responded for an election timeout,
//! * its own disk delays what the others have on theirs, for an election timeout or for half of the
//!   last ten seconds,
//! * its files have vanished, or
//! * its entries reach no majority, although its heartbeats do (`delivery`).
//!
//! The last three count only if the others are a majority without it. After a fault of its disk, it names a
//! successor (`handover`).

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_base::util::task;
use etcd_log::{NodeId, Vote};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::engine::{Consensus, ConsensusParts};
use super::unsynced::DELAY_PERIOD;

/// The number of consecutive heartbeats without a majority after which a leader steps down.
const MAX_MISSED: u32 = 3;

/// How long a machine whose disk or network has failed it as the leader does not campaign.
const COOLDOWN: Duration = Duration::from_secs(10);

/// The state of the leader's heartbeat task.
#[derive(Default)]
struct HeartbeatState {
    /// Heartbeats that have not been answered yet.
    without_response: BTreeMap<NodeId, JoinHandle<Option<Vote>>>,
    /// The number of consecutive heartbeats without a majority.
    missed: u32,
    /// Since when this machine leads.
    since: Option<Instant>,
    /// When it has last looked whether heartbeats are due, if there were other members.
    last_round: Option<Instant>,
}

/// Why a leader steps down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum StepDownReason {
    #[error("no majority responds")]
    NoMajority,
    #[error("slow disk: commits waited {} ms for it in 10 s", .0.as_millis())]
    SlowDisk(Duration),
    #[error("files of its data directory have vanished")]
    LostFiles,
    #[error("its heartbeats reach a majority, but its entries do not")]
    Undelivered,
}

/// Sends heartbeats while this machine leads, and makes it step down when necessary. Ends with the
/// engine.
pub(super) async fn run(consensus: Consensus) {
    let (mut state, mut timer) = (HeartbeatState::default(), consensus.idle_timer());
    while !consensus.has_stopped() {
        // openraft's timer has work only if there are other members.
        let has_others = consensus.membership().nodes.keys().any(|node| *node != consensus.me);
        consensus.raft.runtime_config().tick(has_others);
        // The timer takes up to one and a half intervals, or any time while this machine leads alone.
        let is_periodic = has_others || !consensus.leads();
        consensus.pauses.note_running(is_periodic.then_some(consensus.timing.heartbeat * 2));
        timer.next(consensus.timing.heartbeat).await;
        // As after an election, nothing is decided on a state that lacks earlier proposals.
        if consensus.published.applied() >= consensus.last_entry() {
            consensus.liveness.end_resuming();
        }
        if consensus.leads() {
            consensus.liveness.note_majority();
        }
        match consensus.leads_by() {
            None => {
                state = HeartbeatState::default();
                consensus.unsynced.forget_delay();
                consensus.network.deliveries.forget();
                consensus.liveness.await_nothing();
            }
            Some(vote) => match state.reason_to_step_down(&consensus) {
                None => state.send_heartbeats(&consensus, vote),
                Some(reason) => step_down(&consensus, vote, reason),
            },
        }
    }
    consensus.pauses.note_running(None);
}

fn step_down(consensus: &Consensus, vote: Vote, reason: StepDownReason) {
    tracing::warn!("stepped down as leader in term {}: {reason}", vote.term.0);
    match reason {
        StepDownReason::NoMajority => {}
        StepDownReason::SlowDisk(_) | StepDownReason::LostFiles => {
            consensus.liveness.begin_cooldown(COOLDOWN);
            task::spawn(consensus.clone().name_successor(vote));
        }
        // No successor has its last entry.
        StepDownReason::Undelivered => consensus.liveness.begin_cooldown(COOLDOWN),
    }
    consensus.liveness.step_down(vote.term);
}

impl HeartbeatState {
    /// Sends a heartbeat to every machine that has not answered recently.
    fn send_heartbeats(&mut self, consensus: &Consensus, vote: Vote) {
        let ConsensusParts { liveness, timing, .. } = &**consensus;
        assert!(vote.committed, "heartbeats of a candidate: {vote:?}");
        assert!(!self.without_response.contains_key(&consensus.me), "a heartbeat to this machine");
        let members = consensus.membership().nodes;
        if self.last_round.is_some_and(|last| last.elapsed() > timing.heartbeat * 2) {
            consensus.peers.metrics().raft.late_heartbeats.inc();
        }
        self.last_round = (members.len() > 1).then(Instant::now);
        for node in members.into_keys() {
            let is_waiting =
                self.without_response.get(&node).is_some_and(|request| !request.is_finished());
            let has_responded = liveness.has_responded(node, timing.heartbeat * 2);
            if node != consensus.me && !is_waiting && !has_responded {
                liveness.await_response(node);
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
        let is_new = self.since.get_or_insert_with(Instant::now).elapsed() < timing.election.0;
        if self.missed > 0 {
            return (self.missed >= MAX_MISSED && !is_new).then_some(StepDownReason::NoMajority);
        }
        if !consensus.has_quorum(Some(consensus.me)) {
            return None;
        }

        let (now, total) = unsynced.delay();
        if (consensus.has_lost_files)() {
            Some(StepDownReason::LostFiles)
        } else if now >= timing.election.1 || total >= DELAY_PERIOD / 2 {
            Some(StepDownReason::SlowDisk(total))
        } else if !consensus.delivers_to_majority() {
            Some(StepDownReason::Undelivered)
        } else {
            None
        }
    }
}

impl Consensus {
    /// Sends a heartbeat to a machine, and notes its response. Returns its vote, if it has accepted the heartbeat.
    pub(super) async fn send_heartbeat(
        &self,
        node: NodeId,
        vote: Vote,
        timeout: Duration,
    ) -> Option<Vote> {
        let sent = Instant::now();
        let known = self.exchange_heartbeat(node, vote, timeout).await?;
        // A machine that follows another leader tells openraft so in its response to the next
        // entries.
        if (known.term, known.node) > (vote.term, vote.node) {
            return None;
        }
        self.liveness.note_response(node, sent);
        Some(known)
    }
}

//! The read index: the entry that a machine must have applied before it serves a linearizable read.
//!
//! ```text
//! read at the leader   leader ── heartbeat ─────────────▶ one follower     the other one only if it is late
//!                             ◀─ its vote ───────────────
//! read at a follower   follower ── barrier, its vote ───▶ leader           of three, these two are a majority
//!                               ◀─ read index ───────────
//! ```
//!
//! This is the protocol of the Raft dissertation, section 6.4. openraft's form of it asks all members each time.
//!
//! # Why it is correct
//!
//! A machine *confirms* a leader if its vote was that leader's at some moment after the read began. The leader
//! gives out an index if:
//!
//! 1. a majority of each set of voters confirms it;
//! 2. the index is at least that of an entry which it has written and committed itself; and
//! 3. the index is at least each commit point that it has applied, or has declared to a follower.
//!
//! Votes only rise, and a machine stores one before it grants it. A later leader needs the vote of one of those
//! machines. So by (1), none was elected when the read began. By (2), the index includes all that earlier leaders have
//! committed. By (3), it includes all entries of this leader that any client can have seen. No clock is involved.
//!
//! The voters come from openraft's metrics, which may lack the last step of a change. Joint consensus makes the majorities
//! before and after each step overlap. A machine that may have forgotten a vote confirms no leader (`exclusion`).
//!
//! An index means nothing in another log. So a follower ties it to the leader that it asks ([`ReadIndex`]).
//!
//! A recent confirmation must not replace this exchange. After a handover, a successor is elected without any
//! timeout, so openraft's leader lease proves nothing. `tests/scripts/read_barrier` has the cases in which a shortcut
//! would read an old value.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::task;
use etcd_log::{LogId, NodeId, RaftIndex, Vote};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use super::engine::Consensus;
use super::quorum::has_majority;

/// A response is late after a round trip and a half, and this time.
const LATE: Duration = Duration::from_millis(5);

/// After this time, all voters are asked again, to find the nearest.
const PREFERENCE: Duration = Duration::from_secs(1);

/// Whom a leader asks for their votes, and whom a follower asks for an index.
#[derive(Debug, Default)]
pub(super) struct ReadQuorum {
    /// Those that responded first when all were asked, and when that was.
    nearest: Mutex<Option<(BTreeSet<NodeId>, Instant)>>,
    /// Held during a request, so that a silent machine does not get a new connection for each read.
    turns: Mutex<BTreeMap<NodeId, Arc<tokio::sync::Mutex<()>>>>,
    /// The leader that was heard last. A heartbeat stores no vote, so the log may name an earlier one.
    followed: Mutex<Option<Vote>>,
}

impl ReadQuorum {
    pub(super) fn note_followed(&self, leader: Vote) {
        *lock(&self.followed) = Some(leader);
    }
}

/// The entry to apply before a read.
#[derive(Clone, Copy, Debug)]
pub struct ReadIndex {
    /// Its index; absent if the log is empty.
    pub upto: Option<RaftIndex>,
    /// The leader that has given it, unless that is this machine.
    pub(crate) leader: Option<Vote>,
}

impl ReadIndex {
    /// Returns whether a machine has applied an entry with this index.
    pub(crate) fn is_reached(self, applied: Option<LogId>) -> bool {
        applied.map(|id| id.index) >= self.upto
    }

    /// Returns whether the entries of a machine that has reached it are those of the leader.
    ///
    /// By (2), the leader has written the entry itself. No entry that this machine had is of a later leader, or it would not
    /// have followed this one. So an entry of this leader or a later one came from them, with all entries before it.
    pub(crate) fn is_of_history(self, applied: Option<LogId>) -> bool {
        let Some(leader) = self.leader else { return true };
        applied.is_some_and(|id| (id.term, id.node) >= (leader.term, leader.node))
    }
}

/// The machines that have confirmed a leader for some reads.
struct Tally {
    leader: Vote,
    voters: Vec<BTreeSet<NodeId>>,
    confirmed_by: BTreeSet<NodeId>,
}

impl Tally {
    fn is_majority(&self) -> bool {
        has_majority(&self.voters, None, |node| self.confirmed_by.contains(&node))
    }

    /// Returns the index that a commit point gives, if the leader has written its entry.
    fn index_at(&self, committed: Option<LogId>) -> Option<RaftIndex> {
        let is_own = |id: &LogId| (id.term, id.node) == (self.leader.term, self.leader.node);
        committed.filter(is_own).map(|id| id.index)
    }
}

impl Consensus {
    /// Returns the vote with which this machine can confirm a leader.
    pub fn vote_for_reads(&self) -> Option<Vote> {
        (*self.is_checked.borrow() && !self.stays_out()).then(|| self.known_vote())
    }

    /// Returns the leader that this machine has heard last.
    pub(crate) fn followed(&self) -> Option<Vote> {
        *lock(&self.read_quorum.followed)
    }

    /// Returns the read index for the reads of a follower, if its vote and this machine's suffice.
    pub fn read_index_with(&self, follower: NodeId, vote: Vote) -> Option<RaftIndex> {
        let mut tally = self.begin_tally()?;
        self.count(&mut tally, follower, vote);
        tally.index_at(self.visible_commit()).filter(|_| tally.is_majority())
    }

    /// Returns the read index for all reads that have begun; `None` if this machine cannot confirm that it leads.
    /// The caller sets a timeout.
    pub(crate) async fn read_index(&self) -> Option<RaftIndex> {
        let mut tally = self.begin_tally()?;
        if tally.index_at(self.visible_commit()).is_none() {
            self.published.wait_for(|now| tally.index_at(now.applied).is_some()).await?;
        }
        // Before the requests: a later commit point would make the reads wait for later writes.
        let index = tally.index_at(self.visible_commit())?;
        if !tally.is_majority() {
            self.ask_voters(&mut tally).await;
        }
        tally.is_majority().then_some(index)
    }

    /// Returns the last entry that any machine may have applied. openraft declares a commit before it tells the log.
    fn visible_commit(&self) -> Option<LogId> {
        self.committed().max(*lock(&self.network.last_declared))
    }

    fn begin_tally(&self) -> Option<Tally> {
        let leader = self.leads_by()?;
        let mut tally = Tally { leader, voters: self.voters(), confirmed_by: BTreeSet::new() };
        self.count(&mut tally, self.me, self.known_vote());
        Some(tally)
    }

    fn count(&self, tally: &mut Tally, node: NodeId, vote: Vote) {
        let is_for_leader = (vote.term, vote.node) == (tally.leader.term, tally.leader.node);
        if is_for_leader && self.can_confirm(node, tally.leader) {
            tally.confirmed_by.insert(node);
        }
    }

    /// Returns whether the vote of a machine counts: its log has neither lost entries nor another history.
    fn can_confirm(&self, node: NodeId, leader: Vote) -> bool {
        let acknowledged = &self.network.acknowledged;
        !acknowledged.is_set_back(node) && acknowledged.refused_by(node, leader).is_none()
    }

    /// Asks the nearest voters, and the others if these are late or too few. Ends with a majority, or the last response.
    async fn ask_voters(&self, tally: &mut Tally) {
        let nearest = lock(&self.read_quorum.nearest).clone();
        let nearest = nearest.filter(|(_, since)| since.elapsed() < PREFERENCE);
        let is_near = |node: &NodeId| nearest.as_ref().is_some_and(|(all, _)| all.contains(node));
        // One with another history would respond with a challenge, which begins another round (`standing`).
        let is_asked = |node: &NodeId| *node != self.me && self.can_confirm(*node, tally.leader);
        let others = tally.voters.iter().flatten().copied().filter(is_asked);
        let (near, far): (BTreeSet<_>, BTreeSet<_>) = others.partition(is_near);

        let leader = tally.leader;
        let ask = async |node| Some((node, self.ask_for_vote(node, leader).await?));
        let mut responses: FuturesUnordered<_> = near.into_iter().map(&ask).collect();
        let mut late = pin!(sleep(self.round_trip() * 3 / 2 + LATE));
        loop {
            let response = tokio::select! {
                biased;
                response = responses.next() => response.flatten(),
                () = &mut late => None,
            };
            let Some((node, vote)) = response else { break };
            self.count(tally, node, vote);
            if tally.is_majority() {
                return;
            }
        }

        responses.extend(far.into_iter().map(&ask));
        while let Some(response) = responses.next().await {
            let Some((node, vote)) = response else { continue };
            self.count(tally, node, vote);
            if tally.is_majority() {
                *lock(&self.read_quorum.nearest) =
                    Some((tally.confirmed_by.clone(), Instant::now()));
                return;
            }
        }
    }

    async fn ask_for_vote(&self, node: NodeId, leader: Vote) -> Option<Vote> {
        let turn = Arc::clone(lock(&self.read_quorum.turns).entry(node).or_default());
        let turn = turn.lock_owned().await;
        // A leader that has stepped down must not delay the election.
        self.network.check_leads(leader).ok()?;
        let this = self.clone();
        // A cancelled request would close its connection.
        task::uncancellable(async move {
            let _held = turn;
            this.send_heartbeat(node, leader, this.timing.election.0).await
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::Term;

    use super::*;

    #[test]
    fn entry_of_an_earlier_leader_does_not_stand_for_the_read_index() {
        let leader = Some(Vote { term: Term(3), node: NodeId(2), committed: true });
        let index = ReadIndex { upto: Some(RaftIndex(10)), leader };
        let passes = |term, node, at| {
            let id = Some(LogId { term: Term(term), node: NodeId(node), index: RaftIndex(at) });
            index.is_reached(id) && index.is_of_history(id)
        };
        assert!(passes(3, 2, 10) && passes(3, 2, 11) && passes(4, 1, 11));
        assert!(!passes(3, 2, 9) && !passes(2, 2, 10) && !passes(2, 2, 1000) && !passes(3, 1, 10));
    }
}

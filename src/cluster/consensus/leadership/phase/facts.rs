//! What is true of this machine at an event. The task measures it for each step, and the state machine changes none
//! of it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_log::{LogId, NodeId, Term, Vote};
use tokio::time::Instant;

use crate::consensus::quorum;
use crate::consensus::timing::Timing;

/// The measurements. They are taken one after another, so they may contradict each other.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent measurements")]
pub(crate) struct Facts {
    pub now: Instant,
    pub me: NodeId,
    pub timing: Timing,

    /// The voters and the learners.
    pub members: BTreeSet<NodeId>,
    /// The voters: two sets during a change.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// Whether this machine has a vote if a change is left out that is not committed yet.
    pub is_committed_voter: bool,
    /// The machines that the log names. Any other member is about to be removed.
    pub registered: BTreeSet<NodeId>,
    /// Whether this machine leads a group of its own, so that there is no beat until that changes.
    pub is_settled_alone: bool,

    /// The vote with which this machine was elected, until openraft learns of a later one.
    pub elected_by: Option<Vote>,
    /// The latest term that openraft reports.
    pub term: Term,
    /// The latest vote in the log.
    pub known_vote: Vote,
    pub last_entry: Option<LogId>,
    /// Whether that entry is applied.
    pub has_applied_log: bool,

    /// The leader that was heard from last, and when.
    pub heard_leader: Option<(Vote, Instant)>,
    /// How many requests to a leader have failed or taken long since the start.
    pub failed_requests: u64,
    /// For each machine, when the last request that got a response was sent.
    pub responded: BTreeMap<NodeId, Instant>,
    /// Whether a majority has responded within the longest election timeout.
    pub has_quorum: bool,
    /// Whether the other voters that have responded would be a majority without this one.
    pub has_quorum_without_me: bool,
    /// Whether a majority also gets the entries.
    pub delivers_to_majority: bool,

    /// Whether this machine must neither vote nor campaign: its disk does not have what it has promised.
    pub stays_out: bool,
    /// Whether files of the log have vanished.
    pub has_lost_files: bool,
    /// Whether the disk is nearly full.
    pub is_disk_low: bool,
    /// For how long the disk has been busy with its current write.
    pub disk_stall: Duration,
    /// For how long a commit has been waiting for the disk.
    pub current_delay: Duration,
    /// The sum of such waits in the last ten seconds.
    pub recent_delay: Duration,
    /// Until when slow disks hold up an election. It may be in the future.
    pub slow_votes_until: Option<Instant>,
    /// Whether the log clock is so far ahead that other machines would probably refuse its times.
    pub is_clock_ahead: bool,
}

impl Facts {
    /// Returns the shortest election timeout.
    pub(super) fn min_timeout(&self) -> Duration {
        self.timing.election.0
    }

    /// Returns the longest election timeout.
    pub(super) fn max_timeout(&self) -> Duration {
        self.timing.election.1
    }

    /// Returns the time since a moment; zero if that is in the future.
    pub(super) fn since(&self, moment: Instant) -> Duration {
        self.now.saturating_duration_since(moment)
    }

    pub(super) fn is_voter(&self, node: NodeId) -> bool {
        self.voters.iter().any(|voters| voters.contains(&node))
    }

    /// Returns whether this machine is the only voter.
    pub(super) fn is_alone(&self) -> bool {
        quorum::is_only_voter(&self.voters, self.me)
    }

    pub(super) fn other_members(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().copied().filter(|node| *node != self.me)
    }

    /// Returns the other machines that have a vote now, and after a change that is in progress.
    pub(super) fn other_voters(&self) -> impl Iterator<Item = NodeId> {
        quorum::lasting_voters(&self.voters).filter(|node| *node != self.me)
    }

    /// Returns whether a machine has answered a request that was sent within this time.
    pub(super) fn has_responded(&self, node: NodeId, within: Duration) -> bool {
        self.responded.get(&node).is_some_and(|sent| self.since(*sent) < within)
    }

    /// Returns when a leader was last heard from.
    pub(super) fn leader_heard_at(&self) -> Option<Instant> {
        self.heard_leader.map(|(_, at)| at)
    }

    /// Returns the leader that was heard from within this time.
    pub(super) fn leader_within(&self, within: Duration) -> Option<Vote> {
        let (leader, at) = self.heard_leader?;
        (self.since(at) < within).then_some(leader)
    }

    /// Returns until when slow disks hold up an election that this machine shares with others.
    pub(super) fn voting_until(&self) -> Option<Instant> {
        self.slow_votes_until.filter(|_| self.is_voter(self.me) && !self.is_alone())
    }

    /// Returns whether other machines would probably refuse the times that this one writes.
    pub(super) fn has_wrong_clock(&self) -> bool {
        self.is_clock_ahead && !self.is_alone()
    }
}

//! The events that go into the state machine, and all that comes out of it.

use std::time::Duration;

use etcd_log::{LogId, LogTime, NodeId, Term, Vote};
use tokio::time::Instant;

/// What has happened. Each [`Job`] ends with one event, unless it is cancelled. An event that no phase waits for is
/// ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A heartbeat interval has passed, or something has changed for a machine that was alone.
    Beat,
    /// Another machine waits for an [`Effect::Answer`].
    Asked(Question),
    /// This machine has voted for another one.
    Voted,
    /// It has refused its vote to a candidate of this term.
    VoteRefused(Term),
    /// A candidate asks for votes as the successor of this leader.
    SuccessorCampaigns { former_leader: NodeId },
    /// Another machine has reported its last entry.
    LastEntryReported { node: NodeId, last: Option<LogId> },
    /// A probe for another machine has found that this leader is heard, and cannot be reached.
    FoundUnreachable(NodeId),
    /// This machine is about to stop.
    Stopping,
    /// A caller wants one of these machines to lead, and waits for [`Effect::EndHandover`].
    HandoverRequested { wanted: Vec<NodeId> },
    /// That caller waits no longer.
    HandoverAbandoned,

    /// [`Job::Heartbeat`] has ended, with or without a response.
    HeartbeatEnded(NodeId),

    /// [`Job::AwaitTimeout`] has ended.
    TimedOut,
    /// [`Job::AskForClock`] has ended.
    ClockReported { node: NodeId, response: ClockResponse },
    /// [`Job::AskForPreVote`] has ended.
    PreVoted { node: NodeId, is_granted: bool },
    /// [`Job::Campaign`] has ended. The facts show the result of the election later.
    Campaigned,

    /// [`Job::PrepareSuccessor`] has ended.
    SuccessorPrepared { node: NodeId, result: Result<(), HandoverError> },
    /// [`Job::PauseProposals`] has ended. If it was in time, the pause lasts until [`Effect::ResumeProposals`].
    Paused { is_in_time: bool },
    /// [`Job::AskToTakeOver`] has ended.
    TakeOverAnswered(Result<(), HandoverError>),
    /// [`Job::AwaitSuccessor`] has ended.
    SuccessorAwaited,

    /// [`Job::ProbeLeader`] has ended.
    LeaderProbed { is_unreachable: bool },
    /// [`Job::AskToProbe`] has ended.
    ProbeReported { node: NodeId, is_unreachable: bool },
    /// [`Job::Depose`] has ended.
    Deposed { has_campaigned: bool },
}

/// What another machine asks of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    /// Would it vote for a candidate whose log ends with this entry?
    PreVote { candidate: NodeId, last: Option<LogId> },
    /// Would it work as a successor?
    WouldLead,
    /// Does it campaign now, as the successor of a leader whose log ends with this entry?
    TakeOver { leader: Vote, last: Option<LogId> },
}

/// Why the answer to a [`Question`] is no.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Objection {
    /// This machine takes no part in its cluster.
    StaysOut,
    /// It leads, or has heard from a leader within the election timeout.
    HasLeader,
    /// It waits for the disks in an election that is under way.
    IsVoting,
    /// It has a longer log than the candidate, or waits for one.
    LongerLog,
    /// Its disk is nearly full.
    DiskLow,
    /// It is stopping, its disk was slow recently, or its clock is wrong.
    Unfit,
    /// It has no vote, follows another leader, or has another last entry.
    NotCurrent,
}

/// What the log clock of another voter says about that of this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClockResponse {
    Accepts,
    /// It shows this time, and would refuse the entries of this machine.
    Refuses(LogTime),
    Silent,
}

/// What the task has to do, in this order. It waits for none of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Start(Job),
    /// Drop the jobs of a lane, so that they end with no event.
    Cancel(Lane),
    /// Answer the question of this step.
    Answer(Result<(), Objection>),
    /// Tell the caller of the handover which machine leads now.
    EndHandover(Result<NodeId, HandoverError>),
    /// End the pause of [`Job::PauseProposals`].
    ResumeProposals,
    /// Ask these voters to take over, one after another, until one does.
    NameSuccessor {
        vote: Vote,
        candidates: Vec<NodeId>,
    },
    /// Send the pre-vote request to the configured addresses too, as all other machines may have moved.
    SearchForLeader {
        last: Option<LogId>,
    },
    /// Set the log clock back to that of another machine.
    SetClockBack(LogTime),
    /// Forget what counts only against a leader: missed heartbeats, lost appends, and waits for the disk.
    ForgetFaults,
    Report(Notice),
}

/// Work that takes time, and ends with an [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Job {
    /// Send one heartbeat.
    Heartbeat { node: NodeId, vote: Vote },

    /// Wait for a random time in a range, if there is one, and for the check of the directory (`exclusion`).
    AwaitTimeout { since: Instant, range: Option<(Duration, Duration)> },
    /// Ask a voter for its log clock.
    AskForClock(NodeId),
    /// Ask a member whether it would vote for a log that ends with this entry.
    AskForPreVote { node: NodeId, last: Option<LogId> },
    /// Let openraft ask for votes in the next term, or in the one after it.
    Campaign { skips_term: bool },

    /// Wait until a voter responds and is nearly up to date, so that the pause is short.
    PrepareSuccessor(NodeId),
    /// Pause proposals, and wait until no batch is in flight and the successor has all entries.
    PauseProposals { successor: NodeId },
    /// Ask the successor to campaign at once.
    AskToTakeOver { successor: NodeId, vote: Vote },
    /// Wait a moment, in which the successor may be heard from.
    AwaitSuccessor,

    /// Wait for a while, and then find out whether a leader is heard, but cannot be reached.
    ProbeLeader { leader: NodeId, after: Duration },
    /// Ask another voter to find that out, too.
    AskToProbe { node: NodeId, leader: NodeId },
    /// Campaign as the successor of a leader that has not asked for it.
    Depose(Vote),
}

/// The jobs that one part of the state machine starts, and may cancel together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    Heartbeats,
    Election,
    Handover,
    UnreachableLeader,
}

impl Job {
    pub(crate) fn lane(self) -> Lane {
        match self {
            Self::Heartbeat { .. } => Lane::Heartbeats,
            Self::AwaitTimeout { .. }
            | Self::AskForClock(_)
            | Self::AskForPreVote { .. }
            | Self::Campaign { .. } => Lane::Election,
            Self::PrepareSuccessor(_)
            | Self::PauseProposals { .. }
            | Self::AskToTakeOver { .. }
            | Self::AwaitSuccessor => Lane::Handover,
            Self::ProbeLeader { .. } | Self::AskToProbe { .. } | Self::Depose(_) => {
                Lane::UnreachableLeader
            }
        }
    }
}

/// What goes to the log or the metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    SteppedDown(Term, StepDownReason),
    Resuming,
    SkippingTerm,
    /// More than two intervals have passed between two rounds of heartbeats.
    LateHeartbeats,
    /// A handover because of a full disk has ended.
    FullDiskHandover(Result<NodeId, HandoverError>),
    /// This machine campaigns against the unreachable leader of this term.
    Deposing(Term),
}

/// Why a leader steps down without a handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StepDownReason {
    #[error("no majority responds")]
    NoMajority,
    #[error("slow disk: commits waited {} ms for it in 10 s", .0.as_millis())]
    SlowDisk(Duration),
    #[error("files of its data directory have vanished")]
    LostFiles,
    #[error("its heartbeats reach a majority, but its entries do not")]
    Undelivered,
}

/// Why the leadership was not handed over. Texts refer to the successor as "it".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HandoverError {
    /// This machine does not lead.
    #[error("this machine is not the leader")]
    NotLeader,
    /// No successor responds.
    #[error("it does not respond")]
    Unreachable,
    /// A batch in flight was not completed, or the successor has not applied all entries, in time.
    #[error("it has not caught up with the log in time")]
    Behind,
    /// The successor does not want to lead.
    #[error("{0}")]
    Refused(String),
    /// The successor has accepted, and does not lead yet.
    #[error("it was not elected in time")]
    NotElected,
}

/// What other tasks read of the state machine.
///
/// It only restricts what openraft reports. So an election or a later term counts at once, without a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OfficeStatus {
    /// The term in which this machine has stepped down.
    pub stepped_down: Option<Term>,
    /// The term that it has resumed, until it has applied what it proposed before.
    pub resuming: Option<Term>,
    /// When it last led with a majority, or stepped down.
    pub last_in_office: Option<Instant>,
    /// When it last took part in a handover that it takes for planned.
    pub planned_handover: Option<Instant>,
}

impl OfficeStatus {
    /// Returns whether this machine must send no entries or heartbeats in a term, and confirm no read.
    pub(crate) fn has_stepped_down(&self, term: Term) -> bool {
        self.stepped_down >= Some(term)
    }
}

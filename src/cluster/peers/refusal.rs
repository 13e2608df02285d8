//! Refusals: why a machine does not carry out a request.

use std::sync::Arc;

use etcd_log::{ClusterId, Index, LogId, NodeId};
use serde::{Deserialize, Serialize};

use super::response::LeaderHint;

/// Why proposed commands were not accepted, or may not have been.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum ProposalError {
    /// The machine is not the leader. The commands were not proposed.
    #[error("it is not the leader")]
    NotLeader,
    /// The leader has lost its majority. The commands were not proposed.
    #[error("it has no majority")]
    NoMajority,
    /// The leader's disk is nearly full. The commands were not proposed.
    #[error("its disk is nearly full")]
    DiskFull,
    /// The commands may still be committed.
    #[error("it may or may not have proposed the command")]
    Unknown,
}

/// Why the leader refuses what an operator asks for a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum MemberRefusal {
    /// No member has this id.
    #[error("there is no such machine")]
    NotFound,
    /// A member has this id already.
    #[error("another machine has this id")]
    IdTaken,
    /// A peer URL is malformed, or there are none or too many.
    #[error("peer URLs must have the form http://HOST:PORT or https://HOST:PORT")]
    InvalidUrls,
    /// Another member has one of the peer URLs.
    #[error("another machine has this peer URL")]
    UrlTaken,
    /// With another voter, those that have started would be no majority.
    #[error("too many machines have not started yet; start or remove them first")]
    TooFewStarted,
    /// With another voter, those that respond would be no majority.
    #[error("too few machines respond; bring back or remove the others first")]
    TooFewRespond,
    /// There is a learner already.
    #[error("the cluster has a learner already; promote or remove it first")]
    TooManyLearners,
    /// The member to promote has a vote, or gets one by itself when it starts.
    #[error("the machine is neither a learner nor a replica")]
    NotLearner,
    /// The member to promote is not ready for a vote.
    #[error("the machine does not respond, or has not caught up with the log")]
    NotCaughtUp,
    /// The member that is to lead has no vote.
    #[error("a machine without a vote cannot lead; promote it first")]
    NotVoter,
    /// The handover has failed, for this reason.
    #[error("cannot hand over to the machine: {0}")]
    Handover(String),
}

/// Why a machine refuses a request. Texts refer to the refusing machine as "it".
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum PeerRefusal {
    /// The request is for another cluster.
    #[error("it belongs to cluster {0}")]
    OtherCluster(ClusterId),
    /// The request is for another machine.
    #[error("it is machine {0}")]
    OtherMachine(NodeId),
    /// The request is malformed, of an unknown type, or not supported in the current state.
    #[error("invalid request: {0}")]
    NotUnderstood(String),
    /// The request contradicts what the machine knows.
    #[error("message validation failed: {0}")]
    #[serde(rename = "notBelieved")]
    Implausible(String),
    /// A sent entry differs from the one that is committed or logged here.
    #[error("machine {from} has {}", differing(*found, *here))]
    Differs {
        /// The sender of the entry.
        from: NodeId,
        /// The entry that was sent.
        found: LogId,
        /// The entry in the local log.
        here: LogId,
    },
    /// The sender is not a known member.
    #[error("it does not know this machine yet")]
    #[serde(rename = "stranger")]
    UnknownMachine,
    /// The machine cannot respond now: it is starting, busy, or shutting down. A retry may succeed.
    #[error("it is not ready")]
    NotReady,
    /// The commands were not proposed, or may not have been.
    #[error("{0}")]
    #[serde(rename = "notProposed")]
    Proposal(ProposalError),
    /// The machine is not the leader; names the leader, if it is known.
    #[error("it is not the leader")]
    NotLeader(Option<LeaderHint>),
    /// Another process with the sender's identity runs at this address: one of the two uses a copy
    /// of the data directory.
    #[error("another process of this machine runs at {0}")]
    #[serde(rename = "runsElsewhere")]
    DuplicateMember(Arc<str>),
    /// The sender has been removed from the cluster.
    #[error("this machine was removed from the cluster")]
    Removed,
    /// The requested history is no longer kept.
    #[error("history is no longer kept; the oldest command is {oldest}")]
    NoLongerKept {
        /// The index of the oldest command that is kept.
        oldest: Index,
    },
    /// The machine does not have the requested history.
    #[error("it does not have that history either")]
    #[serde(rename = "lacking")]
    NoHistory,
    /// The machine that the request names does not exist.
    #[error("there is no such machine")]
    NotFound,
    /// The leader refuses what an operator asks for a member.
    #[error("{0}")]
    Member(MemberRefusal),
    /// The request cannot be carried out.
    #[error("{0}")]
    Impossible(String),
}

/// Describes how a sent entry differs from the local one.
fn differing(found: LogId, here: LogId) -> String {
    if found == here {
        return format!("other content for {}", identified(found));
    }
    format!("{}, where {} is committed or logged", identified(found), identified(here))
}

/// Describes an entry by its identity and the machine that wrote it.
fn identified(id: LogId) -> String {
    format!("entry {id} by machine {}", id.node)
}

#[cfg(test)]
mod tests {
    use etcd_log::{RaftIndex, Term};

    use super::*;

    #[test]
    fn differing_entry_is_described() {
        let id = |node| LogId { term: Term(4), node: NodeId(node), index: RaftIndex(7) };
        let text = |found, here| PeerRefusal::Differs { from: NodeId(3), found, here }.to_string();
        let (three, same) = (NodeId(3), identified(id(1)));
        assert_eq!(text(id(1), id(1)), format!("machine {three} has other content for {same}"));
        let other = format!(
            "machine {three} has {}, where {same} is committed or logged",
            identified(id(2))
        );
        assert_eq!(text(id(2), id(1)), other);
    }
}

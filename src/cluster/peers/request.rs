//! The requests between machines.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use etcd_base::tls::Authorities;
use etcd_base::util::blocking::LONG_COMMAND_BYTES;
use etcd_log::{
    Command, EventNumber, Index, KeyPath, LogFormat, LogId, LogTime, Machine, MemberChange, NodeId,
    RaftIndex, TokenId, UserName, Vote,
};
use serde::{Deserialize, Serialize};

/// A request from one machine to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum Request {
    /// Append the entries that follow the message (Raft, section 5.3).
    Append {
        /// The leader and its term.
        vote: Vote,
        /// The entry before the first one sent.
        previous: Option<LogId>,
        /// The last committed entry that the leader knows of.
        committed: Option<LogId>,
        /// The leader's wall clock, with which the receiver compares its own.
        time: LogTime,
    },
    /// A heartbeat. It keeps followers from electing another leader while long entries are under
    /// way. The standing of the receiver may follow the message.
    Pulse {
        /// The leader and its term.
        vote: Vote,
        /// The leader's wall clock, with which the receiver compares its own.
        time: LogTime,
    },
    /// Ask for a vote (Raft, section 5.2).
    Vote {
        /// The candidate and its term.
        vote: Vote,
        /// The candidate's last entry.
        last: Option<LogId>,
    },
    /// Ask for a vote as the successor of the leader: the receiver may still hear that one. Earlier
    /// versions refuse this request.
    SuccessorVote {
        /// The leader that has asked the candidate to succeed it, and its term.
        leader: Vote,
        /// The candidate and its term.
        vote: Vote,
        /// The candidate's last entry.
        last: Option<LogId>,
    },
    /// Campaign at once, to succeed the sender as the leader.
    TakeOver {
        /// The leader and its term.
        vote: Vote,
        /// The leader's last entry, which the receiver must have as its last one.
        last: Option<LogId>,
    },
    /// Ask whether the receiver hears from a leader, but cannot reach it.
    OnlyHears {
        /// The leader.
        leader: NodeId,
    },
    /// Ask what the sender has last acknowledged to the receiver.
    Acknowledged,
    /// Ask for the last entry in the receiver's log.
    LastEntry,
    /// Ask for a pre-vote (Raft dissertation, section 9.6), and for the current leader. The sender's last committed
    /// entry may follow the message.
    #[serde(rename = "wouldVote")]
    PreVote {
        /// The sender's last entry.
        last: Option<LogId>,
        /// The sender's current address.
        address: Arc<str>,
    },
    /// Install a checkpoint. Its bytes are streamed after the receiver has responded with a piece.
    Checkpoint {
        /// The leader and its term.
        vote: Vote,
        /// The last entry that the checkpoint contains.
        applied: LogId,
        /// The index of the last command in the checkpoint.
        index: Index,
        /// The number of the last event in the checkpoint.
        event: EventNumber,
        /// The size of the checkpoint.
        bytes: u64,
    },
    /// Propose commands. Sent to the leader.
    Propose {
        /// The commands, in the order in which they are proposed.
        commands: Vec<Command>,
    },
    /// Ask the leader for a read barrier: the entry to apply before a linearizable read. The vote of the sender may follow
    /// the message.
    Barrier,
    /// Add a machine to the cluster.
    Join {
        /// The machine.
        machine: Machine,
        /// The newest log format that the machine can read.
        log_format: LogFormat,
    },
    /// Add a machine to the cluster, as a read replica.
    JoinAsReplica {
        /// The machine.
        machine: Machine,
        /// The newest log format that the machine can read.
        log_format: LogFormat,
    },
    /// Carry out what an operator asks for a member. Sent to the leader.
    Member {
        /// The member.
        node: NodeId,
        /// What to do.
        action: MemberAction,
        /// The user who asks; absent if authentication is disabled.
        by: Option<UserName>,
    },
    /// Ask whether a machine is new, and for its list of the machines that start a cluster. A member
    /// of a cluster refuses, and names its cluster.
    Founding,
    /// Ask for the trusted certificate authorities. With automatic TLS, a joining machine knows
    /// only the fingerprint of one.
    KnownAuthorities,
    /// Exchange a join token for the certificate authorities and their keys.
    Admit {
        /// The identity of the token.
        token: TokenId,
        /// The secret part of the token.
        secret: Secret,
    },
    /// Trust these certificate authorities from now on, and get a certificate from the first.
    Authorities {
        /// The certificate authorities, with their keys.
        authorities: Authorities,
    },
    /// Remove a machine from the cluster.
    Leave {
        /// Its name.
        name: Arc<str>,
        /// The user who removes it; absent if authentication is disabled.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<UserName>,
    },
    /// Record the new address of a member.
    Move {
        /// The machine, with its new address.
        machine: Machine,
    },
    /// Inform a machine that it has been removed from the cluster.
    #[serde(rename = "farewell")]
    Removed,
    /// Ask whether a machine is a member of the cluster.
    Knows {
        /// The machine.
        node: NodeId,
    },
    /// Inform a machine that the sender's cluster has a member at its address. Release 0.9.0 refuses this request.
    Expected {
        /// The sender's current address.
        address: Arc<str>,
    },
    /// Ask whether the receiver's cluster lists a sole member, of whichever cluster. Release 0.9.0 refuses this request.
    Lists {
        /// The sole member.
        machine: Machine,
        /// The entry that has made it the only member.
        alone_since: LogId,
    },
    /// Ask for the number of the process that responds.
    Process,
    /// Ask for the newest log format that the receiver can read.
    LogFormat,
    /// Ask for the receiver's status.
    #[serde(rename = "standing")]
    Status,
    /// Ask for the receiver's details.
    Details,
    /// Ask for the receiver's data limit.
    DataLimit,
    /// Ask for a digest of the state after an entry.
    StateAfter {
        /// The entry.
        entry: RaftIndex,
    },
    /// Ask for the outline of the receiver's history. Any machine with the id of the cluster may ask, since one of a second
    /// group is no member.
    Outline {
        /// The last entry that the sender has applied.
        entry: Option<RaftIndex>,
        /// Whether the receiver first passes a read barrier.
        is_linearizable: bool,
    },
    /// Ask the leader for the time that it would log next.
    LogTime,
    /// Ask any machine for the time of its log clock.
    LogClock,
    /// Ask for a range of events, which are streamed.
    History(HistoryRequest),
    /// Ask for a range of log entries, which are streamed.
    Entries {
        /// The first requested entry. If it is no longer kept, the stream begins with the oldest
        /// entry.
        from: RaftIndex,
        /// The last requested entry.
        upto: RaftIndex,
    },
    /// Ask what the receiver can send of its history.
    Offer,
    /// Ask for a part of the history, which is streamed.
    Fetch {
        /// The part.
        part: HistoryPart,
        /// The erasure up to which it must be redacted, and no further.
        erased: Index,
    },
}

/// A part of the history of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum HistoryPart {
    /// These entries.
    Entries(Range<RaftIndex>),
    /// The entries before one, from the start of the file with a command.
    Before(RaftIndex, Index),
    /// The checkpoint before an entry.
    Checkpoint(RaftIndex),
}

/// What an operator asks the leader to do for a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum MemberAction {
    /// Write a change into the log.
    Change(MemberChange),
    /// Make it the leader.
    Lead,
}

/// A range of events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HistoryRequest {
    /// Only events below this prefix are sent.
    #[serde(deserialize_with = "key_or_top")]
    pub prefix: KeyPath,
    /// The number of the first requested event.
    pub number: Option<EventNumber>,
    /// The index of the first command whose event is requested.
    pub index: Index,
    /// The number of the last requested event.
    pub upto: EventNumber,
}

/// Reads a key, or the empty text of the directory that contains all keys.
fn key_or_top<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<KeyPath, D::Error> {
    match serde_json::Value::deserialize(deserializer)? {
        top if top == "" => Ok(KeyPath::top()),
        key => KeyPath::deserialize(key).map_err(serde::de::Error::custom),
    }
}

/// A secret. Its [`fmt::Debug`] output does not reveal it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl Request {
    /// Returns whether it has commands of log format 9, which the receiver then reads.
    pub(super) fn has_bytes(&self) -> bool {
        matches!(self, Self::Propose { commands }
            if commands.iter().any(|command| command.format() >= LogFormat::BYTES))
    }

    /// Returns whether the request is so large that encoding it would block the event loop.
    pub(super) fn is_long(&self) -> bool {
        matches!(self, Self::Propose { commands }
            if commands.iter().map(Command::size).sum::<usize>() > LONG_COMMAND_BYTES)
    }

    /// Returns whether the receiver responds as a voter or a follower.
    pub fn is_of_raft(&self) -> bool {
        matches!(
            self,
            Self::Append { .. }
                | Self::Pulse { .. }
                | Self::PreVote { .. }
                | Self::Vote { .. }
                | Self::SuccessorVote { .. }
                | Self::TakeOver { .. }
                | Self::Checkpoint { .. }
        )
    }

    /// Returns whether the sender need not know the cluster's identity.
    pub(super) fn is_for_joining(&self) -> bool {
        matches!(
            self,
            Self::Join { .. }
                | Self::JoinAsReplica { .. }
                | Self::KnownAuthorities
                | Self::Admit { .. }
                | Self::Expected { .. }
                | Self::Lists { .. }
        )
    }

    /// Returns whether a machine that is not a member may send the request: a machine that joins,
    /// one that may have been removed, or another process with this machine's identity.
    pub fn is_for_non_members(&self) -> bool {
        self.is_for_anyone() || matches!(self, Self::Removed)
    }

    /// Returns whether the sender need not know which machine it asks.
    pub(super) fn is_for_anyone(&self) -> bool {
        self.is_for_joining()
            || matches!(self, Self::PreVote { .. } | Self::Process | Self::Founding)
            || matches!(self, Self::Outline { .. })
    }
}

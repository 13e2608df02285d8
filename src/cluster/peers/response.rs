//! The responses between machines.

use std::sync::Arc;

use etcd_base::retention_types::Offer;
use etcd_base::tls::Authorities;
use etcd_base::tls::issuing::IssuedCertificate;
use etcd_log::{
    Check, ClusterId, EventNumber, Index, LogFormat, LogId, LogTime, NodeId, RaftIndex, Vote,
};
use serde::{Deserialize, Serialize};

use super::details::Details;
use super::outline::Outline;

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum Response {
    /// The outcome of an append.
    Appended(Appended),
    /// The heartbeat was received.
    Pulse {
        /// The responder's current vote.
        vote: Vote,
    },
    /// The responder's log disagrees with the standing in the heartbeat. The leader confirms that by sending it again with
    /// this number.
    Challenge(u64),
    /// Whether the vote was granted.
    Voted {
        /// The responder's current vote.
        vote: Vote,
        /// The responder's last entry.
        last: Option<LogId>,
        /// Whether the candidate gets the vote.
        granted: bool,
    },
    /// Whether the responder hears from the leader, but cannot reach it.
    OnlyHears(bool),
    /// What the sender has last acknowledged to this process; absent if nothing.
    Acknowledged(Option<Acknowledgement>),
    /// The last entry in the responder's log; absent if that is empty.
    LastEntry(Option<LogId>),
    /// Whether the pre-vote was granted.
    #[serde(rename = "wouldVote")]
    PreVote {
        /// Whether the responder would vote for the sender.
        granted: bool,
        /// The leader that the responder follows.
        following: Option<LeaderHint>,
    },
    /// The checkpoint was installed, or refused because of a newer vote.
    Installed {
        /// The responder's current vote.
        vote: Vote,
    },
    /// The commands are committed and applied, at this position in the log.
    #[serde(rename = "placed")]
    Applied(LogPosition),
    /// Some of the commands were refused because of the data limit. Only a machine that reports a
    /// data limit gets this response.
    OverDataLimit {
        /// The places of those commands in the request, from 0, in ascending order.
        refused: Vec<usize>,
        /// The position of the others, which are committed and applied; absent if there are none.
        others: Option<LogPosition>,
    },
    /// The entry to apply before a linearizable read.
    Barrier {
        /// The entry; absent if the log is empty.
        upto: Option<RaftIndex>,
    },
    /// The machine may join.
    Joined {
        /// The identity of the cluster.
        cluster: ClusterId,
    },
    /// The machine was added before it started, and has to ask again with this id.
    Added {
        /// The id that the cluster has given it.
        node: NodeId,
    },
    /// The machine is new: it belongs to no cluster.
    New {
        /// The addresses of its `-C`, in their order.
        list: Vec<String>,
    },
    /// The certificates of the trusted certificate authorities.
    KnownAuthorities {
        /// The certificates, in PEM.
        certificates: Vec<String>,
    },
    /// The certificate authorities, with their keys.
    Admitted {
        /// The certificate authorities. The first one signs.
        authorities: Authorities,
        /// The certificate authority for client ports, if there is one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        clients: Option<IssuedCertificate>,
    },
    /// The responder's status.
    #[serde(rename = "standing")]
    Status(Status),
    /// The responder's details.
    Details(Box<Details>),
    /// The responder's data limit.
    DataLimit {
        /// The largest footprint that it accepts.
        bytes: u64,
        /// The largest that it has the memory for.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        capacity: Option<u64>,
        /// The largest size of all keys and values.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        quota: Option<u64>,
    },
    /// The digest of the state after the entry.
    StateAfter {
        /// The digest; absent if the responder no longer has it.
        check: Option<Check>,
    },
    /// The outline of the responder's history.
    Outline(Box<Outline>),
    /// Whether the machine is a member of the cluster.
    Knows {
        /// Whether the responder knows the machine as a member.
        is_member: bool,
        /// Whether the responder leads or follows a leader, so that its list of members is current.
        is_led: bool,
        /// The address of the machine in the log. Only a leader sends it, and only to the machine
        /// itself.
        address: Option<Arc<str>>,
    },
    /// Whether the responder's cluster lists a sole member.
    Lists {
        /// That cluster.
        cluster: ClusterId,
        /// Whether it has a member with that id, or with that name and peer address.
        is_member: bool,
        /// Whether its history has the entry in the request, and a later change of the members.
        has_later_members: bool,
    },
    /// The process that responds.
    Process {
        /// The random number that identifies the process.
        number: u64,
    },
    /// The newest log format that the responder can read.
    LogFormat(LogFormat),
    /// The time that the responder would log next.
    LogTime(LogTime),
    /// The end of a stream of events. Each piece before it is one event as JSON; an empty piece
    /// says that the responder is still searching.
    History {
        /// All matching events up to this number were sent.
        reached: EventNumber,
    },
    /// What the responder can send of its history.
    Offer {
        /// The entries and checkpoints.
        offer: Offer,
        /// The newest erasure that it has applied.
        erasure: Index,
    },
    /// The request was carried out, or its stream is complete.
    Done,
}

/// The outcome of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Appended {
    /// All entries are durable.
    All,
    /// The entry before the first one is missing or differs.
    Conflict,
    /// The receiver has a newer vote.
    #[serde(rename = "overruled")]
    NewerVote(Vote),
}

/// The promise of a follower that it has an entry on its disk, and all entries before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Acknowledgement {
    /// The leader that got it, and its term.
    pub leader: Vote,
    /// The entry.
    pub entry: LogId,
}

/// The leader that a machine follows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LeaderHint {
    /// The leader.
    pub node: NodeId,
    /// Its address: `host:port`.
    pub address: Arc<str>,
}

/// The position of proposed commands in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LogPosition {
    /// The entry that contains the commands.
    pub entry: RaftIndex,
    /// How many commands precede them in the entry.
    pub skip: usize,
}

/// The status of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Status {
    /// Whether the machine leads.
    pub leads: bool,
    /// The index of the last applied command.
    pub applied: Index,
    /// The last applied entry.
    pub entry: RaftIndex,
}

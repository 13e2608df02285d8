//! Raft entries, votes and membership, independent of any Raft library.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::batch::Batch;
use super::format::LogFormat;
use super::numbers::{Index, NodeId, RaftIndex, Term};
use super::packed::pack;

/// The identity of an entry.
///
/// Two logs with the same id at an index are equal up to that index (Raft, section 5.3: the log
/// matching property).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogId {
    /// The term in which a leader created the entry.
    pub term: Term,
    /// That leader.
    pub node: NodeId,
    /// The position in the Raft log.
    pub index: RaftIndex,
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.index, self.term)
    }
}

/// A machine's vote: the candidate or leader that it supports, and the term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Vote {
    /// The term of the vote.
    pub term: Term,
    /// The candidate or leader.
    pub node: NodeId,
    /// Whether a majority is known to have granted this vote, which makes the candidate the leader.
    pub committed: bool,
}

impl fmt::Display for Vote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.committed { "leads" } else { "stands" };
        write!(f, "{} {role} in {}", self.node, self.term)
    }
}

/// The members of the Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Membership {
    /// The voters. There are two sets during a change of the membership (joint consensus; Raft,
    /// section 6).
    pub voters: Vec<BTreeSet<NodeId>>,
    /// The address of each member: voters and learners.
    pub nodes: BTreeMap<NodeId, Arc<str>>,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Payload {
    /// Nothing. A new leader's first entry is blank; committing it commits those before it.
    Blank,
    /// A change of the membership.
    Membership(Membership),
    /// The leader's time, and commands.
    Batch(Arc<Batch>),
}

impl Payload {
    /// Appends the payload: packed if it needs log format 9, or else as JSON.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Batch(batch) if batch.format() >= LogFormat::BYTES => pack(out, self),
            _ => serde_json::to_writer(out, self).expect("serialization to memory cannot fail"),
        }
    }
}

/// An entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The identity and position.
    pub id: LogId,
    /// The content.
    pub payload: Payload,
}

/// A batch and its position in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexedBatch {
    /// The index of its first command; for a tick, the index of the next command.
    pub index: Index,
    /// The entry that contains it; `None` in a recorded log, which has no entries.
    pub entry: Option<RaftIndex>,
    /// The batch.
    pub batch: Arc<Batch>,
}

impl Entry {
    /// Returns how many indexes the commands of the entry take: see [`Batch::indexes`].
    pub fn commands(&self) -> u64 {
        self.batch().map_or(0, |batch| batch.indexes())
    }

    /// Returns the batch, if the entry contains one.
    pub fn batch(&self) -> Option<&Arc<Batch>> {
        match &self.payload {
            Payload::Batch(batch) => Some(batch),
            Payload::Blank | Payload::Membership(_) => None,
        }
    }

    /// Returns whether two entries are equal, or may differ only by an erasure.
    pub fn agrees_with(&self, other: &Self) -> bool {
        let Some((one, another)) = self.batch().zip(other.batch()) else { return self == other };
        (self.id, one.time, one.indexes()) == (other.id, another.time, another.indexes())
            && (one == another || one.is_redacted() || another.is_redacted())
    }

    /// Returns the approximate encoded size of the entry, in bytes.
    pub fn written_size(&self) -> usize {
        self.batch().map_or(256, |batch| batch.written_size())
    }

    /// Returns the approximate size of the entry in memory, in bytes.
    pub fn size(&self) -> usize {
        self.batch().map_or(256, |batch| batch.size())
    }
}

//! openraft's type configuration, and conversions between its types and those of etcd-log.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use etcd_log::{Batch, Entry, LogId, Membership, NodeId, Payload, RaftIndex, Term, Vote};
use etcd_storage::checkpoint::{Checkpoint, CheckpointFile};
use openraft::impls::leader_id_adv::LeaderId;
use openraft::type_config::alias::{EntryOf, LogIdOf, StoredMembershipOf, VoteOf};
use openraft::{BasicNode, EntryPayload, StoredMembership};

openraft::declare_raft_types!(
    /// openraft's type configuration for this store.
    pub TypeConfig: D = RaftBatch, R = ()
);

/// A batch in the form that openraft passes around.
#[derive(Clone, Debug)]
pub struct RaftBatch(pub Arc<Batch>);

impl fmt::Display for RaftBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.0.commands.len())
    }
}

/// A checkpoint in the form that openraft passes around.
#[derive(Clone, Debug, Default)]
pub struct SnapshotData {
    /// The file.
    pub file: CheckpointFile,
    /// The last entry that the checkpoint contains.
    pub applied: LogId,
    /// The content, read and verified; only present if it was just received from another machine.
    pub checkpoint: Option<Arc<Checkpoint>>,
}

/// Converts an entry from openraft's type.
pub(crate) fn to_entry(entry: EntryOf<TypeConfig>) -> Entry {
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(RaftBatch(batch)) => Payload::Batch(batch),
        EntryPayload::Membership(membership) => Payload::Membership(to_membership(&membership)),
    };
    Entry { id: to_log_id(entry.log_id), payload }
}

/// Converts an entry to openraft's type.
pub(crate) fn from_entry(entry: &Entry) -> EntryOf<TypeConfig> {
    let payload = match &entry.payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Batch(batch) => EntryPayload::Normal(RaftBatch(Arc::clone(batch))),
        Payload::Membership(membership) => EntryPayload::Membership(from_membership(membership)),
    };
    openraft::Entry { log_id: from_log_id(entry.id), payload }
}

/// Converts a log id from openraft's type.
pub(crate) fn to_log_id(id: LogIdOf<TypeConfig>) -> LogId {
    let LeaderId { term, node_id } = id.leader_id;
    LogId { term: Term(term), node: NodeId(node_id), index: RaftIndex(id.index) }
}

/// Converts a log id to openraft's type.
pub(crate) fn from_log_id(id: LogId) -> LogIdOf<TypeConfig> {
    openraft::LogId::new(LeaderId { term: id.term.0, node_id: id.node.0 }, id.index.0)
}

/// Converts a vote from openraft's type.
pub(crate) fn to_vote(vote: VoteOf<TypeConfig>) -> Vote {
    let LeaderId { term, node_id } = vote.leader_id;
    Vote { term: Term(term), node: NodeId(node_id), committed: vote.committed }
}

/// Converts a vote to openraft's type.
pub(crate) fn from_vote(vote: Vote) -> VoteOf<TypeConfig> {
    let leader_id = LeaderId { term: vote.term.0, node_id: vote.node.0 };
    openraft::Vote { leader_id, committed: vote.committed }
}

/// Converts a membership from openraft's type.
pub(crate) fn to_membership(membership: &openraft::Membership<u64, BasicNode>) -> Membership {
    let voters = membership.get_joint_config().iter();
    let nodes = membership.nodes();
    Membership {
        voters: voters.map(|voters| voters.iter().copied().map(NodeId).collect()).collect(),
        nodes: nodes.map(|(id, node)| (NodeId(*id), Arc::from(&*node.addr))).collect(),
    }
}

/// Converts a membership to openraft's type.
pub(crate) fn from_membership(membership: &Membership) -> openraft::Membership<u64, BasicNode> {
    let voters = membership.voters.iter();
    let voters = voters.map(|voters| voters.iter().map(|id| id.0).collect()).collect();
    let address = |id| membership.nodes.get(id).map_or("", |address| address);
    let ids = membership.nodes.keys().chain(membership.voters.iter().flatten());
    let nodes: BTreeMap<_, _> = ids.map(|id| (id.0, BasicNode::new(address(id)))).collect();
    openraft::Membership::new(voters, nodes).expect("each voter is a node")
}

/// Converts a membership, and the entry that set it, to openraft's type.
pub(crate) fn from_stored(
    at: Option<LogId>,
    members: &Membership,
) -> StoredMembershipOf<TypeConfig> {
    StoredMembership::new(at.map(from_log_id), from_membership(members))
}

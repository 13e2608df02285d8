//! A machine of the cluster: proposing commands, reading the state, watching events, managing
//! members.
//!
//! The API (`api`) uses only the handles that this module exports.

mod accounts;
pub mod assemble;
mod auto_compaction;
mod backup;
mod certificate_authority;
mod client;
mod cluster_events;
mod compactions;
mod condition_log;
mod conditions;
mod damage;
mod details;
mod erase;
mod founding;
mod handle;
mod leader_clock;
mod leader_lag;
mod leases;
mod log_view;
mod login;
mod members;
mod mirror;
mod mirror_status;
mod operator;
mod other_history;
mod outdated;
mod overdue_keys;
mod plans;
mod readings;
mod reads;
mod redact;
mod retention;
mod rpc;
#[cfg(test)]
mod scripts;
mod served_replay;
mod startup_gate;
mod store_clock;
mod top;
mod transactions;
mod writes;

pub use auto_compaction::AutoCompaction;
pub use certificate_authority::{PeerAutoTls, RotateError};
pub use client::Client;
pub use handle::Node;
pub use login::Visitor;
pub use members::Member;
pub use operator::BackUpError;
pub use outdated::Outdated;
pub use reads::Freshness;
pub use served_replay::{ReplayCollector, ServedReplay};
pub use transactions::{TxnError, TxnReceipt};

pub use crate::mirror::VerifyError;
pub use crate::past::{
    Basis, CommitStream, Commits, CommitsError, Conflict, ConflictReason, Diff, Erasable, Hazard,
    HazardCounts, HistoryQuery, Items, KeySelection, NetChange, PastError, PastEvent, PastEvents,
    PlanId, PointInTime, Preview, RangeLookup, RangeView, RangeWatch, Review, Seen, SourceState,
    SourceWrite, Start, Step, Traversal, TreeView, TtlPolicy, Undo, UndoOutcome, UndoQuery,
    UndoTarget, Undone, Watch, WatchError,
};
pub use etcd_cluster::members::{JoinPolicy, LeaveError, MemberError, MemberStatus, MetricsPolicy};
pub use etcd_cluster::peers::{
    Details, GapStatus, MemberAction, MemberRefusal, MirrorState, MirrorStatus,
};
pub use etcd_cluster::reads_and_writes::data_limit::Limits;
pub use etcd_cluster::reads_and_writes::{
    ReadError, ReadPermit, Shutdown, Unavailable, View, WriteError,
};

pub use crate::past::{Measure, PastState, StateError, StatePoint, Top, TopQuery, check_complete};
pub use accounts::Accounts;
pub use damage::DropError;
pub use etcd_cluster::publishing::cursor::Cursor;
pub use redact::is_removed;

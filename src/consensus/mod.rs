//! Consensus: agreement on the entries of the log and their order, built on openraft.
//!
//! ```text
//! propose(batch) ─▶ openraft ─▶ LogStore ─▶ etcd-log      write, sync
//!                       │
//!                       └─────▶ StateMachine              apply, publish
//! ```
//!
//! openraft's types do not leave this folder. A single machine is a Raft group of one voter, not a
//! special case.
//!
//! `docs/architecture.md` lists the behaviours of openraft that this folder works around, each with
//! its file. openraft's futures are nested deeply: some are boxed to stay within the compiler's limit.

mod acknowledged;
mod append;
mod backlog;
mod checkpoint_repair;
mod commit_notices;
mod connection;
mod delivery;
mod election;
mod engine;
mod environment;
mod exclusion;
mod handover;
mod heartbeat;
mod idle_timer;
mod incoming_checkpoints;
mod leader_validation;
mod liveness;
pub mod log_store;
mod longest_log;
mod membership;
mod message_validation;
mod patience;
mod permanent_failure;
mod pipeline;
mod probe;
mod purge;
mod quorum;
mod read_index;
mod round_trip;
mod rpc;
mod send_checkpoint;
mod sent_checkpoints;
pub mod snapshot;
mod start;
pub mod state_machine;
mod status;
mod timing;
pub mod types;
mod unreachable_leader;
mod unsynced;

pub use engine::{Applied, Consensus, ConsensusError};
pub use environment::{Environment, NodeIdentity};
pub use exclusion::Exclusion;
pub use handover::HandoverError;
pub use incoming_checkpoints::CheckpointHeader;
pub use leader_validation::LeaderValidation;
pub(crate) use start::ConsensusOptions;
pub use status::Role;
pub use timing::Timing;

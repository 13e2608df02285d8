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
//! openraft 0.9 needs these workarounds:
//!
//! * It syncs once per proposal. The proposer therefore packs all waiting commands into one batch,
//!   and an entry is replicated while this machine's own disk writes it (`unsynced`).
//! * After a restart it resumes leadership without an election. The machine's own vote is therefore
//!   read back as uncommitted ([`log_store`]).
//! * Its election timer deposes healthy leaders. That timer is off; `election` runs its own, with
//!   pre-vote.
//! * A leader that is partitioned, or whose disk hangs, stays leader for ever. `heartbeat` makes it
//!   step down.
//! * It sends no heartbeat to a follower while entries are in flight to it. `heartbeat` sends its
//!   own.
//! * It abandons an append that takes longer than one heartbeat interval, and sends it again
//!   without end. `append` completes the first one instead.
//! * A failed snapshot build is fatal to it. It gets checkpoints that exist already
//!   ([`state_machine`]).
//! * It answers "forward to the leader" for proposals that may still be committed. `in_flight`
//!   records whether they were appended.
//! * It trusts its peers, and panics on impossible messages. `message_validation` checks them
//!   first.
//! * A read error of an old entry that a follower needs is fatal to it. `unreadable` has a
//!   checkpoint sent instead.
//! * It panics when a follower has lost entries that it acknowledged. `acknowledged` withholds that
//!   response.
//! * It appends whatever a leader sends. `leader_validation` refuses an entry with a suspicious
//!   time or check for a while, so that another machine can be elected.

mod acknowledged;
mod append;
mod connection;
mod election;
mod engine;
mod environment;
mod heartbeat;
mod idle_timer;
mod in_flight;
mod incoming_checkpoints;
mod leader_validation;
mod liveness;
pub mod log_store;
mod membership;
mod message_validation;
mod network;
mod permanent_failure;
mod probe;
mod quorum;
mod rpc;
mod send_checkpoint;
mod sent_checkpoints;
pub mod snapshot;
mod start;
pub mod state_machine;
mod status;
mod timing;
pub mod types;
mod unreadable;
mod unsynced;

pub use engine::{Applied, Consensus, ConsensusError};
pub use environment::{Environment, NodeIdentity};
pub use incoming_checkpoints::CheckpointHeader;
pub use leader_validation::LeaderValidation;
pub(crate) use start::ConsensusOptions;
pub use status::Role;
pub use timing::Timing;
pub use unsynced::Unsynced;

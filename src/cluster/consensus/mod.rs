//! Consensus: agreement on the entries of the log and their order, built on openraft.
//!
//! ```text
//! propose(batch) ─▶ openraft ─▶ LogStore ─▶ etcd-log      write, sync
//!                       │
//!                       └─────▶ StateMachine              apply, publish
//! ```
//!
//! Start at `engine.rs`, which has the handle; `rpc.rs` answers other machines, and `read_index.rs` confirms reads.
//!
//! | folder | subject |
//! |---|---|
//! | `leadership` | when this machine campaigns, leads, steps down and hands over |
//! | `contact` | which machines respond, and how fast |
//! | `replication` | how a leader sends entries and checkpoints |
//! | `local_log` | this machine's log and state, as openraft uses them |
//! | `checkpoints` | receiving and repairing checkpoints, and purging the log behind them |
//! | `validation` | what is refused before openraft sees it |
//! | `exclusion` | a directory that has forgotten entries, contradicts the cluster, or runs twice |
//!
//! openraft's types do not leave this folder. A single machine is a Raft group of one voter, not a
//! special case.
//!
//! openraft's futures are nested deeply: some are boxed to stay within the compiler's limit.
//!
//! openraft is used because raft 0.7 has had no release since 2023, and depends on protobuf 2 (RUSTSEC-2024-0437).
//!
//! Stored votes and log ids rely on openraft's default leader id, which has a term and a machine. Followers may have
//! entries that the leader's own disk loses, so a restarted leader needs a new term
//! (`tests/scripts/election/restarted_leader_uses_no_log_id_twice`).
//!
//! # Hazards of openraft 0.10
//!
//! Each item says what openraft does, and then which module guards against that.
//!
//! ## Elections and leadership
//!
//! One state machine, `leadership`, decides when this machine campaigns, steps down and hands over.
//!
//! * Its pre-vote carries no addresses, and its timer ignores disks and clocks. `leadership` replaces both.
//! * It refuses a candidate with a shorter log without entering its term. The next campaign skips that term.
//! * Its heartbeats wait for disks. Those of `heartbeat` do not.
//! * A leader without a majority or a working disk stays leader. Here it steps down, and resumes its term if it then
//!   wins a pre-vote.
//! * A leadership transfer cannot be cancelled. A handover sends the request itself.
//! * Its timer wakes a leader without followers. `idle_timer` stops it.
//! * It does not inform a removed machine. `members::removal` does.
//!
//! ## Writes and reads
//!
//! * An entry has one proposal, and no time. Without a majority, a proposal never returns. `reads_and_writes::proposer` adds
//!   batches and timeouts.
//! * It refuses proposals without a recent acknowledgement by a majority. `engine` sends heartbeats, and retries.
//! * It streams appends without a limit, and purges nothing that a stream needs. `pipeline` limits them, omits
//!   needless empty ones, and ends a stream that is far behind.
//! * It bounds messages by their number of entries. `log_store` bounds them to 1 MiB; the cache of entries has 4 MiB.
//! * It applies committed entries that the local disk lacks. `unsynced` waits for the disk.
//! * It reads all committed entries that are not applied into memory. `backlog` delays appends, and applies the log
//!   at a start.
//! * It asks all members before a read. `read_index` asks only a majority.
//! * It needs truncations, votes and appends to reach the disk in order. The writer of `etcd-log` uses one thread.
//!
//! ## Snapshots and starts
//!
//! * It starts snapshots in the apply path, and a failure is fatal. `snapshot` returns an existing checkpoint.
//! * It does not transfer snapshots. `send_checkpoint` sends one at a time, in pieces with timeouts.
//! * It can send a follower one snapshot after another. `sent_checkpoints` keeps up to 1 GiB of later entries for a
//!   reachable follower.
//! * It retries a snapshot for ever. `checkpoint_repair` replaces a damaged or missing file.
//! * It restarts with the state of the last checkpoint. `operations::startup_gate` waits for a linearizable read, and
//!   allows stale reads after 3 s without peers.
//! * It reads old memberships at its start. `log_store` reports entries up to the checkpoint as purged, so a new
//!   machine adopts none.
//!
//! ## Faults
//!
//! * It panics on some false messages, and a refused append still moves the commit point. `message_validation` checks
//!   every message, and the stored vote.
//! * It appends whatever a leader sends. `leader_validation` refuses an implausible time or digest for up to 5 s.
//! * It does not expect a follower to lose acknowledged entries. `acknowledged` stops counting that follower, which
//!   then stays out. If the leader has restarted, `leadership` prefers a voter in reach that has the entries.
//! * It replaces any log by a later snapshot. `contradiction` compares the logs first.
//! * It truncates a log as soon as an append does not fit. `rpc` keeps the entries until others replace them.
//! * It treats any error of the log as fatal. `purge` reads damaged sealed entries as none, which openraft tolerates
//!   against its contract.
//! * It may report an ordinary stop when applying has failed. `engine` treats every unrequested stop as a failure.

pub mod checkpoints;
mod contact;
mod engine;
mod environment;
mod exclusion;
mod idle_timer;
mod leadership;
pub mod local_log;
mod membership;
mod quorum;
mod read_index;
mod replication;
mod rpc;
mod start;
mod status;
mod timing;
pub mod types;
mod validation;

pub use checkpoints::incoming_checkpoints::CheckpointHeader;
pub(crate) use engine::Applied;
pub use engine::{Consensus, ConsensusError};
pub use environment::{Environment, NodeIdentity};
pub use exclusion::Exclusion;
pub(crate) use leadership::HandoverError;
pub use read_index::ReadIndex;
pub use start::ConsensusOptions;
pub use status::Role;
pub use timing::Timing;
pub use validation::leader_validation::LeaderValidation;

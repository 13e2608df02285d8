//! The state machine of the store: applies commands from the log, and computes all state that
//! clients see.
//!
//! ```text
//! batch ─▶ State::apply ─▶ 1. the clock advances: due keys expire   ─▶ events
//!                          2. for each command: decide(tree, …)     ─▶ event, or rejection
//!                                              │ outcomes, in order
//!          ┌──────────┬─────────────┬──────────┴─┬──────────┬────────┐
//!      key tree   watch ring   expiry index   machines   access   digest
//! ```
//!
//! A *projection* is a read model that is computed from outcomes, one at a time.
//!
//! Setting and reading a key, which then expires with the log clock:
//!
//! ```
//! use std::sync::Arc;
//!
//! use etcd_log::{Batch, Command, KeyPath, LogTime, Ttl};
//! use etcd_projections::{Change, OutcomeKind, State, TreeNode};
//!
//! let key = KeyPath::clean("/lock")?;
//! let mut state = State::new(1000);
//! let set = Command::Set { key: key.clone(), value: Arc::from("mine"), ttl: Ttl::new(5) };
//! let outcomes = state.apply(&Batch::new(LogTime(0), vec![set]));
//!
//! // Each command has one outcome: here an event, which takes the first index.
//! let OutcomeKind::Event(event) = &outcomes[0].what else { panic!("refused: {outcomes:?}") };
//! assert_eq!((event.index.0, &event.key), (1, &key));
//! let deadline = LogTime(0).plus_seconds(5);
//! let file = TreeNode::File { value: Arc::from("mine"), deadline: Some(deadline) };
//! assert_eq!(state.tree().get(&key), Some(&file));
//!
//! // A batch without commands only advances the clock.
//! let outcomes = state.apply(&Batch::new(deadline, Vec::new()));
//! let OutcomeKind::Event(event) = &outcomes[0].what else { panic!("not due: {outcomes:?}") };
//! assert!(matches!(event.change, Change::Expire { .. }));
//! assert_eq!(state.tree().get(&key), None);
//! assert_eq!(state.position().index.0, 1);
//! # Ok::<(), etcd_log::InvalidKey>(())
//! ```
//!
//! To test your own projection with a recorded log, see [`mod@replay`].
//!
//! All code is deterministic: no I/O, no system clock, no randomness, no iteration order that
//! differs between machines. Batches contain the time. Cloning a [`State`] is O(1), because clones
//! share their data.
//!
//! This code is part of the log format: an old log must always result in the same digest. The tests
//! with the logs in `tests/recorded` verify this.

#![deny(clippy::wildcard_enum_match_arm)]

// In reading order: each module imports only modules above it. The blank lines keep rustfmt from
// sorting them.
mod later;

mod system_keys;

mod accounts;
mod attachments;

mod event;

mod denied;

mod outcome;

mod directories;

mod subtree;

mod sorted_map;

mod revisions;

mod key_tree;

mod cluster;

mod skipped;

mod alarms;

mod watch_ring;

mod expiry;

mod machines;

mod access;

mod id_index;

mod requests;

mod digest;

mod trail;

mod decide_accounts;

mod decide_leases;

mod decide_txn;

mod decide;

mod quotas;

mod state;

mod snapshot;

pub mod replay;

pub use access::{Access, Token, User};
pub use accounts::{NoAccount, RoleValue, TokenValue, UserValue};
pub use alarms::alarms;
pub use cluster::ClusterValue;
pub use decide::{Decided, decide, decide_step};
pub use decide_accounts::AccountChanges;
pub use decide_leases::{Lease, keys_of_lease, lease, lease_count, leases};
pub use decide_txn::{check_readable, compacted, evaluate, holds};
pub use denied::{Denied, Permission};
pub use event::{Change, Event};
pub use expiry::ExpiryIndex;
pub use key_tree::{Child, KeyTree, KeyValue, TreeNode};
pub use later::later;
pub use machines::Machines;
pub use outcome::{
    FirstAnswer, Outcome, OutcomeKind, Position, Projection, RecordedOutcome, Rejection, Requested,
    Undo, of_commands,
};
pub use quotas::{Quota, Quotas};
pub use replay::{ReplayError, Resuming, replay, replay_with};
pub use requests::Requests;
pub use revisions::{BatchRevisions, EventRevisions, KeyRevisions};
pub use skipped::Skipped;
pub use snapshot::{RestoreError, SnapshotHeader, SnapshotItem, StateItem};
pub use state::{Diverged, State};
pub use system_keys::{Account, CLUSTER_KEY, is_reserved, lease_key, machine_key, quota_key};
pub use watch_ring::WatchRing;

// The former names of enums. Variants can be imported through these, but not through a deprecated
// type alias.
#[doc(hidden)]
pub use denied::Permission as Wanted;
#[doc(hidden)]
pub use outcome::{OutcomeKind as What, RecordedOutcome as Came};

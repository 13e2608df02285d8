//! The state machine of the store: applies commands from the log, and computes all state that
//! clients see.
//!
//! ```text
//! batch ─▶ fold ─┬─▶ events ─▶ pipeline: key tree ─▶ watch ring ─▶ expiry index ─▶ the smaller folds
//!                └─▶ a commit for each command and each expiry ─▶ read models
//! ```
//!
//! A [`Projection`] is computed from the log, one step at a time. Those of the store are in `pipeline.rs`, and
//! `state/fold.rs` feeds them. A [`Commit`] says what one command or expiry did. To fold commits into a projection of your
//! own, implement [`ReadModel`].
//!
//! Setting a key, which then expires with the log clock:
//!
//! ```
//! use etcd_log::{Batch, Command, KeyPath, LogTime, Ttl};
//! use etcd_projections::{State, Success};
//!
//! let key = KeyPath::clean("/lock")?;
//! let mut state = State::new(1000);
//! let set = Command::Set { key: key.clone(), value: "mine".into(), ttl: Ttl::new(5) };
//! let commits = state.commit(&Batch::new(LogTime(0), vec![set]));
//!
//! // Each command has one commit, with all of its changes.
//! assert_eq!(commits[0].result, Ok(Success::Changed));
//! let after = commits[0].changes[0].after().expect("the key has a value");
//! assert_eq!(after.value.as_bytes(), b"mine");
//!
//! // A batch without commands only advances the clock.
//! let commits = state.commit(&Batch::new(LogTime(0).plus_seconds(5), Vec::new()));
//! assert_eq!(commits[0].result, Ok(Success::Expired));
//! assert_eq!(state.tree().entry(&key), None);
//! # Ok::<(), etcd_log::InvalidKey>(())
//! ```
//!
//! All code is deterministic: no I/O, no system clock, no randomness, no iteration order that
//! differs between machines. Batches contain the time. Cloning a [`State`] is O(1), because clones
//! share their data.
//!
//! This code is part of the log format: an old log must always result in the same digest. The tests
//! with the logs in `tests/recorded` verify this.

#![deny(clippy::wildcard_enum_match_arm)]

// In reading order: each module imports only those above it. The blank lines keep rustfmt from sorting them.
mod model;

mod keys;

mod accounts;
mod cluster;
mod requests;

mod decide;

mod pipeline;

mod state;

mod replay;

mod redaction;

mod read_model;

pub use accounts::access::{Access, Token, User};
pub use accounts::quotas::{Quota, Quotas};
pub use accounts::values::{NoAccount, RoleValue, TokenValue, UserValue};
pub use cluster::alarms::alarms;
pub use cluster::erasures::Retention;
pub use cluster::machines::Machines;
pub use cluster::members::{AdvertisedUrls, MemberSettings};
pub use decide::txn::{compacted, compacted_by_command, holds};
pub use etcd_log::Value;
pub use keys::expiry::ExpiryIndex;
pub use keys::lease_clock::LeaseClock;
pub use keys::lease_offset::LeaseOffset;
pub use keys::leases::{Lease, Leases};
pub use keys::placeholders::ComparedPlaceholder;
pub use keys::staged::{Staged, StagedPart};
pub use keys::tree::{KeyRef, KeyTree, KeyedEntry, TreeEntry, client_ranges};
pub use keys::watch_ring::WatchRing;
pub use model::cluster_value::ClusterValue;
pub use model::commit::{Commit, StepResult, Success, TxnResult};
pub use model::denied::{Denied, Permission};
pub use model::erasure::{Erasure, Erasures};
pub use model::event::{TreeChange, TreeChange as Change, TreeEvent, TreeEvent as Event};
pub use model::key_change::{KeyChange, Refresh, Undo};
pub use model::key_value::{Key, KeyState};
pub use model::mirror::{Gap, GapBound, Mirror, Verified};
pub use model::position::{Bookmark, InvalidBookmark, Position};
pub use model::refusal::Refusal;
pub use model::request::{RecordedResult, RequestRecord, Requested};
pub use model::revisions::{EventRevisions, KeyRevisions};
pub use model::skipped::Skipped;
pub use model::system_keys::{
    Account, CLUSTER_KEY, account_of, is_reserved, lease_key, lease_of_key, machine_key,
    member_key, quota_key,
};
pub use model::unknown::unknown_variant;
pub use pipeline::{Projection, Step};
#[doc(hidden)]
pub use read_model::Delivery;
pub use read_model::{
    BookmarkSearch, FLUSH_COMMITS, FeedError, FeedStart, ModelError, ReadModel, feed, feed_past,
};
#[doc(hidden)]
pub use redaction::LookAhead;
pub use redaction::{Redaction, Survey};
pub use replay::ReplayError;
pub use requests::Requests;
pub use state::deletions::{deletes_many, deletions};
pub use state::partial::{PartialState, ValueStore};
pub use state::snapshot::{CheckpointItem, RestoreError, SnapshotHeader};
pub use state::{Diverged, State};

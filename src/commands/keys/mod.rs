//! The commands that read, write, watch and lock keys of a running cluster.
//!
//! ```text
//! Client ─▶ read: get, list    write: set, delete   undo     lock, register ─┐
//! Follower ─▶ sync: watch --sync ────────────────────────────────────────────┤
//! Follower ─▶ changes ─▶ exec: watch --exec ─────────────────────────────────┴─▶ process
//! ```
//!
//! `lookup` finds the key that a user means.
//!
//! `diff`, and `watch` without a command are those of the log tools (`commands::log`).

pub(crate) mod args;
mod changes;
mod error;
mod exec;
pub(super) mod gateway;
mod guard;
mod lock;
mod lookup;
mod process;
mod read;
mod register;
mod sync;
mod undo;
mod write;

pub(crate) use error::{CommandStatus, KeyError};
pub(crate) use exec::exec;
pub use guard::{is_guard, run_guard};
pub(crate) use lock::{Lock, lock};
pub(crate) use lookup::{
    Reading, check_write, key_to_read, meant_literal, never_existed, scope_to_read,
    wait_until_reached,
};
pub(crate) use read::{Format, ListQuery, get, get_all, history, list};
pub(crate) use register::{Registration, register};
pub(crate) use sync::sync;
pub(crate) use undo::{Consent, UndoCommand, WriteTo};
pub(crate) use write::{Condition, Report, delete, delete_prefix, refresh, set};

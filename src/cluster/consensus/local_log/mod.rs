//! This machine's log and state, as openraft uses them.

pub mod log_store;
pub(super) mod permanent_failure;
pub mod state_machine;
pub(super) mod unreadable;
pub(super) mod unsynced;

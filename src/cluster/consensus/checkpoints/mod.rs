//! Checkpoints as openraft's snapshots: offering, receiving and repairing them, and purging the log behind them.

pub(super) mod checkpoint_repair;
pub(super) mod incoming_checkpoints;
pub(super) mod purge;
pub mod snapshot;

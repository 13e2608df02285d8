//! Replication: how a leader sends entries and checkpoints to a follower, and how much may be under way.

pub(super) mod append;
pub(super) mod backlog;
pub(super) mod connection;
pub(super) mod delivery;
pub(super) mod pipeline;
pub(super) mod send_checkpoint;
pub(super) mod sent_checkpoints;

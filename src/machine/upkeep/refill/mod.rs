//! Refilling: restores the events that the event store lacks, by replaying the log.

mod confirm;
mod queue;
mod refiller;

pub(super) use queue::RefillQueue;
pub(crate) use queue::Unfillable;
pub(super) use refiller::Refiller;

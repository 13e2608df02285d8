//! Refilling: restores the events that the event store lacks, by replaying the log.

mod confirm;
pub(crate) mod gaps;
mod job;

pub(super) use gaps::Gaps;

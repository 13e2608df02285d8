//! Trimming: deletes the checkpoints, sealed files and events that the plan names.

mod job;
mod keeper;
mod stocktaking;
mod without_log;

pub(super) use job::KeeperTask;
pub(crate) use keeper::{KeepError, Keeper, Situation, Tidied};
pub(crate) use without_log::free_without_log;

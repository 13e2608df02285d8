//! Trimming: deletes the checkpoints, sealed files and events that the plan names.

mod jobs;
mod size_files;
mod stocktaking;
mod trimmer;
mod without_log;

pub(super) use jobs::TrimJobs;
pub(crate) use trimmer::{Situation, TrimError, Trimmed, Trimmer};
pub use without_log::free_without_log;

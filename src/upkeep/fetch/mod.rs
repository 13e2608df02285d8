//! Fetching: gets entries and checkpoints from other machines, and serves them.

mod filler;
mod job;
mod serve;
mod transfer;

pub use filler::{BackfillSource, FillHistory};
pub(super) use job::Fetcher;

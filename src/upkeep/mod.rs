//! Upkeep: everything that deletes, rewrites or completes the files of the history.

mod erase;
mod fetch;
mod handle;
mod plan;
mod refill;
mod starts;
mod status;
mod task;
mod trim;

pub use fetch::{BackfillSource, FillHistory};
pub(crate) use handle::Upkeep;
pub(crate) use refill::gaps;
pub(crate) use starts::{ReplayStart, next_entry};
pub(crate) use task::UpkeepOptions;
pub(crate) use trim::{Keeper, Situation, free_without_log};

//! Retention: the terms in which a machine speaks of its history, to operators and to other machines.
//!
//! Not here: what is deleted or fetched (`upkeep`).

mod age_clock;
mod point;
mod settings;
mod status;

pub use age_clock::AgeClock;
pub use point::{Offer, Point};
pub use settings::Settings;
pub use status::{HistoryLimit, HistoryStatus, retain_text};

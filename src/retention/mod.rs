//! Retention: what a machine keeps of its history. It decides, and does no I/O.
//!
//! ```text
//!         base        landmark      landmark   spare  newest
//! ─ ─ ─ ─ ─◆─────────────◆─────────────◆─────────◇──────◆────▶ log
//!  deleted └──────────────────── readable ───────────────────
//! ```
//!
//! The kept history is a *base* and the whole log after it. It is shortened by making a later checkpoint the
//! base, which needs no space. So *landmarks* are kept at even distances. Other checkpoints are *spare*.
//!
//! Not here: looking at the files (`storage::stocktaking`), and carrying out a plan (`storage::keeper`).

mod age_clock;
mod fetch;
mod inventory;
#[cfg(test)]
mod model;
mod plan;
#[cfg(test)]
mod scripts;
mod space;
mod spacing;
mod status;
mod survival;
#[cfg(test)]
mod tests;

pub(crate) use age_clock::AgeClock;
pub use fetch::{Fetch, Offer, Offers};
pub use inventory::{Inventory, LogPart, Memory, Point, Settings, Unerasable, Volume, add_lengths};
pub use plan::{Cause, Plan, Step, plan};
pub use spacing::MAX_REPLAY;
pub use status::{HistoryLimit, HistoryStatus, retain_text};
pub use survival::{Loss, check_fetch, check_step};

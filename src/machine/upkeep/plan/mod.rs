//! The plan: what a machine keeps of its history. It decides, and does no I/O.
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
//! * A step from one landmark to the next is a sixteenth of the history. If checkpoints are large beside the log, it
//!   is up to half. The log after the second newest checkpoint always stays.
//! * The next checkpoint always counts as written. Without it, no later history could go.
//! * A directory that an earlier release has left too large keeps its history while writes are accepted. It has few
//!   checkpoints, so one step could delete most of it.
//! * Spare checkpoints go before history. Stored events go only if writes would be refused, since history cannot be
//!   read without them.
//! * With an age, history must be too old by both the logged time and the machine's clock. A fetched file has the
//!   time of its last entry, so its age rests on the clock of the leader that wrote it.
//!
//! Not here: looking at the files, and carrying out a plan (`trim`, `fetch`).

mod fetch;
mod inventory;
#[cfg(test)]
mod model;
mod planner;
#[cfg(test)]
mod scripts;
mod space;
mod spacing;
mod status;
mod survival;
#[cfg(test)]
mod tests;

pub(crate) use fetch::{Fetch, Offers, plan_fetch};
pub(crate) use inventory::{Carryover, Inheritance, Inventory, LogPart, add_lengths};
pub(crate) use planner::{Cause, TrimPlan, TrimStep, plan_trim};
pub(crate) use survival::{Loss, check_fetch, check_step};

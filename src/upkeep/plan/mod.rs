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

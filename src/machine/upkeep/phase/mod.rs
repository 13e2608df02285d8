//! The state machine that says which job may run when. It does no I/O, and reads no clock.
//!
//! ```text
//! (phase, event, facts) ─▶ next phase, effects
//! ```
//!
//! Each kind of work has its stages in a file of its own. `rules.rs` has all that one kind has to know of another:
//! read it first. The scripts in `tests/scripts/upkeep` show the rules at work.

mod erasing;
mod fetching;
mod messages;
mod refilling;
mod rules;
#[cfg(test)]
mod scripts;
mod trimming;

pub(super) use erasing::Erasing;
pub(super) use messages::{
    AbsentOffers, Effect, EraseStep, Event, Facts, Job, MissingAttempt, Notice, PassExtent,
    PlannedFetch, Recorded, Setback, Transfer, WaitStatus,
};
pub(super) use rules::Phase;

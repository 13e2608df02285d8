//! The state machine that decides leadership. It has no I/O, no clock, no lock and no randomness.
//!
//! ```text
//! (phases, event, facts) ─▶ next phases, effects
//! ```
//!
//! | file | decides | phases |
//! |---|---|---|
//! | `office` | heartbeats, the quorum check, stepping down, resuming | `Follower`, `Leader`, `SteppedDown`, `Resuming` |
//! | `election` | when to ask for pre-votes, and whether they suffice | `Waiting`, `Resting`, `AligningClock`, `PreVoting`, `Campaigning`, `Out` |
//! | `handover` | the successor, and the pause of proposals | `Choosing`, `Pausing`, `Asking`, `AwaitingSuccessor` |
//! | `unreachable_leader` | whether to depose a leader that is heard, but cannot be reached | `Trusting`, `Probing`, `Polling`, `Deposing` |
//! | `fitness`, `longest_log` | which machine goes first in an election | |
//!
//! `rules.rs` has all that one of them has to know of another: read it first. `invariants.rs` is checked after each
//! step. The scripts in `tests/scripts/election` and `tests/scripts/handover` show whole clusters at work.

mod election;
mod facts;
mod fitness;
mod handover;
mod invariants;
mod longest_log;
mod messages;
mod office;
mod poll;
#[cfg(test)]
mod properties;
mod rules;
#[cfg(test)]
mod tests;
mod unreachable_leader;

pub(crate) use facts::Facts;
pub(crate) use messages::{
    ClockResponse, Effect, Event, HandoverError, Job, Lane, Notice, Objection, OfficeStatus,
    Question,
};
pub(crate) use rules::Leadership;

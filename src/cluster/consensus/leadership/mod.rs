//! Leadership: when this machine campaigns, leads, steps down and hands over.
//!
//! openraft counts the votes, and so decides who *may* lead. All that depends on time is decided here, by one state
//! machine. A wrong decision costs availability, but neither a write nor the freshness of a read (`read_index`).
//!
//! ```text
//!            timeout, pre-vote, campaign
//! Follower ───────────────────────────────▶ Leader ◀──────────────────────┐
//!    ▲                                       │  │                         │ it has applied
//!    └─────────── a later term ──────────────┘  │ no majority, a fault,   │ its log
//!                                               │ or a handover           │
//!                                               ▼          pre-vote       │
//!    Leader ◀── elected in a later term ── SteppedDown ─────────────▶ Resuming
//! ```
//!
//! | phase | sends appends and heartbeats | serves clients, given a majority | after an election timeout |
//! |---|---|---|---|
//! | `Follower` | no | as a follower | asks for pre-votes, and campaigns |
//! | `Leader` | yes | as the leader | asks for pre-votes if it has no majority, to learn of a later leader |
//! | `SteppedDown` | no | as a follower, once it hears a later leader | asks for pre-votes; resumes, or campaigns if it knows a later term |
//! | `Resuming` | yes | no | as a leader without a majority |
//!
//! # Who does what
//!
//! ```text
//! `requests`: pre-vote, vote, handover ─▶ `inbox` ─┐          ┌─▶ status ──▶ role(), each append and read
//! a beat, every heartbeat interval ────────────────┼▶ `phase` ┤
//! appends, responses, the disk ─▶ facts ───────────┤          └─▶ effects ─▶ `jobs` ─┐
//!                                                  └──────── each ends with an event ┘
//! ```
//!
//! `phase` is the state machine: start at `phase/rules.rs`. `task` owns it, and waits for nothing but the next event,
//! so a disk that hangs delays no decision.
//!
//! Appends and reads never wait for that task. They note what they hear in `liveness`, where the next step finds it,
//! and they read the [`OfficeStatus`], which the task publishes before it carries out any effect of a step.

mod inbox;
mod jobs;
mod phase;
mod pre_vote;
mod requests;
mod task;

pub(super) use inbox::{Inbox, Mailbox, channel};
pub(crate) use phase::HandoverError;
pub(super) use phase::{Event, OfficeStatus};
pub(super) use task::run;

//! Upkeep: everything that deletes, rewrites or completes the files of the history.
//!
//! ```text
//!                          ┌─▶ trim     deletes what the plan names, after an independent check
//! task ◀──▶ phase          ├─▶ fetch    gets what the plan names from other machines
//!   │  ╰── starts jobs ────┼─▶ erase    removes erased values from all files
//!   ▼                      └─▶ refill   restores missing events from the log
//! status ─▶ readers, other machines, the verdict
//! ```
//!
//! Two parts decide, and both are pure: `plan` says *what* is deleted or fetched, and `phase` says *when* a job may
//! run. Begin with `phase/rules.rs`. Jobs run concurrently, and report only to the task.
//!
//! Nothing but the plan decides to delete a sealed file or a checkpoint. An erasure tells it what cannot be redacted,
//! the event store follows the log, and the retention of `etcd-log` is turned off. The only exception is
//! `trim/without_log.rs`.
//!
//! Not here: reading the history (`past`), and how a file is redacted (`storage::erasure_pass`).

mod context;
mod damage;
mod erase;
mod fetch;
mod handle;
mod kept_states;
mod phase;
mod plan;
mod refill;
mod starts;
mod status;
mod task;
mod trim;

pub(crate) use damage::DamageError;
pub use damage::DamagedHistory;
pub use fetch::{BackfillSource, FillHistory};
pub(crate) use handle::Upkeep;
pub(crate) use kept_states::KeptStates;
pub(crate) use refill::Unfillable;
pub(crate) use starts::{ReplayStart, next_entry};
pub(crate) use task::UpkeepOptions;
pub use trim::free_without_log;
pub(crate) use trim::{Situation, Trimmer};

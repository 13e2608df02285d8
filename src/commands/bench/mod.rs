//! The load generator of `etcd bench`: it measures how fast a cluster responds.
//!
//! ```text
//! check ─▶ write the keys ─▶ measure ─▶ report ─▶ remove the keys
//!
//! thread ─┬─ worker ── schedule ─▶ request ─▶ client ─▶ response ─┐
//!         ├─ worker ── …                                          ├─▶ counters ─▶ report
//!         └─ worker ── …                                          ┘
//! ```
//!
//! Each worker has a client of `etcd-follow` with one connection, and sends each request once.
//!
//! Without a rate, a worker sends its next request after the last response (closed loop). With a rate,
//! requests are due on a schedule, and their latency counts from then on (open loop). So requests
//! that wait behind a slow one count as slow, too.

mod api;
pub(crate) mod args;
mod chart;
mod check;
mod counters;
mod each_key;
mod histogram;
mod lock;
mod mark;
mod plan;
mod progress;
mod random_keys;
mod report;
mod run;
mod schedule;
mod watch;
mod worker;
mod workers;

pub(crate) use chart::Look;
pub(crate) use plan::{Api, Plan, Workload};
pub(crate) use report::Format;
pub(crate) use run::run;

//! Makes a cluster of one machine from files: for import, fork, restore and recover.
//!
//! ```text
//! NewMachine::create ─▶ LogWriter: membership, batches ─▶ NewMachine::finish: node.json
//! ```
//!
//! `recover` has a machine already, whose files must survive a failure. So it uses only the writer.

mod batches;
mod log_writer;
mod new_machine;
mod numbers;

pub(crate) use batches::{NewCluster, warn_of_erased};
pub(crate) use log_writer::LogWriter;
pub(crate) use new_machine::{NewMachine, report_founder};
pub(crate) use numbers::skip_after;

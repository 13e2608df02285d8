//! The verdict: which of its promises a machine cannot keep now.
//!
//! ```text
//!                                        ┌─▶ etcd status
//! facts of a machine ─▶ `conditions` ─▶ list ─▶ the banner of the page
//!                                        ├─▶ the metric etcd_condition ─▶ alerts
//!                                        └─▶ the log
//! ```
//!
//! * A condition holds for as long as its facts do. Nothing is stored, raised or cleared.
//! * The function reads no clock and no file, and no reader of the list has a threshold of its own.
//!
//! Not here: gathering the facts (`machine::operations::conditions`), and `/readyz`, which asks whether one machine should get
//! requests. `docs/reference/conditions.md` is generated from the list of codes.

mod condition;
mod facts;
mod probes;
pub mod remedy;
#[cfg(test)]
mod tests;
mod verdict;

pub use condition::{Code, Condition, Severity};
pub use facts::{
    AbsentLimit, DiskForData, Facts, FullDisk, Member, MemberFault, MirrorFacts, Usage,
};
pub use facts::{BackupFacts, Limit, LimitKind, MissedVoter, ProbeFacts};
pub use probes::split;
pub use verdict::{advise_without_majority, conditions, duration_text};

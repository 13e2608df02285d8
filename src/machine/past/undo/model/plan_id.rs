//! The id of the plan of an undo, by which any machine can make the same plan again. No machine stores plans.
//!
//! It plans once more, without the keys that have changed since, and compares the hashes. So a change of any
//! other key neither enters the plan nor outdates it.

use std::fmt;
use std::str::FromStr;

use etcd_log::{EventNumber, LogTime, Revision};
use itertools::Itertools as _;
use serde::{Deserialize, Serialize};

/// The id of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct PlanId {
    /// The last event that the plan has seen.
    pub(in crate::past) event: EventNumber,
    /// The revision of the keys that it has seen. A diverged mirror has no events for those of its source.
    pub(in crate::past) revision: Revision,
    /// The time to which its relative points in time refer.
    pub(in crate::past) time: LogTime,
    pub(in crate::past) hash: u64,
}

/// The text is not the id of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected the id that a dry run has printed")]
pub struct InvalidPlanId;

impl fmt::Display for PlanId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}-{:x}-{:016x}", self.event.0, self.revision.0, self.time.0, self.hash)
    }
}

impl FromStr for PlanId {
    type Err = InvalidPlanId;

    fn from_str(text: &str) -> Result<Self, InvalidPlanId> {
        let numbers = text.trim().split('-').map(|word| u64::from_str_radix(word, 16));
        let Some([Ok(event), Ok(revision), Ok(time), Ok(hash)]) = numbers.collect_array() else {
            return Err(InvalidPlanId);
        };
        Ok(Self {
            event: EventNumber(event),
            revision: Revision(revision),
            time: LogTime(time),
            hash,
        })
    }
}

impl From<PlanId> for String {
    fn from(id: PlanId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for PlanId {
    type Error = InvalidPlanId;

    fn try_from(text: String) -> Result<Self, InvalidPlanId> {
        text.parse()
    }
}

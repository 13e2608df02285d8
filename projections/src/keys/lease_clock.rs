//! The lease clock: what the last shift of the leases has left in a key of the system.
//!
//! ```text
//! /_etcd/shifted = 2026-11-22T10:00:07.000000000Z fast
//! ```

use std::fmt;

use etcd_log::{LogTime, Value};

use super::tree::KeyTree;
use crate::model::system_keys::shifted_key;

/// How the deadlines of leases relate to logged time. The default is that of a log without a shift.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseClock {
    /// The time up to which the deadlines are shifted. A shift does not advance the logged time, and
    /// the next one must not add the same outage again.
    pub shifted_to: LogTime,
    /// Whether the deadlines are for a logged time that runs a tenth faster than real time.
    pub is_fast: bool,
}

impl LeaseClock {
    /// Returns the lease clock of a state.
    pub fn of(tree: &KeyTree) -> Self {
        let Some(value) = tree.value(&shifted_key()).and_then(Value::as_str) else {
            return Self::default();
        };
        let fast = value.strip_suffix(" fast");
        let shifted_to = fast.unwrap_or(value).parse().unwrap_or_default();
        Self { shifted_to, is_fast: fast.is_some() }
    }

    /// Returns how many nanoseconds of logged time pass in ten of real time.
    pub fn pace(self) -> u64 {
        10 + u64::from(self.is_fast)
    }
}

impl fmt::Display for LeaseClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.shifted_to, if self.is_fast { " fast" } else { "" })
    }
}

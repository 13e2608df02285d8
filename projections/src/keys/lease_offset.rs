//! The lease offset: how far the deadlines of all leases are from those that their keys record.
//!
//! ```text
//! /_etcd/leases/offset = 7000000000
//! /_etcd/leases/e1     = 30 until 10:00:30       the lease ends at 10:00:37
//! ```
//!
//! A shift of very many leases changes this one key instead of all theirs. Without it, the offset is zero.

use etcd_log::{KeyPath, LogTime, Value};

use crate::model::system_keys::LEASE_OFFSET_KEY;

/// The nanoseconds from the deadline of a lease's key to that of the lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseOffset(pub(super) i64);

impl LeaseOffset {
    /// Returns the key that has the offset.
    #[expect(clippy::missing_panics_doc, reason = "the key is a constant")]
    pub fn key() -> KeyPath {
        KeyPath::exact(LEASE_OFFSET_KEY).expect("the system's keys are short")
    }

    /// Reads the value of that key.
    pub fn read(value: Option<&Value>) -> Self {
        Self(value.and_then(|value| value.as_str()?.parse().ok()).unwrap_or_default())
    }

    /// Returns the deadline of a lease, from the one that its key records.
    pub fn deadline(self, recorded: LogTime) -> LogTime {
        LogTime(recorded.0.saturating_add_signed(self.0)).min(LogTime::MAX)
    }

    /// Returns what the key of a lease records for a deadline.
    pub(crate) fn recorded(self, deadline: LogTime) -> LogTime {
        Self(self.0.saturating_neg()).deadline(deadline)
    }

    /// Returns the offset with which a deadline moves from one time to another.
    pub(crate) fn moved(self, from: LogTime, to: LogTime) -> Self {
        Self(self.0.saturating_add(to.0.wrapping_sub(from.0).cast_signed()))
    }
}

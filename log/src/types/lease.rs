//! Leases: lifetimes that several keys share, and that a client extends.
//!
//! ```text
//! {"lease":{"id":"00000000000000e1","change":{"grant":30}}}
//! {"txn":{"then":[{"put":{"key":"/a","value":"b","lease":"00000000000000e1"}}]}}
//! {"lease":{"id":"00000000000000e1","change":"keepAlive","from":"2026-11-22T10:00:00.000000000Z"}}
//! {"lease":{"id":"00000000000000e1","change":"revoke"}}
//! {"extendLeases":{"from":"2026-11-22T10:00:00.000000000Z"}}
//! {"shiftLeases":{"from":"2026-11-22T10:00:00.000000000Z","to":"2026-11-22T10:00:07.000000000Z","grace":5}}
//! ```
//!
//! When a lease ends, so do its keys. While no leader was there, no client could extend a lease. So a
//! new leader first shifts every deadline by that time. Up to format 8, it gives every lease its whole
//! lifetime again.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::command::Ttl;
use super::numbers::{LeaseId, LogTime, serialize_as_text};

/// A change of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum LeaseChange {
    /// Create the lease, with a lifetime in seconds.
    Grant(Ttl),
    /// Give it its whole lifetime again. This makes no event.
    KeepAlive,
    /// Delete it, with its keys.
    Revoke,
}

/// A time that does not count for leases, such as an outage: each has as much left at its end as at its
/// start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaseShift {
    /// The start. The time of the batch, or the end of the last shift, counts instead if it is later.
    pub from: LogTime,
    /// The end, which is before the start if a clock was set back. The time of the batch counts instead if it is later.
    pub to: LogTime,
    /// The seconds that a lease has left at least, up to its lifetime. It gets such a grace only once
    /// between two keep-alives.
    #[serde(default)]
    pub grace: u64,
    /// Whether logged time runs a tenth faster than real time from the end on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fast: bool,
}

/// The lease of a key that is set.
///
/// Its text form is that of the lease, or `keep`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PutLease {
    /// The key has none from now on.
    #[default]
    None,
    /// The key keeps the one that it has.
    Keep,
    /// The key ends with this lease.
    Lease(LeaseId),
}

impl PutLease {
    /// Returns whether the key has no lease from now on. serde calls it to skip the field.
    pub(super) fn is_none(&self) -> bool {
        *self == Self::None
    }
}

impl fmt::Display for PutLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => Ok(()),
            Self::Keep => f.write_str("keep"),
            Self::Lease(id) => id.fmt(f),
        }
    }
}

impl FromStr for PutLease {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "" => Ok(Self::None),
            "keep" => Ok(Self::Keep),
            id => id.parse().map(Self::Lease),
        }
    }
}

serialize_as_text!(PutLease);

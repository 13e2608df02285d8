//! The report, as the API sends it and the command reads it. Bytes are those of keys and values.

use serde::{Deserialize, Serialize};
use serde_json::Number;

use crate::cluster::peers::GapStatus;

/// The top writers and the largest data.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TopReport {
    pub(crate) writes: WritesReport,
    pub(crate) data: DataReport,
}

/// The changes of a span.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WritesReport {
    pub(crate) from: ReportedBound,
    pub(crate) to: ReportedBound,
    /// The share that was read.
    pub(crate) sample: Number,
    /// Whether all was read, no eviction from a counter can have changed a table, and there is no gap.
    pub(crate) exact: bool,
    /// The gaps of a mirror, whose changes are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) gaps: Vec<GapStatus>,
    pub(crate) changes: u64,
    pub(crate) bytes: u64,
    pub(crate) prefixes: Vec<PrefixWrites>,
    pub(crate) keys: Vec<KeyWrites>,
    pub(crate) users: Vec<UserWrites>,
}

/// An end of the span.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReportedBound {
    pub(crate) index: u64,
    pub(crate) time: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PrefixWrites {
    pub(crate) prefix: String,
    pub(crate) changes: u64,
    pub(crate) bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KeyWrites {
    pub(crate) key: String,
    pub(crate) changes: u64,
    pub(crate) bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct UserWrites {
    /// `None` for expiries, and for writes without authentication.
    pub(crate) user: Option<String>,
    pub(crate) changes: u64,
    pub(crate) bytes: u64,
}

/// The current keys. `sample` and `exact` are as for writes, and concern only the prefixes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DataReport {
    pub(crate) sample: Number,
    pub(crate) exact: bool,
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    pub(crate) prefixes: Vec<PrefixData>,
    pub(crate) keys: Vec<KeyData>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PrefixData {
    pub(crate) prefix: String,
    pub(crate) count: u64,
    pub(crate) bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KeyData {
    pub(crate) key: String,
    pub(crate) bytes: u64,
}

impl TopReport {
    /// Returns the length of all prefixes, keys and names of users.
    pub(crate) fn name_bytes(&self) -> usize {
        let Self { writes, data } = self;
        let names = itertools::chain!(
            writes.prefixes.iter().map(|row| &row.prefix),
            writes.keys.iter().map(|row| &row.key),
            writes.users.iter().filter_map(|row| row.user.as_ref()),
            data.prefixes.iter().map(|row| &row.prefix),
            data.keys.iter().map(|row| &row.key),
        );
        names.map(String::len).sum()
    }
}

/// Returns the share of a sample that takes one of `stride` items. All of them are the integer 1.
pub(super) fn share(stride: u64) -> Number {
    let stride = u32::try_from(stride).unwrap_or(u32::MAX);
    let fraction = Number::from_f64(1.0 / f64::from(stride)).filter(|_| stride > 1);
    fraction.unwrap_or_else(|| Number::from(1_u8))
}

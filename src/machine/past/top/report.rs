//! The report, as the API sends it and the command reads it. Bytes are those of keys and values.

use etcd_cluster::peers::GapStatus;
use serde::{Deserialize, Serialize};
use serde_json::Number;

/// The top writers and the largest data.
#[derive(Debug, Serialize, Deserialize)]
pub struct TopReport {
    pub writes: WritesReport,
    pub data: DataReport,
}

/// The changes of a span.
#[derive(Debug, Serialize, Deserialize)]
pub struct WritesReport {
    pub from: ReportedBound,
    pub to: ReportedBound,
    /// The share that was read.
    pub sample: Number,
    /// Whether all was read, no eviction from a counter can have changed a table, and there is no gap.
    pub exact: bool,
    /// The gaps of a mirror, whose changes are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<GapStatus>,
    pub changes: u64,
    pub bytes: u64,
    pub prefixes: Vec<PrefixWrites>,
    pub keys: Vec<KeyWrites>,
    pub users: Vec<UserWrites>,
}

/// An end of the span.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReportedBound {
    pub index: u64,
    pub time: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct PrefixWrites {
    pub prefix: String,
    pub changes: u64,
    pub bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct KeyWrites {
    pub key: String,
    pub changes: u64,
    pub bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct UserWrites {
    /// `None` for expiries, and for writes without authentication.
    pub user: Option<String>,
    pub changes: u64,
    pub bytes: u64,
}

/// The current keys. `sample` and `exact` are as for writes, and concern only the prefixes.
#[derive(Debug, Serialize, Deserialize)]
pub struct DataReport {
    pub sample: Number,
    pub exact: bool,
    pub count: u64,
    pub bytes: u64,
    pub prefixes: Vec<PrefixData>,
    pub keys: Vec<KeyData>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct PrefixData {
    pub prefix: String,
    pub count: u64,
    pub bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct KeyData {
    pub key: String,
    pub bytes: u64,
}

impl TopReport {
    /// Returns the length of all prefixes, keys and names of users.
    pub fn name_bytes(&self) -> usize {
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

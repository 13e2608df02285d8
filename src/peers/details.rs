//! What a machine reports about itself to operators, through any other machine.
//!
//! Nothing is decided by these values. So unlike in other messages, unknown fields are ignored and
//! missing ones have defaults: machines of different versions can report to each other.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

/// The details of a machine. The API shows them in the same form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Details {
    /// The version of its program.
    pub version: String,
    /// The size of all keys and values.
    pub bytes: u64,
    /// Whether authentication is enabled in its state.
    pub authentication: bool,
    /// Its continuous backup, if it has one.
    pub backup: Option<BackupAge>,
    /// When the certificate of each port with TLS expires: `clients`, `peers`.
    pub certificates: BTreeMap<String, DateTime<Utc>>,
    /// The faults of its storage, for people.
    pub faults: Vec<String>,
}

/// The age of a continuous backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupAge {
    /// The time since it was last up to date; before the first backup, since the machine's start.
    pub age_seconds: u64,
    /// The interval between backups.
    pub interval_seconds: u64,
}

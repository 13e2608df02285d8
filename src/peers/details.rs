//! What a machine reports about itself to operators, through any other machine.
//!
//! Nothing is decided by these values. So unlike in other messages, unknown fields are ignored and
//! missing ones have defaults: machines of different versions can report to each other.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use etcd_log::Index;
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
    /// Where the cluster is less protected than its operator may assume, for people.
    pub warnings: Vec<String>,
    /// How far it is with the erasures; absent if it knows of none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erasure: Option<ErasureStatus>,
}

/// How far a machine is with the erasures, each of which is named by its command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ErasureStatus {
    /// The newest one that it knows of.
    pub newest: Index,
    /// The newest one whose values are in none of its files.
    pub done: Index,
    /// The same for its continuous backup, if it has one.
    pub backup: Option<Index>,
    /// Why that backup is not clean, if an operator has to act.
    pub backup_obstacle: Option<String>,
}

/// The age of a continuous backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupAge {
    /// The time since it was last up to date; before the first backup, since the machine's start.
    pub age_seconds: u64,
    /// The interval between backups.
    pub interval_seconds: u64,
    /// Whether no backup has succeeded since the machine's start.
    pub pending: bool,
}

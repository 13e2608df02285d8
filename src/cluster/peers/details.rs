//! What a machine reports about itself to operators, through any other machine.
//!
//! Nothing is decided by these values. So unlike in other messages, unknown fields are ignored and
//! missing ones have defaults: machines of different versions can report to each other.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use etcd_base::health::{BackupFacts, Condition, Limit};
use etcd_base::retention_types::{HistoryLimit, HistoryStatus};
use etcd_log::Index;
use serde::{Deserialize, Serialize};

use super::mirror::Recording;

/// The details of a machine. The API shows them in the same form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Details {
    /// The version of its program.
    pub version: String,
    /// The release that can take its place: that of `--compatible-with`, unless the log is already beyond it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatible_with: Option<String>,
    /// The size of all keys and values.
    pub bytes: u64,
    /// Whether authentication is enabled in its state.
    pub authentication: bool,
    /// Its continuous backup, if it has one.
    pub backup: Option<BackupFacts>,
    /// When the certificate of each port with TLS expires: `clients`, `peers`.
    pub certificates: BTreeMap<String, DateTime<Utc>>,
    /// When the first CA that each of these ports trusts expires.
    pub authorities: BTreeMap<String, DateTime<Utc>>,
    /// The free space of its disk; absent if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// The limit for its data that is nearest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<Limit>,
    /// Its conditions, the most severe first.
    pub conditions: Vec<Condition>,
    /// How far it is with the erasures; absent if it knows of none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erasure: Option<ErasureStatus>,
    /// How far back it can read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<Box<HistoryStatus>>,
    /// How it records; absent unless the cluster is a mirror.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Box<Recording>>,
}

/// Describes the history that a cluster loses with a machine, from the details of those that have responded.
pub fn history_lost_with(name: &str, mut machines: BTreeMap<String, Details>) -> Option<String> {
    let removed = machines.remove(name);
    let others = machines.into_values().filter_map(|details| details.history);
    let longest = others.min_by_key(|history| history.oldest_index)?;
    let last = Index(longest.oldest_index.0.checked_sub(1)?);

    let finding = match removed.map(|details| details.history) {
        Some(Some(history)) if history.oldest_index <= last => format!(
            "only machine {name} is known to have the history from {} to {last}",
            history.oldest_index
        ),
        Some(None) if last > Index(0) => format!(
            "machine {name} may be the only one with the history up to {last}: its release does not report what it has"
        ),
        None if longest.limit == HistoryLimit::Fetching => format!(
            "machine {name} may be the only one with the history up to {last}, which is still being fetched"
        ),
        Some(_) | None => return None,
    };
    Some(format!("{finding}; keep its data directory or its backup to read that"))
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
    /// The time until it cleans its files, if it has postponed that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due_seconds: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_lost_only_if_no_other_machine_has_it() {
        let lost = |machines: &[(&str, u64)], limit| {
            let details = machines.iter().map(|&(name, oldest)| {
                let oldest_index = Index(oldest);
                let history = HistoryStatus { oldest_index, limit, ..HistoryStatus::default() };
                (name.to_owned(), Details { history: Some(history.into()), ..Details::default() })
            });
            history_lost_with("a", details.collect()).unwrap_or_default()
        };
        assert!(lost(&[("a", 1), ("b", 9), ("c", 5)], HistoryLimit::Disk).contains("#1 to #4"));
        assert_eq!(lost(&[("a", 5), ("b", 9), ("c", 5)], HistoryLimit::Disk), "");
        assert_eq!(lost(&[("a", 5)], HistoryLimit::Disk), "");
        assert_eq!(lost(&[("b", 9)], HistoryLimit::Disk), "");
        assert!(lost(&[("b", 9)], HistoryLimit::Fetching).contains("up to #8"));
    }
}

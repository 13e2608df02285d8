//! How far back a machine can read, and why not further.

use chrono::{DateTime, Utc};
use etcd_log::{Index, Retain};
use serde::{Deserialize, Serialize};

/// The history of a machine, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HistoryStatus {
    /// The oldest command that can be read.
    pub oldest_index: Index,
    /// The time from which on all changes can be read; `None` before the first command.
    pub oldest_time: Option<DateTime<Utc>>,
    /// Why the history begins there.
    pub limit: HistoryLimit,
    /// The retention in force, as `--retain` takes it.
    pub retain: String,
    /// Says that an explicit `--retain` does not fit the disk, with the remedy.
    pub shortfall: Option<String>,
}

/// Why a history is not longer, or not shorter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HistoryLimit {
    /// It is complete.
    #[default]
    None,
    /// The retention, explicit or not.
    Retain,
    /// The size of the volume.
    Disk,
    /// It would be shorter, but the backup lacks its oldest part.
    Backup,
    /// Older history is being fetched.
    Fetching,
    /// No other machine has sent older history. Also stands for a reason of a later version.
    #[serde(other)]
    Unavailable,
}

/// Returns a retention as `--retain` takes it.
pub fn retain_text(retain: Retain) -> String {
    match retain {
        Retain::Forever => "forever".to_owned(),
        Retain::Bytes(bytes) => {
            let binary = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
            let decimal = [(1_000_000_000, "GB"), (1_000_000, "MB"), (1000, "kB")];
            let units = binary
                .into_iter()
                .chain(decimal)
                .filter(|(size, _)| bytes % size == 0 && bytes > 0);
            let (size, unit) = units.max().unwrap_or((1, "B"));
            format!("{}{unit}", bytes / size)
        }
        Retain::Age(age) => match age.as_secs() / 3600 {
            hours if hours % 24 == 0 => format!("{}d", hours / 24),
            hours => format!("{hours}h"),
        },
    }
}

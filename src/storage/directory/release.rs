//! The releases with which a machine can stay compatible, so that an upgrade can be undone.
//!
//! While `--compatible-with` names a release, the machine writes nothing that this release cannot use: not
//! to the log, not to its directory or its backups, and not to other machines. It still reads all formats.
//!
//! [`Release`] has a field for each difference that matters to an earlier release. Code that writes something
//! new adds a field, and asks for it. `tests/cluster/way_back.rs` runs the real releases on the result.
//!
//! The setting never lowers the format of a log. A new cluster gets the log format of the release, but one that is
//! restored from a snapshot of etcd has the newest one. If the release cannot read joined parts, a continuous backup
//! uploads its newest file again each interval.

use std::fmt;
use std::str::FromStr;

use etcd_log::LogFormat;
use itertools::Itertools as _;

/// A release of this program, and what it can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    version: &'static str,
    /// The newest log format that it reads.
    pub log_format: LogFormat,
    /// Whether it can use a backup with several checkpoints, or one that `--backup-retain` has shortened.
    pub has_backup_retention: bool,
    /// Whether it reads a backup while one file replaces several.
    pub(crate) has_joined_backup_parts: bool,
    /// Whether it can be a mirror.
    pub has_mirror: bool,
}

/// The releases that can be named, oldest first. The last is this program, so that the setting can be in
/// place before the next upgrade.
const RELEASES: [Release; 5] = [
    Release {
        version: "0.6.0",
        log_format: LogFormat(9),
        has_backup_retention: false,
        has_joined_backup_parts: false,
        has_mirror: false,
    },
    Release {
        version: "0.7.0",
        log_format: LogFormat(10),
        has_backup_retention: true,
        has_joined_backup_parts: false,
        has_mirror: true,
    },
    Release {
        version: "0.8.0",
        log_format: LogFormat(10),
        has_backup_retention: true,
        has_joined_backup_parts: true,
        has_mirror: true,
    },
    Release {
        version: "0.9.0",
        log_format: LogFormat(10),
        has_backup_retention: true,
        has_joined_backup_parts: true,
        has_mirror: true,
    },
    Release {
        version: env!("CARGO_PKG_VERSION"),
        log_format: LogFormat::NEWEST,
        has_backup_retention: true,
        has_joined_backup_parts: true,
        has_mirror: true,
    },
];

/// The error of a text that names none of these releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected one of the releases {}", RELEASES.iter().join(", "))]
pub struct UnknownRelease;

impl FromStr for Release {
    type Err = UnknownRelease;

    /// Parses `0.7.0`, `0.7` or `v0.7.0`.
    fn from_str(text: &str) -> Result<Self, UnknownRelease> {
        let version = text.trim().trim_start_matches(['v', 'V']);
        let is_named = |release: &Self| {
            release.version == version || release.version.strip_suffix(".0") == Some(version)
        };
        RELEASES.into_iter().find(is_named).ok_or(UnknownRelease)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.version)
    }
}

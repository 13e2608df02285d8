//! The releases with which a machine can stay compatible, so that an upgrade can be undone.
//!
//! While `--compatible-with` names a release, the machine writes nothing that this release cannot use: not
//! to the log, not to its directory or its backups, and not to other machines. It still reads all formats.
//!
//! [`Release`] has a field for each difference that matters to the last release. Code that writes something
//! new adds a field, and asks for it. `tests/cluster/way_back.rs` runs the real release on the result.
//!
//! The setting never lowers the format of a log. A new cluster gets the log format of the release, but one that is
//! restored from a snapshot of etcd has the newest one.

use std::fmt;
use std::str::FromStr;

use etcd_log::LogFormat;

/// A release of this program, and what it can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    version: &'static str,
    /// The newest log format that it reads.
    pub log_format: LogFormat,
}

/// The release before this program.
const LAST: Release = Release { version: "0.9.0", log_format: LogFormat(10) };

/// This program. It can be named, so that the setting can be in place before the next upgrade.
const CURRENT: Release =
    Release { version: env!("CARGO_PKG_VERSION"), log_format: LogFormat::NEWEST };

/// The error of a text that names neither of these releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected {LAST} or {CURRENT}; to keep a way back to an earlier release, upgrade to {LAST} first, and finalize that upgrade"
)]
pub struct UnknownRelease;

impl FromStr for Release {
    type Err = UnknownRelease;

    /// Parses `0.9.0`, `0.9` or `v0.9.0`.
    fn from_str(text: &str) -> Result<Self, UnknownRelease> {
        let version = text.trim().trim_start_matches(['v', 'V']);
        let is_named = |release: &Self| {
            release.version == version || release.version.strip_suffix(".0") == Some(version)
        };
        [LAST, CURRENT].into_iter().find(is_named).ok_or(UnknownRelease)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.version)
    }
}

//! The output of `etcd --version`: the version, and the formats that this program reads and writes.
//!
//! `docs/internals/formats.md` describes the formats. A test compares the two.

use std::fmt::Write as _;
use std::sync::LazyLock;

use etcd_cluster::peers::PROTOCOL_VERSION;
use etcd_log::{LogFormat, SEALED_FILE_FORMAT, SEGMENT_FORMAT, UNCHAINED_FILE_FORMAT};
use etcd_storage::directory::identity;
use etcd_storage::{checkpoint, events};

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A format of files or messages.
struct SupportedFormat {
    what: &'static str,
    /// The oldest and the newest version that this program reads.
    reads: (u32, u32),
    /// The version that this program writes.
    writes: u32,
}

impl SupportedFormat {
    const fn only(what: &'static str, version: u32) -> Self {
        Self { what, reads: (version, version), writes: version }
    }

    /// Returns the versions that this program reads: `2`, or `1-5`.
    fn reads(&self) -> String {
        let (oldest, newest) = self.reads;
        if oldest == newest { newest.to_string() } else { format!("{oldest}-{newest}") }
    }
}

const FORMATS: [SupportedFormat; 7] = [
    SupportedFormat {
        what: "data directory",
        reads: (identity::FIRST_FORMAT, identity::NEWEST_FORMAT),
        // With earlier log formats, it writes `FIRST_FORMAT` (see `identity.rs`).
        writes: identity::NEWEST_FORMAT,
    },
    SupportedFormat {
        what: "log commands",
        reads: (LogFormat::FIRST.0, LogFormat::NEWEST.0),
        writes: LogFormat::NEWEST.0,
    },
    SupportedFormat::only("segments", SEGMENT_FORMAT),
    SupportedFormat {
        what: "sealed files",
        reads: (SEALED_FILE_FORMAT, UNCHAINED_FILE_FORMAT),
        writes: UNCHAINED_FILE_FORMAT,
    },
    SupportedFormat {
        what: "checkpoints",
        reads: (checkpoint::FIRST_FORMAT, checkpoint::FORMAT),
        writes: checkpoint::FORMAT,
    },
    SupportedFormat {
        what: "events",
        reads: (events::FIRST_FORMAT, events::FORMAT),
        writes: events::FORMAT,
    },
    SupportedFormat::only("peer protocol", PROTOCOL_VERSION as u32),
];

/// Returns the version, followed by a table of the formats.
pub(crate) fn text() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| {
        let mut text = format!("{VERSION}\n\nformat          reads  writes");
        for format in &FORMATS {
            let (what, reads, writes) = (format.what, format.reads(), format.writes);
            write!(text, "\n{what:<14}  {reads:<5}  {writes}")
                .expect("writing to a string succeeds");
        }
        text
    });
    &TEXT
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = include_str!("../../../docs/internals/formats.md");

    #[test]
    fn documented_formats_match_the_program() {
        for format in &FORMATS {
            let (what, reads, writes) = (format.what, format.reads(), format.writes);
            let row = format!("| {what} | {reads} | {writes} |");
            assert!(PAGE.contains(&row), "docs/internals/formats.md lacks: {row}");
        }
    }

    #[test]
    fn documentation_has_a_row_for_each_log_format() {
        let (_, section) = PAGE.split_once("## Log commands").unwrap();
        let section = section.split("\n## ").next().unwrap();
        for number in 1..=LogFormat::NEWEST.0 {
            let since = LogFormat(number).read_since().unwrap();
            let begins = format!("\n| {number} | {since} |");
            assert!(section.contains(&begins), "docs/internals/formats.md lacks: {begins}");
        }
        assert!(!section.contains(&format!("\n| {} |", LogFormat::NEWEST.0 + 1)));
    }
}

//! The names of directories and files in a backup.
//!
//! ```text
//! CLUSTER/MACHINE/archive/1-4711.sealed        a part
//!                /records/1-4711.sealed        its record, if it is encrypted
//!                /checkpoints/….checkpoint     a base
//!                /bases/….checkpoint           its record
//!                /writer, start, …             see `markers`
//! CLUSTER/MACHINE-9000/…                       a later series
//! ```
//!
//! That extends the layout of a data directory, so all log tools can read a plain series.

use std::fmt;

use etcd_log::{ClusterId, Index, NodeId};

/// The directories of a series.
pub(super) const DIRECTORIES: [&str; 4] = ["archive", "checkpoints", "records", "bases"];

/// The name of a series. A machine has several if its log has not continued an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    /// The machine's ID.
    pub node: NodeId,
    /// It is 1 for the first series of the machine, and higher for each later one.
    pub number: u64,
}

impl Series {
    pub(super) fn first_of(node: NodeId) -> Self {
        Self { node, number: 1 }
    }

    /// Returns the next one, which is named after the oldest command of the log if possible.
    pub(super) fn next(self, oldest: Index) -> Self {
        Self { number: oldest.0.max(self.number.saturating_add(1)), ..self }
    }

    /// Returns the path of the series in the backup.
    pub fn folder(self, cluster: ClusterId) -> String {
        format!("{cluster}/{self}")
    }

    /// Parses the name of a directory in a cluster's directory; `None` if it is not a series.
    pub fn parse(name: &str) -> Option<Self> {
        let (node, number) = name.split_once('-').unwrap_or((name, "1"));
        Some(Self { node: node.parse().ok()?, number: number.parse().ok()? })
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, number } = self;
        if *number <= 1 { write!(f, "{node}") } else { write!(f, "{node}-{number}") }
    }
}

/// Returns the first and the last command of a sealed file, from its name.
pub fn commands_of(name: &str) -> Option<(Index, Index)> {
    let (first, last) = name.strip_suffix(".sealed")?.split_once('-')?;
    Some((Index(first.parse().ok()?), Index(last.parse().ok()?)))
}

/// Returns whether a name is that of a base, and not of a part.
pub(super) fn is_base(name: &str) -> bool {
    commands_of(name).is_none()
}

/// Returns the path of a part or a base in its series.
pub(super) fn path_of(name: &str) -> String {
    format!("{}/{name}", if is_base(name) { "checkpoints" } else { "archive" })
}

/// Returns the path of its record.
pub(super) fn record_of(name: &str) -> String {
    format!("{}/{name}", if is_base(name) { "bases" } else { "records" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_name_contains_machine_and_number() {
        let (node, cluster) = (NodeId::random(), ClusterId::random());
        for (number, name) in [(1, node.to_string()), (9000, format!("{node}-9000"))] {
            let series = Series { node, number };
            assert_eq!(series.folder(cluster), format!("{cluster}/{name}"));
            assert_eq!(Series::parse(&name), Some(series));
        }
        for other in ["", "x", "archive", &format!("{node}-"), &format!("{node}-x")] {
            assert_eq!(Series::parse(other), None, "{other}");
        }
    }
}

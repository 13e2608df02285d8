//! The names of directories and files in a backup.
//!
//! ```text
//! CLUSTER/MACHINE/archive/1-4711.sealed
//! CLUSTER/MACHINE-9000/checkpoints/…
//!                     /archive/9000-9588.sealed
//! ```
//!
//! The second directory is a series of its own: the log had dropped commands before 9000 that were
//! not backed up yet.

use std::fmt;

use etcd_log::{ClusterId, Index, NodeId};

use super::store::StoredFile;

/// A backup without gaps. A machine has several if its log dropped entries before they were backed
/// up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    /// The machine's ID.
    pub node: NodeId,
    /// The first command of the series. 1 means the first series, wherever that begins.
    pub first: Index,
}

impl Series {
    /// Returns the path of the series in the backup.
    pub fn folder(self, cluster: ClusterId) -> String {
        format!("{cluster}/{self}")
    }

    /// Parses the name of a directory in a cluster's directory; `None` if it is not a series.
    pub fn parse(name: &str) -> Option<Self> {
        let (node, first) = name.split_once('-').unwrap_or((name, "1"));
        Some(Self { node: node.parse().ok()?, first: Index(first.parse().ok()?) })
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, first } = self;
        if *first <= Index(1) { write!(f, "{node}") } else { write!(f, "{node}-{}", first.0) }
    }
}

/// Returns the first and the last command of a sealed file, from its name.
pub fn commands_of(name: &str) -> Option<(Index, Index)> {
    let (first, last) = name.strip_suffix(".sealed")?.split_once('-')?;
    Some((Index(first.parse().ok()?), Index(last.parse().ok()?)))
}

/// Returns the first command of a sealed file, from its name.
pub(super) fn first_of(name: &str) -> Option<&str> {
    name.split('-').next()
}

/// Returns the sealed files of a series, and separately those that a longer file replaces: their
/// deletion was interrupted.
pub fn split_replaced(files: Vec<StoredFile>) -> (Vec<StoredFile>, Vec<StoredFile>) {
    let (mut longest, mut shorter) = (Vec::<StoredFile>::new(), Vec::new());
    for stored in files.into_iter().filter(|file| file.name.ends_with(".sealed")) {
        shorter.extend(longest.pop_if(|before| first_of(&before.name) == first_of(&stored.name)));
        longest.push(stored);
    }
    (longest, shorter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_name_contains_machine_and_first_command() {
        let (node, cluster) = (NodeId::random(), ClusterId::random());
        for (first, name) in [(1, node.to_string()), (9000, format!("{node}-9000"))] {
            let series = Series { node, first: Index(first) };
            assert_eq!(series.folder(cluster), format!("{cluster}/{name}"));
            assert_eq!(Series::parse(&name), Some(series));
        }
        for other in ["", "x", "archive", &format!("{node}-"), &format!("{node}-x")] {
            assert_eq!(Series::parse(other), None, "{other}");
        }
    }
}

//! The file `replaces`: the ids of the clusters that a machine was restored or recovered from, one on each line.
//!
//! Their backups have its earlier values, and no erasure reaches them.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use etcd_log::{ClusterId, IoError, write_durably};

/// The name of the file.
pub(super) const REPLACES: &str = "replaces";

/// Returns the clusters that the machine in a directory replaces.
pub(crate) fn clusters(dir: &Path) -> Vec<ClusterId> {
    let text = fs::read_to_string(dir.join(REPLACES)).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

/// Adds one, durably.
pub(crate) fn add(dir: &Path, cluster: ClusterId) -> Result<(), IoError> {
    let mut all = clusters(dir).into_iter().chain([cluster]);
    write_durably(&dir.join(REPLACES), |mut file| all.try_for_each(|it| writeln!(file, "{it}")))
}

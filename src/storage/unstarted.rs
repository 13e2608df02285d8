//! Data directories that `etcd restore` has made, and on which no machine has started yet.
//!
//! One from a snapshot has `restored.json`, one from a backup the file `unstarted`. Its machine has not
//! registered, so it can still change its name. And a new cluster one level above or below it is taken for
//! a wrong path: Debian's etcd uses `/var/lib/etcd/default`, most others `/var/lib/etcd`.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use etcd_log::{IoError, sync_dir, write_durably};

use super::aside::ASIDE_PREFIX;
use super::restored_file::RestoredFile;
use crate::util::files::{if_found, paths_in};

/// The name of the file.
pub(super) const UNSTARTED: &str = "unstarted";

/// Records durably that a directory was restored from a backup.
pub(crate) fn mark(dir: &Path) -> Result<(), IoError> {
    let text = "This directory was restored from a backup. The first start removes this file.";
    write_durably(&dir.join(UNSTARTED), |mut file: &File| writeln!(file, "{text}"))
}

/// Removes the records of a restore durably, if there are any.
pub(crate) fn clear(dir: &Path) -> Result<(), IoError> {
    let path = dir.join(UNSTARTED);
    if if_found(fs::remove_file(&path)).map_err(IoError::at("remove", &path))?.is_some() {
        sync_dir(dir)?;
    }
    RestoredFile::remove(dir)
}

/// Returns whether a directory was restored and never started.
pub(crate) fn is_unstarted(dir: &Path) -> bool {
    // The start of an earlier release leaves the file, but creates the event store.
    RestoredFile::exists(dir) || (dir.join(UNSTARTED).is_file() && !dir.join("events").exists())
}

/// Returns such a directory directly above or inside this one. Data that was moved aside does not count.
pub(crate) fn next_to(dir: &Path) -> Option<PathBuf> {
    let dir = dir.canonicalize().ok()?;
    let mut inside = paths_in(&dir).unwrap_or_default();
    inside.retain(|it| {
        !it.file_name().unwrap_or_default().to_string_lossy().starts_with(ASIDE_PREFIX)
    });
    dir.parent().map(Path::to_owned).into_iter().chain(inside).find(|it| is_unstarted(it))
}

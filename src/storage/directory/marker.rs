//! Marker files: small files in a data directory that record a fact for later starts.
//!
//! [`Marker`] says what each one means. Every change of a marker is durable when its function returns.
//!
//! Not here: the files about TLS and mirrors (`data_dir.rs`).

use std::fmt::Display;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use etcd_base::util::files::{if_found, paths_in};
use etcd_log::{ClusterId, IoError, sync_dir, write_durably};

use super::aside::ASIDE_PREFIX;
use super::data_dir::{DataDir, DataDirError};
use super::restored_file::RestoredFile;

/// A marker file.
#[derive(Clone, Copy, Debug)]
pub enum Marker {
    /// The directory was found to be an older copy, or the second one of a machine.
    ///
    /// Only a running leader can prove that, and it may be gone at the next start. So the finding is recorded, and no
    /// machine starts on the directory until it gets a new identity or a new cluster.
    Excluded,
    /// The last start had `--force-new-cluster`.
    ///
    /// The flag is often left in the settings. At a later restart it would split the cluster that has grown
    /// since. So it has no effect while this file exists, and a start without the flag removes the file.
    Forced,
    /// The ids of the clusters that the machine was restored or recovered from, one on each line.
    ///
    /// Their backups have its earlier values, and no erasure reaches them.
    Replaces,
    /// A restore is filling the directory.
    ///
    /// The directory was empty when it got the marker. So the next restore may clear what a killed one has left, and
    /// no machine may start on that.
    Restoring,
    /// The directory was restored from a backup, and no machine has started on it yet. One that was restored from a
    /// snapshot has `restored.json` instead.
    ///
    /// Its machine has not registered, so it can still change its name. And a new cluster one level above or below it
    /// is taken for a wrong path: Debian's etcd uses `/var/lib/etcd/default`, most others `/var/lib/etcd`.
    Unstarted,
}

impl Marker {
    /// Returns the name of the file.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Excluded => "excluded",
            Self::Forced => "forced",
            Self::Replaces => "replaces",
            Self::Restoring => "restoring",
            Self::Unstarted => "unstarted",
        }
    }

    /// Removes the file, if there is one.
    pub fn remove(self, dir: &Path) -> Result<(), IoError> {
        let path = self.path(dir);
        if if_found(fs::remove_file(&path)).map_err(IoError::at("remove", &path))?.is_some() {
            sync_dir(dir)?;
        }
        Ok(())
    }

    /// Writes the file atomically, with a newline after the text.
    fn write(self, dir: &Path, text: &str) -> Result<(), IoError> {
        write_durably(&self.path(dir), |mut file: &File| writeln!(file, "{text}"))
    }

    /// Creates the file empty and in place. The caller syncs the directory.
    fn create(self, dir: &Path) -> Result<File, IoError> {
        let path = self.path(dir);
        File::create(&path).map_err(IoError::at("create", &path))
    }

    fn path(self, dir: &Path) -> PathBuf {
        dir.join(self.name())
    }
}

/// Records that the machine is excluded, and why.
pub fn record_exclusion(dir: &Path, reason: &dyn Display) -> Result<(), IoError> {
    let mut file = Marker::Excluded.create(dir)?;
    // The file counts without its text, for which a full disk has no space.
    let _written = writeln!(file, "{reason}").and_then(|()| file.sync_all());
    sync_dir(dir)
}

/// Returns the recorded reason; `None` if the machine is not excluded.
pub fn exclusion_reason(dir: &Path) -> Result<Option<String>, IoError> {
    let path = Marker::Excluded.path(dir);
    let text = if_found(fs::read(&path)).map_err(IoError::at("read", &path))?;
    Ok(text.map(|text| match String::from_utf8_lossy(&text).trim() {
        "" => "it runs on a copy of its directory".to_owned(),
        reason => reason.to_owned(),
    }))
}

/// Records whether this start has `--force-new-cluster`.
pub fn record_forced(dir: &Path, is_forced: bool) -> Result<(), IoError> {
    if is_forced == was_forced(dir) {
        Ok(())
    } else if is_forced {
        Marker::Forced.write(dir, "While this file exists, --force-new-cluster has no effect.")
    } else {
        Marker::Forced.remove(dir)
    }
}

/// Returns whether the last start had `--force-new-cluster`.
pub fn was_forced(dir: &Path) -> bool {
    Marker::Forced.path(dir).exists()
}

/// Adds a cluster to those that the machine replaces.
pub fn record_replaced(dir: &Path, cluster: ClusterId) -> Result<(), IoError> {
    let mut lines: Vec<_> = replaced_clusters(dir).iter().map(ToString::to_string).collect();
    lines.push(cluster.to_string());
    Marker::Replaces.write(dir, &lines.join("\n"))
}

/// Returns the clusters that the machine replaces.
pub fn replaced_clusters(dir: &Path) -> Vec<ClusterId> {
    let text = fs::read_to_string(Marker::Replaces.path(dir)).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

/// Records that a restore begins to fill a directory. Returns the path of the marker.
pub fn record_restoring(dir: &Path) -> Result<PathBuf, IoError> {
    Marker::Restoring.create(dir)?;
    sync_dir(dir)?;
    Ok(Marker::Restoring.path(dir))
}

/// Returns whether a restore has begun to fill a directory, and has not finished.
pub fn is_unfinished(dir: &Path) -> bool {
    // The identity is written last. With one, the marker is only left over.
    Marker::Restoring.path(dir).is_file() && !dir.join("node.json").exists()
}

/// Fails if the restore into a locked directory is unfinished. Removes a marker that is left over.
pub fn refuse_unfinished(dir: &Path) -> Result<(), DataDirError> {
    if is_unfinished(dir) {
        return Err(DataDirError::Unfinished(dir.to_owned()));
    }
    Ok(Marker::Restoring.remove(dir)?)
}

/// Removes the files of a machine if its restore is unfinished. All others stay, and so does the marker.
pub fn remove_unfinished_files(dir: &DataDir) -> Result<(), IoError> {
    if !is_unfinished(dir.path()) {
        return Ok(());
    }
    for path in dir.data_paths() {
        let removed =
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        if_found(removed).map_err(IoError::at("remove", &path))?;
    }
    Ok(())
}

/// Records that a directory was restored from a backup.
pub fn record_unstarted(dir: &Path) -> Result<(), IoError> {
    let text = "This directory was restored from a backup. The first start removes this file.";
    Marker::Unstarted.write(dir, text)
}

/// Removes the records of a restore, from a backup or from a snapshot, if there are any.
pub fn clear_unstarted(dir: &Path) -> Result<(), IoError> {
    Marker::Unstarted.remove(dir)?;
    RestoredFile::remove(dir)
}

/// Returns whether a directory was restored and never started.
pub fn is_unstarted(dir: &Path) -> bool {
    // The start of an earlier release leaves the file, but creates the event store.
    RestoredFile::exists(dir)
        || (Marker::Unstarted.path(dir).is_file() && !dir.join("events").exists())
}

/// Returns an unstarted directory directly above or inside this one. Data that was moved aside does not count.
pub fn unstarted_next_to(dir: &Path) -> Option<PathBuf> {
    let dir = dir.canonicalize().ok()?;
    let mut inside = paths_in(&dir).unwrap_or_default();
    inside.retain(|it| {
        !it.file_name().unwrap_or_default().to_string_lossy().starts_with(ASIDE_PREFIX)
    });
    dir.parent().map(Path::to_owned).into_iter().chain(inside).find(|it| is_unstarted(it))
}

//! `etcd recover --intact-part`: cuts a damaged log back to the part that can be read.
//!
//! ```text
//! … commit 7 │ commit 8, broken or missing │ commit 9 …   checkpoint after 9   high-water mark at 9
//!      kept  └──────────────────────────── moved to damaged/ ──────────────────────────────────────
//! ```
//!
//! A copy that was taken under writes looks like this, since its files are of different moments. What is cut off
//! may have been acknowledged. So the directory is first marked as excluded, and only a new cluster clears that.
//!
//! Not here: damage to sealed files, which a copy does not get, since they never change.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etcd_base::util::files::paths_in;
use etcd_log::{IoError, LogError, NodeId, Wal, WalOptions, sync_dir};
use etcd_server::process::end_process;
use etcd_storage::checkpoint::CheckpointStore;
use etcd_storage::directory::data_dir::DataDir;
use etcd_storage::directory::marker;

use crate::log::ToolError;

/// The folder in the data directory that gets the original files.
const DAMAGED: &str = "damaged";

/// Cuts the log of a machine back until it opens, and agrees with its checkpoints. Returns the folder with the
/// original files; `None` if nothing was damaged.
pub(crate) fn keep(data_dir: &DataDir, node: NodeId) -> Result<Option<PathBuf>, ToolError> {
    let mut cutter = Cutter { data_dir, aside: data_dir.path().join(DAMAGED), has_cut: false };
    let on_fatal = Arc::new(|error| end_process(&error));
    let options = WalOptions::new(data_dir.wal(), data_dir.archive(), node, on_fatal);
    let wal = loop {
        // Without its segments, a log still has its sealed files.
        let must_exist = !cutter.has_cut;
        match Wal::open(&WalOptions { must_exist, ..options.clone() }) {
            Ok((wal, _)) => break wal,
            Err(error) if cutter.cut_at(&error)? => {}
            Err(error) => return Err(error.into()),
        }
    };
    let last = wal.reader().state().last.map(|last| last.index);
    wal.close()?;

    for file in CheckpointStore::new(data_dir.checkpoints(), 1).list()? {
        if Some(file.raft_index) > last {
            cutter.move_aside(&file.path)?;
        }
    }
    if cutter.has_cut {
        // A cache, which may have events of the commands that are gone.
        cutter.move_aside(&data_dir.events())?;
    }
    Ok(cutter.has_cut.then_some(cutter.aside))
}

/// Returns whether [`keep`] can get past an error of opening a log, and something precedes the damage.
pub(super) fn may_help(data_dir: &DataDir, error: &LogError) -> bool {
    let Some((path, offset)) = place_of(error) else { return false };
    let segments = paths_in(&data_dir.wal()).unwrap_or_default();
    let follows_segment =
        segments.iter().filter_map(|it| number_of(it)).any(|number| Some(number) < number_of(path));
    let has_sealed_files = paths_in(&data_dir.archive()).is_ok_and(|files| !files.is_empty());
    path.starts_with(data_dir.wal()) && (offset > 0 || follows_segment || has_sealed_files)
}

/// Returns the file and the offset from which a log is not intact.
fn place_of(error: &LogError) -> Option<(&Path, u64)> {
    match error {
        LogError::Damage(damage) => Some((&damage.path, damage.offset)),
        LogError::Gap(gap) => Some((&gap.path, 0)),
        LogError::Missing(dir) => Some((dir, 0)),
        _ => None,
    }
}

struct Cutter<'d> {
    data_dir: &'d DataDir,
    aside: PathBuf,
    has_cut: bool,
}

impl Cutter<'_> {
    /// Cuts off what an error names, and all segments after it. Returns whether that has changed anything.
    fn cut_at(&mut self, error: &LogError) -> Result<bool, IoError> {
        let Some((path, offset)) = place_of(error).filter(|_| may_help(self.data_dir, error))
        else {
            return Ok(false);
        };
        let wal = self.data_dir.wal();
        let mut has_changed = !self.has_cut;
        self.begin()?;

        let damaged = number_of(path);
        // Also the high-water mark, and the spare segments, from whose names okaywal would continue to count.
        for file in paths_in(&wal).unwrap_or_default() {
            if number_of(&file).is_none_or(|number| Some(number) > damaged) {
                has_changed |= self.move_aside(&file)?;
            }
        }
        if damaged.is_some() {
            has_changed |=
                if offset == 0 { self.move_aside(path)? } else { self.truncate(path, offset)? };
        }
        Ok(has_changed)
    }

    /// Keeps a machine from starting on what is left, before the first change.
    fn begin(&mut self) -> Result<(), IoError> {
        if !self.has_cut {
            let reason = "its log was cut back to the intact part";
            marker::record_exclusion(self.data_dir.path(), &reason)?;
            fs::create_dir_all(&self.aside).map_err(IoError::at("create", &self.aside))?;
            self.has_cut = true;
        }
        Ok(())
    }

    /// Returns whether there was such a file.
    fn move_aside(&mut self, path: &Path) -> Result<bool, IoError> {
        if !path.exists() {
            return Ok(false);
        }
        self.begin()?;
        fs::rename(path, self.free_place_for(path)).map_err(IoError::at("move", path))?;
        sync_dir(path.parent().unwrap_or(path))?;
        Ok(true)
    }

    /// Returns whether the file was longer.
    fn truncate(&self, path: &Path, length: u64) -> Result<bool, IoError> {
        if path.metadata().map_err(IoError::at("read", path))?.len() <= length {
            return Ok(false);
        }
        let copy = self.free_place_for(path);
        fs::copy(path, &copy)
            .and_then(|_| File::open(&copy)?.sync_all())
            .map_err(IoError::at("copy", path))?;
        let file = File::options().write(true).open(path);
        file.and_then(|file| file.set_len(length).and_then(|()| file.sync_all()))
            .map_err(IoError::at("cut", path))?;
        Ok(true)
    }

    /// Returns a path for a file that replaces nothing which an earlier cut has kept.
    fn free_place_for(&self, path: &Path) -> PathBuf {
        let mut place = self.aside.join(path.file_name().unwrap_or_default());
        while place.exists() {
            place.as_mut_os_string().push("+");
        }
        place
    }
}

/// Returns the number of a segment in use; `None` for any other file.
fn number_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix("wal-")?.parse().ok()
}

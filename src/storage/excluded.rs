//! The file `excluded`: the directory was found to be an older copy, or the second one of a machine.
//!
//! Only a running leader can prove that, and it may be gone at the next start. So the finding is recorded, and no
//! machine starts on the directory until it gets a new identity or a new cluster.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use etcd_log::{IoError, sync_dir};

use crate::util::files::if_found;

/// The name of the file.
pub(super) const EXCLUDED: &str = "excluded";

/// Records the exclusion durably.
pub(crate) fn record(dir: &Path, reason: &dyn Display) -> Result<(), IoError> {
    let path = dir.join(EXCLUDED);
    let mut file = File::create(&path).map_err(IoError::at("create", &path))?;
    // The file counts without its text, for which a full disk has no space.
    let _written = writeln!(file, "{reason}").and_then(|()| file.sync_all());
    sync_dir(dir)
}

/// Returns the recorded reason; `None` if the machine is not excluded.
pub(crate) fn reason(dir: &Path) -> Result<Option<String>, IoError> {
    let path = dir.join(EXCLUDED);
    let text = if_found(fs::read(&path)).map_err(IoError::at("read", &path))?;
    Ok(text.map(|text| match String::from_utf8_lossy(&text).trim() {
        "" => "it runs on a copy of its directory".to_owned(),
        reason => reason.to_owned(),
    }))
}

/// Removes the record durably, once the directory belongs to a new cluster.
pub(crate) fn clear(dir: &Path) -> Result<(), IoError> {
    let path = dir.join(EXCLUDED);
    if if_found(fs::remove_file(&path)).map_err(IoError::at("remove", &path))?.is_some() {
        sync_dir(dir)?;
    }
    Ok(())
}

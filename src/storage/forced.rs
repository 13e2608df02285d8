//! The file `forced`: the last start had `--force-new-cluster`.
//!
//! The flag is often left in the settings. At a later restart it would split the cluster that has grown
//! since. So it has no effect while this file exists, and a start without the flag removes the file.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use etcd_log::{IoError, sync_dir, write_durably};

use crate::util::files::if_found;

/// The name of the file.
pub(super) const FORCED: &str = "forced";

/// Returns whether the last start had the flag.
pub(crate) fn was_forced(dir: &Path) -> bool {
    dir.join(FORCED).exists()
}

/// Records durably whether this start has the flag.
pub(crate) fn record(dir: &Path, is_forced: bool) -> Result<(), IoError> {
    let path = dir.join(FORCED);
    if is_forced == was_forced(dir) {
        Ok(())
    } else if is_forced {
        let text = "While this file exists, --force-new-cluster has no effect.";
        write_durably(&path, |mut file: &File| writeln!(file, "{text}"))
    } else {
        if_found(fs::remove_file(&path)).map_err(IoError::at("remove", &path))?;
        sync_dir(dir)
    }
}

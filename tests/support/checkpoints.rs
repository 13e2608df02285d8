//! The checkpoints in a data directory.

use std::path::Path;

use super::eventually;

/// Waits until there is one.
pub fn until_checkpoint(data_dir: &Path) {
    eventually("a checkpoint is written", || {
        let mut files =
            std::fs::read_dir(data_dir.join("checkpoints")).into_iter().flatten().flatten();
        files.any(|file| file.path().extension().is_some_and(|it| it == "checkpoint"))
    });
}

//! The only deletion without a plan: of caches, when the disk is too full to open the log.

use std::fs;
use std::path::PathBuf;

use etcd_base::util::files::paths_in;
use etcd_storage::directory::data_dir::DataDir;
use etcd_storage::directory::disk_space::BALLAST;

/// Deletes one file that no history depends on, when the disk is too full to open the log and make a plan.
/// Returns whether there was one.
pub fn free_without_log(dir: &DataDir) -> bool {
    let with_extension = |dir: PathBuf, extension: &str| {
        let paths = paths_in(&dir).unwrap_or_default().into_iter();
        // Of event files, the newest has no value that another one refers to.
        paths.filter(|path| path.extension().is_some_and(|it| it == extension)).max()
    };
    let file = Some(dir.path().join(BALLAST))
        .filter(|ballast| ballast.exists())
        .or_else(|| with_extension(dir.checkpoints(), "tmp"))
        .or_else(|| with_extension(dir.events(), "events"));
    file.is_some_and(|path| {
        tracing::warn!("no disk space to open the log: deleting {}", path.display());
        fs::remove_file(path).is_ok()
    })
}

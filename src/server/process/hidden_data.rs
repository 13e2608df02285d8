//! Finds the data that an empty cluster would hide from its clients.
//!
//! Debian's etcd keeps its data in `/var/lib/etcd/default`, or where `ETCD_DATA_DIR` says. The unit of this store names
//! `/var/lib/etcd`, and a flag wins over a variable. A directory that has a machine already is never checked.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use etcd_storage::directory::data_dir::DataDirError;
use etcd_storage::directory::marker;
use etcd_storage::directory::other_etcd::OtherEtcd;

use super::options::Options;

/// Refuses a new cluster where the operator most likely means data that exists.
pub(super) fn check_hides_no_data(options: &Options) -> Result<(), DataDirError> {
    let dir = options.data_dir.clone();
    if let Some(restored) = marker::unstarted_next_to(&dir) {
        return Err(DataDirError::NextToRestored { dir, restored });
    }
    match candidates(options).find(|it| may_have_data(it)) {
        Some(data) => Err(DataDirError::HidesData { dir, data }),
        None => Ok(()),
    }
}

/// A computer may have several stores, so only `--only-store` looks outside the data directory.
fn candidates(options: &Options) -> impl Iterator<Item = PathBuf> {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let dir = real(&options.data_dir);
    let named = options.overridden_dirs.iter().filter(move |named| {
        real(named) != dir && (options.is_only_store || real(named).starts_with(&dir))
    });
    let of_red_hat = options.is_only_store.then_some("default.etcd");
    let of_packages = ["default"].into_iter().chain(of_red_hat).map(|it| options.data_dir.join(it));
    named.cloned().chain(of_packages)
}

fn may_have_data(dir: &Path) -> bool {
    match dir.join("node.json").try_exists() {
        Ok(is_machine) => is_machine || marker::is_unstarted(dir) || OtherEtcd::find(dir).is_some(),
        Err(error) => error.kind() == ErrorKind::PermissionDenied,
    }
}

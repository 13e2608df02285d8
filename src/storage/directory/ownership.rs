//! Gives the files that root has created in a data directory to the directory's owner.

use std::fs::{self, Metadata};
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;

use super::data_dir::{CONTENTS, DataDir};
use super::etcd_guard::{GUARDED, MEMBER};

impl DataDir {
    /// Changes the owner of the machine's files to the owner of the directory. Files that root
    /// creates here must be readable for the user that runs the machine. Only root can do this, and
    /// only root needs to.
    pub fn restore_ownership(&self) {
        let Ok(owner) = fs::metadata(self.path()) else { return };
        for name in CONTENTS.iter().chain(&["LOCK", MEMBER, GUARDED]) {
            restore_ownership(&self.path().join(name), &owner);
        }
    }
}

fn restore_ownership(path: &Path, owner: &Metadata) {
    let Ok(metadata) = fs::symlink_metadata(path) else { return };
    if (metadata.uid(), metadata.gid()) != (owner.uid(), owner.gid()) {
        // On failure, the machine's start reports the file that it cannot read.
        let _given = lchown(path, Some(owner.uid()), Some(owner.gid()));
    }
    if metadata.is_dir() {
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            restore_ownership(&entry.path(), owner);
        }
    }
}

//! Truncating and deleting event files. A file that cannot be deleted is noted, for the next erasure.

use std::io;
use std::path::Path;

use etcd_base::util::error_chain::ErrorChain;
use etcd_log::IoError;

use super::files::Repair;
use super::store::EventStore;

impl EventStore {
    /// Applies the pending repairs to the files.
    pub(super) fn repair_files(&self) {
        let repairs = self.files().take_repairs();
        self.remove_dropped_runs();
        self.repair(repairs);
    }

    /// Applies repairs to the files. If one fails, the next start finds the same fault and repairs it.
    pub(super) fn repair(&self, repairs: impl IntoIterator<Item = Repair>) {
        for repair in repairs {
            let repaired = match repair {
                Repair::Cut(file, length) => file.cut(length),
                Repair::Remove(file) => self.delete(file.path()),
            };
            if let Err(error) = repaired {
                tracing::debug!("cannot repair an event file: {}", ErrorChain(&error));
            }
        }
    }

    /// Deletes a file that is no longer used. If that fails, it is noted, so that no erasure overlooks it.
    pub(super) fn delete(&self, path: &Path) -> Result<(), IoError> {
        match self.open_files.naming.remove(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                self.files().strays.push(path.to_owned());
                Err(IoError::at("remove", path)(error))
            }
            _ => Ok(()),
        }
    }

    /// As [`Self::delete`], for a caller that goes on in any case. The next start tries again.
    pub(super) fn try_to_delete(&self, path: &Path) {
        if let Err(error) = self.delete(path) {
            tracing::debug!("cannot remove an event file: {}", ErrorChain(&error));
        }
    }
}

//! Truncating and deleting event files. What fails is noted, since the next erasure must not overlook it.

use std::io;
use std::mem;
use std::path::Path;

use etcd_base::util::error_chain::ErrorChain;
use etcd_log::IoError;

use super::file::EventFile;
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
                Repair::Cut(file, length) => self.cut(file, length),
                Repair::Remove(file) => self.delete(file.path()),
            };
            if let Err(error) = repaired {
                tracing::debug!("cannot repair an event file: {}", ErrorChain(&error));
            }
        }
    }

    /// Repeats the truncations and deletions that have failed. What they should remove may have erased values.
    pub(super) fn repeat_failed_repairs(&self) -> Result<(), IoError> {
        let uncut = mem::take(&mut self.files().uncut);
        let strays = mem::take(&mut self.files().strays);

        // Each file is tried, so that those that fail are noted again.
        let mut results = Vec::new();
        for (file, length) in uncut {
            results.push(self.cut(file, length));
        }
        for path in strays {
            results.push(self.delete(&path));
        }
        results.into_iter().collect()
    }

    /// Truncates a file, unless it is deleted. If that fails, it is noted.
    fn cut(&self, file: EventFile, length: u64) -> Result<(), IoError> {
        match file.cut(length) {
            Err(error) if error.source.kind() != io::ErrorKind::NotFound => {
                self.files().uncut.push((file, length));
                Err(error)
            }
            _ => Ok(()),
        }
    }

    /// Deletes a file that is no longer used. If that fails, it is noted.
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

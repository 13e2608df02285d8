//! The ballast file of a data directory. [`super::disk_space`] decides when it is deleted and restored.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::files::if_found;
use etcd_base::util::rate_limit::RateLimit;
use rustix::fs::{FallocateFlags, fallocate};

/// A preallocated file that can be deleted to free space.
#[derive(Debug)]
pub(super) struct Ballast {
    path: PathBuf,
    bytes: u64,
    /// Limits the warnings that it cannot be restored.
    restore_warning: RateLimit,
}

impl Ballast {
    pub(crate) fn new(path: PathBuf, bytes: u64) -> Self {
        Self { path, bytes, restore_warning: RateLimit::default() }
    }

    /// Returns how many bytes the file is short of its size.
    pub(crate) fn missing(&self) -> u64 {
        let length = fs::metadata(&self.path).map_or(0, |metadata| metadata.len());
        self.bytes.saturating_sub(length)
    }

    /// Corrects a free space that was measured before the file has changed. Until the next measurement, a cache
    /// would take space that is gone, or a deletion would be refused although there is space.
    pub(crate) fn correct(&self, free: u64, missing_before: u64) -> u64 {
        match free {
            u64::MAX => free,
            _ => free.saturating_add(self.missing()).saturating_sub(missing_before),
        }
    }

    /// Restores the file. Returns whether it has its full size.
    pub(crate) fn restore(&self) -> bool {
        if self.missing() == 0 {
            return true;
        }
        let put = File::create(&self.path).and_then(|file| {
            fallocate(&file, FallocateFlags::empty(), 0, self.bytes)?;
            file.sync_all()
        });
        match put {
            Ok(()) => true,
            // The file system cannot preallocate, so the machine runs without ballast.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => true,
            Err(error) => {
                if self.restore_warning.is_due() {
                    let path = self.path.display();
                    let error = ErrorChain(&error);
                    tracing::warn!(
                        "cannot create the ballast file of {} bytes at {path}, refusing writes until it can be: {error}",
                        self.bytes
                    );
                }
                false
            }
        }
    }

    pub(crate) fn delete(&self) {
        if let Err(error) = if_found(fs::remove_file(&self.path)) {
            tracing::warn!("cannot remove the ballast file: {}", ErrorChain(&error));
        }
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn warning_about_missing_ballast_is_rate_limited() {
        let dir = TempDir::new().unwrap();
        let ballast = Ballast::new(dir.path().join("nowhere/ballast"), 10);
        assert!(!ballast.restore());
        assert!(!ballast.restore_warning.is_due(), "the warning was just logged");
    }
}

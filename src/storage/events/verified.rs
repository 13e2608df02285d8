//! The verified index: the command up to which the stored events are known to match the log.
//!
//! The log contains state checks: digests of the whole history up to an entry. When one matches,
//! all events stored up to there are correct, whatever state this machine started from. Later
//! events may come from a wrong state, and are discarded when another state replaces it.
//!
//! ```text
//! events/certain     cluster, index, hash of both
//! ```
//!
//! The index is stored because the next process starts from a state that no check has verified yet.
//! The file may contain a lower index than is known, never a higher one: a machine that starts from
//! an older state lowers the index first.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use etcd_base::util::files::if_found;
use etcd_log::{ClusterId, Index, IoError, write_durably};
use xxhash_rust::xxh3::xxh3_64;

/// The last command up to which the stored events are verified. This is the command before the last
/// check: an expiry has the index of the command before it, and may follow the check.
#[derive(Debug)]
pub(super) struct VerifiedIndex {
    path: PathBuf,
    cluster: ClusterId,
    index: AtomicU64,
    /// The index in the file.
    saved: AtomicU64,
}

impl VerifiedIndex {
    /// Reads the verified index of a directory, and lowers it for a machine that continues after
    /// the command `newest`.
    pub(super) fn open(dir: &Path, cluster: ClusterId, newest: Index) -> Result<Self, IoError> {
        let path = dir.join("certain");
        let text = if_found(fs::read(&path)).map_err(IoError::at("read", &path))?;
        let text = text.unwrap_or_default();
        let saved = parse(&String::from_utf8_lossy(&text), cluster).unwrap_or_default();
        let index = saved.min(newest.0.saturating_sub(1));
        let verified = Self { path, cluster, index: index.into(), saved: saved.into() };
        verified.save()?;
        Ok(verified)
    }

    /// Returns the index of a store in which nothing is verified later, and which therefore never saves it.
    pub(super) fn unused(cluster: ClusterId) -> Self {
        Self { path: PathBuf::new(), cluster, index: 0.into(), saved: 0.into() }
    }

    /// Returns the last verified command.
    pub(super) fn get(&self) -> Index {
        Index(self.index.load(Ordering::Relaxed))
    }

    /// Records that a check has verified the state after a command.
    pub(super) fn raise(&self, index: Index) {
        self.index.fetch_max(index.0.saturating_sub(1), Ordering::Relaxed);
    }

    /// Writes the index, if it has changed.
    pub(super) fn save(&self) -> Result<(), IoError> {
        let Index(index) = self.get();
        if self.saved.load(Ordering::Relaxed) == index {
            return Ok(());
        }
        let text = written(self.cluster, index);
        write_durably(&self.path, |mut file| io::Write::write_all(&mut file, text.as_bytes()))?;
        self.saved.store(index, Ordering::Relaxed);
        Ok(())
    }
}

fn written(cluster: ClusterId, index: u64) -> String {
    let text = format!("{} {index}", cluster.0);
    format!("{text} {}\n", xxh3_64(text.as_bytes()))
}

/// Returns the index in a file; `None` if the file is damaged or belongs to another cluster.
fn parse(text: &str, cluster: ClusterId) -> Option<u64> {
    let index = text.split(' ').nth(1)?.parse().ok()?;
    (text == written(cluster, index)).then_some(index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_state_lowers_the_verified_index() {
        let dir = tempfile::tempdir().unwrap();
        let open = |cluster, newest| {
            VerifiedIndex::open(dir.path(), ClusterId(cluster), Index(newest)).unwrap()
        };
        let verified = open(1, 100);
        assert_eq!(verified.get(), Index(0));
        assert!(!dir.path().join("certain").exists());
        verified.raise(Index(70));
        verified.raise(Index(60));
        verified.save().unwrap();
        assert_eq!(open(1, 100).get(), Index(69));
        // A process that starts from an older state and stops before any check leaves a lower index
        // to the next.
        assert_eq!(open(1, 50).get(), Index(49));
        assert_eq!(open(1, 100).get(), Index(49));
        assert_eq!(open(2, 100).get(), Index(0));
        fs::write(dir.path().join("certain"), written(ClusterId(1), 49).replace("49", "59"))
            .unwrap();
        assert_eq!(open(1, 100).get(), Index(0), "the file is damaged");
    }
}

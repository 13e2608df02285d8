//! Removing erased values from one series of a backup.
//!
//! ```text
//! the machine has all that has changed    its redacted entries are copied again
//! otherwise                               the series is fetched, redacted as a log, and stored again
//! ```
//!
//! Files are replaced from the newest to the oldest, so the series can be restored after each step. The
//! machine may add files meanwhile: the one with an erasure does not grow. At the end, the file `erased`
//! names the newest erasure that is done.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use etcd_log::{
    CopiedFile, Copier, Index, IoError, LogReader, LogStorage as _, NodeId, RaftIndex, Retain, Wal,
    WalOptions,
};

use super::BackupError;
use super::encryption::{Identities, Recipient, encrypted};
use super::fetch::{Purpose, fetch};
use super::layout::{commands_of, split_replaced};
use super::series::StoredSeries;
use super::store::StoredFile;
use crate::redaction::{EraseError, Pace, Pass};
use crate::storage::checkpoint::CheckpointStore;
use crate::storage::disk_space::DiskSpace;
use crate::util::files::paths_in;

/// The inode, the length and the time of the last change of a file.
type Stamp = (u64, u64, i64, i64);

impl StoredSeries<'_> {
    /// Returns the newest erasure whose values have left the series.
    pub(super) fn done(self) -> Result<Index, BackupError> {
        let text = self.destination.read_text(&format!("{}/erased", self.folder))?;
        Ok(Index(text.and_then(|text| text.trim().parse().ok()).unwrap_or(0)))
    }

    /// Records that an erasure is done, after deleting what interrupted writes have left.
    pub(super) fn finish(self, erasure: Index) -> Result<(), BackupError> {
        let archive = format!("{}/archive", self.folder);
        for StoredFile { name, .. } in split_replaced(self.destination.list(&archive)?).1 {
            self.destination.remove(&format!("{archive}/{name}"))?;
        }
        self.remove_before_start()?;
        self.destination.clear_up(&archive)?;
        self.destination.clear_up(&format!("{}/checkpoints", self.folder))?;
        self.destination.clear_up(&format!("{}/bases", self.folder))?;
        self.destination.write_text(
            &format!("{}/erased", self.folder),
            &erasure.0.to_string(),
            self.drafts,
        )
    }

    /// Copies the entries from `since` up to an erasure again. `before_store` is called for each file.
    pub(super) fn copy_again(
        self,
        log: &LogReader,
        (since, erasure): (RaftIndex, Index),
        mut before_store: impl FnMut() -> Result<(), EraseError>,
    ) -> Result<(), BackupError> {
        let (copier, old) =
            (Copier::new(log.clone(), self.drafts.to_owned()), self.drafts.join("old"));
        let is_before =
            |file: &&StoredFile| commands_of(&file.name).is_some_and(|(first, _)| first <= erasure);
        for file in self.files()?.iter().rev().filter(is_before) {
            let name = format!("{}/archive/{}", self.folder, file.name);
            self.destination.link_or_copy(&name, &old)?;
            let Some(new) = copier.copy_again(&CopiedFile::open(&old)?, since)? else { break };
            before_store()?;
            self.destination.replace(&name, new.path())?;
            fs::remove_file(&old).map_err(IoError::at("remove", &old))?;
        }
        Ok(())
    }

    /// Carries out the erasures that the series contains. Returns the newest one; 0 if there is none. It leaves
    /// the reserve of the `disk` with the drafts.
    pub(crate) fn redact(
        self,
        identities: &Identities,
        disk: &DiskSpace,
        pace: &mut Pace,
    ) -> Result<Index, BackupError> {
        let (done, recipient) =
            (self.done()?, Recipient::of_series(self.destination, self.folder)?);
        // Files are encrypted again only for a key that the operator has.
        recipient.as_ref().map(|recipient| identities.of(recipient)).transpose()?;
        fetch(self.destination, self.folder, self.drafts, Purpose::Read, identities)?;
        let archive = self.stamps("archive")?;
        let checkpoints = self.stamps("checkpoints")?;
        let newest = redact_directory(self.drafts, disk, done, pace)?;
        self.store_changes("archive", &archive, recipient.as_ref(), pace)?;
        self.store_changes("checkpoints", &checkpoints, recipient.as_ref(), pace)?;
        if newest > done {
            self.check_bases(newest)?;
            self.finish(newest)?;
            // Only from here on does the machine see that the erasure is done, and add no base from before it.
            if let Err(error) = self.check_bases(newest) {
                return self.finish(done).and(Err(error));
            }
        }
        Ok(newest)
    }

    /// Carries the changes of the fetched files of a kind over to the series.
    fn store_changes(
        self,
        kind: &str,
        before: &BTreeMap<String, Stamp>,
        recipient: Option<&Recipient>,
        pace: &mut Pace,
    ) -> Result<(), BackupError> {
        let after = self.stamps(kind)?;
        // A signal removes the fetched files, which must not count as deleted by the pass.
        pace.check()?;
        // First, and from the oldest: the file after them may be trimmed.
        for name in before.keys().filter(|name| !after.contains_key(*name)) {
            self.destination.remove(&self.path(kind, name))?;
        }
        let changed = after.iter().rev().filter(|(name, stamp)| before.get(*name) != Some(stamp));
        for (name, _) in changed {
            // The machine may have shortened the series since it was fetched.
            if !self.start()?.keeps(name) {
                break;
            }
            encrypted(recipient, &self.drafts.join(kind).join(name), self.drafts, |file| {
                if kind == "checkpoints" {
                    // First, since the previous hash would confirm a guess at the erased values.
                    self.update_record(name, file)?;
                }
                self.destination.replace(&self.path(kind, name), file)
            })?;
            pace.pause()?;
        }
        Ok(())
    }

    /// Fails if the machine has added a base from before an erasure since the series was fetched.
    fn check_bases(self, erasure: Index) -> Result<(), BackupError> {
        let fetched = self.drafts.join("checkpoints");
        let kept = self.start()?.0..erasure;
        let mut files = self.checkpoints()?.into_iter().filter(|file| kept.contains(&file.index));
        if files.all(|file| fetched.join(file.path).exists()) {
            Ok(())
        } else {
            Err(BackupError::Changed)
        }
    }

    /// Returns the fetched files of a kind, each with numbers that change when it is replaced.
    fn stamps(self, kind: &str) -> Result<BTreeMap<String, Stamp>, IoError> {
        let stamps = paths_in(&self.drafts.join(kind))?.into_iter().map(|path| {
            let found = fs::symlink_metadata(&path).map_err(IoError::at("read", &path))?;
            let name = path.file_name().unwrap_or_default().display().to_string();
            Ok((name, (found.ino(), found.len(), found.ctime(), found.ctime_nsec())))
        });
        stamps.collect()
    }
}

/// Carries out the erasures after `done` in a fetched series. Returns the newest one.
fn redact_directory(
    dir: &Path,
    disk: &DiskSpace,
    done: Index,
    pace: &mut Pace,
) -> Result<Index, EraseError> {
    // The log needs no handler for fatal errors: a failed rewrite returns its error to the pass.
    let options =
        WalOptions::new(dir.join("wal"), dir.join("archive"), NodeId::random(), Arc::new(drop));
    let (log, _) = Wal::open(&WalOptions { retain: Retain::Forever, segment_bytes: 0, ..options })?;
    let checkpoints = CheckpointStore::new(dir.join("checkpoints"), 1).with_disk(disk.clone());
    let reader = log.reader();
    let mut pass = Pass { log: &log, last: reader.last_command(), checkpoints: &checkpoints, pace };
    let pending = pass.erasures(reader.end(reader.last_archived()))?.after(done);
    if pending.last() > reader.state().oldest.1 {
        let (floor, (entry, _)) = (pass.floor(&pending, &[])?, reader.find(pending.last())?);
        let (_, unerasable) = pass.redact(&pending, floor, (entry.next(), None))?;
        checkpoints.remove(|file| unerasable.checkpoints.contains(&file.raft_index.next()))?;
        unerasable.log_upto.map_or(Ok(()), |upto| log.trim(upto))?;
    }
    log.close()?;
    Ok(pending.last().max(done))
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::backup::BackupUrl;

    #[test]
    fn files_that_a_signal_has_removed_stay_in_the_backup() {
        let (place, drafts) = (TempDir::new().unwrap(), TempDir::new().unwrap());
        let stored = place.path().join("series/archive/1-9.sealed");
        fs::create_dir_all(stored.parent().unwrap()).unwrap();
        fs::write(&stored, "entries").unwrap();
        let destination = BackupUrl::Folder(place.path().to_owned()).open().unwrap();
        let series =
            StoredSeries { destination: &*destination, folder: "series", drafts: drafts.path() };
        let fetched = BTreeMap::from([("1-9.sealed".to_owned(), Stamp::default())]);
        let upload = |is_interrupted: bool| {
            series.store_changes(
                "archive",
                &fetched,
                None,
                &mut Pace::new(|| None, move || is_interrupted),
            )
        };
        assert!(upload(true).is_err() && stored.exists());
        assert!(upload(false).is_ok() && !stored.exists(), "the pass has deleted it");
    }
}

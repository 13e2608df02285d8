//! The parts and bases of one series at its destination: listing, fetching, storing and deleting them.

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use etcd_base::util::error_chain::ErrorChain;
use etcd_log::{Index, IoError, LogTime};

use super::BackupError;
use super::drafts::{Draft, Drafts};
use super::encryption::{Identities, Recipient, encrypted, is_encrypted};
use super::error::if_intact;
use super::layout::{DIRECTORIES, commands_of, is_base, path_of, record_of};
use super::listing::{Base, Listing, Part};
use super::mount::Mount;
use super::part::LocalPart;
use super::record::{Record, hash_of, hash_of_file};
use super::store::{BackupStore, BackupUrl, Sink, StoredFile};
use crate::checkpoint::{CheckpointError, check_hash};
use crate::directory::disk_space::DiskSpace;

/// The number of refused deletions after which no more are tried.
const MAX_REFUSALS: usize = 8;

/// Receives what is being read, the bytes so far, and the total.
pub(crate) type OnProgress = Arc<dyn Fn(&'static str, u64, u64) + Send + Sync>;

/// A series, and all that it takes to work on it. Its methods block.
#[derive(Clone)]
pub struct StoredSeries {
    pub destination: Arc<dyn BackupStore>,
    /// Where the destination has to be mounted for a write.
    pub(super) mount: Option<Mount>,
    /// Its directory at the destination.
    pub folder: String,
    /// The URL of that directory.
    pub location: String,
    /// The public key for which it is encrypted.
    pub recipient: Option<Recipient>,
    pub identities: Identities,
    pub drafts: Drafts,
    /// The disk with the drafts.
    pub(super) disk: DiskSpace,
    /// The time that each MiB of a file takes at least to read.
    pub(super) time_per_mib: Duration,
    pub on_progress: OnProgress,
}

/// What becomes of a file that has the name of a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Existing {
    Refuse,
    Replace,
}

impl StoredSeries {
    /// Opens a series, which need not exist.
    pub fn open(
        destination: Arc<dyn BackupStore>,
        url: &BackupUrl,
        folder: String,
        drafts: &Drafts,
    ) -> Result<Self, BackupError> {
        let series = Self {
            destination,
            mount: None,
            location: url.below(&folder),
            folder,
            recipient: None,
            identities: Identities::default(),
            drafts: drafts.clone(),
            disk: DiskSpace::default(),
            time_per_mib: Duration::ZERO,
            on_progress: Arc::new(|_, _, _| {}),
        };
        Ok(Self { recipient: series.stored_recipient()?, ..series })
    }

    /// Returns the name at the destination of a path in the series.
    pub(super) fn below(&self, path: &str) -> String {
        format!("{}/{path}", self.folder)
    }

    /// Returns the destination for a write, which creates missing directories. Fails if it is no longer mounted.
    pub(super) fn writable(&self) -> Result<&dyn BackupStore, BackupError> {
        if let Some(mount) = &self.mount {
            mount.check()?;
        }
        Ok(&*self.destination)
    }

    /// Returns the URL of a part or a base.
    pub fn location_of(&self, name: &str) -> String {
        format!("{}/{}", self.location, path_of(name))
    }

    pub fn list(&self) -> Result<Listing, BackupError> {
        // In this order, the parts reach as far as the bases, although the machine adds both.
        let mut files = self.destination.list(&self.below("checkpoints"))?;
        files.extend(self.destination.list(&self.below("archive"))?);
        Ok(Listing::of(files, self.start()?))
    }

    /// Passes the stored bytes of a part or a base to a sink. One that is missing, or on a bad sector, is damaged.
    pub(super) fn read(&self, name: &str, sink: Sink<'_>) -> Result<(), BackupError> {
        let begun = Instant::now();
        let mut bytes = 0;
        let mut paced = |piece: &[u8]| {
            bytes += piece.len() as u64;
            let due = self.time_per_mib * u32::try_from(bytes >> 20).unwrap_or(u32::MAX);
            thread::sleep(due.saturating_sub(begun.elapsed()));
            sink(piece)
        };
        match self.destination.read(&self.below(&path_of(name)), &mut paced) {
            Err(error) if error.is_missing() => {
                Err(BackupError::Damaged(format!("{} is missing", self.location_of(name))))
            }
            Err(error) if error.is_bad_sector_in(name) => {
                Err(BackupError::Damaged(ErrorChain(&error).to_string()))
            }
            Err(error) => match error.refusal_of(name) {
                Some(reason) => {
                    Err(BackupError::Unreadable { location: self.location_of(name), reason })
                }
                None => Err(error),
            },
            Ok(()) => Ok(()),
        }
    }

    /// Returns whether the destination refuses to read a part or a base.
    pub(super) fn is_unreadable(&self, name: &str) -> Result<bool, BackupError> {
        match self.read(name, &mut |_| Ok(())) {
            Err(BackupError::Unreadable { .. }) => Ok(true),
            read => if_intact(read).map(|_| false),
        }
    }

    /// Fetches a part. Its blocks are verified when they are read.
    pub(super) fn fetch_part(&self, file: &StoredFile) -> Result<LocalPart, BackupError> {
        let location = self.location_of(&file.name);
        let part = LocalPart::open(self.fetch(file)?, &file.name, location.clone())?;
        let first = part.file.before().next();
        let last = part.file.last();
        // An erasure may have cut off its beginning.
        if commands_of(&file.name).is_some_and(|(from, to)| from <= first && to == last) {
            return Ok(part);
        }
        Err(BackupError::Damaged(format!("{location} holds commands {first} to {last}")))
    }

    /// Fetches a part, or the one that has replaced it since it was listed.
    pub fn fetch_part_or_successor(&self, listed: &Part) -> Result<LocalPart, BackupError> {
        let mut part = listed.clone();
        loop {
            let error = match self.fetch_part(&part.file) {
                Err(error) if error.is_fault_of_file() => error,
                fetched => return fetched,
            };
            match self.list()?.part_of(part.last) {
                Some(now) if *now != part => part = now.clone(),
                _ => return Err(error),
            }
        }
    }

    /// Fetches a base, and verifies its hash.
    pub fn fetch_base(&self, file: &StoredFile) -> Result<Draft, BackupError> {
        self.require_space(file.bytes, "a copy of a checkpoint")?;
        let draft = self.fetch(file)?;
        let fault = match check_hash(&draft) {
            Ok(()) => return Ok(draft),
            Err(CheckpointError::Hash { .. }) => "it does not match its hash",
            Err(CheckpointError::CutShort(_)) => "it is truncated",
            Err(error) => return Err(error.into()),
        };
        Err(BackupError::Damaged(format!("{} is damaged: {fault}", self.location_of(&file.name))))
    }

    /// Fetches a base into a directory on the volume of the drafts.
    pub fn keep_base_in(&self, base: &Base, dir: &Path) -> Result<(), BackupError> {
        Ok(self.fetch_base(&base.file)?.keep(&dir.join(&base.file.name))?)
    }

    /// Copies a file to the drafts, and decrypts it.
    fn fetch(&self, file: &StoredFile) -> Result<Draft, BackupError> {
        self.recipient.as_ref().map_or(Ok(()), |recipient| self.identities.require(recipient))?;
        let mut stored = self.drafts.create()?;
        let dir = self.drafts.dir();
        let mut fetched = 0;
        self.read(&file.name, &mut |piece| {
            fetched += piece.len() as u64;
            if is_base(&file.name) {
                (self.on_progress)("a checkpoint", fetched, file.bytes);
            }
            stored.file.write_all(piece).map_err(IoError::at("write to", &dir))
        })?;
        // The file that names the recipient may be lost.
        if self.recipient.is_none() && !is_encrypted(&stored) {
            return Ok(stored);
        }

        let plain = self.drafts.create()?;
        match self.identities.decrypt(&stored, &plain.file) {
            Ok(()) => Ok(plain),
            Err(error) if error.raw_os_error().is_some() => {
                Err(IoError::at("write to", &dir)(error).into())
            }
            Err(error) if self.recipient.is_none() && error.kind() == io::ErrorKind::Other => {
                Err(BackupError::NoIdentity("a key that it no longer names".to_owned()))
            }
            Err(error) => {
                let location = self.location_of(&file.name);
                Err(BackupError::Damaged(format!("cannot decrypt {location}: {error}")))
            }
        }
    }

    /// Fails if a temporary file would take the space that the machine's log needs.
    pub(super) fn require_space(&self, bytes: u64, what: &'static str) -> Result<(), BackupError> {
        if self.disk.has_space_besides_reserve(bytes) {
            Ok(())
        } else {
            Err(BackupError::NoSpace(what))
        }
    }

    pub(super) fn store_part(
        &self,
        part: &LocalPart,
        existing: Existing,
    ) -> Result<(), BackupError> {
        let extent = if self.needs_record(&part.name) { part.extent()? } else { None };
        self.store(&part.name, part.file.path(), Record { extent, ..Record::default() }, existing)
    }

    /// Stores a checkpoint that has this logged time, also in the place of another one.
    pub(super) fn store_base(
        &self,
        name: &str,
        file: &Path,
        time: LogTime,
    ) -> Result<(), BackupError> {
        let bytes = file.metadata().map_err(IoError::at("read", file))?.len();
        if self.recipient.is_some() {
            self.require_space(bytes, "an encrypted copy of a checkpoint")?;
        }
        self.store(name, file, Record { time: Some(time), ..Record::default() }, Existing::Replace)
    }

    fn store(
        &self,
        name: &str,
        plain: &Path,
        mut record: Record,
        existing: Existing,
    ) -> Result<(), BackupError> {
        // The hash of a plain file would confirm a guess at the values that are erased in it.
        if existing == Existing::Replace && self.recipient.is_some() {
            record.replaced = self.recorded_hash_of_stored(name)?;
        }
        encrypted(self.recipient.as_ref(), plain, &self.drafts, |file| {
            if self.needs_record(name) {
                self.write_record(name, &Record { hash: Some(hash_of_file(file)?), ..record })?;
            }
            let path = self.below(&path_of(name));
            match existing {
                Existing::Refuse => self.writable()?.put(&path, file),
                Existing::Replace => self.writable()?.replace(&path, file),
            }
        })
    }

    /// Returns the hash of a stored file, unless its record shows that it is damaged.
    fn recorded_hash_of_stored(&self, name: &str) -> Result<Option<String>, BackupError> {
        let Record { hash, replaced, .. } = self.record(name)?;
        if hash.is_some() && replaced.is_none() {
            return Ok(hash);
        }
        let stored = if_intact(hash_of(|sink| self.read(name, sink)))?;
        Ok(if hash.is_none() || stored == replaced { stored } else { hash })
    }

    /// Deletes a part or a base.
    pub(super) fn remove(&self, name: &str) -> Result<(), BackupError> {
        self.destination.remove(&self.below(&path_of(name)))?;
        if self.needs_record(name) {
            self.destination.remove(&self.below(&record_of(name)))?;
        }
        Ok(())
    }

    /// Deletes the files that a listing does not need. One that is refused does not keep the others.
    pub(super) fn remove_leftovers(&self, listing: &Listing) -> Result<(), BackupError> {
        let failures = listing.leftovers.iter().filter_map(|file| self.remove(&file.name).err());
        failures.take(MAX_REFUSALS).last().map_or(Ok(()), Err)
    }

    /// Deletes the incomplete files that an interrupted process has left.
    pub(super) fn clear_up(&self) -> Result<(), BackupError> {
        self.clear_up_before(Index(u64::MAX))
    }

    /// The same, but leaves the parts after a command, which the writer may be storing.
    pub(super) fn clear_up_before(&self, last: Index) -> Result<(), BackupError> {
        let is_left = |name: &str| commands_of(name).is_none_or(|(first, _)| first <= last);
        DIRECTORIES.iter().try_for_each(|it| self.destination.clear_up(&self.below(it), &is_left))
    }

    /// Deletes the series. The newest parts go first, so that the rest stays valid.
    pub(super) fn remove_all(&self) -> Result<(), BackupError> {
        let below = DIRECTORIES.map(|name| self.below(name));
        for folder in below.iter().chain([&self.folder]) {
            self.destination.clear_up(folder, &|_| true)?;
            for file in self.destination.list(folder)?.iter().rev() {
                self.destination.remove(&format!("{folder}/{}", file.name))?;
            }
            self.destination.remove_if_empty(folder);
        }
        Ok(())
    }
}

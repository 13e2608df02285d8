//! Records: what a machine has to know of a file without being able to decrypt it.
//!
//! Each base has one, and each part of an encrypted series. They contain no key or value, and no hash of plain
//! text that is encrypted. A record is written before its file. A restore needs none of them.

use std::ops::Range;
use std::path::Path;

use etcd_log::{Entry, Index, LogId, LogTime, RaftIndex};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::BackupError;
use super::error::if_intact;
use super::layout::{is_base, record_of};
use super::listing::{Base, Listing, Part};
use super::series::StoredSeries;
use super::store::{Sink, StoredFile, read_pieces};

/// What is known of a file without reading it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// The logged time of a base.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) time: Option<LogTime>,
    /// The hash of the stored bytes.
    pub(super) hash: Option<String>,
    /// That of the encrypted file that this one replaces, which is still there after a crash.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) replaced: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) extent: Option<Extent>,
    /// Whether the hash is that at a check, since the file was stored without a record.
    #[serde(default, rename = "adopted", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_adopted: bool,
}

/// What reading a file back has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    Intact,
    /// It has not changed since its first check. A release before 0.8.0 has encrypted it, and recorded nothing.
    Unchanged,
    Damaged,
    /// The destination refuses to read it. Nothing relies on it, but it is not replaced: it may be intact.
    Unreadable,
}

impl Finding {
    /// Returns whether a restore would fail at the file.
    pub(super) fn is_unusable(self) -> bool {
        matches!(self, Self::Damaged | Self::Unreadable)
    }

    fn of<T>(read: Result<T, BackupError>) -> Result<Self, BackupError> {
        Ok(if if_intact(read)?.is_some() { Self::Intact } else { Self::Damaged })
    }
}

/// What a part covers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Extent {
    pub(super) entries: Range<RaftIndex>,
    /// The marks of its first and its last command.
    pub(super) first: Mark,
    pub(super) last: Mark,
}

/// Identifies the history up to a command, also after an erasure.
///
/// The id of its entry is not enough: a machine whose directory was put back uses the same terms again. But it
/// does not log the same nanosecond again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub id: LogId,
    pub time: LogTime,
}

impl Mark {
    pub(super) fn of(entry: &Entry) -> Option<Self> {
        Some(Self { id: entry.id, time: entry.batch()?.time })
    }
}

impl StoredSeries {
    /// Returns the record of a file, which is empty if it is missing or damaged.
    pub(super) fn record(&self, name: &str) -> Result<Record, BackupError> {
        let text = self.read_text(&record_of(name))?;
        Ok(serde_json::from_str(&text).unwrap_or_default())
    }

    pub(super) fn write_record(&self, name: &str, record: &Record) -> Result<(), BackupError> {
        let line = serde_json::to_string(record).expect("a record has only texts and numbers");
        self.write_text(&record_of(name), &line)
    }

    /// Returns whether a file gets a record.
    pub(super) fn needs_record(&self, name: &str) -> bool {
        is_base(name) || self.recipient.is_some()
    }

    /// Returns the logged time of a base, if it is recorded.
    pub fn time_of(&self, base: &Base) -> Result<Option<LogTime>, BackupError> {
        Ok(self.record(&base.file.name)?.time)
    }

    /// Returns the mark of a command, if a listed part has it and can be read, or its record tells it.
    pub fn mark_of(&self, listing: &Listing, command: Index) -> Result<Option<Mark>, BackupError> {
        let Some(part) = listing.part_of(command) else { return Ok(None) };
        match self.fetch_part_or_successor(part).and_then(|part| part.mark_of(command)) {
            Err(error)
                if error.is_fault_of_file() || matches!(error, BackupError::NoIdentity(_)) =>
            {
                let extent = self.record(&part.file.name)?.extent;
                Ok(extent.filter(|_| part.last == command).map(|extent| extent.last))
            }
            mark => mark,
        }
    }

    /// Returns what a part covers, if that can be found out without a private key.
    pub(super) fn extent(&self, part: &Part) -> Result<Option<Extent>, BackupError> {
        if self.recipient.is_some() {
            return Ok(self.record(&part.file.name)?.extent);
        }
        match self.fetch_part(&part.file).and_then(|local| local.extent()) {
            Err(error) if error.is_fault_of_file() => Ok(None),
            extent => extent,
        }
    }

    /// Reads a file back, without a private key.
    pub(super) fn read_back(&self, file: &StoredFile) -> Result<Finding, BackupError> {
        match self.verify_file(file) {
            Err(BackupError::Unreadable { .. }) => Ok(Finding::Unreadable),
            finding => finding,
        }
    }

    fn verify_file(&self, file: &StoredFile) -> Result<Finding, BackupError> {
        let name = &file.name;
        if !self.needs_record(name) {
            return Finding::of(self.fetch_part(file).and_then(|part| part.verify()));
        }

        let hash = if_intact(hash_of(|sink| self.read(name, sink)))?;
        if hash.is_none() || file.bytes == 0 {
            return Ok(Finding::Damaged);
        }
        let record = self.record(name)?;
        if record.hash == hash || record.replaced == hash {
            return Ok(if record.is_adopted { Finding::Unchanged } else { Finding::Intact });
        }
        if self.recipient.is_none() {
            // The fault may be in the record.
            return Finding::of(self.fetch_base(file));
        }
        if record.hash.is_some() {
            return Ok(Finding::Damaged);
        }
        match self.write_record(name, &Record { hash, is_adopted: true, ..record }) {
            Ok(()) | Err(BackupError::Full(_)) => Ok(Finding::Unchanged),
            Err(error) => Err(error),
        }
    }
}

pub(super) fn hash_of_file(path: &Path) -> Result<String, BackupError> {
    hash_of(|sink| Ok(read_pieces(path, sink)?))
}

pub(super) fn hash_of(
    read: impl FnOnce(Sink<'_>) -> Result<(), BackupError>,
) -> Result<String, BackupError> {
    let mut hash = Xxh3::new();
    read(&mut |piece| {
        hash.update(piece);
        Ok(())
    })?;
    Ok(format!("{:032x}", hash.digest128()))
}

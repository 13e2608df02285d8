//! The bases of a series: checkpoints at which it can begin once its older files are deleted.
//!
//! ```text
//! checkpoints/NAME   a base
//! bases/NAME         its record: the logged time, and the hash of the stored bytes
//! start              the last command in the base at which the series begins
//! ```
//!
//! Records are not encrypted, so a machine can verify a base that it cannot read. Writing `start` is the
//! atomic step that shortens a series: readers ignore older files, whether they are deleted yet or not.

use std::path::Path;

use etcd_log::{Index, LogTime};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::BackupError;
use super::layout::commands_of;
use super::series::StoredSeries;
use super::store::{BackupStore, Sink, read_pieces};
use crate::storage::checkpoint::{CheckpointFile, parse_name};

/// What is known of a base without reading it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) time: LogTime,
    /// `None` until the base is stored completely.
    pub(super) hash: Option<String>,
}

/// A checkpoint of a series that has a record.
#[derive(Clone, Debug)]
pub(super) struct Base {
    pub(super) name: String,
    pub(super) index: Index,
    pub(super) record: Record,
}

/// The last command in the base at which a series begins; 0 if it was never shortened.
#[derive(Clone, Copy, Debug)]
pub(super) struct Start(pub(super) Index);

impl Start {
    pub(super) fn of(destination: &dyn BackupStore, folder: &str) -> Result<Self, BackupError> {
        let text = destination.read_text(&format!("{folder}/start"))?;
        let Some(index) = text.and_then(|text| text.trim().parse().ok()).map(Index) else {
            return Ok(Self(Index(0)));
        };
        // A damaged number must not make all files needless.
        let files = destination.list(&format!("{folder}/checkpoints"))?;
        let is_base = files
            .iter()
            .filter_map(|file| parse_name(file.name.as_ref()))
            .any(|it| it.index == index);
        Ok(Self(if is_base { index } else { Index(0) }))
    }

    /// Returns whether a file is needed. A sealed file that ends with the last command of the base is: entries
    /// without commands may follow in it.
    pub(super) fn keeps(self, name: &str) -> bool {
        let last = commands_of(name).map(|(_, last)| last);
        last.or_else(|| Some(parse_name(name.as_ref())?.index)).is_none_or(|last| last >= self.0)
    }
}

impl StoredSeries<'_> {
    pub(super) fn start(self) -> Result<Start, BackupError> {
        Start::of(self.destination, self.folder)
    }

    /// Returns all checkpoints, oldest first. Their paths are only names.
    pub(super) fn checkpoints(self) -> Result<Vec<CheckpointFile>, BackupError> {
        let names = self.names("checkpoints")?;
        Ok(names.iter().filter_map(|name| parse_name(name.as_ref())).collect())
    }

    /// Returns the bases that the series does not need yet, oldest first.
    pub(super) fn spare_bases(self) -> Result<Vec<Base>, BackupError> {
        let Start(start) = self.start()?;
        // The series needs its oldest checkpoint even if `start` is lost.
        let is_whole = self.commands()?.is_some_and(|(first, _)| first == Index(1));
        let oldest = self.checkpoints()?.first().filter(|_| !is_whole).map(|file| file.index);
        let mut bases = self.bases()?;
        bases.retain(|base| base.index > start && Some(base.index) > oldest);
        Ok(bases)
    }

    /// Returns all bases, oldest first.
    pub(super) fn bases(self) -> Result<Vec<Base>, BackupError> {
        let mut bases = Vec::new();
        for name in self.names("bases")? {
            if let Some((file, record)) = parse_name(name.as_ref()).zip(self.record(&name)?) {
                bases.push(Base { name, index: file.index, record });
            }
        }
        Ok(bases)
    }

    fn record(self, name: &str) -> Result<Option<Record>, BackupError> {
        let text = self.destination.read_text(&self.path("bases", name))?;
        Ok(text.and_then(|text| serde_json::from_str(&text).ok()))
    }

    /// Writes the record of a base; with the hash of a local file, if one is given.
    pub(super) fn write_record(
        self,
        name: &str,
        time: LogTime,
        stored: Option<&Path>,
    ) -> Result<(), BackupError> {
        let record = Record { time, hash: stored.map(hash_of_file).transpose()? };
        let line = serde_json::to_string(&record).expect("a record has only texts and numbers");
        self.destination.write_text(&self.path("bases", name), &line, self.drafts)
    }

    /// Gives a record, if there is one, the hash of the file that replaces its base.
    pub(super) fn update_record(self, name: &str, stored: &Path) -> Result<(), BackupError> {
        self.record(name)?.map_or(Ok(()), |old| self.write_record(name, old.time, Some(stored)))
    }

    /// Reads a base back, and returns whether it has the bytes that were stored.
    pub(super) fn is_intact(self, base: &Base) -> Result<bool, BackupError> {
        match hash_of(|sink| self.destination.read(&self.path("checkpoints", &base.name), sink)) {
            Err(error) if error.is_missing() => Ok(false),
            hash => Ok(Some(hash?) == base.record.hash),
        }
    }

    pub(super) fn remove_base(self, name: &str) -> Result<(), BackupError> {
        self.destination.remove(&self.path("checkpoints", name))?;
        self.destination.remove(&self.path("bases", name))
    }

    /// Lets the series begin at a base.
    pub(super) fn set_start(self, base: &Base) -> Result<(), BackupError> {
        let name = format!("{}/start", self.folder);
        self.destination.write_text(&name, &base.index.0.to_string(), self.drafts)
    }

    /// Deletes the files before the start. The order keeps the series valid for the log tools, which read all
    /// files in a directory.
    pub(super) fn remove_before_start(self) -> Result<(), BackupError> {
        let start = self.start()?;
        if start.0 == Index(0) {
            return Ok(());
        }
        for kind in ["archive", "checkpoints", "bases"] {
            for name in self.names(kind)?.iter().filter(|name| !start.keeps(name)) {
                self.destination.remove(&self.path(kind, name))?;
            }
        }
        Ok(())
    }

    /// Deletes the bases and the start of a series that begins again.
    pub(super) fn forget_bases(self) -> Result<(), BackupError> {
        // First: it counts only while its base exists.
        if self.start()?.0 > Index(0) {
            self.destination.remove(&format!("{}/start", self.folder))?;
        }
        self.names("bases")?.iter().try_for_each(|name| self.remove_base(name))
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

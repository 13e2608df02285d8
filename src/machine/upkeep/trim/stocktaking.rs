//! Stocktaking: describes the files of a machine for the plan. All of it blocks.
//!
//! It also verifies the checkpoints, since history depends on them: each when it is new, and then daily.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use etcd_base::retention_types::Point;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::files::paths_in;
use etcd_log::{LogFile, LogStorage, LogTime, RaftIndex};
use etcd_storage::checkpoint::{
    CheckpointError, CheckpointFile, CheckpointStore, check_hash, read_position,
};
use etcd_storage::directory::machine_storage::MachineStorage;
use rustix::io::Errno;
use tokio::time::Instant;

use crate::upkeep::plan::{Inventory, LogPart, add_lengths};

/// The interval at which a checkpoint is verified, and the one while it cannot be read.
const VERIFY_INTERVAL: Duration = Duration::from_hours(24);
const RETRY: Duration = Duration::from_mins(1);

/// After so many errors of the device in a row, a checkpoint counts as damaged.
const MAX_DEVICE_ERRORS: u8 = 10;

/// The number of entries at the start of a log that are searched for a time.
const FIRST_ENTRIES: u64 = 64;

/// What is known of the checkpoints of a machine.
#[derive(Debug, Default)]
pub(crate) struct Stocktaking {
    /// By the first entry after each.
    checkpoints: BTreeMap<RaftIndex, KnownCheckpoint>,
    /// The time of the first batch of all.
    first_time: Option<LogTime>,
}

#[derive(Debug)]
struct KnownCheckpoint {
    file: CheckpointFile,
    bytes: u64,
    modified: Option<SystemTime>,
    /// Its logged time; `None` if that cannot be read.
    time: Option<LogTime>,
    verified: Option<Instant>,
    integrity: Integrity,
}

impl KnownCheckpoint {
    fn new(file: CheckpointFile, metadata: &Metadata) -> Self {
        Self {
            file,
            bytes: metadata.len(),
            modified: metadata.modified().ok(),
            time: None,
            verified: None,
            integrity: Integrity::Usable,
        }
    }

    /// An erasure or a repair replaces a file under the same name.
    fn is_unchanged(&self, metadata: &Metadata) -> bool {
        self.bytes == metadata.len() && self.modified == metadata.modified().ok()
    }

    fn needs_verification(&self) -> bool {
        let interval = match self.integrity {
            Integrity::Unreadable { .. } => RETRY,
            Integrity::Usable | Integrity::Damaged => VERIFY_INTERVAL,
        };
        self.verified.is_none_or(|at| at.elapsed() > interval)
    }

    /// Returns its point, without the lengths of the log; `None` if it cannot be read.
    fn point(&self) -> Option<Point> {
        if self.integrity != Integrity::Usable {
            return None;
        }
        Some(Point {
            entry: self.file.raft_index.next(),
            index: self.file.index,
            time: self.time?,
            bytes: self.bytes,
            ..Point::default()
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Integrity {
    Usable,
    /// For a reason that may pass, such as too many open files.
    Unreadable {
        device_errors: u8,
    },
    Damaged,
}

impl Integrity {
    /// Returns the integrity after a verification has failed.
    fn after(self, error: &CheckpointError) -> Self {
        let before = match self {
            Self::Usable => 0,
            Self::Unreadable { device_errors } => device_errors,
            Self::Damaged => return self,
        };
        match error {
            CheckpointError::Hash { .. } | CheckpointError::CutShort(_) => Self::Damaged,
            CheckpointError::Io(it) if Errno::from_io_error(&it.source) == Some(Errno::IO) => {
                match before + 1 {
                    MAX_DEVICE_ERRORS => Self::Damaged,
                    device_errors => Self::Unreadable { device_errors },
                }
            }
            _ => Self::Unreadable { device_errors: 0 },
        }
    }
}

impl Stocktaking {
    /// Describes the log, the checkpoints that are `is_usable`, and the volume. The ages of files count up to
    /// `now`, and are left out without it.
    pub(crate) fn inventory(
        &mut self,
        stored: &MachineStorage<impl LogStorage>,
        is_usable: impl Fn(&CheckpointFile) -> bool,
        now: Option<LogTime>,
    ) -> Result<Inventory, CheckpointError> {
        let MachineStorage { log, checkpoints, disk } = stored;
        // Before the log: a fetched checkpoint is added after the entries that follow it.
        self.list(checkpoints)?;
        let files = log.files();
        let state = log.state();

        let sealed = sealed_parts(&files, now);
        let first_undeleted = state.forgotten.map_or(RaftIndex(0), |id| id.index.next());
        let first = sealed.first().map_or(first_undeleted, |file| file.entries.start);
        let first_unsealed = sealed.last().map_or(first, |file| file.entries.end);

        let mut points = Vec::new();
        let mut useless = Vec::new();
        if first == RaftIndex(0) {
            // The empty state needs no checkpoint.
            points.push(Point { time: self.first_time(log), ..Point::default() });
        }
        for (&entry, known) in &self.checkpoints {
            if entry < first || known.integrity == Integrity::Damaged {
                useless.push(entry);
            } else if is_usable(&known.file) {
                points.extend(known.point());
            }
        }
        add_lengths(&mut points, &files);

        Ok(Inventory {
            first,
            sealed,
            missing: state.missing.map(|last| first_unsealed..last.index.next()),
            damaged: damaged_entries(log, &files),
            passing_bytes: bytes_besides(checkpoints, &points)?,
            points,
            useless,
            all_segments_bytes: log.segment_bytes(),
            volume: disk.volume(),
            ..Inventory::default()
        })
    }

    /// Brings the list of checkpoints up to date.
    fn list(&mut self, store: &CheckpointStore) -> Result<(), CheckpointError> {
        let files = store.list()?;
        let mut before = std::mem::take(&mut self.checkpoints);
        for file in files {
            // It may be deleted meanwhile.
            let Ok(metadata) = fs::metadata(&file.path) else { continue };
            let entry = file.raft_index.next();
            let mut known = match before.remove(&entry) {
                Some(known) if known.is_unchanged(&metadata) => known,
                Some(_) | None => KnownCheckpoint::new(file, &metadata),
            };
            if known.time.is_none()
                && let Ok((_, position)) = read_position(&known.file.path)
            {
                known.time = Some(position.time);
            }
            self.checkpoints.insert(entry, known);
        }
        Ok(())
    }

    /// Returns whether there is a checkpoint before an entry.
    pub(crate) fn has(&self, entry: RaftIndex) -> bool {
        self.checkpoints.contains_key(&entry)
    }

    /// Makes a verification due for each checkpoint that counts as usable, unless such a round is in progress.
    pub(crate) fn distrust(&mut self) {
        if self.checkpoints.values().any(|known| known.verified.is_none()) {
            return;
        }
        let usable = self.checkpoints.values_mut().filter(|it| it.integrity == Integrity::Usable);
        usable.for_each(|known| known.verified = None);
    }

    /// Verifies the newest checkpoint for which that is due.
    pub(crate) fn verify_next(&mut self) {
        let due = self.checkpoints.iter().rfind(|(_, known)| known.needs_verification());
        if let Some((&entry, _)) = due {
            self.verify(entry);
        }
    }

    /// Returns whether the checkpoint before an entry is intact.
    pub(crate) fn verify(&mut self, entry: RaftIndex) -> bool {
        let Some(known) = self.checkpoints.get_mut(&entry) else { return false };
        known.verified = Some(Instant::now());
        match check_hash(&known.file.path) {
            Ok(()) => {
                tracing::debug!("verified {}", known.file.path.display());
                known.integrity = Integrity::Usable;
            }
            Err(error) => {
                tracing::warn!("cannot use a checkpoint: {}", ErrorChain(&error));
                known.integrity = known.integrity.after(&error);
            }
        }
        known.integrity == Integrity::Usable
    }

    fn first_time(&mut self, log: &impl LogStorage) -> LogTime {
        if self.first_time.is_none() {
            self.first_time = read_first_time(log);
        }
        self.first_time.unwrap_or_default()
    }
}

fn read_first_time(log: &impl LogStorage) -> Option<LogTime> {
    for at in (0..FIRST_ENTRIES).map(RaftIndex) {
        let entries = log.entries(at..at.next(), 0).ok()?;
        if let Some(batch) = entries.first()?.batch() {
            return Some(batch.time);
        }
    }
    None
}

fn sealed_parts(files: &[LogFile], now: Option<LogTime>) -> Vec<LogPart> {
    let mut parts = Vec::new();
    for file in files {
        let Some(path) = &file.sealed else { continue };
        let age = now.and_then(|now| age(path, now)).unwrap_or_default();
        parts.push(LogPart { entries: file.entries.clone(), bytes: file.bytes, age });
    }
    parts
}

fn damaged_entries(log: &impl LogStorage, files: &[LogFile]) -> Option<Range<RaftIndex>> {
    let path = log.damaged_file()?;
    let file = files.iter().find(|file| file.sealed.as_ref() == Some(&path))?;
    Some(file.entries.clone())
}

/// Returns the size of the files among the checkpoints that are none of these points.
fn bytes_besides(store: &CheckpointStore, points: &[Point]) -> Result<u64, CheckpointError> {
    let paths = paths_in(store.dir())?;
    let all: u64 = paths.iter().flat_map(fs::metadata).map(|file| file.len()).sum();
    let of_points: u64 = points.iter().map(|point| point.bytes).sum();
    Ok(all.saturating_sub(of_points))
}

/// Returns how long before a time a file was written, if that is known.
fn age(path: &Path, now: LogTime) -> Option<Duration> {
    let written = fs::metadata(path).ok()?.modified().ok()?;
    (UNIX_EPOCH + Duration::from_nanos(now.0)).duration_since(written).ok()
}

#[cfg(test)]
mod tests {
    use etcd_log::IoError;

    use super::*;

    #[test]
    fn only_lasting_errors_of_the_device_make_a_checkpoint_damaged() {
        let is_damaged_after = |errors: &[Errno]| {
            let errors = errors.iter().map(|it| IoError::at("read", Path::new("a"))((*it).into()));
            errors.fold(Integrity::Usable, |it, error| it.after(&error.into()))
                == Integrity::Damaged
        };
        assert!(is_damaged_after(&[Errno::IO; 10]));
        assert!(!is_damaged_after(&[Errno::IO; 9]));
        assert!(!is_damaged_after(&[Errno::MFILE, Errno::IO].repeat(10)));
    }
}

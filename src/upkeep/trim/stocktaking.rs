//! Stocktaking: describes the files of a machine for the plan. All of it blocks.
//!
//! It also verifies the checkpoints, since history depends on them: each when it is new, and then daily.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use etcd_log::{LogStorage, LogTime, RaftIndex};
use rustix::io::Errno;
use tokio::time::Instant;

use crate::retention::Point;
use crate::storage::checkpoint::{
    CheckpointError, CheckpointFile, CheckpointStore, check_hash, read_position,
};
use crate::storage::machine_storage::MachineStorage;
use crate::upkeep::plan::{Inventory, LogPart, add_lengths};
use crate::util::error_chain::ErrorChain;
use crate::util::files::paths_in;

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
    checkpoints: BTreeMap<RaftIndex, Known>,
    /// The time of the first batch of all.
    first_time: Option<LogTime>,
}

#[derive(Debug)]
struct Known {
    file: CheckpointFile,
    bytes: u64,
    modified: Option<SystemTime>,
    /// Its logged time; `None` if that cannot be read.
    time: Option<LogTime>,
    verified: Option<Instant>,
    condition: Condition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Usable,
    /// For a reason that may pass, such as too many open files.
    Unreadable {
        device_errors: u8,
    },
    Damaged,
}

impl Condition {
    /// Returns the condition after a verification has failed.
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
        let (files, state) = (log.files(), log.state());
        let sealed = files.iter().filter_map(|file| {
            let path = file.sealed.as_ref()?;
            let age = now.and_then(|now| age(path, now)).unwrap_or_default();
            Some(LogPart { entries: file.entries.clone(), bytes: file.bytes, age })
        });
        let sealed: Vec<_> = sealed.collect();
        let undeleted = state.forgotten.map_or(RaftIndex(0), |id| id.index.next());
        let first = sealed.first().map_or(undeleted, |file| file.entries.start);
        let unsealed = sealed.last().map_or(first, |file| file.entries.end);

        let start = (first == RaftIndex(0))
            .then(|| Point { time: self.first_time(log), ..Point::default() });
        let (mut points, mut useless) = (Vec::from_iter(start), Vec::new());
        for (&entry, known) in &self.checkpoints {
            if entry < first || known.condition == Condition::Damaged {
                useless.push(entry);
            } else if let Some(time) = known
                .time
                .filter(|_| known.condition == Condition::Usable && is_usable(&known.file))
            {
                points.push(Point {
                    entry,
                    index: known.file.index,
                    time,
                    bytes: known.bytes,
                    ..Point::default()
                });
            }
        }
        add_lengths(&mut points, &files);
        let damaged = log
            .damaged_file()
            .and_then(|path| files.iter().find(|it| it.sealed.as_ref() == Some(&path)));
        let all: u64 =
            paths_in(checkpoints.dir())?.iter().flat_map(fs::metadata).map(|it| it.len()).sum();
        Ok(Inventory {
            first,
            sealed,
            missing: state.missing.map(|last| unsealed..last.index.next()),
            damaged: damaged.map(|file| file.entries.clone()),
            passing_bytes: all.saturating_sub(points.iter().map(|point| point.bytes).sum()),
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
            let Ok(metadata) = fs::metadata(&file.path) else { continue };
            let (entry, bytes, modified) =
                (file.raft_index.next(), metadata.len(), metadata.modified().ok());
            let known =
                before.remove(&entry).filter(|it| (it.bytes, it.modified) == (bytes, modified));
            let mut known = known.unwrap_or(Known {
                file,
                bytes,
                modified,
                time: None,
                verified: None,
                condition: Condition::Usable,
            });
            known.time = known.time.or_else(|| Some(read_position(&known.file.path).ok()?.1.time));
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
        let usable = self.checkpoints.values_mut().filter(|it| it.condition == Condition::Usable);
        usable.for_each(|known| known.verified = None);
    }

    /// Verifies the newest checkpoint for which that is due.
    pub(crate) fn verify_next(&mut self) {
        let is_due = |known: &Known| {
            let interval = if matches!(known.condition, Condition::Unreadable { .. }) {
                RETRY
            } else {
                VERIFY_INTERVAL
            };
            known.verified.is_none_or(|at| at.elapsed() > interval)
        };
        let due =
            self.checkpoints.iter().rfind(|(_, known)| is_due(known)).map(|(entry, _)| *entry);
        if let Some(entry) = due {
            self.verify(entry);
        }
    }

    /// Returns whether the checkpoint before an entry is intact.
    pub(crate) fn verify(&mut self, entry: RaftIndex) -> bool {
        let Some(known) = self.checkpoints.get_mut(&entry) else { return false };
        known.verified = Some(Instant::now());
        let checked = check_hash(&known.file.path);
        known.condition = match &checked {
            Ok(()) => Condition::Usable,
            Err(error) => known.condition.after(error),
        };
        checked
            .inspect(|()| tracing::debug!("verified {}", known.file.path.display()))
            .inspect_err(|error| tracing::warn!("cannot use a checkpoint: {}", ErrorChain(error)))
            .is_ok()
    }

    fn first_time(&mut self, log: &impl LogStorage) -> LogTime {
        self.first_time = self.first_time.or_else(|| {
            let read = |at| log.entries(RaftIndex(at)..RaftIndex(at + 1), 0).ok()?.pop();
            (0..FIRST_ENTRIES).map_while(read).find_map(|entry| Some(entry.batch()?.time))
        });
        self.first_time.unwrap_or_default()
    }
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
            errors.fold(Condition::Usable, |it, error| it.after(&error.into()))
                == Condition::Damaged
        };
        assert!(is_damaged_after(&[Errno::IO; 10]));
        assert!(!is_damaged_after(&[Errno::IO; 9]));
        assert!(!is_damaged_after(&[Errno::MFILE, Errno::IO].repeat(10)));
    }
}

//! Reading a series back, at a bounded pace.
//!
//! | files | are read |
//! |---|---|
//! | of the newest chain | when they are new, and again after each interval |
//! | all others | evenly over seven intervals; in a random order, since a restart forgets what was read |
//! | unreadable ones | also in turn, one in each call, since neither size nor time shows that one is readable again |
//!
//! An encrypted file is compared with the hash that it had when it was stored, so the machine needs no private key.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use etcd_log::{Index, LogTime, RaftIndex};
use tokio::time::Instant;

use crate::backup::BackupError;
use crate::backup::layout::is_base;
use crate::backup::listing::{Base, Listing, Run};
use crate::backup::record::Finding;
use crate::backup::series::StoredSeries;
use crate::backup::store::StoredFile;

/// The number of intervals within which older files are read.
const INTERVALS_FOR_HISTORY: u32 = 7;

/// The pace within a file: 50 MiB/s.
const TIME_PER_MIB: Duration = Duration::from_millis(20);

/// The bytes after which a call begins no further file.
const MAX_BYTES: u64 = 128 << 20;

/// The bytes of older files that each call may read, however small the series is.
const MIN_HISTORY_BYTES: u64 = 1 << 20;

/// What is known of the files of a series. One with another size or time counts as new.
pub(super) struct Checker {
    interval: Duration,
    readings: HashMap<StoredFile, Reading>,
    /// The logged times at which files begin.
    times: HashMap<StoredFile, Option<LogTime>>,
    /// The entries with which parts begin.
    first_entries: HashMap<StoredFile, RaftIndex>,
    /// The time until which older files have had their share of reading.
    history_read: Instant,
    order: RandomState,
    /// Whether files of the newest chain are left for the next call.
    pub(super) is_behind: bool,
}

#[derive(Clone, Copy)]
struct Reading {
    at: Instant,
    finding: Finding,
}

impl Checker {
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            interval,
            readings: HashMap::new(),
            times: HashMap::new(),
            first_entries: HashMap::new(),
            history_read: Instant::now(),
            order: RandomState::new(),
            is_behind: false,
        }
    }

    pub(super) fn is_damaged(&self, file: &StoredFile) -> bool {
        self.finding(file) == Some(Finding::Damaged)
    }

    pub(super) fn is_unreadable(&self, file: &StoredFile) -> bool {
        self.finding(file) == Some(Finding::Unreadable)
    }

    /// Returns whether a file is known to be damaged or unreadable.
    pub(super) fn is_unusable(&self, file: &StoredFile) -> bool {
        self.finding(file).is_some_and(Finding::is_unusable)
    }

    /// Returns whether a file may have been damaged before its first check.
    pub(super) fn is_doubtful(&self, file: &StoredFile) -> bool {
        self.finding(file) == Some(Finding::Unchanged)
    }

    fn finding(&self, file: &StoredFile) -> Option<Finding> {
        self.readings.get(file).map(|reading| reading.finding)
    }

    /// Forgets what was known of a file that is replaced. Its size and its rounded time may stay the same.
    pub(super) fn forget(&mut self, name: &str) {
        self.readings.retain(|file, _| file.name != name);
        self.first_entries.retain(|file, _| file.name != name);
    }

    /// Returns the run that ends with the last command and has no file that is known to be unusable.
    pub(super) fn newest_run(&self, listing: &Listing) -> Option<Run> {
        let newest = listing.without(|file| self.is_unusable(file)).runs().pop()?;
        (newest.last == listing.last()).then_some(newest)
    }

    /// Returns that run if a replay can start in it.
    pub(super) fn restorable(&self, listing: &Listing) -> Option<Run> {
        self.newest_run(listing).filter(|run| run.reach().is_some())
    }

    /// Returns since when each file of the newest chain of a run has been found intact.
    pub(super) fn verified(&self, run: &Run) -> Option<Instant> {
        let intact = |file| self.readings.get(file).filter(|it| it.finding == Finding::Intact);
        run.newest_chain().map(|file| Some(intact(file)?.at)).min()?
    }

    /// Returns whether all of some files are intact. It reads those that were never read.
    fn confirm<'f>(
        &mut self,
        series: &StoredSeries,
        files: impl Iterator<Item = &'f StoredFile>,
    ) -> Result<bool, BackupError> {
        for file in files {
            if self.finding(file).map_or_else(|| self.read(series, file), Ok)? != Finding::Intact {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether an intact log leads from a start to a base, so that a restore can do without that base.
    pub(super) fn leads_to(
        &mut self,
        series: &StoredSeries,
        run: &Run,
        start: Option<&Base>,
        base: &Base,
    ) -> Result<bool, BackupError> {
        if !self.confirm(series, run.chain(start, base.index))? {
            return Ok(false);
        }
        let (index, next) = start.map_or_default(|start| (start.index, start.next));
        let Some(at_start) = self.first_entry(series, run, index)? else { return Ok(false) };
        let Some(at_base) = self.first_entry(series, run, base.index)? else { return Ok(false) };
        // A part that was cut at the base begins exactly with `base.next`.
        Ok(at_start <= next && at_base < base.next)
    }

    /// Returns the entry with which the part of a command begins; `None` if that cannot be found out now. The name
    /// of the part does not tell: an erasure keeps it when it cuts off the log before the oldest base.
    pub(super) fn first_entry(
        &mut self,
        series: &StoredSeries,
        run: &Run,
        command: Index,
    ) -> Result<Option<RaftIndex>, BackupError> {
        let Some(part) = run.parts.iter().find(|part| part.last >= command) else {
            return Ok(None);
        };
        let can_be_read =
            series.recipient.is_some() || series.disk.has_space_besides_reserve(part.file.bytes);
        if !self.first_entries.contains_key(&part.file)
            && can_be_read
            && let Some(extent) = series.extent(part)?
        {
            self.first_entries.insert(part.file.clone(), extent.entries.start);
        }
        Ok(self.first_entries.get(&part.file).copied())
    }

    /// Reads the files whose turn it is.
    pub(super) fn read_due(
        &mut self,
        series: &StoredSeries,
        listing: &Listing,
    ) -> Result<(), BackupError> {
        let listed: HashSet<_> = listing.files().collect();
        self.readings.retain(|file, _| listed.contains(file));
        self.times.retain(|file, _| listed.contains(file));
        self.first_entries.retain(|file, _| listed.contains(file));
        self.is_behind = false;
        self.retry_unreadable(series, listing)?;
        self.read_newest_chain(series, listing)?;
        self.read_history(series, listing)
    }

    /// Reads the unreadable files again, up to the first one that still is.
    fn retry_unreadable(
        &mut self,
        series: &StoredSeries,
        listing: &Listing,
    ) -> Result<(), BackupError> {
        let unreadable =
            self.due(listing.files().filter(|file| self.is_unreadable(file)), Duration::ZERO);
        let mut bytes = 0;
        for file in unreadable {
            if bytes >= MAX_BYTES || self.read(series, file)? == Finding::Unreadable {
                break;
            }
            bytes += file.bytes;
        }
        Ok(())
    }

    fn read_newest_chain(
        &mut self,
        series: &StoredSeries,
        listing: &Listing,
    ) -> Result<(), BackupError> {
        let Some(run) = self.newest_run(listing) else { return Ok(()) };
        let mut bytes = 0;
        for file in self.due(run.newest_chain(), self.interval) {
            if bytes >= MAX_BYTES {
                self.is_behind = true;
                break;
            }
            bytes += file.bytes;
            if self.read(series, file)?.is_unusable() {
                // The chain is another one now.
                self.is_behind = true;
                break;
            }
        }
        Ok(())
    }

    fn read_history(
        &mut self,
        series: &StoredSeries,
        listing: &Listing,
    ) -> Result<(), BackupError> {
        let period = self.interval.saturating_mul(INTERVALS_FOR_HISTORY);
        let total = u128::from(listing.bytes().max(1));
        let now = Instant::now();
        let mut bytes = 0;
        for file in self.due(listing.files(), period) {
            bytes += file.bytes;
            if bytes > MIN_HISTORY_BYTES {
                if self.history_read > now || bytes - file.bytes >= MAX_BYTES {
                    return Ok(());
                }
                let share = period.as_micros() * u128::from(file.bytes) / total;
                self.history_read += Duration::from_micros(share.try_into().unwrap_or(u64::MAX));
            }
            self.read(series, file)?;
        }
        // Time without anything to read is not saved up.
        self.history_read = self.history_read.max(now);
        Ok(())
    }

    /// Returns the files that were not read for some time, the most overdue first.
    fn due<'f>(
        &self,
        files: impl Iterator<Item = &'f StoredFile>,
        age: Duration,
    ) -> Vec<&'f StoredFile> {
        let read_at = |file: &StoredFile| self.readings.get(file).map(|reading| reading.at);
        let mut due: Vec<_> =
            files.filter(|it| read_at(it).is_none_or(|at| at.elapsed() >= age)).collect();
        due.sort_by_cached_key(|file| (read_at(file), self.order.hash_one(&file.name)));
        due
    }

    /// Reads a file now.
    pub(super) fn read(
        &mut self,
        series: &StoredSeries,
        file: &StoredFile,
    ) -> Result<Finding, BackupError> {
        if series.recipient.is_none() && !is_base(&file.name) {
            series.require_space(file.bytes, "reading the backup back")?;
        }
        let at = Instant::now();
        let paced = StoredSeries { time_per_mib: TIME_PER_MIB, ..series.clone() };
        let finding = paced.read_back(file)?;
        // The writer or an erasure may have replaced it since it was listed.
        if !finding.is_unusable() || series.list()?.files().any(|listed| listed == file) {
            self.readings.insert(file.clone(), Reading { at, finding });
        }
        Ok(finding)
    }

    /// Returns the logged time of a base, if it is recorded.
    pub(super) fn time_of(
        &mut self,
        series: &StoredSeries,
        base: &Base,
    ) -> Result<Option<LogTime>, BackupError> {
        self.cached_time(&base.file, || series.time_of(base))
    }

    /// Returns the logged time of the oldest state in a run, if it is recorded.
    pub(super) fn oldest_time(
        &mut self,
        series: &StoredSeries,
        run: &Run,
    ) -> Result<Option<LogTime>, BackupError> {
        match (run.starts().next(), run.parts.first()) {
            (Some(Some(base)), _) => self.time_of(series, base),
            (Some(None), Some(part)) => {
                self.cached_time(&part.file, || Ok(series.extent(part)?.map(|it| it.first.time)))
            }
            _ => Ok(None),
        }
    }

    fn cached_time(
        &mut self,
        file: &StoredFile,
        read: impl FnOnce() -> Result<Option<LogTime>, BackupError>,
    ) -> Result<Option<LogTime>, BackupError> {
        if !self.times.contains_key(file) {
            self.times.insert(file.clone(), read()?);
        }
        Ok(self.times[file])
    }
}

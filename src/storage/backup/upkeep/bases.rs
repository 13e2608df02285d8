//! Which checkpoints of the machine become bases, and which bases are surplus.
//!
//! A base is added once the log since the last one is as large as it is. So a restore reads a few times the data,
//! and bases at most double the uploads. Older ones are thinned out to a quarter of the log.

use std::time::Duration;

use etcd_log::{Index, LogTime, Retain};
use tokio::time::Instant;

use super::{Current, PAUSE_FACTOR, TICKS_AFTER_REFUSAL, Upkeep};
use crate::backup::BackupError;
use crate::backup::listing::{Base, Run};
use crate::backup::source::{bytes_of, name_of};
use crate::checkpoint::{CheckpointFile, read_position};
use crate::erasure_pass::LogFiles;

/// How many times as large as an older base the log before it is.
const LOG_PER_OLD_BASE: u64 = 4;

/// The number of bases within the retention. More of them make the log shorter, and each has all the data.
const BASES_IN_RETENTION: u32 = 4;

/// The number of newest bases that are never surplus. The second one stands in for a damaged first.
const KEPT_BASES: usize = 2;

/// A base, or the empty state.
#[derive(Clone, Copy, Debug, Default)]
struct Point {
    index: Index,
    time: Option<LogTime>,
}

impl Upkeep {
    /// Replaces a lost first base, and adds a newest one if that is due.
    pub(super) fn add_bases(&mut self, current: &mut Current) -> Result<(), BackupError> {
        let Some(run) = self.checker.newest_run(&current.listing) else { return Ok(()) };
        let mut own = self.task.source.usable_checkpoints()?;
        // Only the part with the next command shows whether the backup has the log that continues a base.
        own.retain(|file| (run.before.max(current.expected_reach)..run.last).contains(&file.index));

        let extends_reach =
            |file: &mut CheckpointFile| run.reach().is_none_or(|it| file.index < it);
        for file in own.extract_if(.., extends_reach) {
            let first_entry = self.checker.first_entry(&current.series, &run, file.index)?;
            let lacks_log = first_entry.is_some_and(|first| first > file.raft_index.next());
            if !lacks_log && self.add_base(current, &file)? {
                return Ok(());
            }
        }

        let previous = self.point(current, run.bases.last())?;
        let Some(newest) = own.pop() else { return Ok(()) };
        let is_doubtful =
            run.chain(run.bases.last(), newest.index).any(|it| self.checker.is_doubtful(it));
        let is_stored = run
            .bases
            .last()
            .is_some_and(|it| it.index >= newest.index && !self.checker.is_doubtful(&it.file));
        if is_stored || newest.index < previous.index {
            return Ok(());
        }
        let time = read_position(&newest.path).ok().map(|(_, position)| position.time);
        let next = Point { index: newest.index, time };
        if is_doubtful || is_far(&run, previous, next, bytes_of(&newest), self.settings.retain) {
            self.add_base(current, &newest)?;
        }
        Ok(())
    }

    /// Stores a checkpoint, unless it is damaged, or an erasure or an unreadable copy is in the way. Returns whether it has.
    pub(super) fn add_base(
        &mut self,
        current: &mut Current,
        file: &CheckpointFile,
    ) -> Result<bool, BackupError> {
        let name = name_of(file);
        if current.listing.files().any(|it| it.name == name && self.checker.is_unreadable(it)) {
            return Ok(false);
        }

        let series = &current.series;
        let source = &self.task.source;
        let own = source.erasures();
        let erased = series.erased()?;
        // It may have values that have left the series.
        if file.index < erased && own.done < erased {
            return Ok(false);
        }
        let begun = Instant::now();
        if begun < self.next_base {
            return Err(BackupError::Full("a checkpoint does not fit".to_owned()));
        }
        let Some(held) = source.hold(file, &series.drafts)? else { return Ok(false) };
        // A redacted state must not precede the original entries that the series still has.
        let is_even =
            own.files == LogFiles::Uniform && own.done == erased && source.erasures() == own;
        if held.is_redacted && !is_even {
            return Ok(false);
        }

        let stored = series.store_base(&held.name, &held.path, held.time);
        if matches!(stored, Err(BackupError::Full(_))) {
            self.next_base =
                Instant::now() + self.tick() * TICKS_AFTER_REFUSAL + begun.elapsed() * PAUSE_FACTOR;
        }
        stored?;
        self.checker.forget(&held.name);
        // `etcd backup erase` may have ended meanwhile, without seeing this file.
        if series.erased()? > erased.max(file.index) {
            series.remove(&held.name)?;
        }
        current.refresh()?;
        Ok(true)
    }

    /// Deletes the bases that are damaged or too close to the one before, if the log leads past them.
    pub(super) fn thin_out(&mut self, current: &mut Current, run: &Run) -> Result<(), BackupError> {
        let Some(mut kept) = run.starts().next() else { return Ok(()) };
        let mut previous = self.point(current, kept)?;
        let reach = previous.index.max(current.listing.start);
        let is_useless = |base: &&Base| base.index > reach && self.checker.is_damaged(&base.file);
        let mut surplus: Vec<_> = current.listing.bases.iter().filter(is_useless).collect();
        for base in &surplus {
            let location = current.series.location_of(&base.file.name);
            tracing::warn!(
                "backup file {location} is damaged: deleting it, and keeping the log before it"
            );
        }

        for base in &run.bases[..run.bases.len().saturating_sub(KEPT_BASES)] {
            let next = self.point(current, Some(base))?;
            let log_bytes = LOG_PER_OLD_BASE * base.file.bytes;
            if base.index > reach
                && !is_far(run, previous, next, log_bytes, self.settings.retain)
                && self.checker.leads_to(&current.series, run, kept, base)?
            {
                surplus.push(base);
            } else {
                kept = Some(base);
                previous = next;
            }
        }
        if surplus.is_empty() {
            return Ok(());
        }
        surplus.iter().try_for_each(|base| current.series.remove(&base.file.name))?;
        current.refresh()
    }

    fn point(&mut self, current: &Current, base: Option<&Base>) -> Result<Point, BackupError> {
        let Some(base) = base else { return Ok(Point::default()) };
        let needs_time = matches!(self.settings.retain, Retain::Age(_));
        let time = if needs_time { self.checker.time_of(&current.series, base)? } else { None };
        Ok(Point { index: base.index, time })
    }
}

/// Returns whether two points are so much log apart, or a share of the retention.
fn is_far(run: &Run, previous: Point, next: Point, log_bytes: u64, retain: Retain) -> bool {
    let distance = run.log_bytes(previous.index, next.index);
    let is_needed_by_retention = match (retain, previous.time.zip(next.time)) {
        (Retain::Bytes(limit), _) => distance >= limit / u64::from(BASES_IN_RETENTION),
        (Retain::Age(age), Some((from, to))) => {
            Duration::from_nanos(to.0.saturating_sub(from.0)) >= age / BASES_IN_RETENTION
        }
        (Retain::Age(_), None) => true,
        _ => false,
    };
    distance >= log_bytes || is_needed_by_retention
}

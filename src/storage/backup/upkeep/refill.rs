//! Writing missing and damaged parts again, as far as the log of the machine has their commands.
//!
//! The log and the series may be redacted for different erasures. If the log is behind, it would bring erased
//! values back, so the refill waits. If it is ahead, originals would follow redacted entries, so the later parts
//! up to that erasure are written again first. If one of those cannot be read, the refill waits for it.

use std::cmp::Reverse;

use etcd_log::{Index, RaftIndex};

use super::{Current, Upkeep};
use crate::backup::BackupError;
use crate::backup::listing::Part;
use crate::backup::record::Finding;
use crate::backup::series::Existing;
use crate::backup::shared::WriterAction;
use crate::erasure_pass::{LogFiles, Progress};

/// Commands that are written again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stretch {
    before: Index,
    last: Index,
    /// Whether it is one part, which keeps its name.
    is_part: bool,
}

impl Stretch {
    fn of(part: &Part) -> Self {
        Self { before: part.before, last: part.last, is_part: true }
    }
}

impl Upkeep {
    /// Fails with [`BackupError::Erasing`] or [`BackupError::Unreadable`] if it has to wait.
    pub(super) fn refill(&mut self, current: &mut Current) -> Result<(), BackupError> {
        let holes = self.holes(current)?;
        let mut stretches = [&holes[..], &self.doubtful_parts(current)?].concat();
        let Some(oldest) = stretches.iter().map(|it| it.before).min() else { return Ok(()) };

        let own = self.task.source.erasures();
        let erased = current.series.erased()?;
        let is_behind = erased > own.done.max(oldest);
        if is_behind || own.files != LogFiles::Uniform || own.done > current.listing.last() {
            return Err(BackupError::Erasing);
        }
        if own.done > erased {
            let mut later = current.listing.parts.clone();
            later.retain(|part| (oldest..own.done).contains(&part.before));
            if let Err(error) = self.require_readable(current, &later) {
                // The erasure waits for the refill.
                self.report_obstacle(Some(&error));
                return Err(error);
            }
            stretches.extend(later.iter().map(Stretch::of));
        }
        stretches.sort_by_key(|stretch| Reverse(stretch.last));
        stretches.dedup();

        for stretch in stretches {
            self.write_again(current, stretch, &own)?;
            if !stretch.is_part {
                // It may have taken the place of short parts that the writer is going to join.
                self.task.shared.redirect(WriterAction::Resume);
            }
            if holes.contains(&stretch) {
                let location = &current.series.location;
                let first = stretch.before.next();
                tracing::warn!(
                    "commands {first} to {} were missing or damaged in {location}, and are written again",
                    stretch.last
                );
            }
        }
        current.refresh()
    }

    /// Returns whether a refill is due. Until then, an erasure would take a gap for the end of a history.
    pub(super) fn can_refill(&self, current: &Current) -> Result<bool, BackupError> {
        Ok(!self.holes(current)?.is_empty())
    }

    /// Fails if one of some parts cannot be read, and so must not be replaced.
    fn require_readable(&mut self, current: &Current, parts: &[Part]) -> Result<(), BackupError> {
        let mut files: Vec<_> = parts.iter().map(|part| &part.file).collect();
        // While the refill waits, it must not fetch all the others in each round.
        files.sort_by_key(|file| !self.checker.is_unreadable(file));
        for file in files {
            if self.checker.read(&current.series, file)? == Finding::Unreadable {
                return Err(BackupError::Unreadable {
                    location: current.series.location_of(&file.name),
                    reason: "access is denied".to_owned(),
                });
            }
        }
        Ok(())
    }

    /// Returns the parts that cannot be verified, and that the machine's newest checkpoint does not replace.
    fn doubtful_parts(&self, current: &Current) -> Result<Vec<Stretch>, BackupError> {
        let source = &self.task.source;
        let mut checkpoints = source.usable_checkpoints()?.into_iter().map(|file| file.index);
        let newest = checkpoints.rfind(|index| *index < current.listing.last()).unwrap_or_default();
        let mut doubtful = Vec::new();
        for part in current.listing.parts.iter().filter(|part| part.last > newest) {
            if self.checker.is_doubtful(&part.file) && source.entry_after(part.before)?.is_some() {
                doubtful.push(Stretch::of(part));
            }
        }
        Ok(doubtful)
    }

    /// Returns whether an erasure has cut off the beginning of a part that can be replaced.
    fn is_cut(&self, current: &Current, part: &Part) -> Result<bool, BackupError> {
        if self.checker.is_unreadable(&part.file) {
            return Ok(false);
        }
        let (first_command, _) = self.task.source.log.find(part.before.next())?;
        Ok(current.series.extent(part)?.is_some_and(|extent| extent.entries.start > first_command))
    }

    /// Returns the damaged parts and the gaps that the log can fill.
    fn holes(&self, current: &Current) -> Result<Vec<Stretch>, BackupError> {
        let source = &self.task.source;
        let oldest_checkpoint = source.usable_checkpoints()?.first().map(|file| file.index);
        let mut holes = Vec::new();
        let mut reached = current.expected_reach;
        for part in &current.listing.parts {
            if reached < part.before {
                // The end of a gap is of use only from a checkpoint on.
                let has_all = source.entry_after(reached)?.is_some();
                let before = if has_all { Some(reached) } else { oldest_checkpoint };
                if let Some(before) = before.filter(|it| (reached..part.before).contains(it)) {
                    holes.push(Stretch { before, last: part.before, is_part: false });
                    holes.extend(self.is_cut(current, part)?.then_some(Stretch::of(part)));
                }
            }
            if self.checker.is_damaged(&part.file) && source.entry_after(part.before)?.is_some() {
                holes.push(Stretch::of(part));
            }
            reached = reached.max(part.last);
        }
        Ok(holes)
    }

    fn write_again(
        &mut self,
        current: &Current,
        stretch: Stretch,
        own: &Progress,
    ) -> Result<(), BackupError> {
        let series = &current.series;
        let mut entries =
            self.boundary(current, stretch.before)?..self.boundary(current, stretch.last)?;
        let mut before = stretch.before;
        while !entries.is_empty() {
            series.require_space(0, "repairing the backup")?;
            let source = &self.task.source;
            let is_long = |last, bytes| {
                !stretch.is_part && last < stretch.last && bytes >= self.task.sizes.max_entries
            };
            let part = source.write_part(&series.drafts, entries.clone(), before, is_long)?.part;
            if source.erasures() != *own {
                return Err(BackupError::Erasing);
            }
            series.store_part(&part, Existing::Replace)?;
            self.checker.forget(&part.name);
            // `etcd backup erase` may have ended meanwhile, without seeing this part.
            if series.erased()? > before {
                series.limit_erased(own.done)?;
            }
            entries.start = part.file.entries().end;
            before = part.file.last();
        }
        Ok(())
    }

    /// Returns the entry with which the part after a command begins. In a series of a release before 0.8.0, only
    /// the parts on either side tell that.
    fn boundary(&self, current: &Current, command: Index) -> Result<RaftIndex, BackupError> {
        let Current { series, listing, .. } = current;
        let source = &self.task.source;
        let extent = |part: Option<&Part>| match part {
            Some(part) if !self.checker.is_damaged(&part.file) => series.extent(part),
            _ => Ok(None),
        };
        let first = source.log.first();
        if let Some(earlier) = extent(listing.part_of(command).filter(|it| it.last == command))? {
            return Ok(earlier.entries.end);
        }
        let later = extent(listing.part_of(command.next()).filter(|it| it.before == command))?;
        let (next_command, before) = source.log.find(command.next())?;
        if before != command {
            return Err(BackupError::NoStart(first));
        }
        match later {
            Some(later) if later.entries.start <= next_command => Ok(later.entries.start),
            _ => Ok(source.entry_after(command)?.unwrap_or(first)),
        }
    }
}

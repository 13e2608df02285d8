//! `--backup-retain`: deletes what precedes a base, and earlier series.
//!
//! ```text
//!                    │◀────────── the age ──────────▶│
//! ─ deleted ─ base ─────── base ─────── base ─────── the last command in the backup
//!                          │◀── at most the size ───▶│
//! ```
//!
//! The age is logged time, and counts from the end of the backup, so one that is behind loses nothing. Nothing is
//! deleted unless the newest chain is verified, and the base that replaces it has just been read back.

use std::time::{Duration, SystemTime};

use etcd_log::{Index, LogTime, Retain};

use super::reach::release_history;
use super::{Current, Upkeep};
use crate::backup::BackupError;
use crate::backup::listing::{Base, Listing, Run};
use crate::backup::record::Finding;
use crate::backup::series::StoredSeries;
use crate::backup::task::Place;

impl Upkeep {
    /// Completes the deletions that were interrupted or refused.
    pub(super) fn remove_leftovers(&mut self, current: &Current) -> Result<(), BackupError> {
        if current.listing.leftovers.is_empty() || self.verified_run(current)?.is_none() {
            return Ok(());
        }
        current.series.remove_leftovers(&current.listing)
    }

    /// Deletes all that is not kept. Without a retention, that is no history.
    pub(super) fn apply_retention(
        &mut self,
        place: &Place,
        current: &mut Current,
    ) -> Result<(), BackupError> {
        let Some(run) = self.verified_run(current)? else { return Ok(()) };
        let start = match self.settings.retain {
            Retain::Age(age) => self.retain_age(place, current, &run, age)?,
            Retain::Bytes(limit) => self.retain_bytes(place, current, &run, limit)?,
            Retain::Forever => None,
        };
        if let Some(base) = start {
            release_history(place, base.index)?;
        }
        if let Some(base) = start.filter(|base| has_history_before(&current.listing, base))
            && self.checker.read(&current.series, &base.file)? == Finding::Intact
        {
            shorten(&current.series, &current.listing, base)?;
            let time = self.checker.time_of(&current.series, base)?;
            let time = time.map_or_default(|time| format!(", at {time}"));
            tracing::info!(
                "backup to {} now begins at command {}{time}",
                self.settings.url,
                base.index
            );
            return current.refresh();
        }
        self.thin_out(current, &run)
    }

    /// Returns the newest run, if its newest chain has been read back.
    pub(super) fn verified_run(&mut self, current: &Current) -> Result<Option<Run>, BackupError> {
        let is_verified = |upkeep: &Self| {
            let run = upkeep.checker.restorable(&current.listing)?;
            upkeep.checker.verified(&run).map(|_| run)
        };
        if is_verified(self).is_none() {
            self.checker.read_due(&current.series, &current.listing)?;
        }
        Ok(is_verified(self))
    }

    /// Deletes the earlier series that end before the age. Returns the newest base that is as old.
    fn retain_age<'r>(
        &mut self,
        place: &Place,
        current: &Current,
        run: &'r Run,
        age: Duration,
    ) -> Result<Option<&'r Base>, BackupError> {
        let Some(end) = self.task.source.mark_of(run.last)? else { return Ok(None) };
        let nanos = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
        let limit = LogTime(self.ages.trusted(end.time).0.saturating_sub(nanos));
        for (series, listing) in self.earlier_series(place)? {
            if self.ends_before(&series, &listing, limit)? {
                release_history(place, run.reach().unwrap_or_default())?;
                remove_series(&series)?;
            }
        }
        for base in run.bases.iter().rev() {
            if self.checker.time_of(&current.series, base)?.is_some_and(|time| time <= limit) {
                return Ok(Some(base));
            }
        }
        Ok(None)
    }

    /// Returns the base from which on the current series fits. Earlier ones give way first. But the last state of each
    /// stays until the current one alone has the size: after a rollback, nothing else has it.
    fn retain_bytes<'r>(
        &self,
        place: &Place,
        current: &Current,
        run: &'r Run,
        limit: u64,
    ) -> Result<Option<&'r Base>, BackupError> {
        let mut total = current.listing.bytes();
        let is_over = total > limit;
        for (series, listing) in self.earlier_series(place)?.iter().rev() {
            total += listing.bytes();
            if total <= limit {
                continue;
            }
            release_history(place, run.reach().unwrap_or_default())?;
            if is_over && self.supersedes(run, listing) {
                remove_series(series)?;
            } else {
                remove_oldest_history(series, listing)?;
            }
        }
        Ok(oldest_fitting(run, limit).filter(|_| is_over))
    }

    /// Returns whether a run of the current series has caught up with an earlier series, or with the machine.
    pub(super) fn supersedes(&self, run: &Run, earlier: &Listing) -> bool {
        run.last >= earlier.last().min(self.first_goal)
    }

    /// Returns the series of this machine before the current one, oldest first.
    pub(super) fn earlier_series(
        &self,
        place: &Place,
    ) -> Result<Vec<(StoredSeries, Listing)>, BackupError> {
        let mut earlier = Vec::new();
        for name in place.own()? {
            if self.ownership.as_ref().is_some_and(|ownership| name < ownership.series) {
                let series = place.open(name)?;
                let listing = series.list()?;
                earlier.push((series, listing));
            }
        }
        Ok(earlier)
    }

    fn ends_before(
        &mut self,
        series: &StoredSeries,
        listing: &Listing,
        limit: LogTime,
    ) -> Result<bool, BackupError> {
        if !self.ends.contains_key(&series.folder) {
            let extent = listing.parts.last().map(|part| series.extent(part)).transpose()?;
            self.ends.insert(series.folder.clone(), extent.flatten().map(|it| it.last.time));
        }
        Ok(match self.ends[&series.folder] {
            Some(end) => end <= limit,
            None => listing.files().all(|file| file.written <= SystemTime::from(limit.to_utc())),
        })
    }
}

/// Returns the oldest base that fits into a size with all that follows it, or else the newest.
fn oldest_fitting(run: &Run, limit: u64) -> Option<&Base> {
    let mut oldest = run.bases.last()?;
    let mut upto = run.last;
    let mut bytes = 0;
    for base in run.bases.iter().rev() {
        bytes += base.file.bytes + run.log_bytes(base.index, upto);
        if bytes > limit {
            break;
        }
        oldest = base;
        upto = base.index;
    }
    Some(oldest)
}

/// Returns whether beginning at a base would delete a file.
fn has_history_before(listing: &Listing, base: &Base) -> bool {
    listing.parts.first().is_some_and(|part| part.last < base.index)
        || listing.bases.first().is_some_and(|first| first.index < base.index)
}

/// Lets a series begin at a base. The oldest parts go first, so that the rest stays valid for the log tools.
fn shorten(series: &StoredSeries, listing: &Listing, base: &Base) -> Result<(), BackupError> {
    let shortened = Listing::of(listing.files().cloned().collect(), base.index);
    match series.set_start(base.index) {
        Ok(()) => series.remove_leftovers(&shortened),
        Err(BackupError::Full(_)) => {
            series.remove_leftovers(&shortened)?;
            series.set_start(base.index)
        }
        Err(error) => Err(error),
    }
}

/// Lets a series begin at the next intact base that its whole log follows. Returns that, if it has one.
pub(super) fn remove_oldest_history(
    series: &StoredSeries,
    listing: &Listing,
) -> Result<Option<Index>, BackupError> {
    let Some(run) = listing.runs().pop() else { return Ok(None) };
    for base in run.bases.iter().filter(|base| has_history_before(listing, base)) {
        if series.read_back(&base.file)? == Finding::Intact {
            shorten(series, listing, base)?;
            return Ok(Some(base.index));
        }
    }
    Ok(None)
}

pub(super) fn remove_series(series: &StoredSeries) -> Result<(), BackupError> {
    series.remove_all()?;
    tracing::warn!("deleted the earlier backup {}", series.location);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_never_costs_the_newest_chain() {
        let run = Listing::parse("1-10 11-20 21-30 31-40 @10 @20 @30", 0).runs().remove(0);
        let start = |limit| oldest_fitting(&run, limit).unwrap().index.0;
        assert_eq!([0, 399, 400, 599, 600].map(start), [30, 30, 20, 20, 10]);
    }
}

//! Making room at a full destination, one step at a time, the cheapest first.
//!
//! Without `--backup-retain`, only surplus bases go. With it, the newest writes matter more than the oldest, so
//! history goes before its time, which `reach` reports. A newest chain goes only once that of a later series is verified.
//!
//! With that setting, a destination needs room for two checkpoints and the log between them.

use bytesize::ByteSize;
use etcd_log::{Index, Retain};
use tokio::time::Instant;

use super::retain::{remove_oldest_history, remove_series};
use super::{Current, TICKS_AFTER_REFUSAL, Upkeep};
use crate::backup::BackupError;
use crate::backup::listing::Listing;
use crate::backup::series::StoredSeries;
use crate::backup::shared::WriterAction;
use crate::backup::source::bytes_of;
use crate::backup::task::Place;

impl Upkeep {
    /// Takes a step, and lets the writer try again.
    pub(super) fn make_room(&mut self, place: &Place) -> Result<(), BackupError> {
        let has_deleted = self.take_step(place);
        self.task.shared.facts().is_full = false;
        if !has_deleted? {
            let newest = self.task.source.usable_checkpoints()?.pop();
            return Err(BackupError::NoRoom(ByteSize(newest.as_ref().map_or(0, bytes_of))));
        }
        self.next_base = Instant::now();
        self.task.wake();
        Ok(())
    }

    /// Returns whether it has deleted something.
    fn take_step(&mut self, place: &Place) -> Result<bool, BackupError> {
        // These steps need no ownership, which the writer may not get on a full destination.
        for name in place.own()? {
            if self.shrink(&place.open(name)?)? {
                return Ok(true);
            }
        }
        if self.settings.retain == Retain::Forever {
            return Ok(false);
        }

        let Some(mut current) = self.current(place)? else { return Ok(false) };
        if let Some((series, listing)) = self.earlier_series(place)?.first()
            && self.verified_run(&current)?.is_some_and(|run| self.supersedes(&run, listing))
        {
            self.has_given_up_history = true;
            return remove_series(series).map(|()| true);
        }
        match self.add_newer_chain(&mut current) {
            Ok(()) => self.shrink(&current.series),
            Err(BackupError::Full(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Deletes some files of a series that its newest state does not need. Returns whether there were any.
    fn shrink(&mut self, series: &StoredSeries) -> Result<bool, BackupError> {
        let listing = series.list()?;
        if !listing.leftovers.is_empty() && series.remove_leftovers(&listing).is_ok() {
            return Ok(true);
        }
        if self.settings.retain == Retain::Forever {
            return self.remove_spare_base(series, &listing);
        }
        let Some(start) = remove_oldest_history(series, &listing)? else { return Ok(false) };
        self.has_given_up_history = true;
        tracing::warn!(
            "the destination of the backup is full: {} now begins at command {start}, in spite of --backup-retain",
            series.location
        );
        Ok(true)
    }

    /// Deletes a base that is not the newest, if the log leads past it. Returns whether there was one.
    fn remove_spare_base(
        &mut self,
        series: &StoredSeries,
        listing: &Listing,
    ) -> Result<bool, BackupError> {
        let Some(run) = self.checker.newest_run(listing) else { return Ok(false) };
        let starts: Vec<_> = run.starts().collect();
        let [.., previous, Some(spare), _newest] = starts[..] else { return Ok(false) };
        let is_surplus =
            spare.index > listing.start && self.checker.leads_to(series, &run, previous, spare)?;
        if is_surplus {
            series.remove(&spare.file.name)?;
        }
        Ok(is_surplus)
    }

    /// Stores a later checkpoint in the room that the writer has left for it, so that the only chain can go.
    fn add_newer_chain(&mut self, current: &mut Current) -> Result<(), BackupError> {
        let newest_base = current.listing.bases.last().map_or(Index(0), |base| base.index);
        let last = current.listing.last();
        let mut own = self.task.source.usable_checkpoints()?;
        own.retain(|file| file.index > newest_base);
        if let Some(file) = own.iter().rfind(|file| file.index < last)
            && self.add_base(current, file)?
        {
            return Ok(());
        }

        if own.last().is_some_and(|file| file.index >= last) && Instant::now() >= self.next_base {
            self.next_base = Instant::now() + self.tick() * TICKS_AFTER_REFUSAL;
            self.task.shared.redirect(WriterAction::SkipAhead);
        }
        Ok(())
    }
}

//! The search for the first trace of erased keys. Nothing before it is rewritten.
//!
//! Each digest after a value would confirm a guess at it, given the commands in between. So if a series lacks the
//! beginning of the history, a trace in the earlier history of another series counts too.

use etcd_log::Index;
use etcd_projections::{Erasure, Erasures, Redaction};

use super::{Cleaning, local_store};
use crate::backup::BackupError;
use crate::backup::error::if_intact;
use crate::backup::listing::{Base, Listing, Part};
use crate::backup::series::StoredSeries;
use crate::erasure_pass::erased_upto;

impl Cleaning<'_> {
    /// Returns the first command that some erasures have to look at; `None` if no file has a trace of their keys.
    pub(super) fn floor(
        &mut self,
        listing: &Listing,
        erasures: &Erasures,
    ) -> Result<Option<Index>, BackupError> {
        let done = self.series.done_erasures()?;
        let reached = |erasure: &Erasure| erased_upto(&done, erasure);
        let new: Erasures = erasures.iter().filter(|it| reached(it).is_none()).cloned().collect();
        let trace = if new.is_empty() { None } else { self.search(listing, &new)? };
        let Some(first) = erasures.iter().filter_map(reached).chain(trace).min() else {
            return Ok(None);
        };
        Ok(erasures.iter().map(|erasure| erasure.upto.index).chain([first]).min())
    }

    /// Returns the first trace of keys that were not erased before.
    fn search(
        &mut self,
        listing: &Listing,
        erasures: &Erasures,
    ) -> Result<Option<Index>, BackupError> {
        let beginning = listing.runs().first().map_or(Index(0), |run| run.before);
        for other in self.others.iter().filter(|_| beginning > Index(0)) {
            match self.first_trace(other, &other.list()?, erasures, beginning) {
                // A file that is unreadable now may have a trace, and be read later.
                Ok(Some(_)) | Err(BackupError::Unreadable { .. }) => return Ok(Some(Index(0))),
                // What cannot be decoded confirms nothing.
                Ok(None) | Err(BackupError::NoIdentity(_) | BackupError::Damaged(_)) => {}
                Err(error) => return Err(error),
            }
        }
        // A damaged file may have anything.
        let trace = if_intact(self.first_trace(self.series, listing, erasures, erasures.last()))?;
        Ok(trace.unwrap_or(Some(Index(0))))
    }

    /// Returns the first command that has or had a covered value, among the files that begin before `end`. It is 0
    /// if that command is not in the series.
    fn first_trace(
        &mut self,
        series: &StoredSeries,
        listing: &Listing,
        erasures: &Erasures,
        end: Index,
    ) -> Result<Option<Index>, BackupError> {
        for run in listing.runs().iter().filter(|run| run.before < end) {
            for (at, part) in run.parts.iter().take_while(|part| part.before < end).enumerate() {
                let searched = self.search_part(series, part, erasures)?;
                if at == 0
                    && searched.before > Index(0)
                    && has_trace(series, run.bases.first(), erasures)?
                {
                    return Ok(Some(Index(0)));
                }
                if searched.trace.is_some() {
                    return Ok(searched.trace.filter(|trace| *trace <= end));
                }
            }
            if run.parts.is_empty() && has_trace(series, run.bases.first(), erasures)? {
                return Ok(Some(Index(0)));
            }
        }
        Ok(None)
    }

    fn search_part(
        &mut self,
        series: &StoredSeries,
        part: &Part,
        erasures: &Erasures,
    ) -> Result<Searched, BackupError> {
        let local = series.fetch_part(&part.file)?;
        let before = local.file.before();
        let first = local.file.entries().start;
        let mut last = before;
        for entry in local.into_entries(first) {
            self.pace.pause()?;
            let entry = entry?;
            if entry.batch().is_some_and(|batch| Redaction::concerns(erasures, batch, last)) {
                return Ok(Searched { before, trace: Some(last.next()) });
            }
            last.0 += entry.commands();
        }
        Ok(Searched { before, trace: None })
    }
}

/// A part that was searched.
struct Searched {
    /// The last command before it, which its name need not tell.
    before: Index,
    trace: Option<Index>,
}

/// Returns whether there is a base that has or had a covered value.
fn has_trace(
    series: &StoredSeries,
    base: Option<&Base>,
    erasures: &Erasures,
) -> Result<bool, BackupError> {
    let Some(base) = base else { return Ok(false) };
    let draft = series.fetch_base(&base.file)?;
    let read = local_store(series).read_as(&draft, |contents| {
        Ok(contents.items.filter(|item| Redaction::concerns_item(erasures, item)).count())
    });
    Ok(read?.state > 0)
}

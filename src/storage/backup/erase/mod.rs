//! Removing erased values from a series, with local space for a base and a part.
//!
//! ```text
//! search for the first trace ─▶ for each run: its goal ─▶ a pass from there back to that trace ─▶ `erased`
//! ```
//!
//! The series can be restored after each step, and an interrupted cleaning starts again. Its machine may add parts
//! meanwhile: none that has an erasure is joined again.

mod files;
mod goal;
mod remains;
mod search;

use std::collections::{BTreeSet, HashSet};

use etcd_log::{Index, KeyPath, Value};
use etcd_projections::{CheckpointItem, Erasures, PartialState};

use super::BackupError;
use super::layout::record_of;
use super::listing::{Base, Listing, Run};
use super::series::StoredSeries;
use crate::checkpoint::{CheckpointStore, Contents, parse_name};
use crate::directory::value_file::ValueFile;
use crate::erasure_pass::{EraseError, Pace, run_pass};

use files::BackupFiles;
use goal::Goal;
pub(crate) use remains::Remains;

/// How a series relates to the history that has the erasures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// It has that history, and its machine may add to it.
    Continued,
    /// It gets no more commands. It may end before the erasures, or have another history.
    Ended,
}

/// The cleaning of one series.
pub struct Cleaning<'c> {
    pub series: &'c StoredSeries,
    pub relation: Relation,
    /// All erasures of the cluster.
    pub erasures: &'c Erasures,
    /// The series that has them, which may be this one.
    pub latest: &'c StoredSeries,
    /// Returns the value that a key has in the cluster now.
    pub current_value: &'c dyn Fn(&KeyPath) -> Option<Value>,
    /// The other series of the cluster at the destination.
    pub others: &'c [StoredSeries],
    pub pace: &'c mut Pace,
}

impl Cleaning<'_> {
    /// Carries out the erasures that are not done yet. Blocks.
    pub fn run(&mut self) -> Result<(), BackupError> {
        self.clean().map_err(|error| match error {
            BackupError::Damaged(what) => BackupError::Unerasable(what),
            other => other,
        })
    }

    fn clean(&mut self) -> Result<(), BackupError> {
        let mut series = self.series.clone();
        if series.recipient.is_none() {
            // If it is encrypted nevertheless, its files must not be stored again in plain text.
            series.identities = super::Identities::default();
        }
        let erased = series.erased()?;
        let pending = self.erasures.after(erased);
        if pending.is_empty() && self.relation == Relation::Continued {
            return Ok(());
        }
        if self.relation == Relation::Ended {
            series.close()?;
        }
        let listing = series.list()?;
        if self.relation == Relation::Continued && listing.last() < pending.last() {
            return Err(BackupError::EndsBefore(pending.last()));
        }
        let largest = listing.files().map(|file| file.bytes).max().unwrap_or(0);
        series.require_space(
            2 * largest,
            "two files of the backup; run etcd backup erase elsewhere",
        )?;

        let mut replaced = BTreeSet::new();
        for run in listing.runs().iter().rev() {
            let goal = if self.relation == Relation::Continued && run.last >= pending.last() {
                Goal::within(pending.clone())
            } else {
                self.goal_beyond(run, &pending, erased)?
            };
            if goal.erasures.last() > run.before
                && let Some(floor) = self.floor(&listing, &goal.erasures)?
            {
                if run.reach().is_none()
                    && run.last == listing.last()
                    && self.relation == Relation::Continued
                {
                    return Err(EraseError::Waiting("a checkpoint in the backup").into());
                }
                let mut files = BackupFiles {
                    series: &series,
                    run,
                    pace: self.pace,
                    floor,
                    newest: goal.erasures.last(),
                    replaced: &mut replaced,
                };
                run_pass(&mut files, &goal.erasures, floor, goal.replaced)?;
            }
        }
        self.finish(&listing, &replaced, erased)
    }

    /// Deletes what interrupted writes have left, and records that the erasures are done.
    fn finish(
        &self,
        listing: &Listing,
        replaced: &BTreeSet<String>,
        erased: Index,
    ) -> Result<(), BackupError> {
        let series = self.series;
        let last = self.erasures.last();
        let now = self.list_unchanged(listing, replaced)?;
        series.remove_leftovers(&now)?;
        match self.relation {
            Relation::Continued => series.clear_up_before(last)?,
            Relation::Ended => series.clear_up()?,
        }
        for record in series.destination.list(&series.below("bases"))? {
            // Its hash would confirm a guess at the values.
            let is_earlier = parse_name(record.name.as_ref()).is_some_and(|it| it.index < last);
            if is_earlier && now.bases.iter().all(|base| base.file.name != record.name) {
                series.destination.remove(&series.below(&record_of(&record.name)))?;
            }
        }
        if last <= erased {
            return Ok(());
        }

        series.set_erased(&self.erasures.iter().cloned().collect::<Vec<_>>())?;
        // Only from here on does the machine see that the erasure is done, and add no file from before it.
        if let Err(error) = self.list_unchanged(listing, replaced) {
            return series.limit_erased(erased).and(Err(error));
        }
        Ok(())
    }

    /// Lists the series. Fails if it has a file from before the erasures that the cleaning has not seen.
    fn list_unchanged(
        &self,
        before: &Listing,
        replaced: &BTreeSet<String>,
    ) -> Result<Listing, BackupError> {
        let now = self.series.list()?;
        let seen: HashSet<_> = before.files().collect();
        let new = now.without(|file| seen.contains(file) || replaced.contains(&file.name));
        if new.runs().iter().any(|run| run.before < self.erasures.last()) {
            return Err(BackupError::Changed);
        }
        Ok(now)
    }
}

/// Returns the checkpoints and the files of values in the drafts of a series.
fn local_store(series: &StoredSeries) -> CheckpointStore {
    CheckpointStore::new(series.drafts.dir(), 1).with_disk(series.disk.clone())
}

/// Returns the state at a start of a run, and shows each item of its base to `visit`.
fn state_at(
    series: &StoredSeries,
    run: &Run,
    start: Option<&Base>,
    visit: impl FnMut(&CheckpointItem),
) -> Result<PartialState<ValueFile>, BackupError> {
    let store = local_store(series);
    let values = store.value_file();
    let Some(base) = start else { return Ok(PartialState::new(values).with_log_end(run.last)) };
    let draft = series.fetch_base(&base.file)?;
    let restore = |Contents { header, items, entry }: Contents<'_>| {
        PartialState::from_checkpoint(header, &mut items.inspect(visit), entry, values)
    };
    Ok(store.read_as(&draft, restore)?.state?.with_log_end(run.last))
}

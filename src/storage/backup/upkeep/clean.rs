//! Carrying a machine's erasures over to its series.
//!
//! A series with a damaged file is not clean until that file is repaired or deleted. The log from there to the next
//! base is then deleted too. An unreadable file that may have a value stops the cleaning, and stays as it is.
//! While the destination hangs, `drafts/` may keep a value until the backup is clean.

use etcd_base::util::error_chain::ErrorChain;
use etcd_log::{Index, KeyPath};
use etcd_projections::Erasures;
use tokio::time::Instant;

use super::{PAUSE_FACTOR, Upkeep};
use crate::backup::BackupError;
use crate::backup::erase::{Cleaning, Relation};
use crate::backup::layout::Series;
use crate::backup::series::StoredSeries;
use crate::backup::task::Place;
use crate::erasure_pass::{EraseError, Pace, Progress};

impl Upkeep {
    /// Cleans what needs it, and publishes how far that has got.
    pub(super) fn clean(&mut self, place: &Place, pauses: &mut Pace) {
        let progress = self.task.source.erasures();
        let begun = Instant::now();
        if progress.done == Index(0) || begun < self.next_cleaning {
            return;
        }
        let failure = match self.clean_all(place, &progress, pauses) {
            Err(BackupError::Erase(EraseError::Stopped)) => return,
            Ok(()) | Err(BackupError::Erase(EraseError::Waiting(_))) => None,
            Err(error) => Some(error),
        };

        if failure.is_some() {
            self.next_cleaning = Instant::now() + begun.elapsed() * PAUSE_FACTOR;
        }
        self.report_obstacle(failure.as_ref());
    }

    /// Publishes why an erasure is not done, or that nothing is in its way.
    pub(super) fn report_obstacle(&self, failure: Option<&BackupError>) {
        let obstacle = failure.map(|error| ErrorChain(error).to_string());
        let mut facts = self.task.shared.facts();
        facts.is_full |= matches!(failure, Some(BackupError::Full(_)));
        if let Some(why) = &obstacle
            && facts.cleanliness.obstacle.is_none()
        {
            tracing::warn!("the backup is not clean: {why}");
        }
        facts.cleanliness.obstacle = obstacle;
        facts.cleanliness.is_recurring = failure.is_some_and(BackupError::is_recurring_obstacle);
    }

    /// Cleans all series of this machine, the newest first. Fails if one of them, or that of a removed machine,
    /// is not clean then. A recurring obstacle hides no other one.
    fn clean_all(
        &mut self,
        place: &Place,
        progress: &Progress,
        pauses: &mut Pace,
    ) -> Result<(), BackupError> {
        let Some(current) = self.ownership.as_ref().map(|ownership| ownership.series) else {
            return Ok(());
        };
        let members = self.cluster.members();
        let mut names = place.all()?;
        names.retain(|name| name.node == current.node || !members.contains(&name.node));
        names.sort_by_key(|name| (name.node == current.node, *name == current));
        self.remains.retain(|name, _| names.contains(name));

        let mut failures = Vec::new();
        let mut done = progress.done;
        for name in names.into_iter().rev() {
            let series = place.open(name)?;
            let erased = series.erased()?;
            if erased < progress.done && !series.list()?.is_empty() {
                self.limit_done(erased);
                if let Err(error) = self.clean_series(place, name, &series, progress, pauses) {
                    done = done.min(erased);
                    failures.push(error);
                }
            }
            if let Err(error) = series.check_old_versions() {
                done = match error {
                    BackupError::OldVersions(_, after) => done.min(after),
                    _ => Index(0),
                };
                failures.push(error);
            }
        }
        if let Some((location, erased)) = self.unclean_predecessor(place, progress.done)? {
            done = done.min(erased);
            failures.push(BackupError::OfReplaced(location));
        }
        self.task.shared.facts().cleanliness.done = done;
        failures.into_iter().min_by_key(BackupError::is_recurring_obstacle).map_or(Ok(()), Err)
    }

    /// Returns the backups of a cluster that this one replaces, and their last erasure, if that precedes one. They
    /// are not cleaned: after a restore for practice, that cluster still runs.
    fn unclean_predecessor(
        &self,
        place: &Place,
        erasure: Index,
    ) -> Result<Option<(String, Index)>, BackupError> {
        for cluster in &self.task.source.replaces {
            let place = place.of_cluster(*cluster);
            for name in place.all()? {
                let erased = place.open(name)?.erased()?;
                if erased < erasure {
                    return Ok(Some((self.settings.url.below(&cluster.to_string()), erased)));
                }
            }
        }
        Ok(None)
    }

    fn limit_done(&self, erased: Index) {
        let cleanliness = &mut self.task.shared.facts().cleanliness;
        cleanliness.done = cleanliness.done.min(erased);
    }

    fn clean_series(
        &mut self,
        place: &Place,
        name: Series,
        series: &StoredSeries,
        progress: &Progress,
        pauses: &mut Pace,
    ) -> Result<(), BackupError> {
        let erased = series.erased()?;
        let pending: Erasures =
            progress.erasures.iter().filter(|it| it.command.index > erased).cloned().collect();
        // Several machines would rewrite it at the same time. An encrypted one cannot even be searched.
        if name.node != self.task.source.node && series.recipient.is_none() {
            let remains = self.remains.entry(name).or_default();
            let current_value = |key: &KeyPath| self.cluster.value(key);
            let location = series.location.clone();
            let url = self.settings.url.to_string();
            if remains.has_erased_values(series, &pending, &current_value, pauses)? {
                return Err(BackupError::OfRemoved(location, url));
            }
            return Err(BackupError::OfRemovedWithoutValues(location, url));
        }

        let current = self.ownership.as_ref().map_or(name, |ownership| ownership.series);
        let is_current = name == current;
        {
            let facts = self.task.shared.facts();
            if facts.copied < progress.done || facts.ownership != self.ownership {
                return Err(EraseError::Waiting("the next backup").into());
            }
        }
        if series.recipient.is_some() {
            let is_retention = pending.iter().all(|erasure| erasure.command.retention);
            return Err(BackupError::Encrypted { url: self.settings.url.clone(), is_retention });
        }

        // An ended series may have erasures that the machine has postponed.
        let erasures = if is_current {
            progress.erasures.iter().cloned().collect()
        } else {
            Erasures::clone(&self.cluster.erasures())
        };
        let others = place.all()?.into_iter().filter(|other| *other != name);
        let mut cleaning = Cleaning {
            series,
            relation: if is_current { Relation::Continued } else { Relation::Ended },
            erasures: &erasures,
            latest: &place.open(current)?,
            current_value: &|key| self.cluster.value(key),
            others: &others.map(|other| place.open(other)).collect::<Result<Vec<_>, _>>()?,
            pace: pauses,
        };
        self.task.shared.facts().cleanliness.is_rewriting = true;
        let cleaned = cleaning.run();
        self.task.shared.facts().cleanliness.is_rewriting = false;
        cleaned
    }
}

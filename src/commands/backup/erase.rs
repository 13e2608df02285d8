//! `etcd backup erase`: removes the values that their clusters have erased from all series at a place.

use std::collections::HashMap;
use std::io::Write;

use etcd_base::util::error_chain::ErrorChain;
use etcd_log::Index;
use etcd_projections::State;
use etcd_storage::backup::{
    BackupError, BackupUrl, Cleaning, Drafts, Identities, Relation, Series, StoredSeries,
};
use etcd_storage::erasure_pass::Pace;

use super::BackupCommandError;
use super::found::Found;
use super::histories::History;
use super::replay::Replay;
use crate::log::ToolError;

/// The state that knows of all erasures, and its series.
struct Newest {
    state: State,
    series: StoredSeries,
}

/// Why series cannot be replayed, by their folder.
type Faults = HashMap<String, ToolError>;

impl Newest {
    /// Replays the longest series of a history that allows it. Also returns the faults of those that are longer:
    /// they may have erasures that the state lacks.
    fn of(history: &History) -> (Option<Self>, Faults) {
        let mut failed: Vec<(&Found, ToolError)> = Vec::new();
        let mut newest = None;
        for found in &history.series {
            match found.read(Replay::to_end) {
                Ok(replay) => {
                    failed.retain(|(other, _)| other.listing.last() > found.listing.last());
                    let state = replay.walk.into_state();
                    newest = Some(Self { state, series: found.series.clone() });
                    break;
                }
                Err(error) => failed.push((found, error)),
            }
        }
        let faults = failed.into_iter().map(|(found, error)| (found.series.folder.clone(), error));
        (newest, faults.collect())
    }
}

/// Cleans all backups at a URL.
///
/// # Errors
///
/// If a backup cannot be read or written, or its machine has yet to add an erasure. The others are cleaned too.
pub fn erase_all(
    from: &BackupUrl,
    identities: &Identities,
    out: &mut dyn Write,
) -> Result<(), BackupCommandError> {
    let mut all = Found::all(from, identities, &Drafts::Unnamed)?;
    for Found { series, .. } in &all {
        if series.destination.folders(&series.folder)?.iter().any(|name| name == "wal") {
            return Err(BackupCommandError::NotBackup(series.location.clone()));
        }
    }
    all.sort_by_key(|found| found.cluster.clone());
    let mut bad = 0;
    for cluster in all.chunk_by(|one, next| one.cluster == next.cluster) {
        bad += clean_cluster(cluster, out)?;
    }
    if bad > 0 { Err(BackupCommandError::NotClean(bad, all.len())) } else { Ok(()) }
}

/// Cleans a series to which `etcd backup make` has added an erasure, unless that takes its private key.
pub(super) fn clean_made(
    series: &BackupUrl,
    out: &mut dyn Write,
) -> Result<(), BackupCommandError> {
    let no_key = Identities::default();
    let found = Found::all(series, &no_key, &Drafts::Unnamed)?;
    if found.iter().all(|found| found.series.recipient.is_none()) {
        return erase_all(series, &no_key, out);
    }
    tracing::warn!(
        "the backup is encrypted, so it keeps erased values; run etcd backup erase {series} --identity FILE"
    );
    Ok(())
}

/// Cleans the series of one cluster. Returns how many of them are not clean.
fn clean_cluster(all: &[Found], out: &mut dyn Write) -> Result<usize, BackupCommandError> {
    let histories = History::all(all.to_vec())?;
    // The longest series of the latest history knows of all erasures.
    let (newest, mut faults) = Newest::of(&histories[0]);
    let mut bad = 0;
    for (age, history) in histories.iter().enumerate() {
        for found in &history.series {
            let cleaned = match (faults.remove(&found.series.folder), &newest) {
                (Some(fault), _) => Err(fault),
                (None, Some(newest)) => clean(found, all, age == 0, newest),
                (None, None) => Err(BackupError::UnknownErasures.into()),
            };
            let location = &found.series.location;
            match cleaned {
                Ok(Index(0)) => {
                    writeln!(out, "{location}: contains no erasure, and keeps all its values")?;
                }
                Ok(done) => writeln!(out, "{location}: clean up to erasure {done}")?,
                Err(error) => {
                    bad += 1;
                    writeln!(out, "{location}: not clean: {}", ErrorChain(&error))?;
                }
            }
        }
    }
    Ok(bad)
}

/// Cleans a series for the erasures of the `newest` state. Returns the last one.
fn clean(
    found: &Found,
    all: &[Found],
    is_of_latest: bool,
    newest: &Newest,
) -> Result<Index, ToolError> {
    let Newest { state, series: latest } = newest;
    let is_continued = found.series.folder == latest.folder
        || (is_of_latest && may_be_continued(found, all, state));
    let relation = if is_continued { Relation::Continued } else { Relation::Ended };
    let erasures = state.tree().erasures();
    let others =
        all.iter().map(|it| it.series.clone()).filter(|it| it.folder != found.series.folder);
    let mut cleaning = Cleaning {
        series: &found.series,
        relation,
        erasures: &erasures,
        latest,
        current_value: &|key| state.tree().value(key).cloned(),
        others: &others.collect::<Vec<_>>(),
        pace: &mut Pace::new(|| None, || false),
    };
    cleaning.run()?;
    found.series.check_old_versions()?;
    Ok(erasures.last().max(found.series.erased()?))
}

/// Returns whether a series is the newest one of a member.
fn may_be_continued(found: &Found, all: &[Found], newest: &State) -> bool {
    let Some(own) = Series::parse(&found.machine) else { return true };
    let mut names = all.iter().filter_map(|other| Series::parse(&other.machine));
    newest.machines().iter().any(|machine| machine.node == own.node)
        && !names.any(|other| other.node == own.node && other > own)
}

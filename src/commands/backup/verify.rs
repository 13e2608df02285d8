//! `etcd backup verify`: reads every byte of each series, replays it, and compares the state with each base.

use std::io::Write;

use etcd_base::util::error_chain::ErrorChain;
use etcd_log::RaftIndex;
use etcd_storage::backup::{BackupError, BackupUrl, Base, Drafts, Identities, Run};
use etcd_storage::checkpoint::CheckpointFile;

use super::BackupCommandError;
use super::found::{Found, is_damage};
use super::replay::{Replay, lacks_start, read_base};
use crate::log::{CheckpointCount, ToolError, Verification, compare_checkpoint};

/// Verifies all backups at a URL. It has one of their files at a time.
///
/// # Errors
///
/// If a backup is damaged, or cannot be read. The others are verified too.
pub(crate) fn verify_all(
    from: &BackupUrl,
    identities: &Identities,
    out: &mut dyn Write,
) -> Result<(), BackupCommandError> {
    let all = Found::all(from, identities, &Drafts::Unnamed)?;
    let mut damaged = 0;
    let mut unverified = 0;
    for found in &all {
        writeln!(out, "{}:", found.series.location)?;
        match found.read(verify) {
            Ok(verification) => verification.write(out)?,
            Err(error @ ToolError::Backup(BackupError::NoIdentity(_))) => return Err(error.into()),
            Err(error) => {
                let is_unreadable =
                    matches!(error, ToolError::Backup(BackupError::Unreadable { .. }));
                let verdict = if is_damage(&error) && !is_unreadable {
                    damaged += 1;
                    "damaged"
                } else {
                    unverified += 1;
                    "not verified"
                };
                writeln!(out, "{verdict}: {}", ErrorChain(&error))?;
            }
        }
    }
    match (damaged, unverified) {
        (0, 0) => Ok(()),
        (0, _) => Err(BackupCommandError::NotVerified(unverified, all.len())),
        _ => Err(BackupCommandError::Invalid(damaged, all.len())),
    }
}

fn verify(found: &Found) -> Result<Verification, ToolError> {
    let Found { series, listing, .. } = found;
    let run = only_run(found)?;
    // A checkpoint without a record is that of a data directory, whose newest entries are not sealed.
    if let Some(newest) = listing.bases.last()
        && series.time_of(newest)?.is_some()
    {
        found.check_end()?;
    }
    let first = match run.parts.first() {
        Some(_) if run.bases.is_empty() => RaftIndex(0),
        // Its name does not tell whether an erasure has cut off what precedes a base.
        Some(part) => series.fetch_part_or_successor(part)?.file.entries().start,
        None => run.bases[0].next,
    };
    let leads_into_log = |start: Option<&Base>| start.map_or(RaftIndex(0), |it| it.next) >= first;
    let start =
        run.starts().find(|it| leads_into_log(*it)).ok_or_else(|| lacks_start(series, &run))?;
    // The replay skips these.
    for part in run.parts.iter().take_while(|part| start.is_some_and(|it| part.before <= it.index))
    {
        series.fetch_part_or_successor(part)?.verify()?;
    }

    let mut replay = Replay::start(series, &run, start)?;
    let mut count = CheckpointCount::default();
    let next = |replay: &Replay| replay.applied.map_or(RaftIndex(0), |id| id.index.next());
    for base in &listing.bases {
        let is_before = base.next <= next(&replay);
        while next(&replay) < base.next && replay.step(None)? {}
        let checkpoint = match read_base(series, base) {
            // Its machine has found it surplus.
            Err(_) if series.list()?.bases.iter().all(|it| it.next != base.next) => continue,
            read => read?,
        };
        if is_before {
            count.before += 1;
        } else if next(&replay) < base.next {
            count.behind += 1;
        } else {
            let path = series.location_of(&base.file.name).into();
            let file = CheckpointFile { path, index: base.index, ..CheckpointFile::default() };
            compare_checkpoint(&file, &checkpoint, replay.walk.state(), true)?;
            count.compared += 1;
        }
    }
    replay.go(None)?;

    let sizes: Vec<_> = run.parts.iter().map(|part| part.file.bytes).collect();
    Ok(Verification::of_sealed(replay.walk.state(), first..next(&replay), &sizes, count))
}

/// Returns the run with the parts. Fails if files are missing in it, or before it.
fn only_run(Found { series, listing, .. }: &Found) -> Result<Run, ToolError> {
    let mut runs = listing.runs();
    runs.retain(|run| !run.parts.is_empty() || listing.parts.is_empty());
    let newest = runs.pop().expect("a series that was found has files");
    let reach = newest.reach().unwrap_or(newest.before);
    let missing = match runs.last() {
        Some(earlier) => Some((earlier.last, newest.before)),
        None => series.expected_reach()?.filter(|it| *it < reach).map(|it| (it, reach)),
    };
    let Some((after, upto)) = missing else { return Ok(newest) };
    let why = format!("files are missing between the commands {} and {upto}", after.next());
    Err(BackupError::Damaged(why).into())
}

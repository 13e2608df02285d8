//! `etcd log import`: creates a data directory from an exported log.
//!
//! The new machine is the only member of a new cluster. The exported history is unchanged, and
//! followed by an entry for the new cluster:
//!
//! ```text
//! membership: this machine │ exported history … │ sync of a new cluster, leaves
//! ```
//!
//! The new cluster needs an ID of its own, because the exported one may still be running. Under the
//! same ID, the new machine and the old members would accept each other as peers.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use etcd_base::util::point_in_time::{Bound, PointInTime};
use etcd_log::RaftIndex;
use etcd_projections::{Position, State};

use super::ToolError;
use super::fork::{Fork, copy, fork};
use super::log_path::LogPath;
use super::protection::check_not_opened;
use super::recorded;
use super::secrets;
use super::source::{OpenedLog, Start};
use super::walk::{Read, Walk};
use crate::shared::new_cluster::{NewCluster, NewMachine, report_founder};

/// The arguments of an import.
#[derive(Clone, Debug)]
pub struct Import {
    /// The log.
    pub from: LogPath,
    /// The name of the new machine. The default is the name of the first machine in the log.
    pub name: Option<String>,
    /// The point in time at which to stop; `None` for the end.
    pub at: Option<PointInTime>,
    /// Whether the new cluster may be open, although the end of the log needs credentials.
    pub allows_open: bool,
}

/// Creates a data directory from a log.
///
/// # Errors
///
/// If the log cannot be read, has no end marker or contradicts itself, or if the directory is in
/// use or not empty. The directory is then left unchanged.
pub fn import(import: &Import, dir: &Path, out: &mut dyn Write) -> Result<(), ToolError> {
    if import.from.path.is_dir() {
        return import_directory(import, dir, out);
    }
    let mut machine = NewMachine::create(dir, "imported")?;
    let (mut walk, bound) = walk_to_import(import, dir)?;
    let mut log = machine.begin_log()?;
    let first_name = copy(&mut walk, bound, &mut log).map_err(|error| match error {
        ToolError::Replay(source) => {
            ToolError::Inconsistent { path: import.from.path.clone(), source }
        }
        error => error,
    })?;
    // Only the end marker proves that the file is complete.
    walk.skip_rest()?;
    walk.check_end(import.at, bound)?;
    if !import.allows_open
        && let Some(at) = import.at
    {
        check_not_opened(&OpenedLog::open(&import.from)?, walk.state(), at)?;
    }
    if let Some(name) = import.name.as_deref().map(Arc::from).or(first_name) {
        machine.identity.name = name;
    }
    log.close(NewCluster::Copy.batches(walk.state(), &machine.identity))?;
    let identity = machine.finish_after(walk.state(), NewCluster::Copy)?;
    let Position { index, time, .. } = walk.position();
    writeln!(out, "imported {} commands; the last is {index} at {time}", walk.commands())?;
    report_founder(&identity, out)?;
    Ok(secrets::report_omitted(walk.state(), dir, out)?)
}

/// A directory has no end marker to check, so its import is a fork.
fn import_directory(import: &Import, dir: &Path, out: &mut dyn Write) -> Result<(), ToolError> {
    let Import { from, name, at, allows_open } = import.clone();
    let at = at.unwrap_or(PointInTime::Ago(0));
    fork(&Fork { from, at, into: dir.to_owned(), name, allows_open }, out)
}

/// Starts the replay of an exported log, for a new directory. Also returns where it has to stop.
fn walk_to_import(import: &Import, dir: &Path) -> Result<(Walk, Option<Bound>), ToolError> {
    let Import { from, at, .. } = import;

    // A pipe may be larger than the free disk space, so it is only copied if it has to be read twice. A whole log need not be: it
    // keeps its erasures, which the new machine carries out.
    let is_read_once = from.is_pipe() && at.is_none();
    let mut state = State::new(1);
    let recorded = if is_read_once {
        recorded::read(from.read_once()?, from.clone(), true)?
    } else {
        let file = from.file_with_copy_in(dir)?;
        state = state.with_log_end(file.marked_end);
        recorded::read(file.bytes(), from.clone(), true)?
    };
    if let Some(first_state) = recorded.first_state {
        return Err(ToolError::NoBeginning { oldest: first_state.header.index.next() });
    }

    let mut reads = recorded.reads;
    if is_read_once {
        return Ok((Walk::new(state, reads), None));
    }
    let source = OpenedLog::open(from)?;
    let bound = at.map(|at| source.bound(at)).transpose()?;
    if bound.is_some() {
        // The digest in the end marker is compared only if the whole log is asked for.
        reads = Box::new(reads.filter(|read| !matches!(read, Ok(Read::End(_)))));
    }
    Ok((source.hide_erased(Start { state, reads, next: RaftIndex(0) })?, bound))
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, Command, Index, KeyPath, LogTime, RecordedBatch};
    use tempfile::NamedTempFile;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Writes a log of `batches` batches with two commands each, one per second.
    fn recording(batches: u64) -> NamedTempFile {
        let mut file = NamedTempFile::new().unwrap();
        let delete = Command::Delete { key: KeyPath::clean("/a").unwrap() };
        for number in 0..batches {
            let time = LogTime((number + 1) * SECOND);
            let batch = Batch::new(time, vec![delete.clone(); 2]);
            let line = RecordedBatch::new(Index(2 * number + 1), &batch);
            writeln!(file, "{}", serde_json::to_string(&line).unwrap()).unwrap();
        }
        file
    }

    fn last_imported(file: &NamedTempFile, to: Option<PointInTime>) -> Result<Index, ToolError> {
        let from = LogPath::new(file.path()).without_end(true);
        let import = Import { from, name: None, at: to, allows_open: false };
        let (mut walk, bound) = walk_to_import(&import, &std::env::temp_dir())?;
        walk.go(bound)?;
        walk.check_end(to, bound)?;
        Ok(walk.position().index)
    }

    #[test]
    fn log_is_imported_up_to_a_point_in_time() {
        let file = recording(10);
        for (to, last) in [
            (None, 20),
            (Some(PointInTime::Index(Index(20))), 20),
            (Some(PointInTime::Index(Index(7))), 7),
            (Some(PointInTime::Time(LogTime(10 * SECOND))), 20),
            (Some(PointInTime::Time(LogTime(11 * SECOND))), 20),
            (Some(PointInTime::Time(LogTime(4 * SECOND + 1))), 8),
            (Some(PointInTime::Ago(0)), 20),
            (Some(PointInTime::Ago(3 * SECOND)), 14),
            (Some(PointInTime::Ago(30 * SECOND)), 0),
        ] {
            assert_eq!(last_imported(&file, to).unwrap(), Index(last), "{to:?}");
        }
        for to in [PointInTime::Index(Index(21)), PointInTime::Time(LogTime::MAX)] {
            let late = last_imported(&file, Some(to)).err();
            assert!(
                matches!(late, Some(ToolError::NotReached { newest: Index(20), .. })),
                "{late:?}"
            );
        }
    }
}

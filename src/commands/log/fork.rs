//! `etcd log fork`: creates a cluster with the history of another one up to a point in time.
//!
//! ```text
//! membership: this machine │ history up to that point … │ sync of a new cluster, leaves
//! ```
//!
//! The result equals an import of an export up to that point. The original log is not changed.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use etcd_base::util::point_in_time::{Bound, PointInTime};
use etcd_base::util::printable::Printable;
use etcd_log::{Batch, Check, Command, Index, Payload};
use etcd_projections::{Position, State};
use etcd_storage::directory::data_dir::Identity;

use super::ToolError;
use super::log_path::LogPath;
use super::mirror_gaps::MirrorGaps;
use super::progress::Progress;
use super::protection::check_not_opened;
use super::secrets;
use super::source::OpenedLog;
use super::walk::{Read, Walk};
use crate::shared::new_cluster::{LogWriter, NewCluster, NewMachine, report_founder};

/// The name of the new machine if the log has none.
const DEFAULT_NAME: &str = "forked";

/// The arguments of a fork.
#[derive(Clone, Debug)]
pub(crate) struct Fork {
    /// The original log.
    pub from: LogPath,
    /// The point in time at which its history ends.
    pub at: PointInTime,
    /// The data directory of the new machine: it must be empty or not exist.
    pub into: PathBuf,
    /// The name of the new machine. The default is the name of the first machine in the log.
    pub name: Option<String>,
    /// Whether the new cluster may be open, although the end of the log needs credentials.
    pub allows_open: bool,
}

/// Creates a machine, as the only member of a new cluster, with the history up to a point in time.
///
/// # Errors
///
/// If the log cannot be read, lacks its beginning or does not contain the point in time, or if the
/// directory is in use or not empty. The directory is then left unchanged.
pub(crate) fn fork(fork: &Fork, out: &mut dyn Write) -> Result<(), ToolError> {
    let machine = NewMachine::create(&fork.into, DEFAULT_NAME)?;
    let (identity, state) = fork_into(machine, fork)?;
    let Position { index, time, .. } = state.position();
    writeln!(out, "forked after index {index}, at {time}")?;
    report_founder(&identity, out)?;
    writeln!(out, "start it: etcd -d {}", Printable(fork.into.display()))?;
    Ok(secrets::report_omitted(&state, &fork.into, out)?)
}

/// Writes the log of a new machine, and finishes it. Also returns the state after the copied history.
fn fork_into(mut machine: NewMachine, fork: &Fork) -> Result<(Identity, State), ToolError> {
    let source = &OpenedLog::open(&fork.from)?;
    if !source.has_beginning()? {
        let (before, _) = source.entries_as_stored()?;
        return Err(ToolError::NoBeginning { oldest: before.next() });
    }
    let bound = Some(source.bound(fork.at)?);
    let mut walk = source.walk(1)?.shown(Progress::of("fork", source));
    let mut log = machine.begin_log()?;
    machine.identity.name = match &fork.name {
        Some(name) => name.as_str().into(),
        None => first_name(source)?,
    };
    copy(&mut walk, bound, &mut log)?;
    if walk.position().index == Index(0) {
        return Err(ToolError::BeforeAll(fork.at));
    }
    walk.check_end(Some(fork.at), bound)?;
    MirrorGaps::of(source, walk.state()).check("at", Some(fork.at), walk.position())?;
    if !fork.allows_open {
        check_not_opened(source, walk.state(), fork.at)?;
    }
    log.close(NewCluster::Copy.batches(walk.state(), &machine.identity))?;
    Ok((machine.finish_after(walk.state(), NewCluster::Copy)?, walk.into_state()))
}

/// Copies the batches up to a bound. Returns the name of the first machine in them.
pub(super) fn copy(
    walk: &mut Walk,
    bound: Option<Bound>,
    log: &mut LogWriter,
) -> Result<Option<Arc<str>>, ToolError> {
    let mut name = None;
    while let Some(step) = walk.next(bound)? {
        let Payload::Batch(batch) = step.payload else { continue };
        name = name.or_else(|| joined_name(&batch));
        // The entries of the new log have other numbers.
        let check = batch.check.map(|check| Check { entry: None, ..check });
        let batch = secrets::lock_omitted(&batch).unwrap_or_else(|| Arc::unwrap_or_clone(batch));
        log.append(Arc::new(Batch { check, ..batch }))?;
    }
    Ok(name)
}

/// Returns the name of the first machine in a log, which may join after the point in time.
fn first_name(source: &OpenedLog) -> Result<Arc<str>, ToolError> {
    for read in source.entries_as_stored()?.1 {
        let Read::Entry { payload: Payload::Batch(batch), .. } = read? else { continue };
        if let Some(name) = joined_name(&batch) {
            return Ok(name);
        }
    }
    Ok(DEFAULT_NAME.into())
}

fn joined_name(batch: &Batch) -> Option<Arc<str>> {
    batch.commands.iter().find_map(|command| match command {
        Command::Join(machine) => Some(Arc::clone(&machine.name)),
        _ => None,
    })
}

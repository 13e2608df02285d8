//! `etcd log fork`: creates a cluster with the history of another one up to a point in time.
//!
//! ```text
//! membership: this machine │ history up to that point … │ sync of a new cluster, leaves
//! ```
//!
//! The result equals an import of an export up to that point. The original log is not changed.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etcd_log::{Batch, Check, Command, Index, Payload, RaftIndex};
use etcd_projections::Position;

use super::ToolError;
use super::new_log::write_log;
use super::progress::Progress;
use super::source::{LogPath, Source};
use super::walk::Read;
use crate::storage::data_dir::{DataDir, DataDirError, Identity};
use crate::tools::new_cluster::Founding;
use crate::util::point_in_time::PointInTime;
use crate::util::printable::Printable;

/// The arguments of a fork.
#[derive(Clone, Debug)]
pub struct Fork {
    /// The original log.
    pub from: LogPath,
    /// The point in time at which its history ends.
    pub at: PointInTime,
    /// The data directory of the new machine: it must be empty or not exist.
    pub into: PathBuf,
    /// The name of the new machine. The default is the name of the first machine in the log.
    pub name: Option<String>,
    /// Whether another log is known to have later commands. If so, a time after the end of this log
    /// is an error.
    pub is_outdated: bool,
}

/// Creates a machine, as the only member of a new cluster, with the history up to a point in time.
///
/// # Errors
///
/// If the log cannot be read, lacks its beginning or does not contain the point in time, or if the
/// directory is in use or not empty. The directory is then left unchanged.
pub fn fork(fork: &Fork, out: &mut dyn Write) -> Result<(), ToolError> {
    let data_dir = DataDir::open(&fork.into)?;
    match fork_into(&data_dir, fork, Founding::Copy) {
        Ok((identity, position)) => report(&identity, position, &fork.into, out),
        Err(error) => {
            data_dir.remove_created();
            Err(error)
        }
    }
}

/// Creates the machine in a locked directory.
pub(in crate::tools) fn fork_into(
    data_dir: &DataDir,
    fork: &Fork,
    founding: Founding,
) -> Result<(Identity, Position), ToolError> {
    let source = &Source::open(&fork.from)?;
    if data_dir.identity()?.is_some() || data_dir.wal().exists() || data_dir.archive().exists() {
        return Err(DataDirError::NotEmpty(data_dir.path().to_owned()).into());
    }
    data_dir.check_other_etcd()?;
    if let Some(opened) = source.directory().filter(|opened| opened.log.first() > RaftIndex(0)) {
        return Err(ToolError::NoBeginning(opened.log.first()));
    }
    let bound = source.bound(fork.at)?;
    let name = fork.name.clone().map_or_else(|| first_name(source), Ok)?;
    let identity = Identity::founder(&name);
    let mut walk = source.walk(1)?.shown(Progress::of("fork", source));
    if fork.is_outdated {
        walk = walk.reject_times_after_end();
    }
    let (mut is_over, mut last_batches) = (false, Vec::new().into_iter());
    let batches = std::iter::from_fn(|| {
        while !is_over {
            match walk.next(Some(bound)) {
                Ok(Some(step)) => match step.payload {
                    Payload::Batch(batch) => return Some(Ok(Arc::new(renumbered(&batch)))),
                    Payload::Blank | Payload::Membership(_) => {}
                },
                Ok(None) => {
                    is_over = true;
                    let reached = walk.check_end(Some(fork.at), Some(bound));
                    let state = walk.state();
                    if state.position().index == Index(0) {
                        return Some(Err(ToolError::BeforeAll(fork.at)));
                    }
                    if let Err(error) = reached {
                        return Some(Err(error));
                    }
                    last_batches = founding.batches(state, &identity).into_iter();
                }
                Err(error) => {
                    is_over = true;
                    return Some(Err(error));
                }
            }
        }
        last_batches.next().map(Ok)
    });
    write_log(data_dir, identity.node, batches)?;
    // Write the identity last: it marks the directory as complete.
    data_dir.claim(&identity, founding.format(walk.state()))?;
    Ok((identity, walk.position()))
}

/// Returns a batch for a log whose entries have other numbers.
fn renumbered(batch: &Batch) -> Batch {
    let check = batch.check.map(|check| Check { entry: None, ..check });
    Batch { check, ..batch.clone() }
}

/// Returns the name of the first machine in a log.
fn first_name(source: &Source) -> Result<String, ToolError> {
    for read in source.unfolded()?.1 {
        let Read::Entry { payload: Payload::Batch(batch), .. } = read? else { continue };
        for command in &batch.commands {
            if let Command::Join(machine) = command {
                return Ok(machine.name.to_string());
            }
        }
    }
    Ok("forked".to_owned())
}

fn report(
    identity: &Identity,
    position: Position,
    into: &Path,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let Position { index, time, .. } = position;
    let (name, cluster) = (Printable(&identity.name), identity.cluster);
    writeln!(out, "forked after index {index}, at {time}")?;
    writeln!(
        out,
        "machine {name} is the first machine of new cluster {cluster}, which others can join"
    )?;
    Ok(writeln!(out, "start it: etcd -d {}", Printable(into.display()))?)
}

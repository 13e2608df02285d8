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
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etcd_projections::Position;

use super::ToolError;
use super::fork::copy;
use super::recorded::walk_to_import;
use crate::tools::new_cluster::{NewCluster, NewMachine, report_founder};
use crate::util::point_in_time::PointInTime;

/// The arguments of an import.
#[derive(Clone, Debug)]
pub struct Import {
    /// The exported log; `-` for standard input.
    pub file: PathBuf,
    /// The name of the new machine. The default is the name of the first machine in the log.
    pub name: Option<String>,
    /// Whether to accept a log without an end marker.
    pub without_end: bool,
    /// The point in time at which to stop; `None` for the end.
    pub to: Option<PointInTime>,
}

/// Creates a data directory from an exported log.
///
/// # Errors
///
/// If the log cannot be read, has no end marker or contradicts itself, or if the directory is in
/// use or not empty. The directory is then left unchanged.
pub fn import(import: &Import, dir: &Path, out: &mut dyn Write) -> Result<(), ToolError> {
    let mut machine = NewMachine::create(dir, "imported")?;
    let (mut walk, bound) = walk_to_import(import)?;
    let mut log = machine.begin_log()?;
    let first_name = copy(&mut walk, bound, &mut log).map_err(|error| match error {
        ToolError::Replay(source) => ToolError::Inconsistent { path: import.file.clone(), source },
        error => error,
    })?;
    // Only the end marker proves that the file is complete.
    walk.skip_rest()?;
    walk.check_end(import.to, bound)?;
    if let Some(name) = import.name.as_deref().map(Arc::from).or(first_name) {
        machine.identity.name = name;
    }
    log.close(NewCluster::Copy.batches(walk.state(), &machine.identity))?;
    let identity = machine.finish_after(walk.state(), NewCluster::Copy)?;
    let Position { index, time, .. } = walk.position();
    writeln!(out, "imported {} commands; the last is {index} at {time}", walk.commands())?;
    Ok(report_founder(&identity, out)?)
}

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

use etcd_projections::{Position, Skipped, State};

use super::ToolError;
use super::new_log::write_log;
use super::recorded::Recorded;
use crate::storage::data_dir::{DataDir, DataDirError, Identity};
use crate::tools::new_cluster::Founding;
use crate::util::point_in_time::PointInTime;
use crate::util::printable::Printable;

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
    let data_dir = DataDir::open(dir)?;
    match import_into(&data_dir, import) {
        Ok((identity, state)) => {
            let Position { index, time, .. } = state.position();
            let commands = index.0 - Skipped::of(state.tree()).unused_numbers();
            let Identity { name, cluster, .. } = identity;
            writeln!(out, "imported {commands} commands; the last is {index} at {time}")?;
            let what = "is the first machine of new cluster";
            let name = Printable(name);
            Ok(writeln!(out, "machine {name} {what} {cluster}, which others can join")?)
        }
        Err(error) => {
            data_dir.remove_created();
            Err(error)
        }
    }
}

/// Imports into a locked directory. Returns the new identity, and the state at which the import
/// ended.
fn import_into(data_dir: &DataDir, import: &Import) -> Result<(Identity, State), ToolError> {
    if data_dir.identity()?.is_some() || data_dir.wal().exists() || data_dir.archive().exists() {
        return Err(DataDirError::NotEmpty(data_dir.path().to_owned()).into());
    }
    data_dir.check_other_etcd()?;
    let mut recorded = Recorded::open(import)?;
    let founder = Identity::founder("imported");
    let mut is_over = false;
    let batches = std::iter::from_fn(|| {
        if is_over {
            return None;
        }
        let next = recorded.next().transpose();
        is_over = !matches!(next, Some(Ok(_)));
        next.or_else(|| Some(Ok(Founding::Copy.last_batch(recorded.state(), &founder))))
    });
    write_log(data_dir, founder.node, batches)?;
    let name = import.name.as_deref().map(Arc::from).or_else(|| recorded.first_name());
    let identity = Identity { name: name.unwrap_or_else(|| Arc::clone(&founder.name)), ..founder };
    // Write the identity last: it marks the directory as complete.
    data_dir.claim(&identity, Founding::Copy.format(recorded.state()))?;
    Ok((identity, recorded.state().clone()))
}

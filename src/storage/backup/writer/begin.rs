//! Beginning a series: with all history of the machine, or with its newest checkpoint if that would not fit.

use etcd_log::{Index, RaftIndex, Retain};

use super::tail::Tail;
use super::{Boundary, Writer};
use crate::backup::BackupError;
use crate::backup::layout::Series;
use crate::backup::series::StoredSeries;
use crate::backup::shared::{Ownership, WriterAction};
use crate::backup::source::{BackupSource, bytes_of};
use crate::backup::task::BackupTask;
use crate::checkpoint::CheckpointFile;
use crate::erasure_pass::LogFiles;

/// What the directories and the small files of a series may take.
const MARKER_BYTES: u64 = 64 << 10;

impl Writer {
    /// Begins a series that has no part and no base.
    pub(super) fn begin(
        task: &BackupTask,
        name: Series,
        mut series: StoredSeries,
        action: WriterAction,
    ) -> Result<Self, BackupError> {
        let source = &task.source;
        let erasures = source.erasures();
        if erasures.files == LogFiles::Mixed {
            return Err(BackupError::Erasing);
        }
        series.clear_up()?;
        let token = series.take_ownership()?;
        series.set_recipient(task.recipient.as_ref())?;
        series.limit_erased(Index(0))?;
        series.set_erased(&erasures.erasures)?;
        if series.start()? > Index(0) {
            series.set_start(Index(0))?;
        }

        let mut checkpoints = source.usable_checkpoints()?;
        if action == WriterAction::SkipAhead || !has_room_for_history(task, &series, &checkpoints) {
            checkpoints.reverse();
        } else if source.log.first() == RaftIndex(0) {
            checkpoints.clear();
        }
        let end = store_first_base(source, &series, &checkpoints)?;
        Ok(Self::new(task, Ownership { series: name, token }, series, end, Tail::new(task)))
    }
}

/// Returns the space that a destination needs for a checkpoint of some size, also as the first of a series. The
/// next checkpoint may be a little larger.
pub(super) fn room_for(checkpoint_bytes: u64) -> u64 {
    checkpoint_bytes + checkpoint_bytes / 4 + MARKER_BYTES
}

/// Returns false if the retention would have to delete the machine's history again.
fn has_room_for_history(
    task: &BackupTask,
    series: &StoredSeries,
    checkpoints: &[CheckpointFile],
) -> bool {
    let limit = match task.continuous.as_ref().map(|continuous| continuous.retain) {
        None | Some(Retain::Forever) => return true,
        Some(Retain::Bytes(limit)) => limit,
        Some(Retain::Age(_)) => u64::MAX,
    };
    let (_, log_bytes) = task.source.log.archived();
    let needed = log_bytes + 2 * room_for(checkpoints.last().map_or(0, bytes_of));
    needed <= limit.min(series.destination.free_bytes().unwrap_or(u64::MAX))
}

/// Stores the first intact one of some checkpoints, if there is one. Returns where the first part begins.
fn store_first_base(
    source: &BackupSource,
    series: &StoredSeries,
    checkpoints: &[CheckpointFile],
) -> Result<Boundary, BackupError> {
    for file in checkpoints {
        let Some(held) = source.hold(file, &series.drafts)? else { continue };
        series.set_reach(file.index)?;
        series.store_base(&held.name, &held.path, held.time)?;
        return before_base(source, file);
    }
    let first = source.log.first();
    if first > RaftIndex(0) {
        return Err(BackupError::NoStart(first));
    }
    series.set_reach(Index(0))?;
    Ok(Boundary::default())
}

/// Returns where the first part after a base begins. It includes the last command of the base if possible, since
/// the log tools need a part, and so does the comparison with other histories.
pub(super) fn before_base(
    source: &BackupSource,
    base: &CheckpointFile,
) -> Result<Boundary, BackupError> {
    let (next, last) = source.log.find(base.index)?;
    if last < base.index {
        return Ok(Boundary { last, next });
    }
    Ok(Boundary { last: base.index, next: base.raft_index.next() })
}

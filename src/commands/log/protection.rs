//! Whether the keys of a log need credentials. A copy of an earlier state must not be a way around them.

use etcd_base::util::point_in_time::PointInTime;
use etcd_projections::State;

use super::ToolError;
use super::mirror_gaps::MirrorGaps;
use super::source::OpenedLog;

/// Returns whether a state has authentication, or is that of a mirror whose source has.
pub(crate) fn needs_credentials(state: &State) -> bool {
    let mirror = state.tree().mirror();
    state.access().is_enabled() || mirror.is_some_and(|mirror| mirror.source.is_protected)
}

/// Refuses an earlier state of a log as that of a new cluster, if only the end of the log needs credentials.
pub(super) fn check_not_opened(
    source: &OpenedLog,
    earlier: &State,
    at: PointInTime,
) -> Result<(), ToolError> {
    if needs_credentials(earlier) {
        return Ok(());
    }
    // Damage must not keep the tools from the history before it.
    let (later, _knows_end) = MirrorGaps::with_newest(source, earlier);
    if needs_credentials(later.newest()) { Err(ToolError::WouldBeOpen(at)) } else { Ok(()) }
}

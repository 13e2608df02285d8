//! Replays without erased values. An erasure hides its values at once, but the files keep them until a machine has cleaned
//! them.

use etcd_base::util::point_in_time::Bound;
use etcd_log::{Index, Payload};
use etcd_projections::{Erasures, Redaction, Survey};

use super::ToolError;
use super::source::OpenedLog;
use super::walk::Walk;

/// Returns the replay that `start` makes, without the values that later erasures cover. Finding those takes another replay,
/// so `start` may be called twice.
pub(super) fn hide_erased(
    source: &OpenedLog,
    start: impl Fn() -> Result<Walk, ToolError>,
) -> Result<Walk, ToolError> {
    let mut newest = source.walk_from_newest()?;
    newest.go(None)?;
    hide_values_of(&newest.into_state().tree().erasures(), start)
}

/// As [`hide_erased`], given the erasures at the end of the log.
pub(super) fn hide_values_of(
    erasures: &Erasures,
    start: impl Fn() -> Result<Walk, ToolError>,
) -> Result<Walk, ToolError> {
    let mut ahead = start()?;
    let erasures = erasures.after(ahead.position().index);
    if erasures.is_empty() {
        return Ok(ahead);
    }

    let end = Some(Bound::Index(erasures.last()));
    let mut redaction = Redaction::new(erasures, Index(0));
    let mut survey = Survey::default();
    while let Some(step) = ahead.next(end)? {
        if let Payload::Batch(batch) = &step.payload {
            redaction.survey(&mut survey, batch, &step.commits);
        }
    }
    drop(ahead);
    redaction.enter(survey);
    start()?.redacted(redaction)
}

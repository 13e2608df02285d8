//! `etcd log replay`: rebuilds the state from the log.

use etcd_base::util::point_in_time::{Bound, PointInTime};
use etcd_log::LogTime;
use etcd_machine::past::LaterFacts;
use etcd_projections::State;

use super::ToolError;
use super::log_path::LogPath;
use super::mirror_gaps::MirrorGaps;
use super::progress::Progress;
use super::source::OpenedLog;
use super::span::report_last;
use super::walk::{AppliedEntry, Walk};

/// Replays a log up to a point in time, with a ring of `ring` events.
///
/// # Errors
///
/// If the log cannot be read or does not contain the point in time. If it ends before the requested
/// command, it is replayed to its end, with a warning.
pub fn replay(from: &LogPath, to: Option<PointInTime>, ring: usize) -> Result<State, ToolError> {
    let source = OpenedLog::open(from)?;
    replay_with(&source, source.walk(ring)?, to, |_, _| Ok(()))
}

/// As [`replay`], from a given start. Passes each entry to `visit`, with the state after it.
pub(super) fn replay_with(
    source: &OpenedLog,
    walk: Walk,
    to: Option<PointInTime>,
    mut visit: impl FnMut(AppliedEntry, &State) -> Result<(), ToolError>,
) -> Result<State, ToolError> {
    let bound = to.map(|to| source.bound(to)).transpose()?;
    let mut walk = walk.shown(Progress::of("replay", source));
    walk.check_start(to, bound)?;
    while let Some(entry) = walk.next(bound)? {
        visit(entry, walk.state())?;
    }
    match walk.check_end(to, bound) {
        Err(ToolError::NotReached { point: point @ PointInTime::Index(_), newest }) => {
            report_last(point, newest);
        }
        checked => checked?,
    }
    if to.is_some() {
        MirrorGaps::of(source, walk.state()).check("to", to, walk.position())?;
    } else if walk.state().tree().mirror().is_some_and(|mirror| !mirror.is_complete()) {
        tracing::warn!("the log ends in a gap of the mirror: its source has never had this state");
    }
    Ok(walk.into_state())
}

/// The state at a point in time.
pub(crate) struct StateAt {
    pub state: State,
    /// The time for which expiries are computed.
    pub time: LogTime,
    pub(crate) later_facts: LaterFacts,
    /// Whether that is from the end of the log, and not from before damage.
    pub(crate) knows_end: bool,
}

impl StateAt {
    /// Describes a state with what a `later` one knows of it. `asked` is the point, if that is a time.
    pub(crate) fn new(
        state: State,
        asked: Option<LogTime>,
        later: &MirrorGaps,
        knows_end: bool,
    ) -> Result<Self, ToolError> {
        let time = asked.unwrap_or(state.position().time);
        let newest = later.newest().tree();
        let last = later.newest().position().time;
        // An ordinary cluster has no writes after its log. The source of a mirror may have.
        if newest.mirror().is_some() && time > last {
            let revision = PointInTime::Revision(newest.revision());
            return Err(ToolError::InGap(format!(
                "{time} is after the last command of the mirror, at {last}; name a revision, such as {revision}"
            )));
        }
        let mut later_facts = LaterFacts::of(later.newest(), state.tree());
        later_facts.behind_since = later_facts.behind_since.or(newest.mirror().map(|_| last));
        Ok(Self { state, time, later_facts, knows_end })
    }
}

/// Replays a log up to a point in time that it must contain, or to its end.
pub(crate) fn state_at(from: &LogPath, at: Option<PointInTime>) -> Result<StateAt, ToolError> {
    let source = OpenedLog::open(from)?;
    let bound = at.map(|at| source.bound(at)).transpose()?;
    let walk = if at.is_some() { source.walk(1)? } else { source.walk_from_newest()? };
    let mut walk = walk.shown(Progress::of("replay", &source));
    walk.check_start(at, bound)?;
    walk.go(bound)?;
    walk.check_end(at, bound)?;
    let (gaps, knows_end) = MirrorGaps::with_newest(&source, walk.state());
    gaps.check("at", at, walk.position())?;
    let asked = if let Some(Bound::Time(time)) = bound { Some(time) } else { None };
    StateAt::new(walk.into_state(), asked, &gaps, knows_end)
}

/// Replays a log from its newest checkpoint to its end.
pub(crate) fn newest_state(from: &LogPath) -> Result<State, ToolError> {
    let source = OpenedLog::open(from)?;
    let mut walk = source.newest()?.walk_as_stored().shown(Progress::of("replay", &source));
    walk.go(None)?;
    Ok(walk.into_state())
}

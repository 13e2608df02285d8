//! The gaps in the log of a mirror, in which no tool returns a state.
//!
//! A state knows neither later gaps nor the end of an open one, so they are read at the end of the log.

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::point_in_time::PointInTime;
use etcd_machine::past::{KnownGaps, PastError};
use etcd_projections::{KeyTree, Position, State};
use etcd_server::api::v1::gap_text::read_in_gap;

use super::ToolError;
use super::source::OpenedLog;

/// The last state of a mirror's log, or any state of another log.
pub(crate) struct MirrorGaps(State);

impl MirrorGaps {
    /// Returns the gaps that the last state of a log knows.
    pub(crate) fn at_end(state: State) -> Self {
        Self(state)
    }

    /// Reads the gaps of a log that has a state. It reads nothing if that shows an ordinary cluster.
    pub(super) fn of(source: &OpenedLog, reached: &State) -> Self {
        let mut gaps = Self(reached.clone());
        // Damage must not keep the tools from the history before it.
        if may_be_mirror(reached.tree())
            && let Err(error) = gaps.read_to_end(source, may_be_mirror)
            && gaps.0.tree().mirror().is_some()
        {
            let (index, error) = (gaps.0.position().index, ErrorChain(&error));
            tracing::warn!("cannot look for gaps of the mirror after command {index}: {error}");
        }
        gaps
    }

    /// As [`Self::of`], and reads any log to its end. Also returns whether that has succeeded.
    pub(super) fn with_newest(source: &OpenedLog, reached: &State) -> (Self, bool) {
        let mut gaps = Self(reached.clone());
        let read = gaps.read_to_end(source, |_| true).inspect_err(|error| {
            let (index, error) = (gaps.0.position().index, ErrorChain(error));
            tracing::warn!("cannot read the log after command {index}: {error}");
        });
        (gaps, read.is_ok())
    }

    fn read_to_end(
        &mut self,
        source: &OpenedLog,
        goes_on: fn(&KeyTree) -> bool,
    ) -> Result<(), ToolError> {
        let mut walk = source.newest()?.walk_as_stored();
        let mut read = Ok(true);
        while matches!(read, Ok(true)) && goes_on(walk.state().tree()) {
            read = walk.next(None).map(|entry| entry.is_some());
        }
        if walk.position() > self.0.position() {
            self.0 = walk.into_state();
        }
        read.map(drop)
    }

    /// Refuses the state at a position, which is that of a point in time or else the end of the log, if a gap
    /// hides it. `subject` names the point in the error.
    pub(crate) fn check(
        &self,
        subject: &str,
        point: Option<PointInTime>,
        at: Position,
    ) -> Result<(), ToolError> {
        let point = point.unwrap_or(PointInTime::Index(at.index));
        match KnownGaps::of(self.0.tree()).check_outside(point, self.0.position().time, at) {
            Err(PastError::InGap { moment, gap }) => {
                Err(ToolError::InGap(read_in_gap(subject, moment, &gap)))
            }
            _ => Ok(()),
        }
    }

    /// Returns the last state that it has read.
    pub(crate) fn newest(&self) -> &State {
        &self.0
    }
}

fn may_be_mirror(tree: &KeyTree) -> bool {
    tree.mirror().is_some() || tree.is_unused()
}

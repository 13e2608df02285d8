//! The three projections after one point of a served replay: the key tree, the watch ring and the expiry index.
//!
//! They are read from the state that the fold has there. The replays of a running machine have no ring, and lack values.

use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::publishing::replay::ReplayError;
use etcd_log::{Batch, Entry, KeyPath, LogTime, Payload};
use etcd_projections::{Erasures, State, TreeEvent};
use tokio_stream::StreamExt as _;

use super::point::LogPoint;
use super::row::LogRow;
use super::step::Step;
use super::{LogViewError, Waiting};
use crate::past::commits::CommitsError;
use crate::past::handle::Past;
use crate::upkeep::{ReplayStart, next_entry};

/// The maximum number of listed changes.
const CHANGES: usize = 100;

/// The number of listed events of the ring, and of deadlines.
const LISTED: usize = 10;

/// So many commands before a point, a state is kept for the steps that follow.
const NEARBY: u64 = 500;

/// A step, and a part of each projection after it.
#[derive(Debug)]
pub struct ProjectionsAt {
    pub row: LogRow,
    /// The number of keys and directories in the tree.
    pub keys: usize,
    /// The number of changes of the step, those of the system's keys too.
    pub changed: usize,
    /// The first of them.
    pub changes: Vec<Arc<TreeEvent>>,
    pub ring_length: usize,
    /// The last events of the ring, oldest first.
    pub ring_end: Vec<Arc<TreeEvent>>,
    pub deadlines: usize,
    /// The earliest of them.
    pub next_deadlines: Vec<(LogTime, KeyPath)>,
}

impl ProjectionsAt {
    fn of(step: Step<'_>, state: &State) -> Self {
        let ring = state.ring();
        let deadlines = state.expiry().iter().take(LISTED);
        Self {
            // A served replay has no erased value in its log.
            row: LogRow::of(step, &Erasures::default()),
            keys: state.tree().len(),
            changed: step.changes().count(),
            changes: step.changes().take(CHANGES).map(|it| Arc::clone(it.event())).collect(),
            ring_length: ring.len(),
            ring_end: ring.events().skip(ring.len().saturating_sub(LISTED)).cloned().collect(),
            deadlines: state.expiry().len(),
            next_deadlines: deadlines.map(|(time, key)| (time, key.clone())).collect(),
        }
    }
}

impl Past {
    /// Returns the projections after a point; `None` if the log has no such point, or this is no served replay.
    pub(crate) async fn projections_at(
        &self,
        point: LogPoint,
        timeout: Duration,
    ) -> Result<Option<ProjectionsAt>, LogViewError> {
        if !self.is_replay {
            return Ok(None);
        }
        let replaying = self.in_replay(timeout, |past, waiting| async move {
            let projections = past.replay_to_point(point, &waiting).await;
            waiting.respond(projections);
        });
        replaying.await
    }

    async fn replay_to_point(
        &self,
        point: LogPoint,
        waiting: &Waiting<Option<ProjectionsAt>>,
    ) -> Result<Option<ProjectionsAt>, CommitsError> {
        let ReplayStart { applied, mut state } = self.start_for(point).await?;
        let mut entries = self.log.read(next_entry(applied)..next_entry(self.published.applied()));
        while let Some(entry) = entries.next().await {
            waiting.check()?;
            let entry = entry.map_err(ReplayError::from)?;
            let Some(whole) = entry.batch() else { continue };
            let Some(left) = point.index.0.checked_sub(state.state().position().index.0) else {
                break;
            };
            let part = beginning_of(whole, left);
            let is_cut = part.commands.len() < whole.commands.len();
            let payload = Payload::Batch(Arc::clone(&part));
            let commits = state.apply(&Entry { id: entry.id, payload })?;
            match Step::all_of(&part, &commits).last() {
                Some(step) if step.point() == point => {
                    return Ok(Some(ProjectionsAt::of(step, state.state())));
                }
                _ if is_cut => break,
                _ => {}
            }
            if left > NEARBY && left - part.indexes().min(left) <= NEARBY {
                self.upkeep.keep_recent(state.state(), entry.id);
            }
        }
        Ok(None)
    }
}

/// Returns a batch with at most so many commands. Without any, it only lets the clock advance.
fn beginning_of(batch: &Arc<Batch>, commands: u64) -> Arc<Batch> {
    match usize::try_from(commands) {
        Ok(commands) if commands < batch.commands.len() => Arc::new(batch.first(commands)),
        _ => Arc::clone(batch),
    }
}

//! Finds a revision in a log, by replaying it.
//!
//! A replay stops after a command or at a time. So it cannot stop at a revision that an expiry has made
//! if further keys changed at the same logged time.

use etcd_base::util::point_in_time::{Bound, PointInTime};
use etcd_log::Revision;
use etcd_machine::past::end_of_listing;

use super::ToolError;
use super::walk::Walk;

/// Returns where a replay stops to have the keys of a revision.
pub(crate) fn bound_of(revision: Revision, mut walk: Walk) -> Result<Bound, ToolError> {
    let (point, start) = (PointInTime::Revision(revision), walk.position().index);
    if revision < walk.state().tree().revision() {
        return Err(ToolError::NoLongerKept { point, oldest: start });
    }
    let (mut bound, mut reached) = (Bound::Index(start), walk.state().tree().revision());
    while let Some(step) = walk.next(None)? {
        // The listing of a mirror has its revision before it has all keys.
        let tree = walk.state().tree();
        if tree.revision() >= revision
            && let Some(listed) = end_of_listing(tree, revision)
        {
            return Ok(Bound::Index(listed.index.max(start)));
        }
        for commit in &step.commits {
            let at = commit.position;
            if commit.revision > revision {
                let is_exact = bound != Bound::Time(at.time);
                let inside = ToolError::InsideBatch { point, index: at.index };
                return if is_exact { Ok(bound) } else { Err(inside) };
            }
            if commit.revision > reached || commit.client_changes().next().is_some() {
                reached = commit.revision;
                bound = if commit.is_of_command() {
                    Bound::Index(at.index)
                } else {
                    Bound::Time(at.time)
                };
            }
        }
    }
    if reached < revision {
        return Err(ToolError::NotReached { point, newest: walk.position().index });
    }
    Ok(bound)
}

//! The gaps of the event store: the parts of the history whose events it lacks.

use std::ops::Range;

use etcd_projections::Position;

use super::store::EventStore;

impl EventStore {
    /// Returns the gaps before the newest position, oldest first.
    pub fn gaps(&self) -> Vec<Range<Position>> {
        let newest = self.newest();
        let mut gaps = Vec::new();
        let mut end = Position::default();
        for range in self.ranges().into_iter().chain([newest..newest]) {
            if end < range.start {
                gaps.push(end..range.start);
            }
            end = end.max(range.end);
        }
        gaps
    }
}

//! Reading the entries of several runs as one sequence, sorted by key and event.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::sync::Arc;

use etcd_log::EventNumber;

use super::keys::Bounds;
use super::node::{Item, NodeReader};
use super::run::{DamagedRun, Run};
use super::{Effect, EventSpan};

/// A run, and the events of interest in it.
pub(super) type RunPart = (Arc<Run>, EventSpan);

/// The entries of some runs in a range of keys. Holds one node for each level of each run.
pub(super) struct MergedCursor {
    /// The cursors that have an entry, the one with the lowest on top.
    cursors: BinaryHeap<RunCursor>,
}

impl MergedCursor {
    /// Moves to the first entry.
    pub(super) fn new(parts: &[RunPart], range: &Bounds) -> Result<Self, DamagedRun> {
        let mut cursors = BinaryHeap::new();
        for (run, span) in parts {
            let mut cursor = RunCursor {
                path: run.root()?.into_iter().collect(),
                run: Arc::clone(run),
                span: *span,
                range: range.clone(),
                entry: (span.after, Effect::Updated),
            };
            if cursor.advance(|key| *key < *range.start)? {
                cursors.push(cursor);
            }
        }
        Ok(Self { cursors })
    }

    /// Returns the current entry; `None` at the end.
    pub(super) fn entry(&self) -> Option<(&[u8], EventNumber, Effect)> {
        self.cursors.peek().map(|cursor| (cursor.key(), cursor.entry.0, cursor.entry.1))
    }

    /// Moves to the next entry.
    pub(super) fn advance(&mut self) -> Result<(), DamagedRun> {
        self.advance_lowest(|_| false)
    }

    /// Moves past the entries whose keys are passed, without reading the nodes that have only such entries.
    pub(super) fn pass(&mut self, is_passed: impl Fn(&[u8]) -> bool) -> Result<(), DamagedRun> {
        while self.entry().is_some_and(|(key, ..)| is_passed(key)) {
            self.advance_lowest(&is_passed)?;
        }
        Ok(())
    }

    fn advance_lowest(&mut self, is_passed: impl Fn(&[u8]) -> bool) -> Result<(), DamagedRun> {
        let Some(mut lowest) = self.cursors.peek_mut() else { return Ok(()) };
        if !lowest.advance(is_passed)? {
            PeekMut::pop(lowest);
        }
        Ok(())
    }
}

/// A position in one run.
struct RunCursor {
    run: Arc<Run>,
    span: EventSpan,
    range: Bounds,
    /// The nodes from the root down to the current entry.
    path: Vec<NodeReader>,
    entry: (EventNumber, Effect),
}

impl RunCursor {
    fn key(&self) -> &[u8] {
        self.path.last().map_or(&[], NodeReader::key)
    }

    /// Moves to the next entry of interest whose key is not passed. Returns whether there is one.
    fn advance(&mut self, is_passed: impl Fn(&[u8]) -> bool) -> Result<bool, DamagedRun> {
        while let Some(node) = self.path.last_mut() {
            let Some(item) = node.next().map_err(|_| self.run.damaged())? else {
                self.path.pop();
                continue;
            };
            let is_wanted = self.span.overlaps(item.summary().span) && !is_passed(node.key());
            match item {
                Item::Child(place, _) if is_wanted => self.path.push(self.run.node(place)?),
                _ if *self.range.end <= *node.key() => break,
                Item::Entry(event, effect) if is_wanted => {
                    self.entry = (event, effect);
                    return Ok(true);
                }
                Item::Entry(..) | Item::Child(..) => {}
            }
        }
        Ok(false)
    }
}

impl Ord for RunCursor {
    /// Reversed, since the heap has the greatest on top.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.key(), other.entry.0).cmp(&(self.key(), self.entry.0))
    }
}

impl PartialOrd for RunCursor {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for RunCursor {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for RunCursor {}

//! The mask: hides erased values from readers, from the command on, until they have left the files.
//!
//! A response or a stream that had read a value before the command may still send it.

use std::sync::Arc;

use etcd_base::util::lock::lock;
use etcd_log::{Index, KeyRange};
use etcd_projections::{Erasures, Position};

use super::index::EventSpan;
use super::reader::EventGap;
use super::record::{Record, RecordKind};
use super::store::EventStore;

/// The erasures that the files do not reflect yet.
#[derive(Debug, Default)]
pub(super) struct Masks {
    pending: Arc<Erasures>,
    /// The newest erasure that they do reflect.
    done: Index,
}

impl EventStore {
    /// Hides the values of these erasures, which must be all that there are.
    pub fn note_erasures(&self, erasures: &Erasures) {
        let mut masks = lock(&self.masks);
        masks.pending = Arc::new(erasures.after(masks.done));
    }

    /// Notes that the values of an erasure and of all earlier ones have left the files.
    pub fn note_erased(&self, done: Index) {
        let mut masks = lock(&self.masks);
        *masks = Masks { pending: Arc::new(masks.pending.after(done)), done };
    }

    /// Returns the erasures to hide. Take them before the records: a file may be replaced in between.
    pub(super) fn mask(&self) -> Arc<Erasures> {
        Arc::clone(&lock(&self.masks).pending)
    }

    /// Removes the erased values from a record that was read. Fails if a gap hides whether its value was replaced.
    pub(super) fn hide(&self, mask: &Erasures, record: &mut Record) -> Result<(), EventGap> {
        let RecordKind::Change(change) = &mut record.kind else { return Ok(()) };
        let event = change.event();
        let Some(erasure) = mask.of_event(event) else { return Ok(()) };
        let later = EventSpan { after: event.number, upto: erasure.upto.event };
        let next_change = || self.first_change(&KeyRange::of(&event.key), later, || false);
        let is_replaced = event.change.value().is_some_and(|value| !value.is_erased())
            && next_change().map_err(|_| self.gap_after(record.position))?.is_some();
        *change = change.erase(&erasure.command, is_replaced);
        Ok(())
    }

    /// Returns where the records that follow a position end.
    fn gap_after(&self, position: Position) -> EventGap {
        let mut ends = self.ranges().into_iter().map(|range| range.end);
        EventGap { at: ends.find(|end| *end >= position).unwrap_or(position) }
    }
}

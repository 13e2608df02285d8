//! The mask: hides erased values from readers, from the command on, until they have left the files.

use std::sync::Arc;

use etcd_log::{Index, KeyRange};
use etcd_projections::Erasures;

use super::index::EventSpan;
use super::record::{Record, RecordKind};
use super::store::EventStore;
use crate::util::lock::lock;

/// The erasures that the files do not reflect yet.
#[derive(Debug, Default)]
pub(super) struct Masks {
    pending: Arc<Erasures>,
    /// The newest erasure that they do reflect.
    done: Index,
}

impl EventStore {
    /// Hides the values of these erasures, which must be all that there are.
    pub(crate) fn note_erasures(&self, erasures: &Erasures) {
        let mut masks = lock(&self.masks);
        masks.pending = Arc::new(erasures.after(masks.done));
    }

    /// Notes that the values of an erasure and of all earlier ones have left the files.
    pub(crate) fn note_erased(&self, done: Index) {
        let mut masks = lock(&self.masks);
        *masks = Masks { pending: Arc::new(masks.pending.after(done)), done };
    }

    /// Returns the erasures to hide. Take them before the records: a file may be replaced in between.
    pub(super) fn mask(&self) -> Arc<Erasures> {
        Arc::clone(&lock(&self.masks).pending)
    }

    /// Removes the erased values from a record that was read.
    pub(super) fn hide(&self, mask: &Erasures, record: &mut Record) {
        let RecordKind::Change(change) = &mut record.kind else { return };
        let event = change.event();
        let Some(erasure) = mask.of_event(event) else { return };
        let later = EventSpan { after: event.number, upto: erasure.upto.event };
        // Beyond a gap, the value may have been replaced.
        let is_replaced = event.change.value().is_some_and(|value| !value.is_erased())
            && self.first_change(&KeyRange::of(&event.key), later, || false) != Ok(None);
        *change = change.erase(&erasure.command, is_replaced);
    }
}

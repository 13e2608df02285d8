//! Events with large values, which many watches may read at once and hold until their clients take them.
//!
//! A block with such an event may not fit into the cache. So readers decode these blocks in turn, and all that
//! hold the same event share one copy of it.

use std::sync::{Arc, Mutex, Weak};

use etcd_base::util::lock::lock;
use etcd_projections::{KeyChange, TreeEvent};

use super::record::{Record, RecordKind};

/// The size from which an event or a block is large. Only raised limits of requests permit that.
pub(super) const MIN_LARGE_BYTES: usize = 4 << 20;

/// The large events that readers hold, and their turns.
#[derive(Debug, Default)]
pub(super) struct LargeEvents {
    /// Held while the records of a large block are made.
    pub(super) reading: Mutex<()>,
    /// Held while a previous value is taken from one. That may be during the other turn.
    pub(super) referring: Mutex<()>,
    /// Held while one is decoded, also for a search. No other turn is taken during this one.
    pub(super) decoding: Mutex<()>,
    held: Mutex<Vec<Weak<TreeEvent>>>,
}

impl LargeEvents {
    /// Replaces the event of a record if it is large, and another reader holds an equal one.
    pub(super) fn share(&self, mut record: Record) -> Record {
        if let RecordKind::Change(change) = &mut record.kind
            && change.event().size() >= MIN_LARGE_BYTES
        {
            let mut held = lock(&self.held);
            held.retain(|event| event.strong_count() > 0);
            match held.iter().filter_map(Weak::upgrade).find(|event| event == change.event()) {
                Some(event) => *change = KeyChange::new(event, change.undo(), change.revisions()),
                None => held.push(Arc::downgrade(change.event())),
            }
        }
        record
    }
}

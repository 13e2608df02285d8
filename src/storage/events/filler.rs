//! Filling gaps in the event store with the records of a replay.

use std::io;
use std::ops::Range;

use etcd_log::IoError;
use etcd_projections::{KeyTree, Position};

use super::record::Record;
use super::recorder::Recorder;
use super::store::EventStore;
use crate::directory::disk_space::DiskSpace;

/// Stores the records of a replay where they are missing. They must be right.
pub struct EventFiller {
    store: EventStore,
    recorder: Recorder,
}

impl EventStore {
    /// Starts filling gaps after a position.
    ///
    /// # Errors
    ///
    /// If zstd cannot be initialised.
    pub fn fill(&self, position: Position, disk: DiskSpace) -> Result<EventFiller, IoError> {
        let store = self.for_replay(position);
        let recorder = Recorder::new(store.clone(), disk, position)?;
        Ok(EventFiller { store, recorder })
    }
}

impl EventFiller {
    /// Returns whether the disk has space for more events.
    pub fn has_space(disk: &DiskSpace) -> bool {
        disk.has_space_for_cache(0)
    }

    /// Adds records that follow `before`. Returns whether more can be read now. May block on disk
    /// writes.
    pub fn push(&mut self, before: Position, records: Vec<Record>) -> bool {
        if !self.store.pending().has_room() {
            // Records that are dropped would also discard later ones in files.
            self.recorder.finish();
            if self.store.pending().ranges().next().is_some() {
                return false;
            }
        }
        let has_block = self.store.push(before, records).has_block;
        if has_block {
            self.recorder.run();
        }
        has_block
    }

    /// Stores the last records.
    pub fn finish(mut self) {
        self.recorder.finish();
    }

    /// As [`EventStore::note_listings`].
    pub fn note_listings(&self, tree: &KeyTree) {
        self.store.note_listings(tree);
    }

    /// Stores the last records, and returns the store for readers. Fails unless it has all records of a span, since
    /// nothing will fill its gaps.
    pub fn into_complete_store(mut self, span: Range<Position>) -> Result<EventStore, IoError> {
        self.recorder.finish();
        let store = self.store.for_replay(span.end);
        if span.is_empty() || store.ranges().contains(&span) {
            return Ok(store);
        }
        let error = io::Error::other("not all events were stored; set TMPDIR to a larger disk");
        Err(IoError::at("write temporary files in", &store.dir)(error))
    }
}

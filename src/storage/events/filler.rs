//! Filling gaps in the event store with the records of a replay.

use etcd_log::IoError;
use etcd_projections::Position;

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
}

//! The progress of watches, across the machines on which they run.

use std::sync::Mutex;
use std::time::Duration;

use etcd_log::EventNumber;
use etcd_machine::operations::WatchError;
use etcd_projections::TreeEvent;

use super::World;
use crate::positions::Sighting;

/// How long a machine may take to restore missing events once its disk has space again.
const REFILL: Duration = Duration::from_secs(65);

impl World {
    /// Whether a machine may lack events because its disk is full, or was recently.
    pub(crate) fn may_lack_events(&self, name: &str) -> bool {
        let now = self.elapsed();
        let stored = self.stored(name);
        let disk = stored.disk();
        disk.space.is_low() || disk.was_full.is_some_and(|at| now < at + REFILL)
    }

    /// Whether a machine reports that an erasure has failed. It then lets no watch wait for the events that follow.
    fn reports_failed_erasure(&self, name: &str) -> bool {
        let node = self.lock().up.get(name).map(|(node, _)| node.clone());
        let conditions = node.map_or_default(|node| node.conditions());
        conditions.iter().any(|it| it.facts.contains("cannot remove erased values:"))
    }

    /// Checks why a watch has ended. Returns whether its client tries again, after a pause.
    pub(crate) async fn retries_watch(&self, name: &str, error: WatchError) -> bool {
        match error {
            WatchError::NoStore
                if self.may_lack_events(name) || self.reports_failed_erasure(name) =>
            {
                tokio::time::sleep(Duration::from_millis(500)).await;
                return true;
            }
            WatchError::Shutdown => {}
            error => self.violation(format_args!("a watch on {name} ends: {error}")),
        }
        false
    }

    /// Reads or changes what the clients of etcd v3 have seen.
    pub(crate) fn v3<T>(&self, access: impl FnOnce(&mut crate::v3::Observed) -> T) -> T {
        access(&mut self.lock().v3)
    }

    /// Notes a response from which a watch can start.
    pub(crate) fn note_sighting(&self, sighting: Sighting) {
        self.lock().sighting = Some(sighting);
    }

    /// Takes the newest such response.
    pub(crate) fn take_sighting(&self) -> Option<Sighting> {
        self.lock().sighting.take()
    }

    /// Continues a watch that runs on no machine, or begins a new one.
    pub(crate) fn take_watch(&self) -> WatchProgress {
        let id = self.tick();
        let mut inner = self.lock();
        let seen = inner.watches.pop().unwrap_or_default();
        inner.watching.insert(id, seen);
        WatchProgress { world: self.clone(), id, seen: Mutex::new(seen) }
    }
}

/// The progress of a watch.
pub(crate) struct WatchProgress {
    world: World,
    id: u64,
    seen: Mutex<EventNumber>,
}

impl WatchProgress {
    pub(crate) fn seen(&self) -> EventNumber {
        *self.seen.lock().unwrap()
    }

    /// Records the next event, whose number must follow the last one, and which must equal that of
    /// all other watches.
    pub(crate) fn note(&self, name: &str, event: &TreeEvent) {
        let mut seen = self.seen.lock().unwrap();
        if event.number != seen.next() {
            let (seen, number) = (*seen, event.number);
            let what = format_args!("a watch on {name} saw {number} after {seen}");
            self.world.violation(what);
        }
        *seen = event.number;
        self.world.lock().watching.insert(self.id, event.number);
        self.world.happened(name, event);
    }
}

impl Drop for WatchProgress {
    fn drop(&mut self) {
        let seen = self.seen();
        let mut inner = self.world.lock();
        inner.watching.remove(&self.id);
        // Kept sorted, because a crash drops watches in any order.
        let position = inner.watches.partition_point(|other| *other < seen);
        inner.watches.insert(position, seen);
    }
}

//! Disks that are set back: a machine restarts on an older copy of its storage.
//!
//! ```text
//! copy m2 ─▶ m2 acknowledges more ─▶ m2 restarts on the copy ─▶ it must stop ─▶ a new machine replaces it
//! ```
//!
//! Only a running process that has led can detect that. So a disk is set back only while there is
//! one, and no other fault begins until the machine has stopped. No write may be lost then. `forgetting` sets disks
//! back without these conditions.

use std::sync::Arc;

use etcd_log::RaftIndex;

use super::Simulation;
use super::machine_storage::MachineStorage;

/// The storage of a machine at an earlier time.
pub(crate) struct OlderCopy {
    stored: Arc<MachineStorage>,
    /// Its last entry.
    last: Option<RaftIndex>,
}

impl Simulation {
    /// Copies the storage of a running machine, if it can be copied.
    pub(crate) fn take_older_copy(&mut self, name: &str) {
        let last = self.world.machines_up().into_iter().find(|(up, ..)| up == name);
        let last = last.and_then(|(.., consensus)| consensus.last_entry()).map(|id| id.index);
        let stored = self.world.stored(name).copy().map(Arc::new);
        self.older_copy = stored.map(|stored| OlderCopy { stored, last });
    }

    /// Stops a machine and puts that copy in place, if the manual promises that this is found and can be repaired.
    /// Returns whether it does.
    pub(crate) fn set_back(&mut self, name: &str) -> bool {
        let Some(OlderCopy { stored, last }) = self.older_copy.take() else { return false };
        let Some(node) = self.world.id_of(name) else { return false };
        let is_detectable = self.world.machines_up().iter().any(|(other, _, consensus)| {
            let acknowledged = consensus.acknowledged_by(node).map(|it| it.entry.index);
            other != name && consensus.leads_in().is_some() && acknowledged > last
        });
        let can_be_replaced = self.world.is_ready(name)
            && !self.world.is_gone(name)
            && self.world.can_lose_a_machine()
            && self.may_lose_history_of(name);
        if !is_detectable || !can_be_replaced {
            return false;
        }

        self.crash(name);
        self.world.set_back(name, stored);
        self.world.count("disks set back", 1);
        true
    }

    /// Whether a disk is about to be set back, or its machine has not stopped yet.
    pub(crate) fn is_setting_back(&self) -> bool {
        self.older_copy.is_some() || self.world.running_set_back().is_some()
    }
}

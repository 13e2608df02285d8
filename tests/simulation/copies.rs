//! Duplicate machines: a second process of a machine on a copy of its storage.
//!
//! ```text
//! m2 runs    ─▶ the copy finds it, and stops
//! m2 pauses  ─▶ the copy registers its address ─▶ m2 continues, finds that, and stops ─▶
//!               later m2 restarts with the copy's storage
//! ```

use std::sync::Arc;

use super::Simulation;
use super::machine;
use super::machine_storage::MachineStorage;

/// A second process of a machine.
pub(crate) struct MachineCopy {
    of: String,
    /// The host name at which it runs.
    host: String,
    stored: Arc<MachineStorage>,
    /// Whether it may still run.
    pub(crate) runs: bool,
}

impl Simulation {
    /// Starts a second process of a machine, if its storage can be copied.
    pub(crate) fn start_copy(&mut self, name: &str) {
        let Some(stored) = self.world.stored(name).copy().map(Arc::new) else { return };
        let host = format!("copy{}", self.copies.len());
        let (world, of) = (self.world.clone(), name.to_owned());
        let copy = MachineCopy { of, host, stored, runs: true };
        let (of, host, stored) = (copy.of.clone(), copy.host.clone(), Arc::clone(&copy.stored));
        self.sim.host(&copy.host, move || {
            machine::run_copy(world.clone(), of.clone(), host.clone(), Arc::clone(&stored))
        });
        self.copies.push(copy);
    }

    /// Stops the second process. If the machine stopped because of it, the machine continues with
    /// its storage.
    pub(crate) fn stop_copy(&mut self, name: &str) {
        let running = self.copies.iter_mut().find(|copy| copy.runs && copy.of == name);
        let Some(copy) = running else { return };
        copy.runs = false;
        let (host, stored) = (copy.host.clone(), Arc::clone(&copy.stored));
        self.sim.crash(&host);
        if self.world.take_over_storage(name, &stored) {
            stored.disk().lose_tail(&self.world.dice());
            self.restart(name);
        }
    }
}

//! Changes of the membership: machines that join, leave and die.

use super::{Simulation, machine};

/// The maximum number of machines at a time, and the most that join later.
const MAX_MACHINES: usize = 5;
const MAX_OTHERS: u32 = 4;

impl Simulation {
    /// The machines that were not removed and are not dead.
    pub(crate) fn live_machines(&self) -> impl Iterator<Item = &String> {
        self.names.iter().filter(|name| !self.world.is_gone(name))
    }

    /// Adds a machine that joins through these addresses.
    pub(crate) fn add(&mut self, name: &str, through: Vec<String>) {
        let (world, owned) = (self.world.clone(), name.to_owned());
        self.sim.host(name, move || machine::run(world.clone(), owned.clone(), through.clone()));
        self.names.push(name.to_owned());
        self.world.probes().disturbed();
    }

    /// Adds a new machine that joins through all current ones.
    pub(crate) fn add_machine(&mut self) {
        self.others += 1;
        let name = format!("x{}", self.others);
        self.world.note(format_args!("{name} wants to join"));
        let through =
            self.live_machines().map(|name| self.world.stored(name).address(name)).collect();
        self.add(&name, through);
    }

    /// Stops a machine for good and lets a new one join in its place.
    pub(crate) fn kill(&mut self, name: &str) {
        self.world.note(format_args!("{name} dies"));
        self.crash(name);
        self.world.kill(name);
        self.world.request_removal(name);
        self.add_machine();
    }

    /// Lets a new machine join if one has stopped for good by itself.
    pub(crate) fn replace_stopped_machine(&mut self) {
        if let Some(name) = self.world.take_stopped() {
            self.sim.crash(&*name);
            self.world.probes().disturbed();
            self.add_machine();
        }
    }

    /// Lets a machine join, or one leave, or one die and be replaced.
    pub(crate) fn change_members(&mut self) {
        if self.world.is_any_machine_damaged() {
            // The damaged machine may lead, and a new one would install its checkpoint.
            return;
        }
        let dice = self.world.dice();
        let live: Vec<_> = self.live_machines().cloned().collect();
        let may_join = self.others < MAX_OTHERS && live.len() < MAX_MACHINES;
        if dice.one_in(3) && may_join && self.world.can_lose_a_machine() {
            return self.kill(&dice.pick(&live).clone());
        }
        if may_join && (live.len() == 3 || dice.one_in(2)) {
            return self.add_machine();
        }
        if live.len() > 3 && !self.world.has_dead_member() {
            let leader = self.world.leader().filter(|_| dice.one_in(2));
            let founder = live.first().filter(|_| dice.one_in(2)).cloned();
            let name = leader.or(founder).unwrap_or_else(|| dice.pick(&live).clone());
            self.world.note(format_args!("{name} is to leave"));
            self.world.request_removal(&name);
        }
    }
}

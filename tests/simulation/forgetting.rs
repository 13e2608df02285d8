//! Members that forget: disks are set back, and members are cloned, whatever else happens at that time.
//!
//! ```text
//! now and then, all disks are copied ─┬─▶ one, some or all machines restart on such copies
//!                                     └─▶ clones of one or all start on them, at other addresses
//! ```
//!
//! Unlike `set_back` and `copies`, this does not ask whether the cluster can notice it. So writes may be lost:
//! `world::split` says what is checked then, and `aftermath` how such a run ends.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Simulation;
use super::faults::Fault;
use super::machine_storage::MachineStorage;

/// The time between two steps, in milliseconds. Half of them copy the disks.
const PAUSE: (u64, u64) = (500, 3000);

/// The most machines that are set back or cloned in a run, beyond which no further such fault begins.
const MAX_COPIES: usize = 3;

/// How long a machine stays down, in milliseconds.
const DOWN: (u64, u64) = (20, 4500);

/// How long a link is cut, in milliseconds.
const CUT: (u64, u64) = (3000, 15_000);

/// The disks of all members at one time.
pub(crate) type Disks = BTreeMap<String, MachineStorage>;

/// The copies of a run.
#[derive(Default)]
pub(crate) struct Forgetting {
    /// The oldest is from when the first machine was alone.
    shelf: Vec<Disks>,
    next_step: Duration,
    used: usize,
}

/// Returns the name of the member that a host runs: `m2` for its clone `m2-1`.
pub(crate) fn member_of(host: &str) -> &str {
    host.split_once('-').map_or(host, |(member, _)| member)
}

pub(crate) fn is_clone(host: &str) -> bool {
    member_of(host) != host
}

impl Simulation {
    /// Takes the next step when it is due.
    pub(crate) fn update_forgetting(&mut self) {
        let (now, dice) = (self.sim.elapsed(), self.world.dice());
        let is_first = self.forgetting.shelf.is_empty();
        if now < self.forgetting.next_step || (is_first && !self.world.is_ready("m1")) {
            return;
        }
        self.forgetting.next_step = now + dice.millis(PAUSE.0, PAUSE.1);
        if self.forgetting.shelf.len() < 2 || dice.one_in(3) {
            let disks = self.copy_disks();
            return self.forgetting.shelf.push(disks);
        }
        if self.forgetting.used >= MAX_COPIES || dice.one_in(5) {
            if let Some(cut) = self.draw_cut() {
                self.begin(cut, now + dice.millis(CUT.0, CUT.1));
            }
            return;
        }

        let at = dice.below(self.forgetting.shelf.len());
        let mut disks = self.forgetting.shelf.remove(at);
        disks.retain(|name, _| !self.world.is_gone(name));
        let is_cloned = dice.one_in(3);
        let count = *dice.pick(&[1, 1, if is_cloned { disks.len() } else { 2 }, disks.len()]);
        while disks.len() > count {
            let spared = disks.keys().nth(dice.below(disks.len())).unwrap().clone();
            disks.remove(&spared);
        }
        if is_cloned {
            self.start_clones(disks);
        } else {
            self.restart_on(disks);
        }
    }

    /// Copies the disks of all members, running or not.
    pub(crate) fn copy_disks(&self) -> Disks {
        let members = self.originals().into_iter().filter(|name| self.world.id_of(name).is_some());
        members.map(|name| (name.clone(), self.world.stored(&name).copy().unwrap())).collect()
    }

    /// Stops a machine, and replaces its disk. Its address is a flag, and stays.
    pub(crate) fn replace_disk(&mut self, name: &str, disk: MachineStorage) {
        self.world.note(format_args!("{name} gets another disk"));
        self.crash(name);
        disk.take_port_of(&self.world.stored(name));
        self.world.replace_storage(name, disk);
    }

    /// Draws the cut of one link, in one or both directions. It often spares the leader.
    pub(crate) fn draw_cut(&self) -> Option<Fault> {
        let dice = self.world.dice();
        let spared = self.world.leader().filter(|_| dice.one_in(2));
        let mut hosts: Vec<_> = self.live_machines().cloned().collect();
        hosts.retain(|host| Some(host) != spared.as_ref());
        if hosts.len() < 2 {
            return None;
        }
        let one = hosts.remove(dice.below(hosts.len()));
        let other = dice.pick(&hosts).clone();
        Some(if dice.one_in(2) { Fault::Cut(one, other) } else { Fault::CutOneWay(one, other) })
    }

    /// The live machines that are no clones.
    pub(crate) fn originals(&self) -> Vec<String> {
        self.live_machines().filter(|host| !is_clone(host)).cloned().collect()
    }

    /// Restarts machines on these disks. Often the others restart too, so that no process remembers anything.
    fn restart_on(&mut self, disks: Disks) {
        let dice = self.world.dice();
        let down = if dice.one_in(2) { self.originals() } else { disks.keys().cloned().collect() };
        for (name, disk) in disks {
            self.replace_disk(&name, disk);
            self.world.count("disks set back at any time", 1);
            self.forgetting.used += 1;
        }
        for name in down {
            self.begin(Fault::Crash(vec![name]), self.sim.elapsed() + dice.millis(DOWN.0, DOWN.1));
        }
    }

    /// Starts clones on these disks. Often they cannot reach the originals at first, and so do not stop at once.
    fn start_clones(&mut self, disks: Disks) {
        let (dice, originals) = (self.world.dice(), self.originals());
        let number = self.names.len();
        let mut clones = Vec::new();
        for (name, disk) in disks {
            let clone = format!("{name}-{number}");
            self.world.replace_storage(&clone, disk);
            clones.push(clone);
        }

        let mut named = clones.clone();
        if clones.len() == 1 || !dice.one_in(3) {
            named.extend(originals.iter().cloned());
        }
        let is_hidden = !dice.one_in(3);
        let until = self.sim.elapsed() + dice.millis(CUT.0, CUT.1);
        for clone in &clones {
            self.world.note(format_args!("{clone} is a clone, and knows {named:?}"));
            let others = named.iter().filter(|host| *host != clone);
            let addresses = others.map(|host| self.world.stored(host).address(host));
            self.world.fix_hints(clone, addresses.collect());
            for original in &originals {
                // A single clone needs the other members.
                if is_hidden && (clones.len() > 1 || original == member_of(clone)) {
                    self.begin(Fault::Cut(clone.clone(), original.clone()), until);
                }
            }
            self.add(clone, Vec::new());
            self.world.count("clones", 1);
            self.forgetting.used += 1;
        }
    }
}

//! Faults: which ones there are, and how they are injected.

use std::time::Duration;

use etcd_log::Vote;

use super::health::WAIT_TIMEOUT;
use super::links::Lost;
use super::world::Forgery;
use super::{Simulation, forger};

/// The longest sync of a disk that is hardly usable.
pub(crate) const VERY_SLOW: Duration = Duration::from_secs(3);

pub(crate) const YEAR: i64 = 365 * 24 * 60 * 60;

/// A fault that lasts for some time.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Fault {
    Crash(Vec<String>),
    /// A machine crashes, and a file of its event store is damaged.
    DamagesEvents(String),
    /// A machine stops and starts again at another address.
    Move(String),
    Cut(String, String),
    CutOneWay(String, String),
    Isolate(String),
    /// A machine sends nothing.
    SendsNothing(String),
    /// A machine receives nothing.
    ReceivesNothing(String),
    /// Requests of a machine, or the responses to them, are lost on open connections.
    Loses(Lost, String),
    /// Packets of a machine that exceed the MTU are lost, which silences their connection.
    DropsLarge(String),
    /// The commands that a machine forwards arrive this much later.
    LateProposals(String, Duration),
    /// The bandwidth of all links, in bytes per second.
    NarrowLinks(u32),
    /// The longest sync of a disk.
    SlowDisk(String, Duration),
    DiskHangs(String),
    DiskFull(String),
    /// The directory of a machine is moved away while it runs. At the end, it restarts with it.
    FilesVanish(String),
    /// A wall clock is this many seconds ahead, or behind if negative.
    ClockJumps(String, i64),
    /// No task of a machine runs.
    Pause(String),
    /// At one in so many packets, its connection is reset or becomes silent.
    LoseMessages(usize),
    /// A host outside the cluster sends forged messages to all machines.
    Forger,
    /// The leader with this vote is down, and all forged messages are sent in its name.
    ForgedLeader(String, Vote),
    /// A machine stops, its state loses a key, and it starts again.
    LosesKey(String),
    /// A second process of a machine starts on a copy of its disk, at another address.
    MachineCopy(String),
    /// The disk of a machine is copied. At the end, the machine restarts with that copy.
    SetBack(String),
    /// A machine restarts, and its first lookup of each name takes long.
    SlowNames(String),
}

impl Fault {
    /// Whether it cuts the link from one host to another.
    pub(crate) fn cuts(&self, from: &str, to: &str) -> bool {
        match self {
            Self::Cut(one, other) => (one == from && other == to) || (one == to && other == from),
            Self::CutOneWay(one, other) => one == from && other == to,
            Self::Isolate(name) => name == from || name == to,
            Self::SendsNothing(name) => name == from,
            Self::ReceivesNothing(name) => name == to,
            _ => false,
        }
    }

    /// Whether it keeps any messages of one machine from another.
    pub(crate) fn blocks(&self, from: &str, to: &str) -> bool {
        match self {
            Self::Loses(_, name) | Self::DropsLarge(name) => name == from || name == to,
            Self::LoseMessages(_) => true,
            _ => self.cuts(from, to),
        }
    }

    /// Whether a machine cannot work because of it.
    pub(crate) fn stops(&self, machine: &str) -> bool {
        match self {
            Self::SlowDisk(name, _)
            | Self::DiskHangs(name)
            | Self::DiskFull(name)
            | Self::FilesVanish(name)
            | Self::Pause(name)
            | Self::MachineCopy(name) => name == machine,
            _ => false,
        }
    }
}

impl Simulation {
    /// Begins a fault. A machine only moves if all others know its current address; otherwise it
    /// crashes.
    pub(crate) fn begin(&mut self, fault: Fault, until: Duration) {
        let fault = match fault {
            Fault::Move(name) if !self.world.all_addresses_are_known(&self.names) => {
                Fault::Crash(vec![name])
            }
            fault => fault,
        };
        let time = until.saturating_sub(self.sim.elapsed());
        self.world.note(format_args!("{fault:?} for {time:?}"));
        self.world.probes().disturbed();
        self.world.set_long(time > WAIT_TIMEOUT);
        match &fault {
            Fault::ClockJumps(name, 60..) => self.were_ahead.extend([name.clone()]),
            Fault::Crash(names) => names.iter().for_each(|name| self.crash(name)),
            Fault::Move(name) | Fault::ForgedLeader(name, _) => self.crash(name),
            Fault::DamagesEvents(name) => {
                self.crash(name);
                self.world.stored(name).damage_events(&self.world.dice());
            }
            Fault::LosesKey(name) => self.lose_key(name),
            Fault::MachineCopy(name) => self.start_copy(name),
            Fault::SetBack(name) => self.take_older_copy(name),
            Fault::SlowNames(name) => {
                self.crash(name);
                self.restart(name);
            }
            _ => {}
        }
        self.faults.push((until, fault));
        self.inject();
    }

    /// Stops a machine and removes a key from its state, if it has one.
    pub(crate) fn lose_key(&mut self, name: &str) {
        self.crash(name);
        if let Some(key) = self.world.stored(name).lose_key(&self.world.dice()) {
            self.world.note(format_args!("{name} has lost {key}"));
            self.world.mark_damaged(name);
        }
    }

    /// Sets whether forged messages are sent, and in whose name.
    fn update_forger(&mut self) {
        let is_forged = |(_, fault): &(Duration, Fault)| {
            matches!(fault, Fault::Forger | Fault::ForgedLeader(..))
        };
        let forged_leader = self.faults.iter().find_map(|(_, fault)| match fault {
            Fault::ForgedLeader(_, vote) => Some(Forgery::ForgedLeader(*vote)),
            _ => None,
        });
        let forgery = forged_leader.unwrap_or_else(|| {
            if self.faults.iter().all(is_forged) { Forgery::NoFaults } else { Forgery::WithFaults }
        });
        if self.faults.iter().any(is_forged) {
            self.world.set_forgery(Some(forgery));
            let world = self.world.clone();
            self.sim.host(forger::NAME, move || forger::run(world.clone()));
        } else {
            self.world.set_forgery(None);
        }
    }

    /// Stops a machine at once. Writes that were not synced may be lost.
    pub(crate) fn crash(&mut self, name: &str) {
        if !self.world.is_gone(name) {
            self.world.down(name);
            self.sim.crash(name);
        }
    }

    /// Injects the current faults. Idempotent.
    fn inject(&mut self) {
        for (_, fault) in &self.faults {
            self.switch(fault, true);
        }
        self.world.links().set_faults(self.faults.iter().map(|(_, fault)| fault.clone()).collect());
        self.update_forger();
    }

    /// Switches a fault of a disk or a clock on or off.
    fn switch(&self, fault: &Fault, is_on: bool) {
        let stored = |name: &str| self.world.stored(name);
        match fault {
            Fault::SlowDisk(name, max) => {
                stored(name).disk().slowest =
                    if is_on { *max } else { self.world.config().max_sync };
            }
            Fault::DiskHangs(name) => stored(name).disk().hangs = is_on,
            Fault::FilesVanish(name) => stored(name).disk().has_vanished = is_on,
            Fault::DiskFull(name) => {
                stored(name).disk().space.simulate_full(is_on);
                stored(name).disk().was_full = Some(self.sim.elapsed());
            }
            Fault::ClockJumps(name, seconds) => stored(name).jump(if is_on { *seconds } else { 0 }),
            _ => {}
        }
    }

    /// Ends a fault that is no longer in the list.
    pub(crate) fn end(&mut self, fault: &Fault) {
        self.world.probes().disturbed();
        match fault {
            Fault::Crash(names) => names.iter().for_each(|name| self.restart(name)),
            Fault::Move(name) => {
                self.world.stored(name).move_away();
                self.restart(name);
            }
            Fault::DamagesEvents(name) | Fault::LosesKey(name) | Fault::ForgedLeader(name, _) => {
                self.restart(name);
            }
            Fault::FilesVanish(name) => {
                self.crash(name);
                self.switch(fault, false);
                self.restart(name);
            }
            Fault::MachineCopy(name) => self.stop_copy(name),
            Fault::SetBack(name) => {
                if self.set_back(name) {
                    self.restart(name);
                }
            }
            fault => self.switch(fault, false),
        }
        self.inject();
    }

    /// Starts a machine again, unless it runs or was removed.
    pub(crate) fn restart(&mut self, name: &str) {
        if !self.world.is_gone(name) {
            self.sim.start(name);
        }
    }

    /// Ends all faults.
    pub(crate) fn heal(&mut self) {
        for (_, fault) in std::mem::take(&mut self.faults) {
            self.end(&fault);
        }
        for name in self.names.clone() {
            self.restart(&name);
        }
        if self.live_machines().any(|name| self.world.id_of(name).is_none()) {
            self.start_announced();
        }
        self.world.set_long(false);
        self.world.note(format_args!("all faults have ended"));
    }
}

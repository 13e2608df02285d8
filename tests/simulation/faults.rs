//! Faults: which ones there are, when they begin and end, and how they are injected.

use std::time::Duration;

use etcd_log::Vote;

use super::Simulation;
use super::links::Lost;
use super::world::Forgery;

/// How many faults are drawn when one is due, until one may begin.
const DRAWS: u32 = 3;

/// How long most faults last, in milliseconds.
const SHORT: (u64, u64) = (100, 3000);

/// How long a lasting fault lasts, in milliseconds.
const LONG: (u64, u64) = (10_000, 30_000);

/// The longest sync of a slow disk, and of one with a lasting fault, which is hardly usable.
const SLOW: Duration = Duration::from_millis(400);
pub(crate) const VERY_SLOW: Duration = Duration::from_secs(3);

/// The bandwidth of a narrow link, in bytes per second.
const NARROW: (u64, u64) = (1_000_000, 10_000_000);

const MINUTE: i64 = 60;
pub(crate) const YEAR: i64 = 365 * 24 * 60 * MINUTE;

/// A fault that lasts for some time.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    Crash(Vec<String>),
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
    /// The bandwidth of all links, in bytes per second.
    NarrowLinks(u32),
    /// The longest sync of a disk.
    SlowDisk(String, Duration),
    DiskHangs(String),
    /// A wall clock is this many seconds ahead, or behind if negative.
    ClockJumps(String, i64),
    /// A machine neither sends nor receives, and its disk hangs. Afterwards all held messages
    /// arrive at once.
    Pause(String),
    LoseMessages,
    /// A host outside the cluster sends forged messages to all machines.
    Forger,
    /// The leader with this vote is down, and all forged messages are sent in its name.
    ForgedLeader(String, Vote),
    /// A machine stops, its state loses a key, and it starts again.
    LosesKey(String),
    /// A second process of a machine starts on a copy of its disk, at another address.
    MachineCopy(String),
}

impl Fault {
    /// Whether the simulated network injects it on the links between machines.
    fn is_of_links(&self) -> bool {
        matches!(
            self,
            Self::Cut(..)
                | Self::CutOneWay(..)
                | Self::Isolate(_)
                | Self::SendsNothing(_)
                | Self::ReceivesNothing(_)
                | Self::Pause(_)
        )
    }

    /// Whether it keeps messages of one machine from another.
    pub(crate) fn blocks(&self, from: &str, to: &str) -> bool {
        match self {
            Self::Cut(one, other) => (one == from && other == to) || (one == to && other == from),
            Self::CutOneWay(one, other) => one == from && other == to,
            Self::Isolate(name) | Self::Pause(name) | Self::Loses(_, name) => {
                name == from || name == to
            }
            Self::SendsNothing(name) => name == from,
            Self::ReceivesNothing(name) => name == to,
            Self::LoseMessages => true,
            Self::Crash(_)
            | Self::Move(_)
            | Self::NarrowLinks(_)
            | Self::SlowDisk(..)
            | Self::DiskHangs(_)
            | Self::ClockJumps(..)
            | Self::Forger
            | Self::ForgedLeader(..)
            | Self::LosesKey(_)
            | Self::MachineCopy(_) => false,
        }
    }

    /// Whether a machine cannot work because of it.
    pub(crate) fn stops(&self, machine: &str) -> bool {
        match self {
            Self::SlowDisk(name, _)
            | Self::DiskHangs(name)
            | Self::Pause(name)
            | Self::MachineCopy(name) => name == machine,
            _ => false,
        }
    }
}

impl Simulation {
    /// Ends the faults whose time is over, and begins another one when it is due.
    pub(crate) fn update_faults(&mut self) {
        let now = self.sim.elapsed();
        let (over, faults): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.faults).into_iter().partition(|(until, _)| *until <= now);
        self.faults = faults;
        for (_, fault) in over {
            self.end(&fault);
        }
        let dice = self.world.dice();
        if self.lasting_from.is_some_and(|from| from <= now) {
            let fault = self.choose_lasting();
            if self.may_begin(&fault) {
                self.lasting_from = None;
                let (min, max) = LONG;
                let until = now + dice.millis(min, max);
                self.faults_until = until.max(self.faults_until);
                self.next = until;
                self.begin(fault, until);
            }
        } else if self.next <= now {
            self.next = now + dice.millis(200, 1500);
            if dice.one_in(6) {
                return self.change_members();
            }
            // If a fault may not begin now, another one is drawn.
            let fault = (0..DRAWS).map(|_| self.choose()).find(|fault| self.may_begin(fault));
            let (min, max) = SHORT;
            let until = now + dice.millis(min, max);
            if let Some(fault) = fault {
                self.begin(fault, until);
            }
        }
    }

    /// Whether a fault may begin beside the current ones. The simulated network cannot hold
    /// messages on a link that is also cut.
    fn may_begin(&self, fault: &Fault) -> bool {
        let mut links = self.faults.iter().filter(|(_, fault)| fault.is_of_links());
        if self.copies.iter().any(|copy| copy.runs) {
            return false;
        }
        if self.world.is_any_machine_damaged() && self.lets_fall_behind(fault) {
            // The damaged machine may lead, and a machine that falls behind would install its
            // checkpoint.
            return false;
        }
        match fault {
            Fault::LosesKey(name) => {
                self.faults.is_empty() && self.world.compares_states() && !self.is_any_behind(name)
            }
            // If a machine is replaced by an older copy, acknowledged entries are lost. So the
            // original must be up as long as the copy runs.
            Fault::MachineCopy(name) => self.faults.is_empty() && self.world.is_ready(name),
            Fault::Pause(_) => links.next().is_none(),
            fault if fault.is_of_links() => {
                !links.any(|(_, other)| matches!(other, Fault::Pause(_)))
            }
            _ => true,
        }
    }

    /// Whether a machine lacks entries of another one's newest checkpoint, and might install it.
    fn is_any_behind(&self, name: &str) -> bool {
        let (newest, up) = (self.world.stored(name).newest_checkpoint(), self.world.machines_up());
        up.iter().any(|(_, node, _)| node.now().applied.map(|id| id.index) < newest)
    }

    /// Whether a machine other than the damaged one may fall so far behind that it needs a
    /// checkpoint.
    fn lets_fall_behind(&self, fault: &Fault) -> bool {
        match fault {
            Fault::Crash(names) if *names == self.names => false,
            Fault::Crash(names) => names.iter().any(|name| !self.world.is_damaged(name)),
            Fault::Move(name)
            | Fault::Isolate(name)
            | Fault::SlowDisk(name, _)
            | Fault::Pause(name) => !self.world.is_damaged(name),
            Fault::ClockJumps(..) | Fault::Forger | Fault::LoseMessages => false,
            _ => true,
        }
    }

    fn choose(&self) -> Fault {
        let dice = self.world.dice();
        let name = || dice.pick(&self.names).clone();
        match dice.below(19) {
            0..=3 => Fault::Crash(vec![name()]),
            4 => Fault::Crash(self.names.clone()),
            5 | 6 => Fault::Cut(name(), name()),
            7 => Fault::CutOneWay(name(), name()),
            8 | 9 => Fault::Isolate(name()),
            10 => Fault::SlowDisk(name(), SLOW),
            11 | 12 => Fault::Pause(name()),
            13 => Fault::Move(name()),
            14 => {
                let by = *dice.pick(&[MINUTE, 5 * MINUTE, YEAR]);
                Fault::ClockJumps(name(), if dice.one_in(2) { by } else { -by })
            }
            15 => Fault::Forger,
            17 => Fault::MachineCopy(name()),
            // A machine that was removed never detects the loss.
            16 if self.world.can_lose_a_machine() => {
                let live: Vec<_> = self.live_machines().cloned().collect();
                Fault::LosesKey(dice.pick(&live).clone())
            }
            _ => Fault::LoseMessages,
        }
    }

    /// Draws a lasting fault that a majority has to tolerate. Half of the time it hits the leader.
    fn choose_lasting(&self) -> Fault {
        let dice = self.world.dice();
        let live: Vec<_> = self.live_machines().cloned().collect();
        let leader = self.world.leader().filter(|_| dice.one_in(2));
        let name = leader.unwrap_or_else(|| dice.pick(&live).clone());
        match dice.below(11) {
            0 => Fault::DiskHangs(name),
            1 => Fault::SlowDisk(name, VERY_SLOW),
            2 => {
                let others: Vec<_> = live.into_iter().filter(|other| *other != name).collect();
                Fault::CutOneWay(name, dice.pick(&others).clone())
            }
            3 => Fault::SendsNothing(name),
            4 => Fault::ReceivesNothing(name),
            5 => Fault::Loses(Lost::ResponseSender, name),
            6 => Fault::Loses(Lost::Requests, name),
            7 => Fault::Forger,
            8 => match self.world.vote_of(&name) {
                Some(vote) => Fault::ForgedLeader(name, vote),
                None => Fault::Forger,
            },
            _ => {
                let (min, max) = NARROW;
                let bandwidth = min + dice.number() % (max - min);
                Fault::NarrowLinks(u32::try_from(bandwidth).unwrap())
            }
        }
    }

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
        self.world.set_long(time > Duration::from_millis(SHORT.1));
        match &fault {
            Fault::Crash(names) => names.iter().for_each(|name| self.crash(name)),
            Fault::Move(name) | Fault::ForgedLeader(name, _) => self.crash(name),
            Fault::LosesKey(name) => self.lose_key(name),
            Fault::MachineCopy(name) => self.start_copy(name),
            fault => self.apply(fault),
        }
        self.faults.push((until, fault));
        self.update_forger();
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
    fn update_forger(&self) {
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
        self.world.set_forgery(self.faults.iter().any(is_forged).then_some(forgery));
    }

    /// Stops a machine at once. Writes that were not synced may be lost.
    pub(crate) fn crash(&mut self, name: &str) {
        if !self.world.is_gone(name) {
            self.world.down(name);
            self.sim.crash(name);
        }
    }

    /// Injects a fault. Idempotent.
    pub(crate) fn apply(&mut self, fault: &Fault) {
        match fault {
            Fault::LoseMessages => self.sim.set_fail_rate(0.02),
            Fault::NarrowLinks(bandwidth) => self.world.links().set_bandwidth(Some(*bandwidth)),
            Fault::Loses(lost, name) => self.world.links().lose(*lost, name),
            Fault::SlowDisk(name, max) => self.world.stored(name).disk().slowest = *max,
            Fault::DiskHangs(name) => self.world.stored(name).disk().hangs = true,
            Fault::ClockJumps(name, seconds) => self.world.stored(name).jump(*seconds),
            Fault::Pause(name) => {
                self.to_others(name, |sim, name, other| sim.hold(name, other));
                self.world.stored(name).disk().hangs = true;
            }
            Fault::Cut(from, to) if from != to => self.sim.partition(&**from, &**to),
            Fault::CutOneWay(from, to) if from != to => self.sim.partition_oneway(&**from, &**to),
            Fault::Crash(_)
            | Fault::Move(_)
            | Fault::Cut(..)
            | Fault::CutOneWay(..)
            | Fault::Forger
            | Fault::ForgedLeader(..)
            | Fault::LosesKey(_)
            | Fault::MachineCopy(_) => {}
            Fault::Isolate(name) => {
                self.to_others(name, |sim, name, other| sim.partition(name, other));
            }
            Fault::SendsNothing(name) => {
                self.to_others(name, |sim, name, other| sim.partition_oneway(name, other));
            }
            Fault::ReceivesNothing(name) => {
                self.to_others(name, |sim, name, other| sim.partition_oneway(other, name));
            }
        }
    }

    /// Ends a fault. Others on the same link or disk are injected again.
    pub(crate) fn end(&mut self, fault: &Fault) {
        self.world.probes().disturbed();
        match fault {
            Fault::Crash(names) => names.iter().for_each(|name| self.restart(name)),
            Fault::Move(name) => {
                self.world.stored(name).move_away();
                self.restart(name);
            }
            Fault::LosesKey(name) | Fault::ForgedLeader(name, _) => self.restart(name),
            Fault::MachineCopy(name) => self.stop_copy(name),
            Fault::LoseMessages => self.sim.set_fail_rate(0.0),
            Fault::NarrowLinks(_) => self.world.links().set_bandwidth(None),
            Fault::Loses(lost, name) => self.world.links().stop_losing(*lost, name),
            Fault::SlowDisk(name, _) => self.world.stored(name).disk().slowest = super::log::FAST,
            Fault::DiskHangs(name) => self.world.stored(name).disk().hangs = false,
            Fault::ClockJumps(name, _) => self.world.stored(name).jump(0),
            Fault::Pause(name) => {
                self.to_others(name, |sim, name, other| sim.release(name, other));
                self.world.stored(name).disk().hangs = false;
            }
            Fault::Cut(from, to) if from != to => self.sim.repair(&**from, &**to),
            Fault::CutOneWay(from, to) if from != to => self.sim.repair_oneway(&**from, &**to),
            Fault::Cut(..) | Fault::CutOneWay(..) | Fault::Forger => {}
            Fault::Isolate(name) => {
                self.to_others(name, |sim, name, other| sim.repair(name, other));
            }
            Fault::SendsNothing(name) => {
                self.to_others(name, |sim, name, other| sim.repair_oneway(name, other));
            }
            Fault::ReceivesNothing(name) => {
                self.to_others(name, |sim, name, other| sim.repair_oneway(other, name));
            }
        }
        for (_, other) in self.faults.clone() {
            self.apply(&other);
        }
        self.update_forger();
    }

    fn to_others(&self, name: &str, each: impl Fn(&turmoil::Sim<'_>, &str, &str)) {
        let copies = self.copies.iter().map(|copy| &copy.host);
        for other in self.names.iter().chain(copies).filter(|other| *other != name) {
            each(&self.sim, name, other);
        }
    }

    /// Starts a machine again, unless it runs or was removed.
    pub(crate) fn restart(&mut self, name: &str) {
        if !self.world.is_gone(name) && !self.sim.is_host_running(name) {
            self.sim.bounce(name);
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

//! The schedule of a seed: which faults begin, on which machines, and for how long.

use std::time::Duration;

use etcd_log::LogFormat;

use super::Simulation;
use super::faults::{Fault, VERY_SLOW, YEAR};
use super::health::WAIT_TIMEOUT;
use super::links::Lost;

/// How many faults are drawn when one is due, until one may begin.
const DRAWS: u32 = 3;

/// How long a fault that is due waits for a write that it can interrupt.
const MAX_DELAY: Duration = Duration::from_millis(100);

/// The time without new faults and actions before a lasting fault, so that it often hits a working leader.
const QUIET: Duration = Duration::from_secs(2);

/// How long a lasting fault lasts, in milliseconds.
const LONG: (u64, u64) = (10_000, 30_000);

/// The bandwidth of a narrow link, in bytes per second.
const NARROW: [u32; 4] = [1_000_000, 2_000_000, 5_000_000, 10_000_000];

/// Makes a fault that hits a machine; `None` if that is not possible now.
type Draw = fn(&mut Simulation, String) -> Option<Fault>;

/// A kind of fault.
pub(crate) struct Kind {
    /// Its weight among short faults, which the seed multiplies.
    pub(crate) weight: usize,
    pub(crate) may_last: bool,
    draw: Draw,
}

const fn short(weight: usize, draw: Draw) -> Kind {
    Kind { weight, may_last: false, draw }
}

const fn lasting(weight: usize, draw: Draw) -> Kind {
    Kind { weight, may_last: true, draw }
}

pub(crate) const KINDS: &[Kind] = &[
    short(4, |it, name| {
        Some(if it.world.dice().one_in(3) {
            Fault::DamagesEvents(name)
        } else {
            Fault::Crash(vec![name])
        })
    }),
    short(1, |it, _| Some(Fault::Crash(it.names.clone()))),
    short(1, |_, name| Some(Fault::Move(name))),
    short(2, |it, name| Some(Fault::Cut(it.other_than(&name)?, name))),
    short(2, |_, name| Some(Fault::Isolate(name))),
    short(2, |it, _| Some(Fault::LoseMessages(*it.world.dice().pick(&[8, 50])))),
    short(1, |it, name| Some(Fault::LateProposals(name, it.world.dice().millis(20, 120)))),
    short(2, |_, name| Some(Fault::SlowDisk(name, Duration::from_millis(400)))),
    short(2, |it, name| Some(Fault::ClockJumps(name, *it.world.dice().pick(&JUMPS)))),
    short(1, |_, name| Some(Fault::MachineCopy(name))),
    short(1, |it, name| it.world.can_lose_a_machine().then_some(Fault::LosesKey(name))),
    short(3, |it, _| {
        it.change_members();
        None
    }),
    lasting(3, |_, name| Some(Fault::Pause(name))),
    lasting(1, |_, name| Some(Fault::DiskHangs(name))),
    lasting(1, |_, name| Some(Fault::DiskFull(name))),
    lasting(0, |_, name| Some(Fault::SlowDisk(name, VERY_SLOW))),
    lasting(1, |it, name| it.other_than(&name).map(|other| Fault::CutOneWay(name, other))),
    lasting(1, |_, name| Some(Fault::SendsNothing(name))),
    lasting(1, |_, name| Some(Fault::ReceivesNothing(name))),
    lasting(1, |_, name| Some(Fault::Loses(Lost::Requests, name))),
    lasting(1, |_, name| Some(Fault::Loses(Lost::Responses, name))),
    lasting(1, |_, _| Some(Fault::Forger)),
    lasting(0, |it, name| it.world.vote_of(&name).map(|vote| Fault::ForgedLeader(name, vote))),
    lasting(0, |it, _| Some(Fault::NarrowLinks(*it.world.dice().pick(&NARROW)))),
    lasting(1, |_, name| Some(Fault::DropsLarge(name))),
    lasting(1, |_, name| Some(Fault::FilesVanish(name))),
    lasting(1, |_, name| Some(Fault::SlowNames(name))),
    short(2, |it, _| it.other_than(&it.world.leader()?).map(Fault::SetBack)),
];

/// The steps of a wall clock, in seconds.
const JUMPS: [i64; 8] = [5, -5, 60, -60, 300, -300, YEAR, -YEAR];

impl Simulation {
    /// Ends the faults whose time is over, and begins another one when it is due.
    pub(crate) fn update_faults(&mut self) {
        let now = self.sim.elapsed();
        while let Some(at) = self.faults.iter().position(|(until, _)| *until <= now) {
            let (_, fault) = self.faults.remove(at);
            self.end(&fault);
        }
        let dice = self.world.dice();
        if self.world.config().is_calm && self.faults.is_empty() {
            for name in self.names.clone() {
                self.begin(Fault::LateProposals(name, dice.millis(0, 120)), now + WAIT_TIMEOUT / 2);
            }
        } else if self.lasting.is_some_and(|(_, from)| now < from && from < now + QUIET) {
            self.next_action = now + QUIET;
        } else if let Some((kind, from)) = self.lasting
            && from <= now
            && let Some(fault) = self.choose(kind)
        {
            self.lasting = None;
            self.next = now + dice.millis(LONG.0, LONG.1);
            self.faults_until = self.next.max(self.faults_until);
            // A handover would hide that the machines do not recover by themselves.
            self.next_action = now + 2 * WAIT_TIMEOUT;
            self.begin(fault, self.next);
        } else if self.next + MAX_DELAY <= now || (self.next <= now && self.is_replicating()) {
            let config = self.world.config().clone();
            self.next = now + dice.millis(100, config.fault_pause_ms);
            if let Some(fault) =
                (0..DRAWS).find_map(|_| self.choose(dice.weighted(&config.weights)?))
            {
                self.begin(fault, now + dice.millis(20, config.fault_ms));
            }
        }
    }

    /// Whether the disk of any machine but the leader is writing.
    fn is_replicating(&self) -> bool {
        let mut writing = self.names.iter().filter(|it| self.world.stored(it).disk().is_writing());
        writing.any(|name| self.world.vote_of(name).is_none())
    }

    /// Draws a fault, which often hits the leader. Returns it if it may begin.
    fn choose(&mut self, kind: usize) -> Option<Fault> {
        if self.is_setting_back() {
            return None;
        }
        let dice = self.world.dice();
        let name =
            self.world.leader().filter(|_| dice.one_in(2)).or_else(|| self.other_than(""))?;
        let old = self.live_machines().find(|it| self.world.stored(it).reads() < LogFormat::NEWEST);
        if self.lasting.is_none()
            && let Some(old) = old
            && dice.one_in(2)
        {
            // A step of a rolling upgrade.
            return Some(Fault::Crash(vec![old.clone()])).filter(|fault| self.may_begin(fault));
        }
        (KINDS[kind].draw)(self, name).filter(|fault| self.may_begin(fault))
    }

    fn other_than(&self, name: &str) -> Option<String> {
        let others: Vec<_> = self.live_machines().filter(|other| *other != name).collect();
        (!others.is_empty()).then(|| (*self.world.dice().pick(&others)).clone())
    }

    /// Whether a fault may begin beside the current ones.
    fn may_begin(&self, fault: &Fault) -> bool {
        if self.copies.iter().any(|copy| copy.runs) {
            return false;
        }
        if self.world.is_any_machine_damaged() && self.lets_fall_behind(fault) {
            // The damaged machine may lead, and a machine that falls behind would install its
            // checkpoint.
            return false;
        }
        match fault {
            // These rely on a single history, or on being the only reason for which a machine stops.
            Fault::LosesKey(_)
            | Fault::MachineCopy(_)
            | Fault::SetBack(_)
            | Fault::Forger
            | Fault::ForgedLeader(..)
                if self.world.config().has_copies =>
            {
                false
            }
            Fault::LosesKey(name) => self.faults.is_empty() && !self.is_any_behind(name),
            // If a machine is replaced by an older copy, acknowledged entries are lost. So the
            // original must be up as long as the copy runs.
            Fault::MachineCopy(name) | Fault::SetBack(name) => {
                self.faults.is_empty() && self.world.is_ready(name)
            }
            Fault::SlowNames(name) => self.world.is_ready(name),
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
            Fault::ClockJumps(..) | Fault::Forger | Fault::LoseMessages(_) => false,
            _ => true,
        }
    }
}

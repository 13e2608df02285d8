//! Changes of the membership: machines that join, leave and die, are added, promoted or made the leader.

use etcd_log::{LogFormat, MemberChange, MemberRole, NodeId};
use etcd_machine::operations::MemberAction;

use super::{Simulation, machine};

/// The maximum number of machines at a time, and the most that join later.
const MAX_MACHINES: usize = 6;
const MAX_OTHERS: u32 = 4;

/// Whether a machine joins as a replica.
pub(crate) fn is_replica(name: &str) -> bool {
    name.starts_with('r')
}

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
        let name = self.next_name('x');
        self.start_new(&name);
    }

    /// Adds a new replica.
    pub(crate) fn add_replica(&mut self) -> String {
        let name = self.next_name('r');
        self.start_new(&name);
        name
    }

    fn next_name(&mut self, letter: char) -> String {
        self.others += 1;
        format!("{letter}{}", self.others)
    }

    /// Has an operator add a member, whose machine starts with the next action.
    fn announce_machine(&mut self, role: MemberRole) {
        let name = self.next_name('a');
        let peer_urls = vec![format!("http://{}", self.world.stored(&name).address(&name)).into()];
        let add = MemberAction::Change(MemberChange::Add { peer_urls, role });
        self.world.request_action(NodeId(self.others.into()), add);
        self.announced = Some(name);
    }

    /// Requests an action of an operator when one is due.
    pub(crate) fn operate(&mut self) {
        // The damaged machine could come to lead, or a new one install its checkpoint.
        if self.sim.elapsed() < self.next_action || self.world.is_any_machine_damaged() {
            return;
        }
        if self.is_setting_back() {
            return;
        }
        let dice = self.world.dice();
        let slower = if self.world.is_long() { 3 } else { 1 };
        self.next_action =
            self.sim.elapsed() + slower * dice.millis(300, self.world.config().action_pause_ms);
        if let Some(name) = self.announced.take() {
            return self.start_new(&name);
        }
        let (live, up): (Vec<_>, _) =
            (self.live_machines().cloned().collect(), self.world.machines_up());
        if live.is_empty() {
            return;
        }
        let is_upgraded =
            up.iter().any(|(_, node, _)| node.now().state.format() == LogFormat::NEWEST);
        let may_join = is_upgraded && self.may_join() && !self.world.config().is_calm;
        let (name, voters) = (dice.pick(&live).clone(), self.world.meant_to_vote());
        let Some(node) = self.world.id_of(&name) else { return };
        match dice.below(10) {
            0 if may_join => drop(self.add_replica()),
            1 if may_join => self.announce_machine(MemberRole::Learner),
            2 if may_join => self.announce_machine(MemberRole::Voter),
            3 => {
                let peer_urls = vec![format!("http://{name}:7999").into()];
                let update = MemberAction::Change(MemberChange::Update { peer_urls });
                self.world.request_action(node, update);
            }
            _ if !voters.contains(&node) => {
                self.world.request_action(node, MemberAction::Change(MemberChange::Promote));
            }
            _ => self.world.request_action(node, MemberAction::Lead),
        }
    }

    fn may_join(&self) -> bool {
        let machines = self.live_machines().count() + usize::from(self.announced.is_some());
        self.others < MAX_OTHERS && machines < MAX_MACHINES.min(self.world.config().machines + 2)
    }

    /// Starts a new machine that joins through all current ones.
    fn start_new(&mut self, name: &str) {
        self.world.note(format_args!("{name} wants to join"));
        let through =
            self.live_machines().map(|name| self.world.stored(name).address(name)).collect();
        self.add(name, through);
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
            self.sim.crash(&name);
            self.world.probes().disturbed();
            self.start_announced();
            self.add_machine();
        }
    }

    /// Starts the machine of an added member. No further voter may join before a learner has started.
    pub(crate) fn start_announced(&mut self) {
        if let Some(announced) = self.announced.take() {
            self.start_new(&announced);
        }
    }

    /// Whether another machine that stays has the whole history, as the manual demands before a removal.
    pub(crate) fn may_lose_history_of(&self, name: &str) -> bool {
        let stays = |other: &&String| *other != name && !self.world.may_leave(other);
        let mut others = self.live_machines().filter(stays).filter(|it| self.world.is_ready(it));
        let is_kept = others.any(|other| self.keeps_whole_history(other));
        if !is_kept {
            self.world.note(format_args!("{name} stays for its history"));
        }
        is_kept
    }

    /// Whether a machine has the whole history, and is not about to get a checkpoint, which would leave a gap in it.
    fn keeps_whole_history(&self, name: &str) -> bool {
        let Some(history) = self.world.stored(name).disk().history() else { return false };
        let last = history.last().map(|entry| entry.id.index);
        self.live_machines().all(|other| self.world.stored(other).disk().purged() <= last)
    }

    /// Lets a machine join, or one leave, or one die and be replaced.
    pub(crate) fn change_members(&mut self) {
        if self.world.is_any_machine_damaged() {
            // The damaged machine may lead, and a new one would install its checkpoint.
            return;
        }
        let dice = self.world.dice();
        let live = self.originals();
        if live.is_empty() {
            return;
        }
        let may_join = self.may_join();
        if dice.one_in(3) && may_join && self.world.can_lose_a_machine() {
            let name = dice.pick(&live);
            if self.may_lose_history_of(name) {
                self.kill(name);
            }
            return;
        }
        let min = self.world.config().machines.min(3);
        if may_join && (live.len() <= min || dice.one_in(2)) {
            return self.add_machine();
        }
        if live.len() > min && !self.world.has_dead_member() {
            let leader = self.world.leader().filter(|_| dice.one_in(2));
            let founder = live.first().filter(|_| dice.one_in(2)).cloned();
            let name = leader.or(founder).unwrap_or_else(|| dice.pick(&live).clone());
            let voters = self.world.meant_to_vote();
            let others = voters.iter().filter(|voter| Some(**voter) != self.world.id_of(&name));
            let has_learners = live.iter().any(|name| name.starts_with(['a', 'r']));
            if (!has_learners || others.count() >= min) && self.may_lose_history_of(&name) {
                self.world.note(format_args!("{name} is to leave"));
                self.world.request_removal(&name);
            }
        }
    }
}

//! The leader of a world, and its vote.

use std::time::Duration;

use etcd_cluster::consensus::Role;
use etcd_log::Vote;

use super::{Forgery, Inner, World};

impl World {
    /// The role of each machine that is up, by its own clock: the simulation's driver runs on
    /// another one, which continues while a machine waits for a core.
    pub(crate) fn roles(&self) -> Vec<(String, Role)> {
        let up = self.machines_up().into_iter();
        up.map(|(name, _, consensus)| {
            let runtime = self.lock().runtimes[&name].clone();
            let _its_clock = runtime.enter();
            (name, consensus.role())
        })
        .collect()
    }

    /// Whether a machine still refuses an entry of another one as suspicious, by its own clock.
    pub(crate) fn refuses(&self, name: &str, sender: &str) -> bool {
        let up = self.machines_up();
        let consensus_of = |name: &str| up.iter().find(|it| it.0 == name).map(|it| &it.2);
        let Some((own, sender)) = consensus_of(name).zip(consensus_of(sender)) else {
            return false;
        };
        let runtime = self.lock().runtimes[name].clone();
        let _its_clock = runtime.enter();
        own.leader_validation.suspects(sender.me())
    }

    /// The state of all machines that are up, in one line.
    pub(crate) fn describe_machines(&self) -> String {
        let (up, roles) = (self.machines_up(), self.roles());
        let lines = up.iter().zip(roles).map(|((name, node, consensus), (_, role))| {
            let (now, voters) = (node.now(), consensus.membership().voters);
            let (applied, position) = (now.applied, now.state.position());
            let digest = now.state.digest();
            format!("{name}: {role:?} {applied:?} {voters:?}, {position:?} {digest}")
        });
        lines.collect::<Vec<_>>().join("; ")
    }

    /// The machine that considers itself the leader.
    pub(crate) fn leader(&self) -> Option<String> {
        self.roles().into_iter().find(|(_, role)| *role == Role::Leader).map(|(name, _)| name)
    }

    /// When the last leader was elected.
    pub(crate) fn last_election(&self) -> Duration {
        self.lock().leaders.values().map(|(_, since)| *since).max().unwrap_or_default()
    }

    /// When a leader last ran.
    pub(crate) fn last_led(&self) -> Duration {
        self.lock().last_led
    }

    /// Notes whether a leader runs, as the last check has found.
    pub(crate) fn note_leader(&self, is_paused: impl Fn(&str) -> bool) {
        let Inner { checked, up, v3, elapsed, last_led, .. } = &mut *self.lock();
        let mut leaders = checked.iter().filter(|(_, (term, ..))| term.is_some());
        if leaders.any(|(name, _)| up.contains_key(name) && !is_paused(name)) {
            v3.note_leader(*elapsed);
            *last_led = *elapsed;
        }
    }

    /// Notes which machines are paused now.
    pub(crate) fn note_pauses(&self, is_paused: impl Fn(&str) -> bool) {
        let Inner { up, elapsed, last_paused, .. } = &mut *self.lock();
        for name in up.keys().filter(|name| is_paused(name)) {
            last_paused.insert(name.clone(), *elapsed);
        }
    }

    /// The vote of the leader, unless there is a fault other than forged messages.
    pub(crate) fn undisturbed_leader(&self) -> Option<Vote> {
        let up = self.machines_up();
        let votes = up.iter().filter_map(|(.., consensus)| {
            Some(Vote { term: consensus.leads_in()?, node: consensus.me(), committed: true })
        });
        let newest = votes.max_by_key(|vote| (vote.term, vote.node));
        newest.filter(|_| self.lock().forgery == Some(Forgery::NoFaults))
    }

    /// The vote by which a machine leads, if it does.
    pub(crate) fn vote_of(&self, name: &str) -> Option<Vote> {
        let up = self.machines_up();
        let (.., consensus) = up.iter().find(|(up, ..)| up == name)?;
        Some(Vote { term: consensus.leads_in()?, node: consensus.me(), committed: true })
    }

    /// The vote of the leader that is down and in whose name forged messages are sent.
    pub(crate) fn forged_leader(&self) -> Option<Vote> {
        match self.lock().forgery {
            Some(Forgery::ForgedLeader(vote)) => Some(vote),
            Some(Forgery::NoFaults | Forgery::WithFaults) | None => None,
        }
    }
}

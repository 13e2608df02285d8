//! The end of a run with copies: two minutes after the last fault, the verdict must be true.
//!
//! ```text
//! all faults end ─▶ stopped members are replaced ─▶ one link may be cut ─▶ two minutes ─▶ the verdict
//!                                                                                            │
//!               unless the cluster has split or lacks a majority: the end of every other run ◀┘
//! ```
//!
//! The *verdict* of a machine is what `etcd status` would say there: it is healthy if neither that machine nor a member
//! that it lists reports a problem. So each of two clusters has to notice the other. A member is *within reach* of a
//! voter that has its address, from the log or from `-C`, and no cut link to it.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::health::Condition;
use etcd_cluster::authentication::Principal;
use etcd_log::ClusterId;
use etcd_machine::operations::Client;
use futures_util::FutureExt as _;

use super::forgetting::member_of;
use super::health::WAIT_TIMEOUT;
use super::machine::CLUSTER;
use super::processes::TICK;
use super::{Simulation, probe};

/// The time after the last fault from which the verdict must be true.
const TWO_MINUTES: Duration = Duration::from_mins(2);

/// The length of a turn during that time, in which hardly anything happens.
const LONG_TICK: Duration = Duration::from_millis(10);

/// How long the clients continue after the faults: long enough to check that writes are accepted.
const RECOVERY: Duration = Duration::from_secs(6);

/// How long a new member may take to get its vote.
const JOINING: Duration = Duration::from_secs(2);

/// What can be seen of a running machine.
struct Seen {
    host: String,
    address: String,
    cluster: ClusterId,
    /// The addresses of the members in its state.
    listed: Vec<String>,
    is_voter: bool,
    problems: Vec<Condition>,
}

impl Simulation {
    /// Ends all faults, and checks the verdict, and all else that still holds.
    pub(crate) fn finish_after_copies(mut self) -> Result<(), String> {
        let dice = self.world.dice();
        self.heal();
        self.step_for(RECOVERY)?;
        if !dice.one_in(4) {
            self.replace_stopped_members()?;
        }
        if dice.one_in(3)
            && let Some(cut) = self.draw_cut()
        {
            self.begin(cut, self.sim.elapsed() + TWO_MINUTES);
        }
        self.check_verdicts_after_two_minutes()?;
        if self.world.has_split() {
            return Ok(());
        }

        self.heal();
        self.step_with_long_ticks(RECOVERY)?;
        // A copy may wait for ever, if its log knows no current member. It does no harm.
        for host in self.live_machines().cloned().collect::<Vec<_>>() {
            if self.world.is_suspect(&host) && !self.world.serves(&host) {
                self.crash(&host);
                self.world.kill(&host);
            }
        }
        self.step_with_long_ticks(RECOVERY)?;
        let has_history = |host: &String| self.world.stored(host).disk().history().is_some();
        if self.world.has_split() {
            Ok(())
        } else if self.live_machines().any(|host| self.world.serves(host) && has_history(host)) {
            self.world.count("runs with copies and one history", 1);
            self.finish()
        } else {
            self.world.check_responses_so_far()
        }
    }

    /// Stops the clients, lets two minutes pass with the current faults, and compares each verdict with the truth.
    pub(crate) fn check_verdicts_after_two_minutes(&mut self) -> Result<(), String> {
        self.world.quiet();
        self.step_with_long_ticks(TWO_MINUTES)?;
        let all = self.see_machines();
        let problems: Vec<_> = all.iter().flat_map(|it| &it.problems).collect();
        self.world.note(format_args!("two minutes have passed, with the problems {problems:?}"));
        if self.is_all_well(&all) && !problems.is_empty() {
            return Err(format!("all is well, but the machines report {problems:?}"));
        }

        let mut healthy = Vec::new();
        for asked in &all {
            let is_listed =
                |it: &&Seen| it.host == asked.host || asked.listed.contains(&it.address);
            let members: Vec<_> = all.iter().filter(is_listed).collect();
            if members.iter().all(|member| member.problems.is_empty()) {
                self.check_one_history(asked, &members, &all)?;
                healthy.push(asked.host.clone());
            }
        }
        let kind = if healthy.is_empty() { "unhealthy" } else { "healthy" };
        self.world.count(&format!("{kind} verdicts after two minutes"), 1);
        match healthy.iter().find(|host| self.world.serves(host)) {
            Some(host) => self.check_a_voter_can_be_lost(host),
            None => Ok(()),
        }
    }

    fn see_machines(&self) -> Vec<Seen> {
        let mut all = Vec::new();
        for (host, node, consensus) in self.world.machines_up() {
            let now = node.now();
            let listed = now.state.machines().iter().map(|it| it.peer_address().to_owned());
            all.push(Seen {
                address: self.world.stored(&host).address(&host),
                cluster: node.cluster(),
                listed: listed.collect(),
                is_voter: consensus.is_voter(consensus.me()),
                problems: self.problems_of(&host),
                host,
            });
        }
        all
    }

    /// Whether there is no fault, and exactly the members of one cluster run, and serve one history. Their `-C` may
    /// name anything.
    fn is_all_well(&self, all: &[Seen]) -> bool {
        let agree = |one: &Seen, other: &Seen| {
            one.listed.contains(&other.address) && !self.world.contradict(&one.host, &other.host)
        };
        let is_well = |one: &Seen| {
            self.world.serves(&one.host)
                && one.listed.len() == all.len()
                && all.iter().all(|other| agree(one, other))
        };
        self.faults.is_empty() && all.iter().all(is_well)
    }

    /// Checks that no voter of a healthy cluster reaches a member that serves another history.
    fn check_one_history(
        &self,
        asked: &Seen,
        members: &[&Seen],
        all: &[Seen],
    ) -> Result<(), String> {
        let serves = |it: &Seen| self.world.serves(&it.host);
        for voter in members.iter().filter(|it| it.is_voter && serves(it)) {
            let mut reached =
                all.iter().filter(|other| serves(other) && self.reaches(voter, other));
            if let Some(other) = reached.find(|it| self.world.contradict(&voter.host, &it.host)) {
                return Err(format!(
                    "the verdict of {} is healthy, but {} and {} serve different histories",
                    asked.host, voter.host, other.host
                ));
            }
        }
        Ok(())
    }

    /// Whether a machine reaches one of its own cluster, or of the cluster that it was restored from.
    fn reaches(&self, one: &Seen, other: &Seen) -> bool {
        let is_known = one.listed.contains(&other.address)
            || self.world.hints_of(&one.host).contains(&other.address);
        is_known
            && [one.cluster, CLUSTER].contains(&other.cluster)
            && self.can_talk(&one.host, &other.host)
    }

    /// Stops a voter of a healthy cluster of three, and writes through another one. Beside a cut link, it is the leader.
    fn check_a_voter_can_be_lost(&mut self, asked: &str) -> Result<(), String> {
        let up = self.world.machines_up();
        let (.., consensus) = up.iter().find(|(host, ..)| host == asked).unwrap();
        let members = consensus.membership();
        let mut voters = Vec::new();
        for (host, _, its) in &up {
            let address = self.world.stored(host).address(host);
            let is_member = members.nodes.get(&its.me()).is_some_and(|it| **it == *address);
            if is_member && consensus.is_voter(its.me()) {
                voters.push(host.clone());
            }
        }
        drop(up);
        if !matches!(&*members.voters, [voters] if voters.len() == 3) {
            return Ok(());
        }
        if voters.len() < 3 {
            return Err(format!("the verdict of {asked} is healthy, but only {voters:?} run"));
        }

        let dice = self.world.dice();
        let leader = voters.iter().position(|host| self.world.vote_of(host).is_some());
        let at = leader.filter(|_| !self.faults.is_empty() || dice.one_in(2));
        let lost = voters.remove(at.unwrap_or_else(|| dice.below(3)));
        self.crash(&lost);
        let written = self.request(dice.pick::<String>(&voters), probe::until_written)?;
        if written != Some(true) {
            return Err(format!("the verdict was healthy, but no write succeeds without {lost}"));
        }
        self.world.count("voters lost after a healthy verdict", 1);
        self.restart(&lost);
        Ok(())
    }

    /// Follows the runbook for the members that have stopped for good: each is removed, and a new one joins.
    fn replace_stopped_members(&mut self) -> Result<(), String> {
        let Some(leader) = self.world.leader() else { return Ok(()) };
        let (node, _) = self.world.machine(&leader);
        let mut stopped: Vec<_> =
            node.now().state.machines().iter().map(|it| Arc::clone(&it.name)).collect();
        drop(node);
        stopped.retain(|name| !self.live_machines().any(|host| member_of(host) == &**name));
        for name in stopped {
            self.world.note(format_args!("{name} is to be replaced"));
            let leave = async move |client: Client| client.leave(&name, WAIT_TIMEOUT).await.is_ok();
            if self.request(&leader, leave)? == Some(true) {
                self.add_machine();
                self.step_for(JOINING)?;
            }
        }
        Ok(())
    }

    /// Runs a request with a timeout of its own on a machine. Returns `None` if that is down, or stops meanwhile.
    fn request<F>(
        &mut self,
        host: &str,
        request: impl FnOnce(Client) -> F,
    ) -> Result<Option<F::Output>, String>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        if !self.world.is_ready(host) || self.world.is_gone(host) {
            return Ok(None);
        }
        let (node, runtime) = self.world.machine(host);
        let task = runtime.spawn(request(node.client(Principal::Owner)));
        while !task.is_finished() {
            self.step()?;
        }
        Ok(task.now_or_never().and_then(Result::ok))
    }

    fn step_with_long_ticks(&mut self, time: Duration) -> Result<(), String> {
        self.sim.set_tick(LONG_TICK);
        self.step_for(time)?;
        self.sim.set_tick(TICK);
        Ok(())
    }

    pub(crate) fn step_for(&mut self, time: Duration) -> Result<(), String> {
        let until = self.sim.elapsed() + time;
        while self.sim.elapsed() < until {
            self.step()?;
        }
        Ok(())
    }
}

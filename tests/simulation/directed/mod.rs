//! Tests of one lasting fault each, on a chosen machine, so that the name of a failing test names
//! the fault.

mod clocks;
mod contradiction;
mod full_disk;
mod handover;
mod history;
mod integrity;
mod large_writes;
mod latency;
mod leases;
mod log_lines;
mod members;
mod overlap;
mod pauses;
mod progress;
mod set_back;

use std::time::Duration;

use etcd_base::health::Code;
use etcd_cluster::authentication::Principal;
use etcd_log::{Command, KeyPath};
use etcd_machine::operations::Client;
use futures_util::FutureExt as _;

use super::config::Config;
use super::faults::Fault;
use super::{Simulation, trace_text};

/// How long a fault lasts.
const LONG: Duration = Duration::from_secs(20);

/// The default timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Simulation {
    /// Starts three voters that accept writes, without any fault.
    fn at_rest() -> Self {
        Self::at_rest_with(Config::plain())
    }

    /// The same with another configuration.
    fn at_rest_with(config: Config) -> Self {
        let mut simulation = Self::new(config);
        simulation.run_until("all machines have a vote", Simulation::is_at_rest);
        simulation
    }

    /// Runs with a fault for some time.
    fn for_some_time(&mut self, fault: Fault, time: Duration) {
        let until = self.sim.elapsed() + time;
        self.begin(fault, until);
        self.run_for(time);
        let (_, fault) = self.faults.pop().unwrap();
        self.end(&fault);
    }

    /// Whether all machines are up, agree on who has a vote, and have acknowledged a write, and one
    /// of them leads. All must agree, because a leader may not yet have heard of new voters.
    fn is_at_rest(&self) -> bool {
        let live = self.live_machines().count();
        let machine_views = self.world.machine_views();
        live == machine_views.len()
            && self.world.leader().is_some()
            && machine_views
                .iter()
                .all(|one| matches!(&*one.voters, [voters] if voters.len() == live))
            && machine_views.iter().all(|one| self.world.probes().has_acknowledged(&one.name))
    }

    fn run_until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        let begun = self.sim.elapsed();
        while !condition(self) {
            self.check(|this| {
                let is_late = this.sim.elapsed() > begun + LONG;
                let never =
                    || format!("condition never held: {what}; {}", this.world.describe_machines());
                if is_late { Err(never()) } else { this.step() }
            });
        }
    }

    /// Runs a client on a machine until it has its result.
    fn call<F>(&mut self, name: &str, call: impl FnOnce(Client) -> F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (node, runtime) = self.world.machine(name);
        let task = runtime.spawn(call(node.client(Principal::Owner)));
        self.run_until("the client has a result", |_| task.is_finished());
        task.now_or_never().unwrap().unwrap()
    }

    /// Writes a key through a machine.
    fn write(&mut self, name: &str, timeout: Duration) -> Result<(), String> {
        let key = KeyPath::clean("/probe").unwrap();
        let set = Command::Set { key, value: "x".into(), ttl: None };
        let written = self.call(name, async move |client| client.propose(set, timeout).await);
        written.map(drop).map_err(|error| format!("{name}: {error}"))
    }

    fn run_for(&mut self, time: Duration) {
        self.check(|this| this.step_for(time));
    }

    fn check(&mut self, run: impl FnOnce(&mut Self) -> Result<(), String>) {
        let world = self.world.clone();
        run(self).unwrap_or_else(|what| panic!("{}{what}", trace_text(&world)));
    }

    /// Whether a machine reports a condition.
    fn reports(&self, name: &str, code: Code) -> bool {
        let (node, runtime) = self.world.machine(name);
        let _on_its_clock = runtime.enter();
        node.conditions().iter().any(|condition| condition.is_any(&[code]))
    }

    /// The leader and one follower.
    fn leader_and_follower(&self) -> (String, String) {
        let leader = self.world.leader().unwrap();
        let follower = self.live_machines().find(|name| **name != leader).unwrap().clone();
        (leader, follower)
    }

    /// Ends all faults and checks that the machines converge.
    fn finish_and_check(self) {
        let world = self.world.clone();
        if let Err(what) = self.finish() {
            panic!("{}{what}", trace_text(&world));
        }
    }
}

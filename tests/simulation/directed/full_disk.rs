//! Disks that are nearly full: another machine leads, a follower forwards writes, and no lease ends for it.

use std::time::Duration;

use etcd_log::{Command, KeyPath, LeaseId, Ttl};
use etcd_machine::operations::{Freshness, ReadError, Unavailable, WriteError};

use super::{LONG, TIMEOUT};
use crate::faults::Fault;
use crate::{Simulation, in_own_process};

const LEASE: LeaseId = LeaseId(7);

const SECOND: Duration = Duration::from_secs(1);

fn probe() -> KeyPath {
    KeyPath::clean("/probe").unwrap()
}

fn set_probe() -> Command {
    Command::Set { key: probe(), value: "x".into(), ttl: None }
}

impl Simulation {
    /// Starts three voters without clients, and grants a lease of three seconds.
    fn with_a_lease() -> Self {
        let mut simulation = Self::at_rest();
        simulation.world.quiet();
        let ttl = Ttl::new(3).unwrap();
        simulation.call("m1", async move |it| it.grant_lease(LEASE, ttl, TIMEOUT).await).unwrap();
        simulation
    }

    fn set_full(&self, name: &str, is_full: bool) {
        self.world.stored(name).disk().space.simulate_full(is_full);
    }

    /// Returns the error of a write through a machine.
    fn error_of_write(&mut self, name: &str) -> Option<WriteError> {
        self.call(name, async |it| it.propose(set_probe(), TIMEOUT).await.err())
    }

    /// Returns whether the lease exists; `None` if the keep-alive fails.
    fn keep_alive(&mut self, name: &str) -> Option<bool> {
        let kept = self.call(name, async |it| it.keep_lease_alive(LEASE, SECOND).await);
        kept.ok().map(|kept| kept.is_some())
    }
}

#[test]
fn leader_hands_over_and_forwards_keep_alives() {
    in_own_process(|| {
        let mut simulation = Simulation::with_a_lease();
        let (full, other) = simulation.leader_and_follower();
        simulation.set_full(&full, true);
        for _ in 0..5 {
            assert_eq!(simulation.keep_alive(&full), Some(true));
            simulation.write(&other, TIMEOUT).unwrap();
            simulation.run_for(SECOND);
        }
        for _ in 0..5 {
            let leader = simulation.world.leader().unwrap();
            simulation.crash(&leader);
            simulation.run_until("another machine leads", |this| this.world.leader().is_some());
            assert_ne!(simulation.world.leader().unwrap(), full);
            simulation.restart(&leader);
            simulation.run_for(2 * SECOND);
        }
    });
}

#[test]
#[ignore = "slow_computing"]
fn lease_stands_still_while_all_are_full() {
    in_own_process(|| {
        let mut simulation = Simulation::with_a_lease();
        let (first, _) = simulation.leader_and_follower();
        let vote = simulation.world.vote_of(&first);
        for name in &simulation.names {
            simulation.set_full(name, true);
        }
        assert_eq!(simulation.keep_alive(&first), None);
        simulation.run_for(LONG / 2);
        assert_eq!(simulation.world.vote_of(&first), vote, "no other machine would do better");
        simulation.set_full(&first, false);
        assert_eq!(simulation.keep_alive(&first), Some(true));

        simulation.crash(&first);
        simulation.run_until("a full machine leads", |this| this.world.leader().is_some());
        simulation.run_for(LONG / 2);
        simulation.restart(&first);
        simulation
            .run_until("the one with space leads", |this| this.world.vote_of(&first).is_some());
        assert_eq!(simulation.keep_alive(&first), Some(true));
        simulation.run_for(TIMEOUT);
        assert_eq!(simulation.keep_alive(&first), Some(false), "time passes again");
    });
}

#[test]
fn refresh_is_forwarded_even_after_an_election() {
    in_own_process(|| {
        let mut simulation = Simulation::with_a_lease();
        let (leader, full) = simulation.leader_and_follower();
        let key = KeyPath::clean("/held").unwrap();
        let ttl = Ttl::new(60).unwrap();
        let set = Command::Set { key: key.clone(), value: "x".into(), ttl: Some(ttl) };
        simulation.call(&leader, async move |it| it.propose(set, TIMEOUT).await).unwrap();
        let refresh = |simulation: &mut Simulation| {
            let refresh = Command::Refresh { key: key.clone(), prev_value: None, ttl };
            let receipt =
                simulation.call(&full, async move |it| it.propose(refresh, TIMEOUT).await);
            assert!(receipt.unwrap().commit.refresh().is_some());
        };
        simulation.set_full(&full, true);
        refresh(&mut simulation);

        let others = simulation.names.iter().filter(|name| **name != full).cloned().collect();
        simulation.for_some_time(Fault::Crash(others), 2 * SECOND);
        refresh(&mut simulation);
    });
}

#[test]
fn follower_forwards_writes_and_only_a_leader_refuses_them() {
    in_own_process(|| {
        let mut simulation = Simulation::with_a_lease();
        let (leader, follower) = simulation.leader_and_follower();
        simulation.set_full(&follower, true);
        assert_eq!(simulation.error_of_write(&follower), None);

        for name in &simulation.names {
            simulation.set_full(name, true);
        }
        assert_eq!(simulation.error_of_write(&leader), Some(WriteError::DiskFull));
        assert_eq!(simulation.error_of_write(&follower), Some(WriteError::DiskFull));
    });
}

/// The write begins on a machine that does not lead, and would end on one that does.
#[test]
fn write_that_waits_for_an_election_is_refused_by_the_full_winner() {
    in_own_process(|| {
        let mut simulation = Simulation::with_a_lease();
        let (leader, survivor) = simulation.leader_and_follower();
        for name in simulation.names.clone() {
            simulation.set_full(&name, true);
            if name != survivor {
                simulation.crash(&name);
            }
        }
        simulation.run_for(TIMEOUT);

        simulation.restart(&leader);
        let error =
            simulation.call(&survivor, async |it| it.propose(set_probe(), LONG).await.err());
        assert_eq!(error, Some(WriteError::DiskFull));
    });
}

#[test]
#[ignore = "slow_computing"]
fn follower_without_space_for_a_checkpoint_is_unavailable() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (_, full) = simulation.leader_and_follower();
        simulation.begin(Fault::DiskFull(full.clone()), simulation.sim.elapsed());
        let reached = simulation.isolate_for_several_checkpoints(&full);
        simulation.run_until("it has refused a checkpoint", |this| {
            let (node, runtime) = this.world.machine(&full);
            let _on_its_clock = runtime.enter();
            node.conditions().iter().any(|it| it.facts.contains("cannot catch up"))
        });

        assert_eq!(simulation.error_of_write(&full), Some(Unavailable::NoSpace.into()));
        let read = simulation.call(&full, async |it| {
            it.read(&probe(), Freshness::Linearizable, TIMEOUT).await.err()
        });
        assert_eq!(read, Some(ReadError::Unavailable(Unavailable::NoSpace)));

        let (_, fault) = simulation.faults.pop().unwrap();
        simulation.end(&fault);
        simulation.run_until("it has caught up", |this| this.commands_applied_by(&full) > reached);
        assert_eq!(simulation.error_of_write(&full), None);
    });
}

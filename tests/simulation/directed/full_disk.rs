//! Disks that are nearly full: another machine leads, and no lease ends for it.

use std::time::Duration;

use etcd_log::{Command, KeyPath, LeaseId, Ttl};

use super::{LONG, TIMEOUT};
use crate::faults::Fault;
use crate::{Simulation, in_own_process};

const LEASE: LeaseId = LeaseId(7);

const SECOND: Duration = Duration::from_secs(1);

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

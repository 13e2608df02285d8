//! Forged messages and damaged states do not harm the healthy machines.

use std::time::Duration;

use super::LONG;
use crate::config::Config;
use crate::faults::Fault;
use crate::links::Lost;
use crate::{Simulation, in_own_process};

#[test]
#[ignore = "slow_computing"]
fn forged_messages_do_not_depose_the_leader() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let leader = simulation.world.leader();
        let until = simulation.sim.elapsed() + LONG;
        simulation.begin(Fault::Forger, until);
        simulation.run_for(LONG);
        let refused = simulation.world.counts()["refused forgeries"];
        assert!(refused > 200, "{refused} forged messages were refused");
        assert_eq!(simulation.world.leader(), leader, "the leader is unchanged");
        simulation.finish_and_check();
    });
}

/// Forged messages in the name of a crashed leader must not count as its heartbeats.
#[test]
#[ignore = "slow_computing"]
fn forged_messages_of_a_dead_leader_do_not_delay_an_election() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (leader, _) = simulation.leader_and_follower();
        let vote = simulation.world.vote_of(&leader).unwrap();
        let until = simulation.sim.elapsed() + LONG;
        simulation.begin(Fault::ForgedLeader(leader, vote), until);
        simulation.run_for(LONG);
        let refused = simulation.world.counts()["refused forgeries"];
        assert!(refused > 200, "{refused} forged messages were refused");
        simulation.finish_and_check();
    });
}

/// Removes a key from the state of one machine. It must stop, and the others must continue.
fn machine_without_a_key_stops(whose: impl FnOnce(String, String) -> String) {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(Config::busy());
        let (leader, follower) = simulation.leader_and_follower();
        let name = whose(leader, follower);
        // A machine that lacks its entries would get the damaged checkpoint (the limit in `proposer/check.rs`).
        simulation.run_until("each machine has a checkpoint with a key", |this| {
            this.live_machines().all(|machine| this.world.stored(machine).has_checkpoint())
        });
        simulation.for_some_time(Fault::LosesKey(name.clone()), Duration::ZERO);
        assert!(simulation.world.is_damaged(&name));
        simulation.run_until("the damaged machine stops", |this| this.world.is_gone(&name));
        simulation.run_until("a new machine replaces it", Simulation::is_at_rest);
        simulation.finish_and_check();
    });
}

#[test]
#[ignore = "slow_computing"]
fn follower_without_a_key_stops() {
    machine_without_a_key_stops(|_, follower| follower);
}

#[test]
#[ignore = "slow_computing"]
fn leader_without_a_key_stops() {
    machine_without_a_key_stops(|leader, _| leader);
}

/// After a crash of all machines, the one that lost a key becomes leader first. It must stop, not
/// the others.
#[test]
#[ignore = "slow_computing"]
fn damaged_leader_stops_and_not_the_other_machines() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(Config::busy());
        // Its log is the longest, so it can be elected again.
        let (damaged, _) = simulation.leader_and_follower();
        simulation.run_until("there is a checkpoint with a key", |this| {
            this.world.stored(&damaged).has_checkpoint()
        });
        // Its digest differs only once it has applied a change to the damaged state.
        simulation.write(&damaged, LONG).unwrap();
        for name in simulation.names.clone() {
            simulation.crash(&name);
        }
        simulation.lose_key(&damaged);
        assert!(simulation.world.is_damaged(&damaged));
        // The others answer requests but send none, so none of them becomes a candidate.
        let until = simulation.sim.elapsed() + LONG;
        for name in simulation.names.clone().into_iter().filter(|name| *name != damaged) {
            simulation.begin(Fault::Loses(Lost::Requests, name), until);
        }
        for name in simulation.names.clone() {
            simulation.restart(&name);
        }
        simulation.run_until("the damaged machine leads", |this| {
            this.world.leader().as_ref() == Some(&damaged)
        });
        // One write is enough: until it stops, it would serve reads from its state.
        simulation.run_for(Duration::from_secs(1));
        assert!(simulation.world.is_gone(&damaged), "{}", simulation.world.describe_machines());
        simulation.heal();
        simulation.run_until("a new machine replaces it", Simulation::is_at_rest);
        simulation.finish_and_check();
    });
}

//! A healthy majority keeps writing, whatever happens to the disks and links of the others.

use std::time::Duration;

use etcd_log::{Command, KeyPath, Term};

use super::{LONG, TIMEOUT};
use crate::faults::{Fault, VERY_SLOW, YEAR};
use crate::links::Lost;
use crate::{Simulation, in_own_process};

/// 1 MB/s: the smallest bandwidth at which a healthy majority must make progress.
const NARROWEST: u32 = 1_000_000;

impl Simulation {
    fn term_of(&self, name: &str) -> Term {
        let machines = self.world.machines_up();
        let (_, _, consensus) = machines.iter().find(|(other, _, _)| other == name).unwrap();
        consensus.term()
    }
}

/// What a fault must do to the leader.
#[derive(Clone, Copy)]
enum Leader {
    /// There is no election.
    Stays,
    IsReplaced,
    MayChange,
}

/// Runs with a fault for `LONG`, and then without.
fn with_lasting_fault(expected: Leader, fault: impl FnOnce(String, String) -> Fault) {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (leader, follower) = simulation.leader_and_follower();
        let term = simulation.term_of(&leader);
        let until = simulation.sim.elapsed() + LONG;
        simulation.begin(fault(leader.clone(), follower), until);
        simulation.run_for(LONG);
        match expected {
            Leader::Stays => assert_eq!(simulation.term_of(&leader), term, "there was an election"),
            Leader::IsReplaced => {
                let successor = simulation.world.leader();
                assert!(successor.is_some_and(|name| name != leader), "{leader} has no successor");
            }
            Leader::MayChange => {}
        }

        let large = simulation.world.probes().large();
        let is_narrow = simulation.world.links().bandwidth().is_some();
        assert_eq!(large > 0, is_narrow, "{large} large values were written");
        simulation.finish_and_check();
    });
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_while_the_leaders_disk_hangs() {
    with_lasting_fault(Leader::IsReplaced, |leader, _| Fault::DiskHangs(leader));
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_while_a_followers_disk_hangs() {
    with_lasting_fault(Leader::Stays, |_, follower| Fault::DiskHangs(follower));
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_while_the_leaders_disk_is_slow() {
    with_lasting_fault(Leader::IsReplaced, |leader, _| Fault::SlowDisk(leader, VERY_SLOW));
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_while_the_leader_cannot_send_to_a_follower() {
    with_lasting_fault(Leader::MayChange, Fault::CutOneWay);
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_while_a_follower_cannot_send_to_the_leader() {
    with_lasting_fault(Leader::MayChange, |leader, other| Fault::CutOneWay(other, leader));
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_while_the_leader_sends_nothing() {
    with_lasting_fault(Leader::MayChange, |leader, _| Fault::SendsNothing(leader));
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_while_the_leader_receives_nothing() {
    with_lasting_fault(Leader::IsReplaced, |leader, _| Fault::ReceivesNothing(leader));
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_while_a_follower_receives_nothing() {
    with_lasting_fault(Leader::Stays, |_, follower| Fault::ReceivesNothing(follower));
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_while_responses_to_the_leader_are_lost() {
    with_lasting_fault(Leader::MayChange, |leader, _| Fault::Loses(Lost::Responses, leader));
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_while_requests_of_the_leader_are_lost() {
    with_lasting_fault(Leader::MayChange, |leader, _| Fault::Loses(Lost::Requests, leader));
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_with_large_values_on_slow_links() {
    with_lasting_fault(Leader::MayChange, |_, _| Fault::NarrowLinks(5 * NARROWEST));
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_with_large_values_on_the_slowest_links() {
    with_lasting_fault(Leader::MayChange, |_, _| Fault::NarrowLinks(NARROWEST));
}

#[test]
fn writes_continue_while_the_leaders_large_packets_are_lost() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (leader, _) = simulation.leader_and_follower();
        let until = simulation.sim.elapsed() + LONG;
        simulation.begin(Fault::DropsLarge(leader.clone()), until);

        let value = "x".repeat(4000).as_str().into();
        let set = Command::Set { key: KeyPath::clean("/large").unwrap(), value, ttl: None };
        let written =
            simulation.call(&leader, async |client| client.propose(set, TIMEOUT).await.is_ok());
        assert!(!written);
        simulation.run_for(LONG / 4);
        assert!(simulation.world.leader().is_some_and(|now| now != leader));
        simulation.finish_and_check();
    });
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_when_the_leaders_files_have_vanished() {
    with_lasting_fault(Leader::MayChange, |leader, _| Fault::FilesVanish(leader));
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_when_the_leader_restarts_with_slow_names() {
    with_lasting_fault(Leader::MayChange, |leader, _| Fault::SlowNames(leader));
}

/// After a crash of all machines, the one with the slow disk starts first.
#[test]
#[ignore = "slow_computing"]
fn cluster_recovers_when_a_machine_with_a_slow_disk_starts_first() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (leader, slow) = simulation.leader_and_follower();
        for (first, second) in [(100, 100), (800, 10), (1500, 600)] {
            for name in simulation.names.clone() {
                simulation.crash(&name);
            }
            let until = simulation.sim.elapsed() + LONG;
            simulation.begin(Fault::SlowDisk(slow.clone(), VERY_SLOW), until);
            for (name, alone) in [(&slow, first), (&leader, second)] {
                simulation.restart(name);
                simulation.run_for(Duration::from_millis(alone));
            }
            for name in simulation.names.clone() {
                simulation.restart(&name);
            }
            simulation.run_for(LONG / 2);
            let (_, fault) = simulation.faults.pop().unwrap();
            simulation.end(&fault);
            simulation.run_until("all machines have recovered", Simulation::is_at_rest);
        }
        simulation.finish_and_check();
    });
}

/// A candidate whose disk takes seconds to store its own vote must stand only once. Each further
/// vote would be written after that one, and depose the leader elected meanwhile: here, itself.
#[test]
fn candidate_with_a_slow_disk_requests_votes_in_one_term_only() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (slow, other) = simulation.leader_and_follower();
        let before = simulation.world.vote_of(&slow).unwrap().term;
        // Isolated briefly, so that no machine has an entry that is not on its disk.
        simulation.for_some_time(Fault::Isolate(slow.clone()), LONG / 400);
        for name in simulation.names.clone() {
            simulation.crash(&name);
        }
        // The other machine responds to requests but sends none, so only the slow one becomes a
        // candidate.
        let until = simulation.sim.elapsed() + LONG;
        simulation.begin(Fault::Loses(Lost::Requests, other.clone()), until);
        simulation.restart(&other);
        simulation.begin(Fault::DiskHangs(slow.clone()), until);
        simulation.restart(&slow);
        // Longer than a few election timeouts, but shorter than the time after which a machine with
        // a slow disk may stand again.
        simulation.run_for(Duration::from_millis(3300));
        assert_eq!(simulation.world.leader(), None, "no machine can have been elected");
        let (_, hang) = simulation.faults.pop().unwrap();
        simulation.end(&hang);
        simulation.run_until("the machine with the slow disk leads", |this| {
            this.world.leader().as_ref() == Some(&slow)
        });
        simulation.run_for(LONG / 10);
        let vote = simulation.world.vote_of(&slow).expect("the machine still leads");
        assert_eq!(vote.term, before.next(), "it requested votes in one term");
        simulation.finish_and_check();
    });
}

#[test]
#[ignore = "slow_computing"]
fn writes_continue_while_the_leaders_clock_is_a_year_behind() {
    with_lasting_fault(Leader::MayChange, |leader, _| Fault::ClockJumps(leader, -YEAR));
}

//! Machines that leave, die, move, or run twice.

use std::time::Duration;

use etcd_cluster::members::MemberError;
use etcd_cluster::peers::MemberRefusal;
use etcd_cluster::reads_and_writes::WriteError;
use etcd_log::{MemberChange, MemberRole, NodeId};
use etcd_machine::operations::{Client, MemberAction};

use super::{LONG, TIMEOUT};
use crate::config::Config;
use crate::faults::Fault;
use crate::{Simulation, in_own_process, trace_text};

/// A machine announces a new address while it is being removed and the leader changes.
#[test]
#[ignore = "slow_computing"]
fn removed_machine_cannot_return_by_moving() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        for round in 0..4 {
            simulation.add_machine();
            simulation.run_until("the new machine has joined", Simulation::is_at_rest);
            let (leader, follower) = simulation.leader_and_follower();
            simulation.world.request_removal(&follower);
            simulation
                .for_some_time(Fault::Move(follower.clone()), Duration::from_millis(5 * round));
            if round % 2 == 1 {
                simulation.run_for(Duration::from_millis(round));
                simulation.for_some_time(Fault::Isolate(leader), LONG / 10);
            }
            while !simulation.world.is_gone(&follower) {
                simulation.world.request_removal(&follower);
                simulation.run_for(Duration::from_millis(500));
            }
            simulation.run_until("the machine is in no member list", |this| {
                !this.world.is_listed(&follower)
            });
            simulation.run_for(LONG / 10);
            assert!(!simulation.world.is_listed(&follower), "{follower} is a member again");
        }
        simulation.finish_and_check();
    });
}

/// The change that ends its vote needs that vote. A slow disk stretches the time between the two.
#[test]
fn one_of_two_voters_restarts_during_its_removal() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(Config { machines: 2, ..Config::plain() });
        let (leader, follower) = simulation.leader_and_follower();
        simulation.world.stored(&leader).disk().latency = Duration::from_millis(200);
        simulation.world.request_removal(&follower);
        simulation.run_until("the leader has applied the removal", |this| {
            this.world.machine(&leader).0.now().state.machines().get(&follower).is_none()
        });
        simulation.for_some_time(Fault::Crash(vec![follower.clone()]), Duration::from_millis(1));
        simulation.run_until("it has stopped", |this| this.world.is_gone(&follower));
        simulation.write(&leader, TIMEOUT).unwrap();
    });
}

/// The first change is in the leader's log, but not committed yet, when the second one is decided.
#[test]
fn change_of_the_members_sees_an_earlier_one_that_has_timed_out() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(Config { machines: 2, ..Config::plain() });
        let (leader, follower) = simulation.leader_and_follower();
        simulation.world.quiet();
        simulation.run_for(TIMEOUT);
        simulation.world.stored(&follower).disk().latency = Duration::from_millis(400);
        let add = |id, timeout| {
            let peer_urls = vec!["http://a1:7001".into()];
            let add =
                MemberAction::Change(MemberChange::Add { peer_urls, role: MemberRole::Learner });
            async move |client: Client| client.manage_member(NodeId(id), add, timeout).await
        };

        let first = simulation.call(&leader, add(1, Duration::from_millis(40)));
        assert!(matches!(first, Err(MemberError::Write(WriteError::Unknown))), "{first:?}");
        let second = simulation.call(&leader, add(2, TIMEOUT));
        assert!(matches!(second, Err(MemberError::Refused(MemberRefusal::UrlTaken))), "{second:?}");
    });
}

#[test]
#[ignore = "slow_computing"]
fn cluster_continues_after_removal_of_founder_and_leader() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        simulation.add_machine();
        simulation.add_machine();
        simulation.run_until("two machines have joined", Simulation::is_at_rest);
        for _ in 0..2 {
            // The first leader is the founder of the cluster.
            let (leader, _) = simulation.leader_and_follower();
            simulation.world.request_removal(&leader);
            simulation.run_until("the leader is removed", |this| this.world.is_gone(&leader));
            simulation.run_until("another machine leads", Simulation::is_at_rest);
        }
        assert!(simulation.world.is_gone("m1"), "the founder was the first leader");
        simulation.run_for(LONG / 4);
        simulation.finish_and_check();
    });
}

#[test]
#[ignore = "slow_computing"]
fn dead_leaders_are_replaced_by_new_machines() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        for _ in 0..2 {
            let (leader, _) = simulation.leader_and_follower();
            simulation.kill(&leader);
            simulation.run_until("a new machine replaces it", |this| {
                this.is_at_rest() && !this.world.has_dead_member()
            });
        }
        simulation.run_for(LONG / 4);
        simulation.finish_and_check();
    });
}

#[test]
fn moved_machines_are_found_by_the_others() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        for name in simulation.names.clone() {
            simulation.crash(&name);
            simulation.end(&Fault::Move(name));
            simulation.run_until("all machines know the new address", |this| {
                this.world.all_addresses_are_known(&this.names)
            });
        }
        simulation.finish_and_check();
    });
}

#[test]
fn copy_of_a_running_machine_stops() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (leader, follower) = simulation.leader_and_follower();
        for (number, name) in [leader, follower].into_iter().enumerate() {
            let stops = format!(
                "copy{number} does not start: another process of this machine runs at {name}:7001"
            );
            simulation.for_some_time(Fault::MachineCopy(name), LONG / 10);
            let trace = trace_text(&simulation.world);
            assert!(trace.contains(&stops), "{trace}");
        }
        simulation.finish_and_check();
    });
}

#[test]
fn copy_that_cannot_reach_the_original_stops() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (_, follower) = simulation.leader_and_follower();
        // After another write, the copy would stop because it is older.
        simulation.world.quiet();
        simulation.run_for(TIMEOUT);
        let until = simulation.sim.elapsed() + 3 * LONG;
        // The leader reaches both processes, but they do not reach each other.
        simulation.begin(Fault::MachineCopy(follower.clone()), until);
        simulation.begin(Fault::Cut(follower.clone(), "copy0".to_owned()), until);
        let stops = format!("copy0 finds {follower} at {follower}:7001, and stops");
        simulation
            .run_until("the copy stops", move |this| trace_text(&this.world).contains(&stops));
        simulation.run_for(LONG / 4);
        simulation.finish_and_check();
    });
}

#[test]
#[ignore = "slow_computing"]
fn machine_stops_when_its_copy_has_taken_over() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (_, follower) = simulation.leader_and_follower();
        let until = simulation.sim.elapsed() + 3 * LONG;
        simulation.begin(Fault::Pause(follower.clone()), until);
        simulation.begin(Fault::MachineCopy(follower.clone()), until);
        let has = |what: &str| {
            let what = what.to_owned();
            move |this: &Simulation| trace_text(&this.world).contains(&what)
        };
        let taken = format!("copy0 has registered the address of {follower}");
        simulation.run_until("the copy has registered its address", has(&taken));
        let (_, pause) = simulation.faults.remove(0);
        simulation.end(&pause);
        let stops = format!("{follower} is announced at copy0:7001, and stops");
        simulation.run_until("the original stops", has(&stops));
        simulation.run_for(LONG / 4);
        simulation.finish_and_check();
    });
}

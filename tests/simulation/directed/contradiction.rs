//! Members on another history, and links that only matter after a further fault. No running process can prove these.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_cluster::consensus::Consensus;
use etcd_log::{
    Batch, ClusterId, Command, Entry, KeyPath, LogId, Membership, NodeId, Payload, Term, Vote,
    Write,
};
use etcd_machine::operations::Freshness;
use etcd_projections::State;
use futures_util::future::try_join_all;

use super::TIMEOUT;
use crate::config::Config;
use crate::faults::Fault;
use crate::machine;
use crate::machine_storage::{Identity, MachineStorage};
use crate::{Simulation, in_own_process, trace_text};

/// How long a machine stays down, so that the others elect a leader without it.
const LATER: Duration = Duration::from_secs(4);

fn config() -> Config {
    Config { has_copies: true, has_auth: false, ..Config::plain() }
}

impl Simulation {
    /// The leader of three machines, and its followers.
    fn leader_and_followers(&self) -> (String, [String; 2]) {
        let leader = self.world.leader().unwrap();
        let followers: Vec<_> = self.live_machines().filter(|it| **it != leader).cloned().collect();
        (leader, followers.try_into().unwrap())
    }

    /// Sets `/k` so many times at once.
    fn put(&mut self, name: &str, value: &str, times: usize) {
        let key = KeyPath::clean("/k").unwrap();
        let set = Command::Set { key, value: value.into(), ttl: None };
        let written = self.call(name, async move |client| {
            try_join_all((0..times).map(|_| client.propose(set.clone(), TIMEOUT))).await.map(drop)
        });
        self.expect(written.is_ok(), &format!("{name} accepts writes"));
    }

    /// Reads `/k` linearizably.
    fn get(&mut self, name: &str) -> Option<String> {
        self.call(name, async |client| {
            let key = KeyPath::clean("/k").unwrap();
            let published = client.read(&key, Freshness::Linearizable, TIMEOUT).await.ok()?;
            published.state.tree().value(&key).map(ToString::to_string)
        })
    }

    fn log_of(&self, name: &str) -> Option<Vec<Arc<Entry>>> {
        self.world.stored(name).disk().history()
    }

    fn consensus_of(&self, name: &str) -> Consensus {
        let mut up = self.world.machines_up().into_iter();
        up.find(|(other, ..)| other == name).unwrap().2
    }

    /// Stops the leader after writes that only it keeps: the followers restart on copies from before them. Returns
    /// that machine, and the new leader.
    fn set_followers_back(&mut self) -> (String, String) {
        let (third, followers) = self.leader_and_followers();
        let mut disks = self.copy_disks();
        for _ in 0..50 {
            self.put(&third, "only here", 20);
        }
        self.crash(&third);
        for name in &followers {
            self.replace_disk(name, disks.remove(name).unwrap());
            self.restart(name);
        }
        self.run_for(LATER);
        (third, self.world.leader().unwrap())
    }

    /// Starts a machine, and checks that it stops with its log untouched, and that the leader reports it.
    fn check_stays_out(&mut self, name: &str, leader: &str) {
        let log = self.log_of(name).unwrap();
        self.restart(name);
        self.run_until("it stops", |this| this.world.is_gone(name));
        self.run_until("the leader reports it", |this| {
            this.problems_of(leader).iter().any(|problem| problem.machine == name)
        });
        self.put(leader, "goes on", 1);
        self.expect(self.log_of(name) == Some(log), "its log is untouched");
    }

    fn expect(&self, holds: bool, what: &str) {
        assert!(holds, "{}not true: {what}", trace_text(&self.world));
    }
}

#[test]
fn only_member_with_the_writes_answers_no_read() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(config());
        let (third, leader) = simulation.set_followers_back();
        simulation.check_stays_out(&third, &leader);
    });
}

/// The commit point of the log is not synced. But all changes of the members except the last one are committed.
#[test]
fn member_that_has_lost_its_commit_point_keeps_the_entries_before_a_new_member() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(config());
        let (third, followers) = simulation.leader_and_followers();
        let mut disks = simulation.copy_disks();
        simulation.put(&third, "only here", 1);
        simulation.add_machine();
        simulation.run_until("all machines have a vote", Simulation::is_at_rest);

        let log = simulation.log_of(&third).unwrap();
        let LogId { term, node, .. } = log.last().unwrap().id;
        let stored = simulation.world.stored(&third);
        let mut disk = stored.empty();
        disk.identity = Mutex::new(*stored.identity.lock().unwrap());
        let vote = Vote { term, node, committed: false };
        disk.disk().fill(vec![Write::Vote(vote), Write::Append(log)]);
        simulation.replace_disk(&third, disk);

        simulation.crash("x1");
        for name in &followers {
            simulation.replace_disk(name, disks.remove(name).unwrap());
            simulation.restart(name);
        }
        simulation.run_for(LATER);
        let leader = simulation.world.leader().unwrap();
        simulation.check_stays_out(&third, &leader);
    });
}

#[test]
fn checkpoint_does_not_destroy_the_only_copy_of_the_writes() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(config());
        let (third, leader) = simulation.set_followers_back();
        // The leader can then offer nothing but a checkpoint, which is beyond the log of the third.
        let last = simulation.log_of(&third).unwrap().last().map(|entry| entry.id.index);
        let consensus = simulation.consensus_of(&leader);
        while consensus.purged() <= last {
            simulation.put(&leader, &"x".repeat(200), 1);
        }
        simulation.check_stays_out(&third, &leader);
    });
}

/// A leader that nobody followed has an entry of a later term than the checkpoint that it gets, at an earlier index.
#[test]
fn checkpoint_replaces_the_uncommitted_entry_of_a_later_leader() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(config());
        let (leader, [deposed, other]) = simulation.leader_and_followers();
        simulation.crash(&deposed);
        let mut log = simulation.log_of(&deposed).unwrap();
        let last = log.last().unwrap().id;
        let stored = simulation.world.stored(&deposed);
        let identity = *stored.identity.lock().unwrap();
        let (term, node) = (Term(last.term.0 + 1), identity.unwrap().node);
        let id = LogId { term, node, index: last.index.next() };
        log.push(Arc::new(Entry { id, payload: Payload::Blank }));
        let mut disk = stored.empty();
        disk.identity = Mutex::new(identity);
        let vote = Vote { term, node, committed: false };
        disk.disk().fill(vec![Write::Vote(vote), Write::Append(log)]);

        let consensus = simulation.consensus_of(&leader);
        while consensus.purged() <= Some(id.index) {
            simulation.put(&leader, &"x".repeat(200), 1);
        }
        simulation.run_for(Duration::from_millis(500));
        let end_of_term = consensus.committed().map(|id| id.index);
        simulation.hand_over_to(&other);
        simulation.hand_over_to(&leader);
        simulation.put(&leader, "new", 1);

        simulation.replace_disk(&deposed, disk);
        simulation.restart(&deposed);
        simulation.run_until("it has caught up", |this| this.world.is_ready(&deposed));
        let installed = simulation.consensus_of(&deposed).purged();
        assert!(Some(id.index) < installed && installed <= end_of_term, "it got {installed:?}");
        assert_eq!(simulation.get(&deposed).as_deref(), Some("new"));
    });
}

#[test]
fn copy_that_cannot_call_the_leader_back_loses_no_write() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(config());
        let (leader, [copied, lagging]) = simulation.leader_and_followers();
        simulation.put(&leader, "old", 1);
        simulation.run_for(Duration::from_millis(100));
        let disk = simulation.copy_disks().remove(&copied).unwrap();
        simulation.world.fix_hints(&copied, simulation.world.addresses_but(&copied));
        simulation.for_some_time(Fault::Move(leader.clone()), Duration::from_millis(1));
        simulation.run_until("the leader has moved", |this| {
            this.world.all_addresses_are_known(&this.names) && this.world.is_ready(&leader)
        });
        if simulation.world.leader().as_ref() != Some(&leader) {
            simulation.hand_over_to(&leader);
        }

        simulation.crash(&lagging);
        simulation.put(&leader, "new", 1);
        simulation.replace_disk(&copied, disk);
        simulation.restart(&copied);
        simulation.run_for(LATER);
        simulation.crash(&leader);
        simulation.restart(&lagging);
        simulation.run_for(LATER);
        simulation.restart(&leader);
        simulation.run_until("the machine that lagged serves", |this| this.world.serves(&lagging));

        let value = simulation.get(&lagging);
        simulation.expect(value.as_deref() == Some("new"), &format!("{value:?} is the new value"));
        simulation.expect(simulation.world.is_gone(&copied), "the copy has stopped");
        simulation.finish_and_check();
    });
}

/// Returns three machines of which the first is down, and has a copy from when it was alone.
fn with_copy_of_the_founder() -> Simulation {
    let mut simulation = Simulation::at_rest_with(Config { machines: 1, ..config() });
    let disk = simulation.copy_disks().remove("m1").unwrap();
    simulation.add_machine();
    simulation.add_machine();
    simulation.run_until("all machines have a vote", Simulation::is_at_rest);
    simulation.replace_disk("m1", disk);
    simulation
}

#[test]
fn first_machine_on_a_copy_from_when_it_was_alone_removes_no_member() {
    in_own_process(|| {
        let mut simulation = with_copy_of_the_founder();
        simulation.crash("x1");
        simulation.crash("x2");
        simulation.restart("m1");
        simulation.run_for(LATER);
        simulation.heal();
        simulation.run_for(LATER);
        simulation.put("x1", "goes on", 1);
    });
}

#[test]
#[ignore = "slow_computing"]
fn first_machine_on_a_copy_from_when_it_was_alone_is_no_healthy_cluster() {
    in_own_process(|| {
        let mut simulation = with_copy_of_the_founder();
        // The next leader has seen no acknowledgement of it.
        simulation.run_for(LATER);
        simulation.restart("m1");
        simulation.check(Simulation::check_verdicts_after_two_minutes);
        simulation.put("x1", "goes on", 1);
    });
}

#[test]
#[ignore = "slow_computing"]
fn restored_member_beside_its_old_cluster_is_no_healthy_cluster() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(config());
        let earlier = simulation.log_of("m1").unwrap();
        simulation.put("m1", "later", 1);
        for name in simulation.names.clone() {
            simulation.crash(&name);
        }
        let disk = restored(&simulation.world.stored("m1"), "m1", earlier);
        simulation.replace_disk("m1", disk);
        simulation.restart("m1");
        simulation.run_until("the restored machine serves", |this| this.world.serves("m1"));

        simulation.heal();
        simulation.check(Simulation::check_verdicts_after_two_minutes);
        // None of them has forgotten anything of its own cluster.
        let all_serve = simulation.names.iter().all(|name| simulation.world.serves(name));
        simulation.expect(all_serve, "all machines serve");
    });
}

/// Returns what `etcd restore` makes of a log: the disk of a new machine, which is alone in a new cluster.
fn restored(original: &MachineStorage, name: &str, mut log: Vec<Arc<Entry>>) -> MachineStorage {
    let identity = Identity { cluster: ClusterId(2), founder: true, node: NodeId(2) };
    let Identity { cluster, node, .. } = identity;
    let mut state = State::new(1);
    for batch in log.iter().filter_map(|entry| entry.batch()) {
        state.commit(batch);
    }

    let nodes = [(node, original.address(name).into())].into();
    let alone = Payload::Membership(Membership { voters: vec![[node].into()], nodes });
    let batch = |commands| Payload::Batch(Arc::new(Batch::new(state.position().time, commands)));
    let mut commands = vec![Command::Sync { cluster, format: state.format() }];
    commands
        .extend(state.machines().iter().map(|it| Command::Leave { name: Arc::clone(&it.name) }));
    let term = log.last().unwrap().id.term.next();
    for payload in [alone, batch(vec![Command::Skip {}]), batch(commands)] {
        let index = log.last().unwrap().id.index.next();
        log.push(Arc::new(Entry { id: LogId { term, node, index }, payload }));
    }

    let vote = Vote { term, node, committed: false };
    let mut restored = original.empty();
    restored.identity = Mutex::new(Some(identity));
    restored.disk().fill(vec![Write::Vote(vote), Write::Append(log)]);
    restored
}

#[test]
#[ignore = "slow_computing"]
fn cut_between_the_followers_is_not_healthy() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(config());
        let (_, [one, other]) = simulation.leader_and_followers();
        simulation.begin(Fault::Cut(one, other), simulation.sim.elapsed() + Duration::from_mins(3));
        simulation.check(Simulation::check_verdicts_after_two_minutes);

        simulation.heal();
        simulation.check(Simulation::check_verdicts_after_two_minutes);
        simulation.finish_and_check();
    });
}

#[test]
#[ignore = "slow_computing"]
fn stale_addresses_leave_a_cluster_healthy() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(config());
        let world = simulation.world.clone();
        let stored = Arc::new(world.stored("m1").empty());
        let identity = Identity { cluster: ClusterId(3), founder: true, node: NodeId(3) };
        *stored.identity.lock().unwrap() = Some(identity);
        let stale = vec![stored.address("other"), stored.address("silent")];
        simulation.sim.host("other", move || {
            machine::run_copy(world.clone(), "other".into(), "other".into(), Arc::clone(&stored))
        });
        for name in &simulation.names {
            simulation.world.fix_hints(name, stale.clone());
        }

        simulation.for_some_time(Fault::Crash(simulation.names.clone()), LATER);
        simulation.check(Simulation::check_verdicts_after_two_minutes);
        let counts = simulation.world.counts();
        simulation
            .expect(counts.contains_key("voters lost after a healthy verdict"), "it is healthy");
        simulation.finish_and_check();
    });
}

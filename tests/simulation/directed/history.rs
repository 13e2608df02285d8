//! History survives while machines are still fetching it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Command, Digest, Erase, KeyPath, KeyRange, LogReader, RaftIndex};
use etcd_storage::erasure_pass::{LogFiles, Progress};

use super::{LONG, TIMEOUT};
use crate::config::Config;
use crate::faults::Fault;
use crate::{Simulation, in_own_process};

/// The number of checkpoints after which a leader has purged what a follower needs next.
const FAR_BEHIND: usize = 4;

impl Simulation {
    /// Isolates a machine until the others have written several checkpoints, and lets it catch up.
    fn fall_far_behind(&mut self, name: &str) {
        let reached = self.isolate_for_several_checkpoints(name);
        self.run_until("it has caught up", |this| this.commands_applied_by(name) > reached);
    }

    /// Isolates a machine until it needs a checkpoint. Returns the index that the others have reached.
    pub(super) fn isolate_for_several_checkpoints(&mut self, name: &str) -> u64 {
        let other = self.live_machines().find(|other| *other != name).unwrap().clone();
        self.begin(Fault::Isolate(name.to_owned()), self.sim.elapsed());
        self.run_for_several_checkpoints_of(&other);
        let (_, fault) = self.faults.pop().unwrap();
        self.end(&fault);
        self.commands_applied_by(&other)
    }

    fn run_for_several_checkpoints_of(&mut self, name: &str) {
        let mut written = BTreeSet::new();
        while written.len() <= FAR_BEHIND {
            written.insert(self.world.stored(name).newest_checkpoint());
            self.run_for(Duration::from_millis(100));
        }
    }

    pub(super) fn commands_applied_by(&self, name: &str) -> u64 {
        let (_, node, _) = self.world.machines_up().into_iter().find(|up| up.0 == name).unwrap();
        node.now().state.position().index.0
    }

    fn has_whole_history(&self, name: &str) -> bool {
        self.world.stored(name).disk().history().is_some()
    }

    fn real_log_of(&self, name: &str) -> LogReader {
        self.world.stored(name).disk().real.as_ref().unwrap().reader().unwrap()
    }

    /// Erases a key through a machine, and waits until that has removed the values.
    fn erase(&mut self, name: &str, key: &str) {
        let range = KeyRange::of(&KeyPath::clean(key).unwrap());
        let erase = Command::Erase(Box::new(Erase::new(range, None)));
        let receipt = self.call(name, async move |it| it.propose(erase, TIMEOUT).await).unwrap();
        let index = receipt.commit.position.index;
        self.run_until("it is erased", |this| this.world.machine(name).0.erased() >= index);
    }

    fn hold_backfills(&self, is_held: bool) {
        for name in &self.names {
            self.world.stored(name).disk().holds_backfill = is_held;
        }
    }
}

/// A checkpoint would replace the log of the only machine that still has the whole history.
#[test]
#[ignore = "slow_computing"]
fn leader_that_lacks_history_sends_entries_to_the_machine_that_has_it() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        simulation.run_until("all machines have the history", |this| {
            this.names.iter().all(|name| this.has_whole_history(name))
        });
        simulation.hold_backfills(true);
        let (keeper, _) = simulation.leader_and_follower();
        for name in simulation.names.clone().iter().filter(|name| **name != keeper) {
            simulation.fall_far_behind(name);
            assert!(!simulation.has_whole_history(name), "{name} has received no checkpoint");
        }
        simulation.fall_far_behind(&keeper);
        assert!(simulation.has_whole_history(&keeper), "the history is lost");

        let reached = simulation.isolate_for_several_checkpoints(&keeper);
        simulation.for_some_time(Fault::Crash(simulation.names.clone()), Duration::ZERO);
        simulation.run_until("all machines are at rest", Simulation::is_at_rest);
        simulation.run_until("it has caught up", |it| it.commands_applied_by(&keeper) > reached);
        assert!(simulation.has_whole_history(&keeper), "the history is lost after a restart");

        simulation.hold_backfills(false);
        simulation.run_until("all machines have fetched the history", |this| {
            this.names.iter().all(|name| this.has_whole_history(name))
        });
        simulation.finish_and_check();
    });
}

/// The only machine with the whole history is removed. One of the others has its beginning, and one has its end.
#[test]
fn sealed_files_stay_until_a_new_machine_can_fill_their_gap() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(Config {
            machines: 2,
            segment_bytes: Some(4 << 10),
            checkpoint_bytes: 2000,
            has_only_probes: true,
            ..Config::plain()
        });
        let (keeper, old) = simulation.leader_and_follower();
        simulation.run_for_several_checkpoints_of(&keeper);

        simulation.add_machine();
        let new = simulation.names.last().unwrap().clone();
        simulation.hold_backfills(true);
        simulation.run_until("the new machine has a vote", Simulation::is_at_rest);
        simulation.run_for_several_checkpoints_of(&old);
        simulation.run_until("the sealed files reach into the log of the new machine", |this| {
            let last = this.real_log_of(&old).last_archived();
            last.is_some_and(|id| id.index >= this.real_log_of(&new).first())
        });
        simulation.fall_far_behind(&old);
        for name in [&old, &new] {
            assert!(!simulation.has_whole_history(name), "{name} has received no checkpoint");
        }

        let removed = Arc::from(keeper.as_str());
        simulation.world.request_removal(&keeper);
        // The keeper first hands over its leadership, so the outcome may be unknown.
        let _outcome = simulation.call(&new, async move |it| it.leave(&removed, LONG).await);
        simulation.run_until("it has left", |this| !this.world.is_listed(&keeper));

        // The old machine asks first, while the new one has no offer.
        simulation.world.stored(&old).disk().holds_backfill = false;
        simulation.run_for(Duration::from_secs(3));
        simulation.hold_backfills(false);
        for name in [&old, &new] {
            simulation.run_until("it has the whole history", |this| {
                let log = this.real_log_of(name);
                log.state().missing.is_none() && log.first() == RaftIndex(0)
            });
        }
    });
}

/// Fetched entries may be redacted, and the machine's own later ones are not. Unless it knows that, it
/// passes both on to machines and backups, which cannot replay them.
#[test]
fn history_that_arrives_after_a_failed_erasure_counts_as_mixed() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        simulation.world.quiet();
        let (leader, name) = simulation.leader_and_follower();
        simulation.run_for(TIMEOUT);
        let stored = simulation.world.stored(&name);
        stored.disk().space.simulate_full(true);
        simulation.erase(&leader, "/secret/a");
        // After four failures, the next pass is eight seconds away.
        simulation.run_for(Duration::from_millis(7500));
        stored.disk().space.simulate_full(false);
        simulation.begin(Fault::Isolate(name.clone()), simulation.sim.elapsed());
        simulation.erase(&leader, "/secret/a");
        simulation.heal();
        simulation.run_until("it has a checkpoint", |this| !this.has_whole_history(&name));
        // The pass follows at once, so the mark is only seen until the history is there.
        let mut files_before_arrival = LogFiles::Uniform;
        let deadline = simulation.sim.elapsed() + LONG;
        while !simulation.has_whole_history(&name) {
            assert!(simulation.sim.elapsed() < deadline, "it fetches no history");
            files_before_arrival = Progress::read(&stored.checkpoint_store()).files;
            simulation.check(Simulation::step);
        }
        assert_eq!(files_before_arrival, LogFiles::Mixed);
        simulation.run_until("all have erased", |this| crate::erasures::are_done(&this.world));
    });
}

/// The leader chooses a checkpoint, and then waits for the follower. Meanwhile an erasure redacts that file. A follower
/// that installed it would serve placeholders, and keep a wrong digest if another leader continued with entries.
#[test]
fn checkpoint_that_an_erasure_has_redacted_is_not_sent() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        simulation.world.quiet();
        let (leader, name) = simulation.leader_and_follower();
        let key = KeyPath::clean("/secret/a").unwrap();
        let set = Command::Set { key, value: "x".into(), ttl: None };
        simulation.begin(Fault::Crash(vec![name.clone()]), simulation.sim.elapsed());
        let receipt = simulation.call(&leader, async move |it| it.propose(set, TIMEOUT).await);
        let written = receipt.unwrap().commit.position.index.0;
        // From here on, the follower needs a checkpoint. This one still has the value.
        simulation.erase(&leader, "/secret/b");

        simulation.heal();
        simulation.run_until("it is up", |this| this.world.machines_up().len() == 3);
        simulation.begin(Fault::Pause(name.clone()), simulation.sim.elapsed());
        // Long enough for the next attempt of the leader, and shorter than its timeout.
        simulation.run_for(Duration::from_millis(300));
        simulation.erase(&leader, "/secret/a");
        simulation.heal();

        simulation.run_until("it has caught up", |this| this.commands_applied_by(&name) >= written);
        assert_ne!(simulation.world.machine(&name).0.now().state.digest(), Digest::ERASED);
        simulation.run_until("the states are equal", |this| this.world.has_converged());
    });
}

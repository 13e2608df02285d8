//! Runs in which members forget: when the single history ends, and what still holds after that.
//!
//! A *suspect* runs on a copy of a disk, or shares its vote with a clone that does. Raft promises nothing for a
//! majority that needs one. Still, all checks of other runs apply until the cluster *splits*, which is the first of:
//!
//! ```text
//! a leader is elected without an applied entry, or with a vote that is not the highest to have led
//! a leader was overruled, but a majority has forgotten that
//! two machines apply different entries at one index
//! ```
//!
//! Without a suspect, there is no split, and each of these fails the run as ever. At the split, the responses up to
//! then are checked, and the clients that assume one history end. These invariants hold before and after it:
//!
//! * No member answers a linearizable read from a history that contradicts that of its leader.
//! * No process leaves the history that it has applied, as it would by installing a checkpoint of another one.
//! * Machines with the same history have the same digest, and have it on disk before they apply it.
//! * Only a suspect is excluded, or a member that has committed an entry which its leader lacks.
//! * No voter stops as removed unless an operator has asked for that, or most of its voters are suspects.
//! * A healthy majority accepts writes, if it has one history and no suspect.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::Duration;

use etcd_cluster::consensus::Consensus;
use etcd_log::{LogStorage as _, MemoryLog, NodeId, Term};
use etcd_machine::operations::Node;
use tokio::task::{AbortHandle, JoinHandle};

use super::{Inner, World};
use crate::forgetting::{is_clone, member_of};
use crate::histories::{Histories, History, lacks_entry};
use crate::linearizability::Response;

/// A machine serves if it has answered a linearizable read within this time.
const SERVING: Duration = Duration::from_secs(3);

/// What the world knows of a run with copies.
#[derive(Default)]
pub(super) struct Split {
    has_happened: bool,
    /// The hosts that have run on a copy, except those that have stopped before they wrote to it.
    on_copies: BTreeSet<String>,
    histories: Histories,
    /// The history of the last process of each host.
    applied: BTreeMap<String, History>,
    /// The term in which that process was last seen to lead.
    led: BTreeMap<String, Term>,
    /// The hosts that have had a committed entry which a leader of theirs lacked.
    contradicting: BTreeSet<String>,
    /// The members whose removal was ever requested.
    pub(super) to_remove: BTreeSet<String>,
    /// The hosts that have answered a linearizable read in this tick, with their leaders.
    reads: Vec<(String, NodeId)>,
    /// When each host last answered one.
    served: BTreeMap<String, Duration>,
    /// The clients that assume one history.
    clients: Vec<AbortHandle>,
    /// The numbers of operations and of responses at the end of the last tick.
    recorded: (usize, usize),
}

impl World {
    pub(crate) fn has_split(&self) -> bool {
        self.lock().split.has_happened
    }

    /// Whether a host runs on a copy, or shares its vote with a clone that has run.
    pub(crate) fn is_suspect(&self, host: &str) -> bool {
        let inner = self.lock();
        let is_twin = |other: &str| is_clone(other) && member_of(other) == member_of(host);
        inner.split.on_copies.iter().any(|other| other == host || is_twin(other))
    }

    /// Whether two hosts have applied different entries at one index.
    pub(crate) fn contradict(&self, one: &str, other: &str) -> bool {
        self.lock().split.contradict(one, other)
    }

    /// Whether a host is up, and has recently answered a linearizable read.
    pub(crate) fn serves(&self, host: &str) -> bool {
        let inner = self.lock();
        let is_recent =
            inner.split.served.get(host).is_some_and(|at| inner.elapsed < *at + SERVING);
        is_recent && inner.up.contains_key(host)
    }

    /// Starts a client that assumes one history. The split ends it.
    pub(crate) fn spawn_client(
        &self,
        client: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let task = tokio::spawn(client);
        if self.has_split() || self.config.has_only_probes {
            task.abort();
        } else if self.config.has_copies {
            self.lock().split.clients.push(task.abort_handle());
        }
        task
    }

    /// Records that a host has answered a linearizable read, and its leader if that has not changed meanwhile.
    pub(crate) fn note_read(&self, host: &str, leader: Option<NodeId>) {
        let Inner { split, elapsed, .. } = &mut *self.lock();
        split.served.insert(host.to_owned(), *elapsed);
        split.reads.extend(leader.map(|leader| (host.to_owned(), leader)));
    }

    /// Records that a host has stopped for good because it is excluded. Fails if nothing justifies that.
    pub(crate) fn excluded(&self, host: &str, why: &dyn Error) -> Result<(), String> {
        let stored = self.stored(host);
        let is_copy = stored.disk().is_copy();
        if !is_copy && !self.is_suspect(host) && !self.has_contradicted_a_leader(host) {
            return Err(format!("it has forgotten nothing and agrees with its leader, but: {why}"));
        }
        self.count("excluded members", 1);
        self.stop_for_good(host, why);
        if stored.disk().is_untouched_copy() {
            self.lock().split.on_copies.remove(host);
        }
        Ok(())
    }

    /// Checks that a host may take itself for removed. Members that have forgotten it must not end a sound majority.
    pub(crate) fn check_removal(&self, host: &str, consensus: &Consensus) -> Result<(), String> {
        let is_requested = self.lock().split.to_remove.contains(member_of(host));
        let is_voter = consensus.is_voter(consensus.me());
        if is_requested || !is_voter || !self.has_split() || self.is_suspect(host) {
            return Ok(());
        }
        let mut hosts: Vec<_> = self.lock().stored.keys().cloned().collect();
        hosts.retain(|it| {
            !self.is_gone(it) && !self.is_suspect(it) && !self.stored(it).disk().is_copy()
        });
        let sound: BTreeSet<_> = hosts.iter().filter_map(|it| self.id_of(it)).collect();
        if is_majority(&sound, consensus) {
            return Err(format!(
                "its removal was not requested, and {hosts:?} have forgotten nothing"
            ));
        }
        Ok(())
    }

    /// Records that a host has stopped, and will not be started again.
    pub(crate) fn stop_for_good(&self, host: &str, why: &dyn Error) {
        self.note(format_args!("{host} stops: {why}"));
        self.probes.gone(host);
        self.kill(host);
        self.lock().ready.remove(host);
        let gone = self.lock().up.remove(host);
        drop(gone);
    }

    /// Whether a host has ever had a committed entry that a leader of its own lacked.
    pub(crate) fn has_contradicted_a_leader(&self, host: &str) -> bool {
        let mut inner = self.lock();
        inner.note_contradictions();
        inner.split.contradicting.contains(host)
    }

    /// Follows the machines that have changed in this tick, and checks what holds despite a split.
    pub(super) fn check_histories(
        &self,
        changed: &[(String, Node, Consensus)],
    ) -> Result<(), String> {
        let mut inner = self.lock();
        for (host, node, _) in changed {
            inner.follow(host, node)?;
        }
        let elected = inner.note_elections(changed);
        inner.check_reads()?;
        if inner.split.has_happened {
            if !changed.is_empty() {
                inner.note_contradictions();
            }
            return Ok(());
        }

        let Some(cause) = inner.cause_of_split(&elected) else {
            inner.split.recorded = (inner.history.len(), inner.responses.len());
            if inner.split.histories.has_branches() {
                return Err("the history has branched, although no member has forgotten".to_owned());
            }
            return Ok(());
        };
        let clients = inner.end_single_history();
        drop(inner);
        clients.iter().for_each(AbortHandle::abort);
        self.note(format_args!("the cluster splits: {cause}"));
        self.count("splits", 1);
        self.probes.disturbed();
        self.check_responses_so_far()
    }

    /// Checks the responses of a run whose machines need not come to agree.
    pub(crate) fn check_responses_so_far(&self) -> Result<(), String> {
        self.check_history()?;
        self.v3(|seen| seen.check_watched())
    }
}

impl Inner {
    /// Begins to follow a new process of a host.
    pub(super) fn note_process(&mut self, host: &str) {
        self.checked.remove(host);
        self.split.applied.remove(host);
        self.split.led.remove(host);
        self.split.served.remove(host);
        if self.stored[host].disk().is_copy() {
            self.split.on_copies.insert(host.to_owned());
        }
    }

    fn log_of(&self, host: &str) -> MemoryLog {
        self.stored[host].disk().opened().unwrap()
    }

    /// The hosts that are up and lead, with their terms.
    fn leading(&self) -> impl Iterator<Item = (&String, &Consensus, Term)> {
        let up = self.up.iter();
        up.filter_map(|(host, (_, consensus))| Some((host, consensus, consensus.leads_in()?)))
    }

    /// Notes what a host has applied, and checks that it continues what the process had applied before.
    fn follow(&mut self, host: &str, node: &Node) -> Result<(), String> {
        let now = node.now();
        let Some(applied) = now.applied else { return Ok(()) };
        let log = self.log_of(host);
        let before = self.split.applied.get(host).copied();
        let histories = &mut self.split.histories;
        let history = histories.follow(before, &log, applied, now.state.position().time);
        let Some(history) = history.filter(|history| Some(*history) != before) else {
            return Ok(());
        };
        if before.is_some_and(|before| !histories.continues(history, before)) {
            return Err(format!("{host} has given up entries that it had applied, for {applied}"));
        }

        let digest = now.state.digest();
        let known = histories.first_digest(history, digest);
        if known != digest {
            return Err(format!("{host} has digest {digest} after {applied}, another one {known}"));
        }
        self.split.applied.insert(host.to_owned(), history);
        Ok(())
    }

    fn check_reads(&mut self) -> Result<(), String> {
        for (host, leader) in std::mem::take(&mut self.split.reads) {
            // The leader may have a clone, and either of them may just have stepped down.
            let is_leader = |other: &&String| {
                self.stored[*other].identity.lock().unwrap().is_some_and(|it| it.node == leader)
            };
            let leaders: Vec<_> = self.split.led.keys().filter(is_leader).collect();
            if !leaders.is_empty() && leaders.iter().all(|it| self.split.contradict(&host, it)) {
                return Err(format!(
                    "{host} answers a linearizable read from a history that contradicts its leader {leaders:?}"
                ));
            }
        }
        Ok(())
    }

    /// Returns the hosts that have begun to lead in this tick, with their terms and ids.
    fn note_elections(
        &mut self,
        changed: &[(String, Node, Consensus)],
    ) -> Vec<(String, (u64, u64))> {
        let mut elected = Vec::new();
        for (host, _, consensus) in changed {
            if let Some(term) = consensus.leads_in()
                && self.split.led.insert(host.clone(), term) != Some(term)
            {
                elected.push((host.clone(), (term.0, consensus.me().0)));
            }
        }
        elected
    }

    /// Returns why the cluster has split in this tick, if it has.
    fn cause_of_split(&self, elected: &[(String, (u64, u64))]) -> Option<String> {
        if self.split.on_copies.is_empty() {
            return None;
        }

        let highest = self.leaders.keys().next_back().copied();
        let newest = self.applied.values().next_back().copied();
        for (host, vote) in elected {
            if newest.is_some_and(|newest| lacks_entry(&self.log_of(host), newest)) {
                return Some(format!("{host} is elected without an applied entry"));
            }
            if Some(*vote) <= highest {
                return Some(format!("{host} is elected in a past term"));
            }
        }
        for (host, consensus, term) in self.leading() {
            let vote = (term.0, consensus.me().0);
            if Some(vote) < highest && self.may_follow(consensus, vote) {
                return Some(format!("a majority has forgotten that {host} was overruled"));
            }
        }
        self.split.histories.has_branches().then(|| "the history has branched".to_owned())
    }

    /// Whether a majority of the voters of a leader is up, and knows no higher vote than its own.
    fn may_follow(&self, leader: &Consensus, vote: (u64, u64)) -> bool {
        let mut willing = BTreeSet::new();
        for (host, (_, consensus)) in &self.up {
            let own = self.log_of(host).state().vote.unwrap_or_default();
            if (own.term.0, own.node.0) <= vote {
                willing.insert(consensus.me());
            }
        }
        is_majority(&willing, leader)
    }

    /// Discards the responses of this tick, which may be from either history. Returns the clients to end.
    fn end_single_history(&mut self) -> Vec<AbortHandle> {
        self.split.has_happened = true;
        let (operations, responses) = self.split.recorded;
        for operation in &mut self.history[operations..] {
            operation.response = Response::Unknown;
            operation.responded = u64::MAX;
        }
        self.responses.truncate(responses);
        self.violation = None;
        self.note_contradictions();
        std::mem::take(&mut self.split.clients)
    }

    /// Notes the members that have committed an entry which a leader of theirs lacks. Before a split, only a deposed
    /// leader can lack one, and that is no reason to stop.
    fn note_contradictions(&mut self) {
        if !self.split.has_happened {
            return;
        }
        let mut found = Vec::new();
        for (leader, leading, _) in self.leading() {
            let (log, members) = (self.log_of(leader), leading.membership().nodes);
            for (host, (node, consensus)) in &self.up {
                let known = [consensus.last_committed(), node.now().applied];
                let lacks_one = known.into_iter().flatten().any(|id| lacks_entry(&log, id));
                if members.contains_key(&consensus.me())
                    && (lacks_one || self.split.contradict(host, leader))
                {
                    found.push(host.clone());
                }
            }
        }
        self.split.contradicting.extend(found);
    }
}

/// Whether these members are a majority of the voters that a machine knows.
fn is_majority(members: &BTreeSet<NodeId>, consensus: &Consensus) -> bool {
    let sets = consensus.membership().voters;
    sets.iter().all(|voters| voters.intersection(members).count() > voters.len() / 2)
}

impl Split {
    fn contradict(&self, one: &str, other: &str) -> bool {
        let both = self.applied.get(one).zip(self.applied.get(other));
        both.is_some_and(|(one, other)| self.histories.contradict(*one, *other))
    }
}

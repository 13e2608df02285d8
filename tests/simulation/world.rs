//! The world of a simulation: the state that outlives the machines, and the invariants.

mod checks;
mod leaders;
mod members;
mod operations;
mod split;
mod watches;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use etcd_cluster::consensus::Consensus;
use etcd_log::{Digest, EventNumber, KeyPath, LogId, NodeId, RaftIndex, Term, Vote};
use etcd_machine::operations::{MemberAction, Node};
use etcd_projections::{Position, TreeEvent};
use tokio::runtime::Handle;

use super::config::Config;
use super::dice::Dice;
use super::forgetting::is_clone;
use super::health::{MachineView, Probes};
use super::linearizability::Operation;
use super::linearizability::order::IndexedResponse;
use super::links::Links;
use super::machine_storage::MachineStorage;

/// A world. Clones share its state.
#[derive(Clone)]
pub(crate) struct World {
    dice: Dice,
    links: Links,
    probes: Probes,
    config: Arc<Config>,
    /// How often something has happened.
    counts: Arc<Mutex<BTreeMap<String, usize>>>,
    inner: Arc<Mutex<Inner>>,
}

/// The other faults while forged messages are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forgery {
    NoFaults,
    WithFaults,
    /// The leader with this vote is down, and all forged messages are sent in its name.
    ForgedLeader(Vote),
}

#[derive(Default)]
struct Inner {
    stored: BTreeMap<String, Arc<MachineStorage>>,
    up: BTreeMap<String, (Node, Consensus)>,
    /// The runtime of each machine that has been up, with its clock.
    runtimes: BTreeMap<String, Handle>,
    /// The machines that have registered with the cluster since they started.
    ready: BTreeSet<String>,
    removed: Vec<String>,
    /// The machines that stopped because a second process took over their address.
    superseded: BTreeSet<String>,
    /// The machines that are down for good.
    dead: Vec<String>,
    /// The machine whose state lost a key, and the newest index that any client had seen then.
    damaged: Option<(String, u64)>,
    /// The machine that runs on an older copy of its storage.
    set_back: Option<String>,
    /// The machine that stopped because of one of those two, until it is replaced.
    stopped: Option<String>,
    /// Whether forged messages are sent, and with which other faults.
    forgery: Option<Forgery>,
    /// The machine to be removed, and whether a client has requested it.
    to_leave: Option<String>,
    is_leaving: bool,
    /// What an operator is to ask for.
    actions: VecDeque<(NodeId, MemberAction)>,
    /// A key with a long TTL that a client is to set.
    to_keep: Option<&'static str>,
    /// Whether clients are to stop, and whether they are to slow down during a lasting fault.
    is_quiet: bool,
    is_long: bool,
    clock: u64,
    /// The elapsed time, as the driver of the simulation sees it.
    elapsed: Duration,
    values: u64,
    last_values: BTreeMap<String, String>,
    pending: BTreeMap<u64, Operation>,
    history: Vec<Operation>,
    /// What each read and write showed, with its index.
    responses: Vec<IndexedResponse>,
    /// The last event that each running watch has seen.
    watching: BTreeMap<u64, EventNumber>,
    /// The last events of watches that currently run on no machine.
    watches: Vec<EventNumber>,
    /// The newest response about a key from which no watch has started.
    sighting: Option<super::positions::Sighting>,
    /// The events, as first seen by any watch.
    events: BTreeMap<EventNumber, TreeEvent>,
    /// The leader of each term, and since when. openraft may elect several in a term, one after the
    /// other, in the order of their ids.
    leaders: BTreeMap<(u64, u64), (String, Duration)>,
    /// When one of them last ran.
    last_led: Duration,
    /// When each machine was last paused.
    last_paused: BTreeMap<String, Duration>,
    /// The entry applied at each index, and the digest of the state at each position.
    applied: BTreeMap<RaftIndex, LogId>,
    digests: BTreeMap<(u64, u64, u64), Digest>,
    /// What each machine showed when it was last checked.
    checked: BTreeMap<String, Shows>,
    /// The machines whose past has been compared with their logs.
    compared: BTreeSet<String>,
    v3: super::v3::Observed,
    split: split::Split,
    /// The addresses in the `-C` of the last process of each host, and those that a host always gets.
    hints: BTreeMap<String, Vec<String>>,
    fixed_hints: BTreeMap<String, Vec<String>>,
    trace: Vec<String>,
    violation: Option<String>,
}

/// What the checks of every tick read of a machine: the term that it leads in, and its state.
type Shows = (Option<Term>, Option<LogId>, Position, Digest);

impl World {
    pub(crate) fn new(config: Config) -> Self {
        let config = Arc::new(config);
        let dice = Dice::new(config.seed);
        let links = Links::new(Arc::clone(&config), Dice::new(dice.number()));
        let probes = Probes::default();
        Self { dice, links, probes, config, counts: Arc::default(), inner: Arc::default() }
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn dice(&self) -> Dice {
        self.dice.clone()
    }

    pub(crate) fn links(&self) -> &Links {
        &self.links
    }

    pub(crate) fn probes(&self) -> &Probes {
        &self.probes
    }

    /// The storage of a machine, created on first use.
    pub(crate) fn stored(&self, name: &str) -> Arc<MachineStorage> {
        if let Some(stored) = self.lock().stored.get(name) {
            return Arc::clone(stored);
        }
        self.store(name, self.dice.millis(0, 400))
    }

    /// Creates the storage of a machine with a clock this far ahead.
    pub(crate) fn store(&self, name: &str, ahead: Duration) -> Arc<MachineStorage> {
        let stored = Arc::new(MachineStorage::new(ahead, &self.config));
        self.lock().stored.insert(name.to_owned(), Arc::clone(&stored));
        stored
    }

    /// Gives a host other storage from its next start on.
    pub(crate) fn replace_storage(&self, name: &str, stored: MachineStorage) {
        self.lock().stored.insert(name.to_owned(), Arc::new(stored));
    }

    /// Records that the past has been compared on a machine.
    pub(crate) fn past_was_compared(&self, name: &str) {
        self.lock().compared.insert(name.to_owned());
    }

    /// Whether the past has been compared on all machines that are up.
    pub(crate) fn past_is_compared(&self) -> bool {
        let inner = self.lock();
        inner.up.keys().all(|name| inner.compared.contains(name))
    }

    /// Records an event that a machine reports, which must equal that of all other machines.
    pub(crate) fn happened(&self, name: &str, event: &TreeEvent) {
        let mut inner = self.lock();
        let known = inner.events.entry(event.number).or_insert_with(|| event.clone()).clone();
        drop(inner);
        if !crate::erasures::agree(&known, event) {
            let what = format_args!("{name} returns {event:?}, another machine {known:?}");
            self.violation(what);
        }
    }

    /// Draws the pause of a client between requests. It is longer during a lasting fault: otherwise most
    /// requests of a run would fall into it.
    pub(crate) fn client_pause(&self) -> Duration {
        self.dice.millis(1, if self.is_long() { 1000 } else { self.config.client_pause_ms })
    }

    pub(crate) fn up(&self, name: &str, node: &Node, consensus: &Consensus) {
        self.note(format_args!("{name} is up"));
        let mut inner = self.lock();
        inner.compared.remove(name);
        if self.config.has_copies {
            inner.note_process(name);
        }
        inner.runtimes.insert(name.to_owned(), Handle::current());
        inner.up.insert(name.to_owned(), (node.clone(), consensus.clone()));
    }

    /// A machine that is up, and its runtime.
    pub(crate) fn machine(&self, name: &str) -> (Node, Handle) {
        let inner = self.lock();
        (inner.up[name].0.clone(), inner.runtimes[name].clone())
    }

    pub(crate) fn ready(&self, name: &str) {
        self.note(format_args!("{name} is ready"));
        self.lock().ready.insert(name.to_owned());
    }

    pub(crate) fn is_ready(&self, name: &str) -> bool {
        self.lock().ready.contains(name)
    }

    /// How long the simulation has run.
    pub(crate) fn elapsed(&self) -> Duration {
        self.lock().elapsed
    }

    /// Records that a machine stopped. Its disk keeps the synced writes, and pending requests have
    /// no response.
    pub(crate) fn down(&self, name: &str) {
        self.note(format_args!("{name} crashes"));
        self.probes.gone(name);
        self.lock().ready.remove(name);
        let gone = self.lock().up.remove(name);
        drop(gone);
        let stored = self.stored(name);
        // The machine restarts with the current version.
        stored.set_old(false);
        stored.disk().lose_tail(&self.dice());
    }

    pub(crate) fn removed(&self, name: &str) {
        self.probes.gone(name);
        let gone = self.lock().up.remove(name);
        drop(gone);
        self.lock().removed.push(name.to_owned());
    }

    /// Requests that a client sets a key with a long TTL.
    pub(crate) fn request_lasting_key(&self, key: &'static str) {
        self.lock().to_keep = Some(key);
    }

    pub(crate) fn take_lasting_key_request(&self) -> Option<&'static str> {
        self.lock().to_keep.take()
    }

    /// Whether all machines that are up have a key.
    pub(crate) fn all_have(&self, key: &str) -> bool {
        let key = KeyPath::clean(key).unwrap();
        self.machines_up().iter().all(|(_, node, _)| node.now().state.tree().entry(&key).is_some())
    }

    /// Records that a machine stopped because a second process took over its address.
    pub(crate) fn superseded(&self, name: &str) {
        self.probes.gone(name);
        let mut inner = self.lock();
        inner.ready.remove(name);
        inner.superseded.insert(name.to_owned());
        let gone = inner.up.remove(name);
        drop(inner);
        drop(gone);
    }

    /// Returns whether a machine stopped because of its second process. It then takes over that
    /// one's storage.
    pub(crate) fn take_over_storage(&self, name: &str, copy: &Arc<MachineStorage>) -> bool {
        let mut inner = self.lock();
        let superseded = inner.superseded.remove(name);
        if superseded {
            inner.stored.insert(name.to_owned(), Arc::clone(copy));
        }
        superseded
    }

    /// Records that a machine will not come back.
    pub(crate) fn kill(&self, name: &str) {
        self.lock().dead.push(name.to_owned());
    }

    /// Records that the state of a machine has lost a key.
    pub(crate) fn mark_damaged(&self, name: &str) {
        let newest = self.lock().newest_shown();
        self.lock().damaged = Some((name.to_owned(), newest));
    }

    /// Whether the state of this machine has lost a key.
    pub(crate) fn is_damaged(&self, name: &str) -> bool {
        self.lock().damaged.as_ref().is_some_and(|(lost, _)| lost == name)
    }

    pub(crate) fn is_any_machine_damaged(&self) -> bool {
        self.lock().damaged.is_some()
    }

    /// Replaces the storage of a machine by an older copy.
    pub(crate) fn set_back(&self, name: &str, older: Arc<MachineStorage>) {
        self.note(format_args!("{name} is set back"));
        let mut inner = self.lock();
        inner.stored.insert(name.to_owned(), older);
        inner.set_back = Some(name.to_owned());
    }

    /// The machine whose storage was set back, until it has stopped for that.
    pub(crate) fn running_set_back(&self) -> Option<String> {
        self.lock().set_back.clone()
    }

    /// Records that a machine stopped for good because its state was damaged, or its storage set back.
    pub(crate) fn stopped(&self, name: &str, why: &dyn std::error::Error) {
        let root = std::iter::successors(Some(why), |why| why.source()).last();
        self.note(format_args!("{name} stops: {why}: {root:?}"));
        self.probes.gone(name);
        let gone = self.lock().up.remove(name);
        drop(gone);
        self.kill(name);
        self.request_removal(name);
        let mut inner = self.lock();
        (inner.damaged, inner.stopped) = (None, Some(name.to_owned()));
        inner.set_back = None;
    }

    /// Returns the machine that has stopped for good by itself, once.
    pub(crate) fn take_stopped(&self) -> Option<String> {
        self.lock().stopped.take()
    }

    /// Sets whether forged messages are sent, and the other faults.
    pub(crate) fn set_forgery(&self, forgery: Option<Forgery>) {
        self.lock().forgery = forgery;
    }

    pub(crate) fn is_forging(&self) -> bool {
        self.lock().forgery.is_some()
    }

    pub(crate) fn count(&self, what: &str, times: usize) {
        *self.counts.lock().unwrap().entry(what.to_owned()).or_default() += times;
    }

    pub(crate) fn counts(&self) -> BTreeMap<String, usize> {
        self.counts.lock().unwrap().clone()
    }

    /// Whether a machine was removed or is dead.
    pub(crate) fn is_gone(&self, name: &str) -> bool {
        let inner = self.lock();
        inner.removed.iter().chain(&inner.dead).any(|gone| gone == name)
    }

    /// Stops all clients.
    pub(crate) fn quiet(&self) {
        self.lock().is_quiet = true;
    }

    /// Whether a lasting fault is active.
    pub(crate) fn is_long(&self) -> bool {
        self.lock().is_long
    }

    pub(crate) fn set_long(&self, is_long: bool) {
        self.lock().is_long = is_long;
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.lock().is_quiet
    }

    /// Whether a watch runs on every machine that is up, and has seen all events.
    pub(crate) fn watches_are_done(&self) -> bool {
        let up = self.machines_up();
        let last = up.iter().map(|(_, node, _)| node.now().state.position().event).max();
        let inner = self.lock();
        up.iter().all(|(name, ..)| inner.v3.is_watched_by(name))
            && inner.watching.len() == up.len()
            && inner.watching.values().all(|seen| Some(*seen) == last)
    }

    pub(crate) fn machines_up(&self) -> Vec<(String, Node, Consensus)> {
        let inner = self.lock();
        let up = inner.up.iter();
        up.map(|(name, (node, consensus))| (name.clone(), node.clone(), consensus.clone()))
            .collect()
    }

    /// The machines that are up, and the voters that each knows.
    pub(crate) fn machine_views(&self) -> Vec<MachineView> {
        let up = self.machines_up().into_iter();
        up.map(|(name, _, consensus)| {
            let voters = consensus.membership().voters;
            MachineView { name, node: consensus.me(), voters }
        })
        .collect()
    }

    /// Whether all machines are up and know each other's addresses.
    pub(crate) fn all_addresses_are_known(&self, names: &[String]) -> bool {
        let up = self.machines_up();
        let address = |name: &str| self.stored(name).address(name);
        let knows = |node: &Node, name: &str| {
            let now = node.now();
            let known = now.state.machines().iter().find(|machine| *machine.name == *name);
            known.is_some_and(|machine| machine.peer_address() == address(name))
        };
        names.iter().filter(|name| !self.is_gone(name)).count() == up.len()
            && up.iter().all(|(_, node, _)| up.iter().all(|(name, ..)| knows(node, name)))
    }

    /// The addresses of all other machines that are up.
    pub(crate) fn addresses_but(&self, but: &str) -> Vec<String> {
        let up = self.machines_up();
        let others = up.iter().map(|(name, ..)| name).filter(|name| ***name != *but);
        others.map(|name| self.stored(name).address(name)).collect()
    }

    /// Chooses the `-C` of a process: `joins_through` at the first start. Later, all other machines may have moved, so
    /// an operator passes the new addresses. In runs with copies, these include machines that are down, or long gone.
    pub(crate) fn choose_hints(
        &self,
        name: &str,
        joins_through: Option<Vec<String>>,
    ) -> Vec<String> {
        let running = self.addresses_but(name);
        let mut inner = self.lock();
        let hints = match inner.fixed_hints.get(name).cloned().or(joins_through) {
            Some(hints) => hints,
            None if self.config.has_copies => {
                let others =
                    inner.stored.iter().filter(|(host, _)| *host != name && !is_clone(host));
                others.map(|(host, stored)| stored.address(host)).collect()
            }
            None => running,
        };
        inner.hints.insert(name.to_owned(), hints.clone());
        hints
    }

    /// Sets the `-C` of all later processes of a host.
    pub(crate) fn fix_hints(&self, name: &str, hints: Vec<String>) {
        self.lock().fixed_hints.insert(name.to_owned(), hints);
    }

    /// The `-C` of the last process of a host.
    pub(crate) fn hints_of(&self, name: &str) -> Vec<String> {
        self.lock().hints[name].clone()
    }

    /// Adds a line to the trace, which is the same for each run of a seed.
    pub(crate) fn note(&self, what: fmt::Arguments<'_>) {
        let mut inner = self.lock();
        let at = inner.elapsed.as_millis();
        inner.trace.push(format!("{at} {what}"));
    }

    pub(crate) fn trace(&self) -> Vec<String> {
        self.lock().trace.clone()
    }

    /// Records a violated invariant.
    pub(crate) fn violation(&self, what: fmt::Arguments<'_>) {
        self.lock().violation.get_or_insert_with(|| what.to_string());
    }

    /// Whether enough happened for the checks to prove something.
    pub(crate) fn has_enough_activity(&self) -> bool {
        let inner = self.lock();
        inner.history.len() > 200 && inner.events.len() > 100
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap()
    }
}

impl Inner {
    fn newest_shown(&self) -> u64 {
        self.responses.iter().map(|response| response.index).max().unwrap_or_default()
    }
}

/// The number of commands after which a machine with a lost key must have stopped: a check follows
/// every thousand, and a batch or two may be in progress.
const MAX_DETECTION_COMMANDS: u64 = 1_100;

/// How long the votes of an election may be in transit.
const SETTLING: Duration = Duration::from_millis(100);

/// How long the machines may take to agree after the last fault.
pub(crate) const CONVERGENCE_TIMEOUT: Duration = Duration::from_mins(1);

//! The published state: what this machine has applied, for all readers.
//!
//! ```text
//! entry ─▶ Publisher ─▶ commits ──┬─▶ commands that wait for them
//!                                 ├─▶ the event store, in memory
//!                                 └─▶ watches, which are woken
//!                  ├──▶ Published ──▶ reads
//!                  └──▶ Summary ────▶ writes
//! ```
//!
//! A reader that sees a state can read the commits that led to it. Applying waits for none of their
//! readers.
//!
//! A state does not change while a reader holds it. Before the next entry is applied, it is copied
//! in O(1), and its parts are copied as they change. A state without readers is changed in place,
//! which takes half the time; new readers wait meanwhile. An entry that takes long is always
//! applied to a copy.
//!
//! The summary is replaced just before a new state is released. So a reader that uses both never goes back in time.
//!
//! A watch that is woken reads its events from the ring.

use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use etcd_base::memory::{Memory, Pool, Reservation};
use etcd_base::metrics::CommitCounter;
use etcd_log::{
    Batch, Check, Command, EventNumber, GapCause, Index, LogFormat, LogId, LogTime, MirrorStep,
};
use etcd_projections::{Access, CheckpointItem, Diverged, Erasures, Machines, Position, State};
use etcd_storage::events::{EventWriter, Record};
use tokio::sync::watch;
use tokio::time::Instant;

use super::filter::Filter;
use super::recent_commits::{Receipt, RecentCommits, Ticket};
use super::summary::Summary;
use super::watch_hub::{Listener, WatchHub};

/// A state, and the last entry applied to it.
#[derive(Clone, Debug)]
pub struct Published {
    /// The state.
    pub state: State,
    /// The last entry applied; none before the first.
    pub applied: Option<LogId>,
}

/// The current state, for a reader that does not wait.
///
/// While a reader holds a state, each change has to copy parts of it. Therefore the guard is not
/// `Send`: a task that holds it across an `await` cannot be spawned. To the compiler, a guard is
/// held until the end of its scope, even if it is dropped before.
#[derive(Debug)]
pub struct StateGuard {
    published: Arc<Published>,
    not_send: PhantomData<*const ()>,
}

impl StateGuard {
    fn new(published: &Arc<Published>) -> Self {
        Self { published: Arc::clone(published), not_send: PhantomData }
    }

    /// Returns the state for a program that embeds a machine, or for a test.
    pub fn into_shared(self) -> Arc<Published> {
        self.published
    }
}

impl Deref for StateGuard {
    type Target = Published;

    fn deref(&self) -> &Published {
        &self.published
    }
}

/// The writing end, for the apply path.
#[derive(Debug)]
pub struct Publisher {
    current: watch::Sender<Arc<Published>>,
    summary: Arc<ArcSwap<Summary>>,
    erasures: watch::Sender<Arc<Erasures>>,
    commits: RecentCommits,
    hub: WatchHub,
    events: Option<Arc<EventWriter>>,
    counter: Option<CommitCounter>,
    memory: Memory,
}

/// The reading end.
#[derive(Clone, Debug)]
pub struct StateReader {
    current: watch::Receiver<Arc<Published>>,
    summary: Arc<ArcSwap<Summary>>,
    erasures: watch::Receiver<Arc<Erasures>>,
    commits: RecentCommits,
    hub: WatchHub,
    memory: Memory,
}

/// Makes both ends, with the state from which a machine starts.
pub fn channel(state: State, applied: Option<LogId>, memory: Memory) -> (Publisher, StateReader) {
    memory.note_state(&state);
    let (hub, commits) = (WatchHub::new(state.position().event), RecentCommits::of(&memory));
    let erasures = watch::Sender::new(Arc::new(state.tree().erasures()));
    let summary = Arc::new(ArcSwap::from_pointee(Summary::of(&state, applied, Duration::ZERO)));
    let (current, receiver) = watch::channel(Arc::new(Published { state, applied }));
    let reader = StateReader {
        current: receiver,
        summary: Arc::clone(&summary),
        erasures: erasures.subscribe(),
        commits: commits.clone(),
        hub: hub.clone(),
        memory: memory.clone(),
    };
    let publisher =
        Publisher { current, summary, erasures, commits, hub, events: None, counter: None, memory };
    (publisher, reader)
}

impl Publisher {
    /// Also sends the commits to an event store, if there is one.
    #[must_use]
    pub fn storing(self, events: Option<Arc<EventWriter>>) -> Self {
        if let Some(events) = &events {
            events.note_listings(self.now().state.tree());
        }
        Self { events, ..self }
    }

    /// Also counts the commits for the metrics.
    #[must_use]
    pub fn counting(self, counter: CommitCounter) -> Self {
        Self { counter: Some(counter), ..self }
    }

    /// Returns the current state.
    pub fn now(&self) -> StateGuard {
        StateGuard::new(&self.current.borrow())
    }

    /// Waits until the event store has room for the commits of another entry.
    pub async fn until_room(&self) {
        if let Some(events) = &self.events {
            events.until_room().await;
        }
    }

    /// Applies an entry with its batch, if it has one, and wakes the watches that may match its commits.
    /// New readers wait meanwhile, unless `takes_long`.
    pub fn apply(&self, entry: LogId, batch: Option<&Batch>, takes_long: bool) {
        let mut receipts = Vec::with_capacity(batch.map_or(0, |batch| batch.commands.len()));
        let (mut is_stored, begun) = (true, Instant::now());
        let mut advance = |Published { state, applied }: &mut Published| {
            let before = state.bookmark();
            let sink = |commit, keys_before| receipts.push(Receipt::new(commit, keys_before));
            state.commit_each(Some(entry.index), batch, sink);
            *applied = Some(entry);
            self.commits.note(entry.index, before, &receipts);
            if let (Some(events), Some(batch)) = (&self.events, batch) {
                let commits = receipts.iter().map(|receipt| &*receipt.commit);
                events.note_listings(state.tree());
                is_stored = events
                    .push(before.position, Record::of_batch(commits, batch, entry.node, state));
            }
            if batch.is_some_and(Batch::has_erasure) {
                self.note_erasures(state);
            }
            // Before the state is published, so that a client finds its write in the metrics.
            if let (Some(counter), Some(batch)) = (&self.counter, batch) {
                let commits = receipts.iter().map(|receipt| &*receipt.commit);
                counter.count((entry, batch), commits, begun.elapsed());
            }
            state.shorten_ring(self.memory.share(Pool::Ring));
            self.memory.note_state(state);
        };
        if takes_long {
            let mut next = Published::clone(&self.now());
            advance(&mut next);
            self.replace(next, begun.elapsed());
        } else {
            self.current.send_modify(|current| {
                advance(Arc::make_mut(current));
                self.summarize(current, begun.elapsed());
            });
        }
        self.memory.note_commits(&receipts.iter().map(|receipt| &*receipt.commit));
        self.hub.wake(receipts.iter().map(|receipt| &*receipt.commit));
        if batch.is_some_and(|batch| batch.commands.iter().any(ends_watches)) {
            self.hub.wake_all(self.now().state.position().event);
        }
        if let Some(events) = self.events.as_ref().filter(|_| !is_stored) {
            events.warn_dropped();
        }
    }

    /// Publishes a state received from another machine, and wakes every watch: the events that led
    /// to it are not known here.
    pub fn install(&self, state: State, applied: Option<LogId>) {
        let position = state.position();
        if let Some(events) = &self.events {
            events.note_listings(state.tree());
            events.jump(position, self.checked());
        }
        self.note_erasures(&state);
        self.memory.note_state(&state);
        self.memory.note_other_state();
        self.replace(Published { state, applied }, Duration::ZERO);
        self.hub.wake_all(position.event);
    }

    /// Publishes another state. The last one is freed outside the lock, since that may take long.
    fn replace(&self, next: Published, took: Duration) {
        let mut other = Arc::new(next);
        self.current.send_modify(|current| {
            std::mem::swap(current, &mut other);
            self.summarize(current, took);
        });
    }

    fn summarize(&self, next: &Published, took: Duration) {
        let apply_time = self.summary.load().apply_time + took;
        self.summary.store(Arc::new(Summary::of(&next.state, next.applied, apply_time)));
    }

    /// Announces the erasures of a state, before a reader can see that.
    fn note_erasures(&self, state: &State) {
        let erasures = state.tree().erasures();
        if let Some(events) = self.events.as_ref().filter(|_| !erasures.is_empty()) {
            events.note_erasures(&erasures);
        }
        self.erasures.send_replace(Arc::new(erasures));
    }

    /// Notes that the state differs from the log. Events stored since the last successful check are
    /// wrong as well.
    pub(crate) fn mark_diverged(&self) {
        if let Some(events) = &self.events {
            events.discard_unverified(self.checked());
        }
    }

    /// Returns the index at which a check last confirmed the state of this process.
    fn checked(&self) -> Option<Index> {
        self.current.borrow().state.checked().map(|checked| checked.index)
    }
}

/// Returns whether a command begins a gap in the changes of a mirror.
fn ends_watches(command: &Command) -> bool {
    matches!(command, Command::Mirror(MirrorStep::OpenGap { cause, .. }) if *cause != GapCause::Late)
}

impl StateReader {
    /// Counts a time as spent in applying. The clock of a simulation stands still while an entry is applied.
    pub fn simulate_apply_time(&self, took: Duration) {
        let now = self.current.borrow();
        let apply_time = self.summary.load().apply_time + took;
        self.summary.store(Arc::new(Summary::of(&now.state, now.applied, apply_time)));
    }

    /// Returns the current state.
    pub fn now(&self) -> StateGuard {
        StateGuard::new(&self.current.borrow())
    }

    /// Returns the summary of the current state. Never waits.
    pub fn summary(&self) -> Guard<Arc<Summary>> {
        self.summary.load()
    }

    /// Returns the memory of the machine.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Waits for the memory of a read. Commits that are kept for slow streams make room for it.
    pub async fn reserve_read(&self, bytes: usize) -> Reservation {
        if let Some(reserved) = self.memory.try_reserve(Pool::Reads, bytes) {
            return reserved;
        }
        self.commits.shorten();
        self.memory.reserve(Pool::Reads, bytes).await
    }

    /// Counts a second state, that of a replay or a received checkpoint, which must not wait for readers.
    pub fn count_copy(&self) -> Reservation {
        self.memory.take(Pool::Copies, self.memory.of_replay(&self.now().state))
    }

    /// Returns the erasures, possibly those of a state that is about to be published.
    pub fn erasures(&self) -> Arc<Erasures> {
        Arc::clone(&self.erasures.borrow())
    }

    /// Waits until there is an erasure after a command. Returns `false` if no more states follow.
    pub async fn until_erasure_after(&self, index: Index) -> bool {
        let last =
            self.erasures.clone().wait_for(|all| all.last() > index).await.map(|all| all.last());
        let Ok(last) = last else { return false };
        self.wait_for(|now| now.state.position().index >= last).await.is_some()
    }

    /// Returns the logged time.
    pub fn logged(&self) -> LogTime {
        self.summary().position.time
    }

    /// Returns the position of the state.
    pub fn position(&self) -> Position {
        self.summary().position
    }

    /// Returns the index of the last command.
    pub fn index(&self) -> Index {
        self.summary().position.index
    }

    /// Returns the last entry applied; none before the first.
    pub fn applied(&self) -> Option<LogId> {
        self.summary().applied
    }

    /// Returns the log format in force.
    pub fn format(&self) -> LogFormat {
        self.summary().format
    }

    /// Returns the users and their permissions.
    pub fn access(&self) -> Access {
        self.summary().access.clone()
    }

    /// Returns the number of the last event that has changed users or permissions. Waits for an entry that is applied
    /// in place, since the caller may have read its events from the event store already.
    pub(crate) fn access_changed(&self) -> EventNumber {
        self.current.borrow().state.access().changed()
    }

    /// Compares the state with a proposer's check.
    ///
    /// # Errors
    ///
    /// If the two differ.
    pub fn compare(&self, check: &Check) -> Result<(), Diverged> {
        self.current.borrow().state.compare(check)
    }

    /// Returns the machines of the cluster.
    pub fn machines(&self) -> Machines {
        self.current.borrow().state.machines().clone()
    }

    /// Returns an equal item that shares its key and its value with the current state, as far as possible.
    pub fn share(&self, mut item: CheckpointItem) -> CheckpointItem {
        if let CheckpointItem::File { key, value, .. } = &mut item
            && let Some(current) = self.now().state.tree().key_ref(key)
        {
            key.clone_from(current.key);
            if value == current.value {
                value.clone_from(current.value);
            }
        }
        item
    }

    /// Begins to keep the commits of the entries that are applied from here on.
    pub fn take_ticket(&self) -> Ticket {
        self.commits.take_ticket()
    }

    /// Waits for a state that meets a condition. Returns `None` if no more states follow.
    pub async fn wait_for(&self, fits: impl Fn(&Published) -> bool) -> Option<StateGuard> {
        let mut current = self.current.clone();
        let published = current.wait_for(|published| fits(published)).await.ok()?;
        Some(StateGuard::new(&published))
    }

    /// Returns the number of watches that wait for events.
    pub fn watches(&self) -> usize {
        self.hub.listeners()
    }

    /// Returns a receiver that is notified when keys of the system have changed.
    pub fn system_changes(&self) -> watch::Receiver<()> {
        self.hub.system_changes()
    }

    /// Returns a listener for the events that a filter matches.
    pub fn listen(&self, filter: &Filter) -> Listener {
        self.hub.listen(filter, || self.current.borrow().state.position().event)
    }

    /// Returns a listener for the events of a range.
    pub fn listen_to_range(&self, range: &etcd_log::KeyRange) -> Listener {
        self.hub.listen_to_range(range, || self.current.borrow().state.position().event)
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{ClusterId, Command, KeyPath, LogTime, RaftIndex};
    use etcd_projections::KeyRevisions;

    use super::*;

    fn found(publisher: &Publisher) {
        let batch = Batch::new(
            LogTime(1),
            vec![Command::Sync { cluster: ClusterId(1), format: LogFormat::FIRST }],
        );
        publisher.apply(LogId::default(), Some(&batch), false);
    }

    #[test]
    fn state_without_readers_is_changed_in_place() {
        let (publisher, reader) = channel(State::new(10), None, Memory::default());
        let before = Arc::as_ptr(&reader.now().published);
        found(&publisher);
        assert_eq!(Arc::as_ptr(&reader.now().published), before);
    }

    #[test]
    fn item_shares_only_an_equal_value() {
        let (publisher, reader) = channel(State::new(10), None, Memory::default());
        let key = KeyPath::clean("/key").unwrap();
        let set = Command::Set { key: key.clone(), value: "current".into(), ttl: None };
        publisher.apply(LogId::default(), Some(&Batch::new(LogTime(1), vec![set])), false);
        let current = reader.now().state.tree().value(&key).unwrap().as_bytes().as_ptr();
        for (text, is_shared) in [("current", true), ("earlier", false)] {
            let (key, revisions) = (key.clone(), KeyRevisions::default());
            let item = CheckpointItem::File { key, value: text.into(), deadline: None, revisions };
            let shared = reader.share(item.clone());
            let CheckpointItem::File { value, .. } = &shared else { panic!("{shared:?}") };
            assert_eq!((&shared, value.as_bytes().as_ptr() == current), (&item, is_shared));
        }
    }

    #[test]
    fn summary_follows_the_state_and_is_readable_while_that_is_locked() {
        let (publisher, reader) = channel(State::new(10), None, Memory::default());
        let batch = Batch::new(LogTime(1), vec![Command::Delete { key: KeyPath::root() }]);
        for (index, takes_long) in [(1, false), (2, true)] {
            let entry = LogId { index: RaftIndex(index), ..LogId::default() };
            publisher.apply(entry, Some(&batch), takes_long);
            publisher.current.send_modify(|_| assert_eq!(reader.index(), Index(index)));
        }
        publisher.install(State::new(10), None);
        assert_eq!(reader.index(), Index(0));
    }

    #[test]
    fn held_state_does_not_change() {
        let (publisher, reader) = channel(State::new(10), None, Memory::default());
        let before = reader.now();
        let digest = before.state.digest();
        found(&publisher);
        assert_eq!(before.state.digest(), digest);
        assert_ne!(reader.now().state.digest(), digest);
    }
}

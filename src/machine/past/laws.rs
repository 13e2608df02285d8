//! Properties of past states and undos, checked for random logs: a past state equals that of a
//! replay, and an undo brings it back.

#[path = "../../../tests/support/arbitrary_logs.rs"]
mod arbitrary_logs;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::memory::Hold;
use etcd_cluster::reads_and_writes::View;
use etcd_log::{Batch, Command, Index, KeyPath, LogTime, Revert, Value};
use etcd_projections::{
    KeyTree, Position, State, TreeChange, TreeEntry, TreeEvent, unknown_variant,
};
use etcd_storage::events::fixtures;
use etcd_storage::events::{EventStore, Interest, Origin, Record};
use proptest::prelude::*;
use proptest::sample::Index as Any;
use tempfile::TempDir;

use super::deadline::Deadline;
use super::diff::{Diff, NetChange};
use super::history::{HistoryQuery, PastEvents};
use super::reader::Reader;
use super::tree_view::{Traversal, TreeView};
use super::undo::model::inputs::PlanInputs;
use super::undo::model::present::Present;
use super::undo::plan::Plan;
use super::undo::selection::plan;
use super::undo::{Hazard, TtlPolicy, UndoQuery};
use super::{Items, PastError, PointInTime, Step};
use arbitrary_logs::{log, prefix};

/// The states that a log led to, in order, and the event store.
struct World {
    _dir: TempDir,
    store: EventStore,
    state: State,
    states: Vec<(Position, KeyTree)>,
}

/// An undo in a random log: after which entry, of which key, to which earlier state, and the time
/// to live.
type Reverting = (Any, KeyPath, Any, TtlPolicy);

impl World {
    /// Applies a log command by command, with undos in between.
    fn of(log: &[Batch], reverts: &[Reverting]) -> Self {
        let dir = TempDir::new().unwrap();
        let store = fixtures::open(dir.path(), &[]);
        let states = vec![(Position::default(), KeyTree::default())];
        let mut world = Self { _dir: dir, store, state: State::new(10), states };
        for (number, batch) in log.iter().enumerate() {
            let mut commands = batch.commands.iter();
            let first = commands.next().cloned().into_iter().collect();
            world.apply(batch.time, first);
            commands.for_each(|command| world.apply(batch.time, vec![command.clone()]));
            for (_, key, at, ttl) in reverts.iter().filter(|it| it.0.index(log.len()) == number) {
                let at = at.index(world.states.len());
                if let Ok(plan) = world.plan(key, at, *ttl) {
                    world.apply(batch.time, vec![command_of(&plan)]);
                }
            }
            if number % 3 == 0 {
                fixtures::flush_all(&world.store);
            }
        }
        world
    }

    fn apply(&mut self, time: LogTime, commands: Vec<Command>) {
        let before = self.state.position();
        let commits = self.state.commit(&Batch::new(time, commands));
        if !commits.is_empty() {
            let records = commits.iter().flat_map(|commit| Record::of(commit, Origin::default()));
            fixtures::push(&self.store, &[(before, records.collect())]);
            self.states.push((self.state.position(), self.state.tree().clone()));
        }
    }

    fn reader(&self) -> Reader {
        let deadline = Deadline::after(Duration::from_hours(1));
        Reader { events: self.store.clone(), hold: Hold::default(), deadline }
    }

    /// Returns everything at and below a key at a position, as [`shown`].
    fn shown_at(&self, then: Position, top: &KeyPath) -> Held {
        let view = |key: &KeyPath| {
            TreeView::at(self.reader(), View::of(&self.state), key.clone(), then).unwrap()
        };
        let owned = |steps: Items<'_, Step<'_>>| -> Vec<_> {
            steps.filter_map(Result::unwrap).map(|(key, node)| (key, node.into_owned())).collect()
        };
        let (mut found, all) = (Held::new(), view(top));
        let mut waiting = Vec::from_iter(all.entry().map(|node| (top.clone(), node.clone())));
        while let Some((key, node)) = waiting.pop() {
            let view = view(&key);
            assert_eq!(view.entry(), Some(&node), "by itself, and as a child");
            let children = owned(view.children(Traversal::default()));
            assert!(children.is_sorted_by_key(|(key, _)| key.name_bytes()));
            for (at, (child, _)) in children.iter().enumerate() {
                let from = Traversal { start: child.name_bytes(), ..Traversal::default() };
                assert_eq!(owned(view.children(from)), children[at..]);
            }
            waiting.extend(children);
            found.insert(key, node);
        }
        let mut files = found.clone();
        files.retain(|key, node| key != top && node.value().is_some());
        assert_eq!(Held::from_iter(owned(all.files(Traversal::default()))), files);
        found
    }

    fn diff(&self, between: (Position, Position), key: &KeyPath) -> Vec<NetChange> {
        let diff = Diff::of(self.reader(), View::of(&self.state), key.clone(), between).unwrap();
        diff.changes(None).map(Result::unwrap).collect()
    }

    fn plan(&self, key: &KeyPath, at: usize, ttl: TtlPolicy) -> Result<Plan, PastError> {
        let (then, base) = (self.states[at].0, self.state.position());
        let moment = PointInTime::Index(then.index);
        let mut query = UndoQuery { ttl, ..UndoQuery::of(key.clone(), moment) };
        query.undo.included.insert(Hazard::Lease);
        let present = Present { tree: self.state.tree(), source: None };
        let reader = &self.reader();
        let inputs =
            PlanInputs { reader, query: &query, present, base, now: base.time, oldest: Index(1) };
        plan(inputs, (then, base))
    }

    /// Returns the events between two positions, as a history query does.
    fn history(&self, query: HistoryQuery, from: Position, to: Position) -> PastEvents {
        let interest = Interest::Below(query.key.clone());
        let newest = self.state.position();
        if query.reverse {
            PastEvents::new(self.store.before(to, interest), query, from, (newest, None))
        } else {
            PastEvents::new(self.store.after(from, interest), query, to, (newest, None))
        }
    }
}

fn command_of(Plan { command, guard, .. }: &Plan) -> Command {
    let changes = command.changes.clone();
    Command::Revert(Revert { at: command.at, base: command.base, guard: *guard, changes })
}

type Held = BTreeMap<KeyPath, TreeEntry>;

/// Returns everything at and below a key, read one by one.
fn shown(tree: &KeyTree, top: &KeyPath) -> Held {
    let mut found = Held::new();
    let mut waiting: Vec<_> =
        tree.entry(top).map(|node| (top.clone(), node.clone())).into_iter().collect();
    while let Some((key, node)) = waiting.pop() {
        waiting.extend(tree.entries_in(&key).map(|(key, node)| (key, node.clone())));
        found.insert(key, node);
    }
    let below = tree.files_below(top).map(|(key, node)| (key.clone(), node.clone()));
    let below: Held = below.collect();
    let mut files = found.clone();
    files.retain(|key, node| key != top && matches!(node, TreeEntry::File { .. }));
    assert_eq!(below, files, "one by one, and all at once");
    found
}

fn values(held: &Held) -> BTreeMap<KeyPath, Value> {
    let files = held.iter().filter_map(|(key, node)| match node {
        TreeEntry::File { value, .. } => Some((key.clone(), value.clone())),
        TreeEntry::Directory => None,
    });
    files.collect()
}

fn directories(held: &Held) -> Vec<&KeyPath> {
    let directories = held.iter().filter(|(_, node)| **node == TreeEntry::Directory);
    directories.map(|(key, _)| key).collect()
}

fn deadline(node: &TreeEntry) -> Option<LogTime> {
    match node {
        TreeEntry::File { deadline, .. } => *deadline,
        TreeEntry::Directory => None,
    }
}

fn ttl_policy() -> impl Strategy<Value = TtlPolicy> {
    proptest::sample::select(vec![TtlPolicy::Rest, TtlPolicy::Keep, TtlPolicy::Drop])
}

fn reverts() -> impl Strategy<Value = Vec<Reverting>> {
    proptest::collection::vec((any::<Any>(), prefix(), any::<Any>(), ttl_policy()), 0..4)
}

fn collected(mut events: PastEvents) -> Vec<Arc<TreeEvent>> {
    read(&mut events, usize::MAX)
}

/// Reads at most this many chunks.
fn read(events: &mut PastEvents, chunks: usize) -> Vec<Arc<TreeEvent>> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let mut found = Vec::new();
        for _ in 0..chunks {
            let Some(chunk) = events.next().await.unwrap() else { break };
            found.extend(chunk);
        }
        found
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    /// For every index and time, the past state equals that of a replay.
    #[test]
    #[ignore = "slow_computing"]
    fn past_state_equals_a_replay(log in log(), reverts in reverts(), key in prefix()) {
        let world = World::of(&log, &reverts);
        for (then, tree) in &world.states {
            prop_assert_eq!(world.shown_at(*then, &key), shown(tree, &key), "{:?}", then);
        }
        let newest = world.state.position();
        for index in 0..=newest.index.0 {
            let (then, _) = world.states.iter().find(|(at, _)| at.index.0 == index).unwrap();
            prop_assert_eq!(world.store.position_at_index(Index(index)), Some(*then));
        }
        for time in (0..=newest.time.0 + 500_000_000).step_by(250_000_000).map(LogTime) {
            let (_, tree) = world.states.iter().rfind(|(at, _)| at.time <= time).unwrap();
            let then = world.store.position_at_time(time).unwrap();
            prop_assert_eq!(world.shown_at(then, &key), shown(tree, &key), "{:?}", time);
        }
    }

    /// The net changes lead from one state to the other.
    #[test]
    fn diff_leads_from_one_state_to_the_other(
        log in log(),
        reverts in reverts(),
        key in prefix(),
        (one, other) in any::<(Any, Any)>(),
    ) {
        let world = World::of(&log, &reverts);
        let (one, other) = (one.index(world.states.len()), other.index(world.states.len()));
        let [from, to] = [one.min(other), one.max(other)].map(|at| &world.states[at]);
        let changes = world.diff((from.0, to.0), &key);
        prop_assert!(changes.is_sorted_by(|left, right| left.key.as_str() < right.key.as_str()));
        let mut held = values(&shown(&from.1, &key));
        for NetChange { key, from, to } in changes {
            prop_assert_ne!(&from, &to);
            prop_assert_eq!(held.remove(&key), from);
            held.extend(to.map(|value| (key, value)));
        }
        prop_assert_eq!(held, values(&shown(&to.1, &key)));
    }

    /// Applying the events of a history leads to the state. Read backwards, it has the same events.
    #[test]
    #[deny(clippy::wildcard_enum_match_arm)]
    fn history_leads_to_the_state(
        log in log(),
        reverts in reverts(),
        key in prefix(),
        (one, other) in any::<(Any, Any)>(),
    ) {
        let world = World::of(&log, &reverts);
        let (one, other) = (one.index(world.states.len()), other.index(world.states.len()));
        let [from, to] = [one.min(other), one.max(other)].map(|at| &world.states[at]);
        let query = HistoryQuery { key: key.clone(), recursive: true, from: None, to: None, reverse: false };
        let events = collected(world.history(query.clone(), from.0, to.0));
        let mut held = values(&shown(&from.1, &key));
        for event in &events {
            let is_within = from.0.event < event.number && event.number <= to.0.event;
            prop_assert!(is_within, "{}", event.number);
            match &event.change {
                TreeChange::Set { value, .. } => drop(held.insert(event.key.clone(), value.clone())),
                TreeChange::Delete { .. } | TreeChange::Expire { .. } => drop(held.remove(&event.key)),
                TreeChange::DeleteDir | TreeChange::Refresh { .. } => {}
                change => unknown_variant(change),
            }
        }
        prop_assert_eq!(held, values(&shown(&to.1, &key)));
        let backward = HistoryQuery { reverse: true, ..query.clone() };
        let mut backward = collected(world.history(backward, from.0, to.0));
        backward.reverse();
        prop_assert_eq!(&backward, &events);
        let own = HistoryQuery { recursive: false, ..query.clone() };
        let mut of_key = events;
        of_key.retain(|event| event.key == key);
        prop_assert_eq!(collected(world.history(own, from.0, to.0)), of_key);
    }

    /// A history that is read in parts has every event.
    #[test]
    fn interrupted_history_continues(log in log(), chunks in 1..8_usize, reverse in any::<bool>()) {
        let world = World::of(&log, &[]);
        let query = HistoryQuery { key: KeyPath::root(), recursive: true, from: None, to: None, reverse };
        let (first, newest) = (Position::default(), world.state.position());
        let mut events = world.history(query.clone(), first, newest);
        let mut found = read(&mut events, chunks);
        let continuation = events.continuation();
        let (end, index) = continuation.split_once('=').unwrap();
        prop_assert_eq!(end, if reverse { "to" } else { "from" });
        let index = Index(index.parse().unwrap());
        let (from, to) = if reverse {
            (first, world.store.position_before_index(index.next()).unwrap_or(newest))
        } else {
            (world.store.position_before_index(index).unwrap_or(first), newest)
        };
        found.extend(collected(world.history(query.clone(), from, to)));
        found.sort_by_key(|event| event.number);
        found.dedup();
        let mut all = collected(world.history(query, first, newest));
        all.sort_by_key(|event| event.number);
        prop_assert_eq!(found, all);
    }

    /// An undo brings back the past state with one command, and its dry run shows the same
    /// changes.
    #[test]
    fn revert_brings_back_the_past_state(
        log in log(),
        reverts in reverts(),
        key in prefix(),
        at in any::<Any>(),
        ttl in ttl_policy(),
    ) {
        let mut world = World::of(&log, &reverts);
        let at = at.index(world.states.len());
        let (base, (then, tree)) = (world.state.position(), world.states[at].clone());
        let (then_held, before) = (shown(&tree, &key), shown(world.state.tree(), &key));
        if world.state.tree().file_above(&key).is_some() {
            // The key comes back below that file, as for etcd v3, where no path leads to it.
            return Ok(());
        }
        let plan = world.plan(&key, at, ttl).unwrap();
        world.apply(base.time, vec![command_of(&plan)]);
        let Plan { command, preview, .. } = plan;
        let steps = command.changes.len();
        let after = shown(world.state.tree(), &key);
        // The undo is one command, and each change of a key is an event. A directory above the key may stay.
        let position = world.state.position();
        prop_assert_eq!(position.index, base.index.next());
        let events = position.event.0 - base.event.0;
        prop_assert!((preview.changes.len() as u64..=steps as u64).contains(&events));
        // The changes are those of the dry run, and no others.
        let (mut unchanged_before, mut changed) = (before.clone(), 0);
        let (held, holds) = (values(&before), values(&after));
        for NetChange { key, from, to } in &preview.changes {
            prop_assert_eq!(held.get(key), from.as_ref());
            prop_assert_eq!(holds.get(key), to.as_ref());
            prop_assert_ne!(before.get(key), after.get(key));
            unchanged_before.remove(key);
            changed += 1;
        }
        unchanged_before.retain(|_, node| *node != TreeEntry::Directory);
        let unchanged_after = after.iter().filter(|(key, node)| {
            **node != TreeEntry::Directory && preview.changes.iter().all(|change| change.key != **key)
        });
        let unchanged_after: Held =
            unchanged_after.map(|(key, node)| (key.clone(), node.clone())).collect();
        prop_assert_eq!(unchanged_after, unchanged_before);
        prop_assert!(changed <= steps);
        // The past state is back, except for keys whose kept deadline has passed.
        let mut expected = then_held.clone();
        expected.retain(|key, node| {
            let has_passed = deadline(node).is_some_and(|deadline| deadline <= base.time);
            ttl != TtlPolicy::Keep || !has_passed || before.get(key) == Some(node)
        });
        prop_assert_eq!(values(&after), values(&expected));
        let is_left = world.diff((then, position), &key);
        prop_assert!(ttl == TtlPolicy::Keep || is_left.is_empty(), "{is_left:?}");
        for (key, node) in after.iter().filter(|(_, node)| **node != TreeEntry::Directory) {
            let (was, is) = (deadline(&then_held[key]), deadline(node));
            let rest = |was: LogTime, since: LogTime| {
                base.time.plus_seconds((was.0 - since.0).div_ceil(1_000_000_000))
            };
            let expected = was.map(|was| match ttl {
                TtlPolicy::Rest => rest(was, then.time),
                TtlPolicy::Keep => rest(was, base.time),
                TtlPolicy::Drop => was,
            });
            let is_dropped = ttl == TtlPolicy::Drop && is.is_none();
            let is_renewed = was.is_some() && is >= was && before.get(key) == Some(node);
            let is_right = is == was || is == expected || is_dropped || is_renewed;
            prop_assert!(is_right, "{key}: {was:?} {is:?}");
        }
        // A change leaves no new directory, and every directory with a file is back.
        let (was, is) = (directories(&then_held), directories(&after));
        let has_only_old = is.iter().all(|directory| was.contains(directory));
        prop_assert!(has_only_old || preview.changes.is_empty(), "{was:?} {is:?}");
        let holds = |directory: &&&KeyPath| {
            expected.iter().any(|(key, node)| {
                directory.covers(key) && *node != TreeEntry::Directory
            })
        };
        prop_assert!(was.iter().filter(holds).all(|directory| is.contains(directory)));
    }
}

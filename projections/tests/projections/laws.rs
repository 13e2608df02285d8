//! Properties that hold for every log, tested with random ones.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;

use etcd_log::{
    Batch, Check, Command, Digest, IdempotentCommand, Index, KeyPath, LogTime, RaftIndex,
    RequestHash, Restore, RestoreChange, TestAndSet, Ttl,
};
use etcd_projections::{CheckpointItem, Commit, KeyTree, Position, Refusal, State, TreeEntry};
use proptest::prelude::*;

use crate::timeout;

const RING: usize = 8;

fn key() -> impl Strategy<Value = KeyPath> {
    proptest::collection::vec(proptest::sample::select(vec!["a", "b", "a-b", "a-", "ß"]), 1..4)
        .prop_map(|parts| KeyPath::clean(&parts.join("/")).unwrap())
}

fn value() -> impl Strategy<Value = Arc<str>> {
    proptest::sample::select(vec!["x", "y", ""]).prop_map(Arc::from)
}

fn ttl() -> impl Strategy<Value = Option<Ttl>> {
    proptest::option::of(1..6_u64).prop_map(|ttl| ttl.and_then(Ttl::new))
}

/// A command, in some cases with one of a few request ids.
fn command() -> impl Strategy<Value = Command> {
    let id = proptest::sample::select(vec!["r1", "r2", "r3"]);
    (plain_command(), proptest::option::weighted(0.3, id)).prop_map(|(command, id)| match id {
        Some(id) => under(id, command),
        None => command,
    })
}

fn under(id: &str, command: Command) -> Command {
    let id = id.parse().unwrap();
    Command::As(match &command {
        Command::Restore(Restore { key, .. }) => {
            let hash = RequestHash::of([key.as_str()]);
            IdempotentCommand { id, hash, since: Index(0), command: Box::new(command) }
        }
        _ => IdempotentCommand::new(id, Index(0), command),
    })
}

fn plain_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        4 => (key(), value(), ttl()).prop_map(|(key, value, ttl)| Command::Set { key, value, ttl }),
        2 => (key(), value(), value(), ttl()).prop_map(|(key, prev_value, value, ttl)| {
            Command::TestAndSet(TestAndSet { key, prev_value, value, ttl })
        }),
        2 => key().prop_map(|key| Command::Delete { key }),
        2 => key().prop_map(|key| Command::DeleteDir { key }),
        1 => key().prop_map(|key| Command::DeleteTree { key }),
        2 => (key(), proptest::option::of(value()), 1..6_u64).prop_map(|(key, prev_value, ttl)| {
            Command::Refresh { key, prev_value, ttl: Ttl::new(ttl).unwrap() }
        }),
        1 => (key(), value(), ttl())
            .prop_map(|(key, value, ttl)| Command::Create { key, value, ttl }),
        1 => (key(), value())
            .prop_map(|(key, prev_value)| Command::TestAndDelete { key, prev_value }),
        1 => (key(), proptest::collection::vec(step(), 0..4), any::<bool>())
            .prop_map(|(key, changes, is_late)| {
                let base = if is_late { Index(u64::MAX) } else { HERE };
                Command::Restore(Restore { key, at: Index(1), base, changes })
            }),
    ]
}

/// A placeholder for the last index, in a restore that is not in a log yet.
const HERE: Index = Index(0);

fn step() -> impl Strategy<Value = RestoreChange> {
    prop_oneof![
        key().prop_map(RestoreChange::Delete),
        key().prop_map(RestoreChange::DeleteDir),
        (key(), value(), ttl()).prop_map(|(key, value, ttl)| RestoreChange::Set {
            key,
            value,
            ttl
        }),
    ]
}

/// Sets the base of each restore to the index before it.
fn placed(mut commands: Vec<Command>, last: &mut Index) -> Vec<Command> {
    for command in &mut commands {
        if let Command::Restore(restore) = command.inner_mut()
            && restore.base == HERE
        {
            restore.base = *last;
        }
        *last = last.next();
    }
    commands
}

/// Batches whose clock mostly advances, and sometimes goes back.
fn log() -> impl Strategy<Value = Vec<Batch>> {
    let batch = (0..20_u64, proptest::collection::vec(command(), 0..6));
    proptest::collection::vec(batch, 1..30).prop_map(|batches| {
        let (mut now, mut last) = (10_u64, Index(0));
        batches
            .into_iter()
            .map(|(step, commands)| {
                now = (now + step).saturating_sub(8);
                Batch::new(LogTime(now * 500_000_000), placed(commands, &mut last))
            })
            .collect()
    })
}

fn restored(state: &State) -> State {
    let items: Vec<CheckpointItem> = state.checkpoint_items().collect();
    // Serialized as in a checkpoint.
    let text = serde_json::to_string(&items).unwrap();
    let items: Vec<CheckpointItem> = serde_json::from_str(&text).unwrap();
    State::from_checkpoint(&state.snapshot_header(), items, RING).unwrap()
}

/// Returns the state without one key.
fn without(state: &State, lost: &KeyPath) -> State {
    let is_lost =
        |item: &CheckpointItem| matches!(item, CheckpointItem::File { key, .. } if key == lost);
    let items: Vec<CheckpointItem> =
        state.checkpoint_items().filter(|item| !is_lost(item)).collect();
    let mut header = state.snapshot_header();
    header.nodes = items.len() - header.events - header.requests;
    State::from_checkpoint(&header, items, RING).unwrap()
}

fn other_key() -> KeyPath {
    KeyPath::clean("/nowhere").unwrap()
}

fn check_at(entry: Option<RaftIndex>, state: &State) -> Check {
    let Position { index, event, time } = state.position();
    Check { entry, index, event, time, digest: state.digest() }
}

fn assert_equal(left: &State, right: &State) {
    assert_eq!(left.position(), right.position());
    assert_eq!(left.digest(), right.digest());
    assert!(left.tree().entries().eq(right.tree().entries()));
    assert!(left.ring().events().eq(right.ring().events()));
    assert!(left.expiry().iter().eq(right.expiry().iter()));
    assert!(left.requests().records().eq(right.requests().records()));
}

/// The commits of each batch with the tree before them, and the last tree. Each command gets a batch of its own.
fn history(log: &[Batch]) -> (Vec<(KeyTree, Vec<Commit>)>, KeyTree) {
    let mut state = State::new(RING);
    let mut steps = Vec::new();
    for batch in log {
        let singles = batch.commands.iter().map(|command| vec![command.clone()]);
        for commands in std::iter::once(Vec::new()).chain(singles) {
            let before = state.tree().clone();
            steps.push((before, state.commit(&Batch::new(batch.time, commands))));
        }
    }
    (steps, state.tree().clone())
}

/// Undoes what commits did to the selected keys.
pub(crate) fn undo(tree: &mut KeyTree, commits: &[Commit], is_selected: impl Fn(&KeyPath) -> bool) {
    for commit in commits.iter().rev() {
        for change in commit.changes.iter().rev().filter(|change| is_selected(&change.event().key))
        {
            tree.undo_change(change);
        }
        if let Some(refresh) = commit.refresh().filter(|refresh| is_selected(&refresh.event().key))
        {
            tree.undo_refresh(refresh);
        }
    }
}

/// The nodes at a key and below it.
fn below(tree: &KeyTree, key: &KeyPath) -> Vec<(KeyPath, TreeEntry)> {
    let (mut found, mut open) = (Vec::new(), vec![key.clone()]);
    while let Some(key) = open.pop() {
        found.extend(tree.entry(&key).map(|node| (key.clone(), node.clone())));
        open.extend(tree.entries_in(&key).map(|(child, _)| child));
    }
    found
}

proptest! {
    /// Undoing all events in reverse order restores every earlier tree.
    #[test]
    fn undoing_restores_each_earlier_tree(log in log()) {
        let (steps, mut tree) = history(&log);
        for (before, commits) in steps.iter().rev() {
            undo(&mut tree, commits, |_| true);
            prop_assert!(tree.entries().eq(before.entries()), "before {:?}", commits);
            prop_assert_eq!(tree.len(), before.len());
        }
        prop_assert!(tree.is_empty());
    }

    /// Undoing only the events at or below a key restores this part of every earlier tree.
    #[test]
    fn undoing_below_a_key_restores_each_earlier_subtree(log in log(), key in key()) {
        let (steps, mut tree) = history(&log);
        for (before, commits) in steps.iter().rev() {
            undo(&mut tree, commits, |changed| key.covers(changed));
            prop_assert_eq!(below(&tree, &key), below(before, &key), "before {:?}", commits);
        }
    }

    /// A replay from any checkpoint has the same result as a replay of the whole log.
    #[test]
    fn replay_from_any_checkpoint_equals_a_replay_from_the_start(log in log(), at in any::<prop::sample::Index>()) {
        timeout::begin();
        let at = at.index(log.len());
        let mut whole = State::new(RING);
        let mut from_checkpoint = State::new(RING);
        for (number, batch) in log.iter().enumerate() {
            if number == at {
                from_checkpoint = restored(&from_checkpoint);
            }
            prop_assert_eq!(whole.commit(batch), from_checkpoint.commit(batch));
        }
        assert_equal(&whole, &from_checkpoint);
        assert_equal(&whole, &restored(&whole));
    }

    /// Commands with request ids are executed once, however often and wherever they are repeated.
    #[test]
    fn retries_are_executed_once(
        commands in proptest::collection::vec((plain_command(), 0..4_u64), 1..20),
        again in proptest::collection::vec(any::<prop::sample::Index>(), 0..40),
    ) {
        let commands: Vec<_> = commands
            .into_iter()
            .enumerate()
            .filter(|(_, (command, _))| !matches!(command, Command::Restore(_)))
            .map(|(at, (command, later))| (under(&format!("r{at}"), command), later))
            .collect();
        let (mut once, mut often, mut time) = (State::new(RING), State::new(RING), LogTime(1));
        for (at, (command, later)) in commands.iter().enumerate() {
            time = LogTime(time.0 + later * 1_000_000_000);
            let batch = Batch::new(time, vec![command.clone()]);
            once.commit(&batch);
            often.commit(&batch);
            let known = &commands[..=at];
            for again in again.iter().skip(at).step_by(3).take(3) {
                let (repeated, _) = again.get(known);
                let commits = often.commit(&Batch::new(time, vec![repeated.clone()]));
                let is_told = matches!(&commits[..], [Commit { result: Err(Refusal::Repeated(_)), .. }]);
                prop_assert!(is_told, "{:?}", commits);
            }
        }
        prop_assert!(once.tree().entries().eq(often.tree().entries()));
        prop_assert_eq!(once.position().event, often.position().event);
        let responses = |state: &State| {
            let records = state.requests().records().map(|first| (Arc::clone(&first.request), first.changed));
            records.collect::<Vec<_>>()
        };
        prop_assert_eq!(responses(&once), responses(&often));
    }

    /// Indices and event numbers have no gaps, and the clock never goes back.
    #[test]
    fn numbers_have_no_gaps(log in log()) {
        timeout::begin();
        let mut state = State::new(RING);
        for batch in &log {
            let mut before = state.position();
            let mut commands = batch.commands.iter();
            for commit in state.commit(batch) {
                let position = commit.position;
                let command = if commit.is_of_command() { commands.next() } else { None };
                prop_assert_eq!(position.index.0, before.index.0 + u64::from(command.is_some()));
                prop_assert!(position.time >= before.time);

                let is_long = matches!(
                    command.map(Command::inner),
                    Some(Command::Restore(_) | Command::DeleteTree { .. })
                );
                prop_assert!(commit.changes.len() <= 1 || is_long);
                for change in &commit.changes {
                    before.event = before.event.next();
                    prop_assert_eq!(change.event().number, before.event);
                    prop_assert_eq!(change.event().index, position.index);
                }
                prop_assert_eq!(position.event, before.event);
                before = position;
            }
            prop_assert_eq!(commands.next(), None);
            prop_assert_eq!(state.position(), before);
        }
    }

    /// A check succeeds on the state that it was computed from, fails for another digest at the
    /// same position, and is skipped at other positions.
    #[test]
    fn digest_is_compared_at_the_same_position(log in log(), at in any::<prop::sample::Index>()) {
        timeout::begin();
        let mut state = State::new(RING);
        let mut checks = Vec::new();
        for batch in &log {
            let Position { index, event, time } = state.position();
            checks.push(Check { entry: None, index, event, time, digest: state.digest() });
            prop_assert!(state.compare(&checks[checks.len() - 1]).is_ok());
            state.commit(batch);
        }
        let mut check = checks[at.index(checks.len())];
        prop_assert!(state.compare(&check).is_ok(), "a check of an earlier position is skipped");
        let Position { index, event, time } = state.position();
        check = Check { entry: None, index, event, time, digest: Digest(!state.digest().0) };
        prop_assert!(state.compare(&check).is_err());
    }

    /// A check that names an entry is compared even if other entries follow. So a lost key is
    /// detected as soon as a command uses it, although the positions of the two states differ from
    /// then on.
    #[test]
    fn lost_key_is_detected_by_a_check_with_an_entry(log in log(), later in 0..4_u64) {
        timeout::begin();
        let mut entries = (0..).map(RaftIndex);
        let mut state = State::new(RING);
        for batch in &log {
            state.commit_entry(entries.next().unwrap(), Some(batch));
        }
        let lost = state.tree().entries().find_map(|(key, node)| match node {
            TreeEntry::File { .. } => Some(key),
            TreeEntry::Directory => None,
        });
        prop_assume!(lost.is_some());
        let lost = lost.unwrap();
        let mut other = without(&state, &lost);
        let delete = Batch::new(state.position().time, vec![Command::Delete { key: lost }]);
        let entry = entries.next().unwrap();
        for state in [&mut state, &mut other] {
            state.commit_entry(entry, Some(&delete));
        }
        let check = check_at(Some(entry), &state);
        // A check without an entry is skipped at another position.
        let unnamed = Check { entry: None, ..check };
        prop_assert!(other.compare(&unnamed).is_ok());
        let last = entry.0 + later;
        for entry in entries.take(usize::try_from(later).unwrap()) {
            state.commit_entry(entry, None);
            other.commit_entry(entry, None);
        }
        prop_assert!(state.compare(&check).is_ok());
        prop_assert!(other.compare(&check).is_err());
        // If the state after the entry is not recorded, the check is skipped, and does not count as
        // successful.
        let mut forgetful = without(&state, &other_key());
        prop_assert!(forgetful.compare(&check).is_ok());
        let position = state.position();
        let checking = Batch { check: Some(check), ..Batch::new(position.time, Vec::new()) };
        for (state, checked) in [(&mut state, Some(position)), (&mut forgetful, None)] {
            state.commit_entry(RaftIndex(last + 1), Some(&checking));
            prop_assert_eq!(state.checked(), checked);
        }
    }

    /// The expiry index contains exactly the deadlines in the tree, and no key outlives its
    /// deadline.
    #[test]
    fn expiry_index_has_exactly_the_deadlines_of_the_tree(log in log()) {
        timeout::begin();
        let mut state = State::new(RING);
        for batch in &log {
            state.commit(batch);
            let mut of_tree: Vec<_> = state
                .tree()
                .entries()
                .filter_map(|(key, node)| match node {
                    TreeEntry::File { deadline: Some(deadline), .. } => Some((*deadline, key.clone())),
                    TreeEntry::File { deadline: None, .. } | TreeEntry::Directory => None,
                })
                .collect();
            of_tree.sort();
            let of_index = state.expiry().iter().map(|(deadline, key)| (deadline, key.clone()));
            prop_assert_eq!(&of_tree, &of_index.collect::<Vec<_>>());
            prop_assert!(of_tree.iter().all(|(deadline, _)| *deadline > state.position().time));
        }
    }

    /// The parent of each node is a directory.
    #[test]
    fn every_parent_is_a_directory(log in log()) {
        timeout::begin();
        let mut state = State::new(RING);
        for batch in &log {
            state.commit(batch);
        }
        for (key, _) in state.tree().entries() {
            let parent = key.parent().expect("the root is not listed");
            prop_assert_eq!(state.tree().entry(&parent), Some(&TreeEntry::Directory));
        }
        let keys: Vec<_> = state.tree().entries().map(|(key, _)| key).collect();
        prop_assert_eq!(keys.len(), state.tree().len());
        prop_assert!(keys.is_sorted(), "{:?}", keys);
        for directory in keys.iter().chain([&KeyPath::root()]) {
            let listed = state.tree().entries_in(directory).map(|(key, _)| key);
            let below = keys.iter().filter(|key| directory.is_parent_of(key));
            prop_assert!(listed.eq(below.cloned()), "children of {}", directory);
        }
    }

    /// `files_below_from` returns all files below a directory in byte order, from any start.
    #[test]
    fn subtree_is_in_byte_order(log in log(), from in key(), top in proptest::option::of(key())) {
        let mut state = State::new(RING);
        for batch in &log {
            state.commit(batch);
        }
        let top = top.filter(|top| state.tree().entry(top) == Some(&TreeEntry::Directory));
        let top = top.unwrap_or_else(KeyPath::root);
        let before = if top.is_root() { "" } else { top.as_str() };
        let files = state.tree().entries().filter(|(_, node)| **node != TreeEntry::Directory);
        let mut below: Vec<_> = files.map(|(key, _)| key).filter(|key| top.covers(key)).collect();
        below.sort_by(|left, right| left.as_str().cmp(right.as_str()));
        let walked = |from: &str| state.tree().files_below_from(&top, from.as_bytes()).map(|(key, _)| key.clone()).collect::<Vec<_>>();
        prop_assert_eq!(walked(""), &below[..]);
        let first = format!("{before}{from}");
        let rest = below.iter().position(|key| key.as_str() >= &*first).unwrap_or(below.len());
        prop_assert_eq!(walked(&from.as_str()[1..]), &below[rest..], "from {}", first);
        let first = format!("{first}/");
        let rest = below.iter().position(|key| key.as_str() >= &*first).unwrap_or(below.len());
        prop_assert_eq!(walked(&first[before.len() + 1..]), &below[rest..], "from {}", first);
    }

    /// `entries_in_from` returns the last children in order.
    #[test]
    fn children_from_a_name_are_the_last_ones_in_order(log in log(), from in proptest::sample::select(vec!["a", "a-", "b", "z", "ß"])) {
        let mut state = State::new(RING);
        for batch in &log {
            state.commit(batch);
        }
        for (directory, _) in state.tree().entries().chain([(KeyPath::root(), &TreeEntry::Directory)]) {
            let listed = state.tree().entries_in_from(&directory, from.as_bytes()).map(|(key, _)| key);
            let all = state.tree().entries_in(&directory).map(|(key, _)| key);
            prop_assert!(listed.eq(all.skip_while(|key| key.name() < from)), "{} in {}", from, directory);
        }
    }
}

//! A mirror of a small model of etcd, with random revisions, gaps and erasures.

use std::collections::{BTreeMap, BTreeSet};

use etcd_log::{
    Command, GapCause, Index, KeyRange, LeaseId, MirrorStep, MirroredChange, RaftIndex, Revision,
};
use etcd_projections::{Commit, KeyTree, PartialState, Refusal, State};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::{option, sample};

use super::{
    URLS, changes, close, delete, key, keys, leased, listed, next_batch, open, revision, source,
    stage, sync,
};
use crate::erasure::Stored;
use crate::partial::EvictAll;

/// In byte order. One is a directory too, and one is outside of the root.
const KEYS: [&str; 5] = ["/a", "/a/b", "/a/c", "/d/e/f", "g"];

/// The writes of a transaction: a key with the lease of its put, or with `None` for a deletion.
type Writes = Vec<(&'static str, Option<u64>)>;

#[derive(Clone, Debug)]
enum Action {
    Write {
        writes: Writes,
        is_staged: bool,
    },
    /// A gap, with a transaction before each key is listed.
    List(Vec<Writes>),
    /// Begins a late gap, or ends it.
    Late,
    /// An earlier leader's command arrives again.
    Repeat(sample::Index),
    Erase,
}

fn writes() -> impl Strategy<Value = Writes> {
    vec((sample::select(KEYS.to_vec()), option::weighted(0.7, 0..3_u64)), 0..5)
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        8 => (writes(), any::<bool>()).prop_map(|(writes, is_staged)| Action::Write { writes, is_staged }),
        2 => vec(writes(), KEYS.len()).prop_map(Action::List),
        1 => Just(Action::Late),
        1 => any::<sample::Index>().prop_map(Action::Repeat),
        1 => Just(Action::Erase),
    ]
}

struct Etcd {
    revision: u64,
    /// The last put of each key.
    keys: BTreeMap<&'static str, MirroredChange>,
    /// The values of all puts, which differ.
    values: Vec<String>,
}

impl Etcd {
    /// Executes a transaction, and returns its events.
    fn write(&mut self, writes: &Writes) -> Vec<MirroredChange> {
        let (next, mut events) = (self.revision + 1, Vec::new());
        for &(name, lease) in writes {
            let before = self.keys.remove(name);
            let Some(lease) = lease else {
                events.extend(before.map(|_| delete(name)));
                continue;
            };
            let revisions = match before {
                Some(MirroredChange::Put { created, version, .. }) => {
                    (created.0, next, version + 1)
                }
                _ => (next, next, 1),
            };
            let value = format!("<{}>", self.values.len());
            let put = leased(name, &value, revisions, lease);
            self.values.push(value);
            self.keys.insert(name, put.clone());
            events.push(put);
        }
        self.revision += u64::from(!events.is_empty());
        events
    }
}

/// The model, and the log of its mirror.
struct Pair {
    etcd: Etcd,
    stored: Stored,
}

impl Pair {
    fn new(first_copy: &[Writes]) -> Self {
        let etcd = Etcd { revision: 1, keys: BTreeMap::new(), values: Vec::new() };
        let mut pair = Self { etcd, stored: Stored::of(Vec::new()) };
        pair.run(sync(1));
        pair.accept(MirrorStep::Source(source(URLS, Some(7), false)), &[]);
        pair.list(GapCause::First, first_copy);
        pair
    }

    fn tree(&self) -> &KeyTree {
        self.stored.live().tree()
    }

    fn run(&mut self, command: Command) -> Commit {
        let batch = next_batch(self.stored.live(), command);
        let commit = self.stored.live().clone().commit(&batch).remove(0);
        self.stored.append(batch);
        commit
    }

    /// Checks that a step makes these changes, and that undoing them gives the earlier keys.
    fn accept(&mut self, step: MirrorStep, expected: &[MirroredChange]) {
        let (before, is_revision) =
            (self.tree().clone(), matches!(step, MirrorStep::Revision { .. }));
        let commit = self.run(Command::Mirror(step));
        assert_eq!(commit.result.as_ref().err(), None);
        assert_eq!(changes(&commit), expected);
        let mut undone = self.tree().clone();
        for change in commit.changes.iter().rev() {
            undone.undo_change(change);
        }
        assert_eq!((keys(&undone), undone.len()), (keys(&before), before.len()));
        assert_eq!(undone.mirror(), before.mirror());
        // Within a gap, no revision is readable.
        assert!(!is_revision || undone.revision() == before.revision());
    }

    fn act(&mut self, action: &Action) {
        let (id, current) = (self.stored.live().position().index.0, self.etcd.revision);
        match action {
            Action::Write { writes, is_staged } => self.write(writes, *is_staged),
            Action::List(writes) => self.list(GapCause::Compacted, writes),
            Action::Late => {
                let late =
                    self.tree().mirror().unwrap().open_gap().map(|gap| close(gap.id, current));
                self.accept(late.unwrap_or_else(|| open(id, GapCause::Late, current)), &[]);
            }
            Action::Repeat(at) => {
                let earlier = at.get(&self.stored.log).commands[0].clone();
                if matches!(&earlier, Command::Mirror(step) if !step.changes().is_empty()) {
                    assert_eq!(self.run(earlier).result, Err(Refusal::NothingToDo));
                }
            }
            Action::Erase => {
                let now = self.stored.live().position();
                self.stored.erase(&KeyRange::with_prefix(&key("/a")), now);
            }
        }
    }

    fn write(&mut self, writes: &Writes, is_staged: bool) {
        let events = self.etcd.write(writes);
        if events.is_empty() {
            return;
        }
        let is_deletion = |change: &MirroredChange| matches!(change, MirroredChange::Delete(_));
        let step = if is_staged && events.iter().any(is_deletion) {
            let deleted =
                events.iter().filter(|it| is_deletion(it)).filter_map(MirroredChange::key);
            let staged = Some(self.run(stage(deleted, None)).position.index);
            let place =
                |it: MirroredChange| if is_deletion(&it) { MirroredChange::Staged(1) } else { it };
            let changes = events.iter().cloned().map(place).collect();
            MirrorStep::Revision { revision: Revision(self.etcd.revision), changes, staged }
        } else {
            revision(self.etcd.revision, &events)
        };
        self.accept(step, &events);
    }

    /// Lists one key after the other, and keeps those before it current.
    fn list(&mut self, cause: GapCause, writes: &[Writes]) {
        let id = self.stored.live().position().index.0;
        self.accept(open(id, cause, self.etcd.revision), &[]);
        for (name, writes) in KEYS.into_iter().zip(writes) {
            let mut found = self.etcd.write(writes);
            found.retain(|event| event.key().unwrap().as_bytes() < name.as_bytes());
            let own = keys(self.tree()).into_iter().find(|it| it.key() == Some(&key(name)));
            let wanted = self.etcd.keys.get(name).cloned();
            if own != wanted {
                found.push(wanted.unwrap_or_else(|| delete(name)));
            }
            if !found.is_empty() {
                self.accept(listed(id, self.etcd.revision, &found), &found);
            }
        }
        self.accept(close(id, self.etcd.revision), &[]);
    }

    fn check_equal(&self) {
        let (tree, expected) = (self.tree(), self.etcd.keys.values().cloned().collect::<Vec<_>>());
        assert_eq!((tree.revision().0, keys(tree)), (self.etcd.revision, expected));
        let used: BTreeSet<LeaseId> =
            tree.keys_in(&KeyRange::all()).filter_map(|found| found.lease).collect();
        assert_eq!(tree.leases().ids().collect::<BTreeSet<_>>(), used);
        assert_eq!(tree.leases().len(), used.len());
    }
}

/// Returns a pair after some actions. The mirror has equalled the model after each.
fn played(first_copy: &[Writes], actions: &[Action]) -> Pair {
    let mut pair = Pair::new(first_copy);
    pair.check_equal();
    for action in actions {
        pair.act(action);
        pair.check_equal();
    }
    pair
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_checkpoint_and_a_partial_state_continue_with_the_same_commits(
        first_copy in vec(writes(), KEYS.len()), actions in vec(action(), 1..20),
    ) {
        let Stored { log, states } = played(&first_copy, &actions).stored;
        let mut partial = PartialState::new(EvictAll);
        for ((entry, batch), state) in (0..).map(RaftIndex).zip(&log).zip(&states) {
            let (header, items) = (state.snapshot_header(), state.checkpoint_items());
            let mut restored = State::from_checkpoint(&header, items, 1000).unwrap();
            prop_assert_eq!(restored.tree().mirror(), state.tree().mirror());
            let expected = state.clone().commit(batch);
            prop_assert_eq!(&restored.commit(batch), &expected);
            let Ok(commits) = partial.commit_entry(entry, Some(batch));
            prop_assert_eq!(commits, expected);
        }
    }

    #[test]
    fn redacted_log_replays_and_has_only_the_current_values(
        first_copy in vec(writes(), KEYS.len()), actions in vec(action(), 1..20), span in 3..12_usize,
    ) {
        let Pair { etcd, mut stored } = played(&first_copy, &actions);
        stored.erase(&KeyRange::all(), stored.live().position());
        stored.redact(span, Index(0), usize::MAX);
        stored.check_replays(span);
        let (text, current) = (stored.text(span), serde_json::to_string(&etcd.keys).unwrap());
        for value in &etcd.values {
            prop_assert_eq!(text.contains(value), current.contains(value), "{}", value);
        }
    }
}

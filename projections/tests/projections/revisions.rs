//! Properties of logs with transactions and with keys of any text, tested with random ones.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_log::{
    Batch, ClusterId, Command, Comparison, Condition, KeyPath, KeyRange, LeaseChange, LeaseId,
    LogFormat, LogTime, PutLease, Revision, Target, Ttl, Txn, TxnStep,
};
use etcd_projections::{Change, CheckpointItem, KeyRevisions, KeyTree, State, TreeEntry};
use proptest::prelude::*;

use crate::laws::undo;

const RING: usize = 8;

/// Few characters, so that keys are often equal, or lie below others.
fn key() -> impl Strategy<Value = KeyPath> {
    "[/a!]{1,5}".prop_map(|text| text.parse_key())
}

trait ParseKey {
    fn parse_key(&self) -> KeyPath;
}

impl ParseKey for String {
    fn parse_key(&self) -> KeyPath {
        serde_json::from_value(serde_json::Value::from(self.as_str())).unwrap()
    }
}

fn clean_key() -> impl Strategy<Value = KeyPath> {
    "[/a!]{1,5}".prop_map(|text| KeyPath::clean(&text).unwrap())
}

/// Any bytes, also such that are no text.
fn range() -> impl Strategy<Value = KeyRange> {
    let bound = || proptest::collection::vec(proptest::sample::select(&b"/a!\0\xff"[..]), 0..5);
    (bound(), proptest::option::of(bound())).prop_map(|(start, end)| {
        let range = KeyRange::new(&start, end.as_deref());
        range.unwrap_or_else(|_| KeyRange::new(&start, None).unwrap())
    })
}

fn value() -> impl Strategy<Value = Arc<str>> {
    proptest::sample::select(vec!["x", "y", ""]).prop_map(Arc::from)
}

fn step() -> impl Strategy<Value = TxnStep> {
    prop_oneof![
        4 => (key(), proptest::option::weighted(0.9, value()), put_lease())
            .prop_map(|(key, value, lease)| TxnStep::Put { key, value, lease }),
        2 => key().prop_map(|key| TxnStep::Delete(KeyRange::of(&key))),
        1 => range().prop_map(TxnStep::Delete),
        1 => Just(TxnStep::Read),
    ]
}

fn lease() -> impl Strategy<Value = LeaseId> {
    (1..3_u64).prop_map(LeaseId)
}

fn put_lease() -> impl Strategy<Value = PutLease> {
    prop_oneof![
        3 => Just(PutLease::None),
        1 => Just(PutLease::Keep),
        2 => lease().prop_map(PutLease::Lease),
    ]
}

fn txn() -> impl Strategy<Value = Txn> {
    let condition = (range(), 0..3_i64).prop_map(|(range, version)| Condition {
        range,
        target: Target::Version(version),
        result: Comparison::Less,
    });
    let steps = || proptest::collection::vec(step(), 0..4);
    (proptest::collection::vec(condition, 0..2), steps(), steps())
        .prop_map(|(conditions, then, otherwise)| Txn { conditions, then, otherwise })
}

fn command() -> impl Strategy<Value = Command> {
    let ttl = proptest::option::of(1..6_u64).prop_map(|ttl| ttl.and_then(Ttl::new));
    prop_oneof![
        3 => txn().prop_map(Command::Txn),
        2 => (clean_key(), value(), ttl)
            .prop_map(|(key, value, ttl)| Command::Set { key, value, ttl }),
        1 => clean_key().prop_map(|key| Command::Delete { key }),
        1 => clean_key().prop_map(|key| Command::DeleteTree { key }),
        1 => clean_key().prop_map(|key| Command::DeleteDir { key }),
        1 => (clean_key(), 1..6_u64).prop_map(|(key, ttl)| {
            Command::Refresh { key, prev_value: None, ttl: Ttl::new(ttl).unwrap() }
        }),
        2 => (lease(), 0..5_u64).prop_map(|(id, ttl)| {
            let change = match ttl {
                0 => LeaseChange::Revoke,
                1 => LeaseChange::KeepAlive,
                ttl => LeaseChange::Grant(Ttl::new(ttl).unwrap()),
            };
            Command::Lease { id, change, from: None }
        }),
        1 => (1..60_u64).prop_map(|from| {
            Command::ExtendLeases { from: LogTime(from * 1_000_000_000) }
        }),
    ]
}

/// Batches, the first of which puts log format 7 in force at once or later.
fn log() -> impl Strategy<Value = Vec<Batch>> {
    let batch = (0..4_u64, proptest::collection::vec(command(), 0..6));
    (6..8_u32, proptest::collection::vec(batch, 1..20)).prop_map(|(format, batches)| {
        let sync = Command::Sync { cluster: ClusterId(1), format: LogFormat(format) };
        let (mut now, half) = (1, batches.len() / 2);
        let mut log = vec![Batch::new(LogTime(1), vec![sync])];
        for (at, (step, mut commands)) in batches.into_iter().enumerate() {
            now += step;
            if at == half {
                commands.insert(0, Command::Upgrade { format: LogFormat(7) });
            }
            log.push(Batch::new(LogTime(now * 1_000_000_000), commands));
        }
        log
    })
}

type Keys = BTreeMap<String, (String, KeyRevisions, Option<LeaseId>)>;

fn keys(tree: &KeyTree) -> Keys {
    let everything = KeyRange::new(b"", None).unwrap();
    let keys = tree.keys_in(&everything);
    keys.map(|it| (it.key.to_string(), (it.value.to_string(), it.revisions, it.lease))).collect()
}

proptest! {
    /// A replay from any checkpoint has the same result, and the same revisions.
    #[test]
    fn checkpoint_has_the_revisions(log in log(), at in any::<prop::sample::Index>()) {
        let at = at.index(log.len());
        let (mut whole, mut again) = (State::new(RING), State::new(RING));
        for (number, batch) in log.iter().enumerate() {
            if number == at {
                let text = serde_json::to_string(&again.checkpoint_items().collect::<Vec<_>>()).unwrap();
                let items: Vec<CheckpointItem> = serde_json::from_str(&text).unwrap();
                again = State::from_checkpoint(&again.snapshot_header(), items, RING).unwrap();
            }
            prop_assert_eq!(whole.commit(batch), again.commit(batch));
        }
        prop_assert_eq!(whole.digest(), again.digest());
        prop_assert_eq!(whole.tree().revision(), again.tree().revision());
        prop_assert_eq!(keys(whole.tree()), keys(again.tree()));
        prop_assert!(whole.tree().entries().eq(again.tree().entries()));
    }

    /// Undoing the events restores each earlier tree with its revisions.
    #[test]
    fn undoing_restores_the_revisions(log in log()) {
        let mut state = State::new(RING);
        let mut steps = Vec::new();
        for batch in &log {
            let before = state.tree().clone();
            steps.push((before, state.commit(batch)));
        }
        let mut tree = state.tree().clone();
        for (before, commits) in steps.iter().rev() {
            undo(&mut tree, commits, |_| true);
            prop_assert_eq!(keys(&tree), keys(before));
            prop_assert_eq!(tree.revision(), before.revision());
            prop_assert!(tree.entries().eq(before.entries()));
        }
    }

    /// The revisions of the keys follow from the events and their revisions. A command makes at most
    /// one revision.
    #[test]
    fn revisions_follow_from_the_events(log in log()) {
        let (mut state, mut expected) = (State::new(RING), Keys::new());
        for batch in &log {
            let mut before = state.tree().revision();
            let commits = state.commit(batch);
            for change in commits.iter().flat_map(|commit| &commit.changes) {
                let event = change.event();
                let revision = change.revision();
                prop_assert!(revision == before || revision == Revision(before.0 + 1));
                before = revision;
                if event.key.as_str().starts_with("/_etcd") {
                    continue;
                }
                let (key, old) = (event.key.to_string(), expected.remove(event.key.as_str()));
                if let Change::Set { value, .. } = &event.change {
                    let mut new = KeyRevisions::default();
                    (new.created, new.modified) = (revision, revision);
                    if let Some((_, old, _)) = old {
                        (new.created, new.version) = (old.created, old.version);
                        new.version += u64::from(revision.0 > 1);
                    }
                    expected.insert(key, (value.to_string(), new, None));
                } else if event.change == Change::DeleteDir
                    && let Some(old) = old
                {
                    // The key has a value, too.
                    expected.insert(key, old);
                }
            }
            for (key, found) in &mut expected {
                found.2 = state.tree().key_ref(&key.parse_key()).unwrap().lease;
            }
            prop_assert_eq!(&keys(state.tree()), &expected);
        }
    }

    /// A key has a lease exactly if the lease exists and has the key. No lease outlives its deadline.
    #[test]
    fn leases_and_their_keys_agree(log in log()) {
        let mut state = State::new(RING);
        for batch in &log {
            state.commit(batch);
            let tree = state.tree();
            let mut leased: Vec<_> = keys(tree)
                .into_iter()
                .filter_map(|(key, (_, _, lease))| Some((lease?, key)))
                .collect();
            leased.sort();
            let of = |id| tree.leases().keys(id).into_iter().map(move |key| (id, key.to_string()));
            prop_assert_eq!(leased, tree.leases().ids().flat_map(of).collect::<Vec<_>>());
            for id in tree.leases().ids() {
                prop_assert!(tree.leases().get(id).unwrap().deadline > state.position().time);
            }
            let system = KeyPath::clean("/_etcd/leases").unwrap();
            let is_empty = |key: &KeyPath| tree.entries_in(key).next().is_none();
            for (key, node) in tree.entries_in(&system) {
                prop_assert!(*node != TreeEntry::Directory || !is_empty(&key), "{key}");
            }
        }
    }

    /// A range has the keys whose text is in it, in byte order.
    #[test]
    fn range_compares_texts(log in log(), range in range()) {
        let mut state = State::new(RING);
        for batch in &log {
            drop(state.commit(batch));
        }
        let found: Vec<_> = state.tree().keys_in(&range).map(|found| found.key.to_string()).collect();
        let mut all: Vec<_> = state.tree().entries().filter_map(|(key, _)| {
            Some(state.tree().key_ref(&key)?.key.to_string())
        }).collect();
        all.sort();
        all.dedup();
        all.retain(|key| range.start() <= key.as_bytes()
            && range.end().is_none_or(|end| key.as_bytes() < end));
        prop_assert_eq!(found, all);
    }

    /// The commit of a transaction tells the revision that follows, and the keys before it lead to
    /// the same result.
    #[test]
    fn transaction_can_be_repeated_on_its_view(log in log(), txn in txn()) {
        let mut state = State::new(RING);
        for batch in &log {
            drop(state.commit(batch));
        }
        let before = keys(state.tree());
        let batch = Batch::new(state.position().time, vec![Command::Txn(txn)]);
        let mut commits = Vec::new();
        state.commit_each(None, Some(&batch), |commit, view| commits.push((commit, view)));
        prop_assert_eq!(commits.len(), 1);
        let (commit, view) = &commits[0];
        prop_assert_eq!(commit.position, state.position());
        if commit.result.is_ok() {
            prop_assert_eq!(commit.revision, state.tree().revision());
        } else {
            prop_assert_eq!(&before, &keys(state.tree()));
        }
        if let Some(view) = view {
            prop_assert_eq!(&before, &keys(view));
        }
    }
}

//! Old revisions equal the states that the fold had then, and cost what they return.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use etcd_log::{Command, Index, KeyPath, LeaseChange, LeaseId, PutLease, Ttl, Txn, TxnStep, Value};
use etcd_projections::KeyTree;
use etcd_storage::events::test_store::{TestStore, noise, put, put_step};
use proptest::prelude::*;
use proptest::sample::{Index as Any, select};

use super::*;

/// Returns a range at an earlier revision.
fn view(test: &TestStore, range: &KeyRange, revision: Revision) -> Result<RangeView, PastError> {
    let newest = (test.state.position().event, test.state.tree().revision());
    let last = test.store.position_at_revision(revision, test.oldest(), newest).unwrap().event;
    let deadline = Deadline::after(Duration::from_hours(1));
    let reader = Reader { events: test.store.clone(), hold: Hold::default(), deadline };
    RangeView::at(reader, View::of(&test.state), range.clone(), (revision, last))
}

/// Returns the first keys of a range at an earlier revision, and the number of all.
fn page(test: &TestStore, range: &KeyRange, at: Revision, limit: usize) -> (Vec<KeyState>, usize) {
    let view = view(test, range, at).unwrap();
    (view.keys(limit, true).map(Result::unwrap).map(seen).collect(), view.count().unwrap())
}

fn expected(tree: &KeyTree, range: &KeyRange, limit: usize) -> (Vec<KeyState>, usize) {
    let keys = tree.keys_in(range).take(limit).map(|found| seen(KeyState::from(&found)));
    (keys.collect(), tree.keys_in(range).count())
}

/// Clients of etcd v3 do not see deadlines, which move without a revision.
fn seen(mut key: KeyState) -> KeyState {
    key.deadline = None;
    key
}

fn one(key: &str) -> KeyRange {
    KeyRange::of(&KeyPath::exact(key).unwrap())
}

fn from(start: &str) -> KeyRange {
    KeyRange::new(start.as_bytes(), None).unwrap()
}

fn delete(range: KeyRange) -> Command {
    Command::Txn(Txn::of(vec![TxnStep::Delete(range)]))
}

#[derive(Clone, Debug)]
enum Step {
    Apply(Command),
    Flush,
    KeepUp(usize),
    Restart(usize),
    Retain(Any),
}

/// Long keys fill a node of the index with few entries.
fn key() -> impl Strategy<Value = String> + Clone {
    let names = select(vec!["/a", "/a/b", "/a-b", "/a/c", "/b", "a", "/ß", "/a/b/c", "z/"]);
    (names, any::<bool>()).prop_map(|(name, is_long)| {
        if is_long { format!("{name}{}", "~".repeat(2500)) } else { name.to_owned() }
    })
}

fn range() -> impl Strategy<Value = KeyRange> {
    let between = (key(), key()).prop_map(|(one, other)| {
        let (start, end) = ((&one).min(&other), (&one).max(&other));
        KeyRange::new(start.as_bytes(), Some(end.as_bytes())).unwrap_or(from(start))
    });
    prop_oneof![1 => Just(KeyRange::all()), 2 => key().prop_map(|key| one(&key)), 3 => between]
}

fn step() -> impl Strategy<Value = Step> {
    let value = (0..4_usize, select(vec![0, 16, 1024])).prop_map(|(seed, n)| noise(seed, n));
    let lease = select(vec![PutLease::None, PutLease::None, PutLease::Lease(LeaseId(1))]);
    let put = (key(), value.clone(), lease, any::<(bool, bool)>());
    let put = put.prop_map(|(key, value, lease, (is_binary, has_binary_key))| {
        let key = [key.as_bytes(), if has_binary_key { b"\xff" } else { b"" }].concat();
        let value = if is_binary { Value::binary(value.as_bytes()) } else { value.into() };
        TxnStep::put(KeyPath::from_bytes(&key).unwrap(), Some(value), lease)
    });
    let steps = prop_oneof![5 => put, 1 => range().prop_map(TxnStep::Delete)];
    let grant = LeaseChange::Grant(Ttl::new(5).unwrap());
    let path = || key().prop_map(|key| KeyPath::clean(&key).unwrap());
    let command = prop_oneof![
        10 => proptest::collection::vec(steps, 1..5).prop_map(|it| Command::Txn(Txn::of(it))),
        2 => (path(), value, 0..3_u64).prop_map(|(key, value, ttl)| {
            Command::Set { key, value: value.into(), ttl: Ttl::new(ttl) }
        }),
        1 => path().prop_map(|key| Command::Delete { key }),
        1 => path().prop_map(|key| Command::DeleteTree { key }),
        3 => select(vec![grant, LeaseChange::KeepAlive]).prop_map(|change| {
            Command::Lease { id: LeaseId(1), change, from: None }
        }),
    ];
    prop_oneof![
        40 => command.prop_map(Step::Apply),
        20 => Just(Step::Flush),
        4 => (1..3_usize).prop_map(Step::KeepUp),
        2 => (0..10_usize).prop_map(Step::Restart),
        1 => any::<Any>().prop_map(Step::Retain),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Whatever is pending, indexed, merged or deleted, each kept revision has the keys that it had.
    #[test]
    #[ignore = "slow_computing"]
    fn old_revision_equals_the_state_of_that_time(
        steps in proptest::collection::vec(step(), 1..200),
        ranges in proptest::collection::vec((range(), 1..20_usize), 3),
    ) {
        let mut test = TestStore::new(2000);
        let mut states = BTreeMap::new();
        for step in steps {
            match step {
                Step::Apply(command) => {
                    test.apply(vec![command]);
                    let (tree, at) = (test.state.tree(), test.state.position());
                    states.insert(tree.revision(), (at, tree.clone()));
                }
                Step::Flush => test.flush(Index(0)),
                Step::KeepUp(blocks) => test.keep_up(blocks),
                Step::Restart(replayed) => test.restart(replayed),
                Step::Retain(at) => test.flush(Index(at.index(test.history.len()) as u64)),
            }
        }
        states.pop_last();
        states.retain(|_, (at, _)| *at >= test.oldest());
        for (revision, (_, tree)) in &states {
            for (range, limit) in &ranges {
                let found = page(&test, range, *revision, *limit);
                prop_assert_eq!(found, expected(tree, range, *limit), "{:?}", revision);
            }
        }
    }
}

#[test]
fn key_at_an_old_revision_costs_the_same_after_any_number_of_changes() {
    let mut test = TestStore::new(1 << 20);
    test.apply(vec![put("/d/cold", "c"), put("/d/late", "l"), put("/d/hot", "0")]);
    let mut states = Vec::new();
    for round in 0..10 {
        states.push(test.state.tree().clone());
        for _ in 0..10 {
            test.apply((0..1000).map(|it| put("/d/hot", &format!("{round} {it}"))).collect());
        }
        test.history.clear();
    }
    test.apply(vec![put("/d/late", "changed")]);
    test.flush(Index(0));
    test.keep_up(1);
    assert!(test.files("index").len() <= 14, "runs are merged");
    for tree in [&states[0], &states[5], &states[9]] {
        for range in [one("/d/hot"), one("/d/cold"), one("/d/late"), one("/d/no"), from("/d/")] {
            let (blocks, nodes) = test.cost_of(|| {
                assert_eq!(page(&test, &range, tree.revision(), 9), expected(tree, &range, 9));
            });
            // The store has 49 blocks, and about 100 nodes.
            assert!(blocks <= 4 && nodes <= 45, "{range}: {blocks} blocks, {nodes} nodes");
        }
    }
    let cold = || drop(page(&test, &one("/d/cold"), states[0].revision(), 1));
    assert_eq!(test.cost_of(cold), (1, 0), "only the revision is looked up");
}

#[test]
fn page_at_an_old_revision_reads_only_its_own_values() {
    let mut test = TestStore::new(1 << 20);
    let write = |test: &mut TestStore, keys: std::ops::Range<usize>, value: &str| {
        for first in keys.step_by(100) {
            let keys = (first..first + 100).map(|it| format!("/p/{:05}", it * 7919 % 20_000));
            test.apply(keys.map(|key| put(&key, value)).collect());
        }
        test.state.tree().clone()
    };
    let early = write(&mut test, 0..1000, &noise(1, 2048));
    let loaded = write(&mut test, 1000..20_000, &noise(2, 2048));
    write(&mut test, 0..20_000, &noise(3, 2048));
    test.flush(Index(0));
    test.keep_up(32);
    for tree in [early, loaded] {
        let range = from("/p/07");
        let (blocks, nodes) = test.cost_of(|| {
            assert_eq!(page(&test, &range, tree.revision(), 20), expected(&tree, &range, 20));
        });
        // Of 950 blocks: two for each key, and those that are not indexed yet.
        assert!(blocks <= 2 * 20 + 32 && nodes <= 60, "{blocks} blocks, {nodes} nodes");
    }
}

/// Undoing the deletion would take 270 MB.
#[test]
fn revision_before_a_deletion_of_large_values_is_readable() {
    let mut test = TestStore::new(1 << 20);
    let (value, lease) = (Some("v".repeat(1_000_000).into()), PutLease::None);
    for number in 0..270 {
        let key = KeyPath::exact(&format!("/big/{number:03}")).unwrap();
        let step = TxnStep::Put { key, value: value.clone(), lease };
        test.apply(vec![Command::Txn(Txn::of(vec![step]))]);
    }
    let before = test.state.tree().clone();
    test.flush(Index(0));
    test.apply(vec![delete(KeyRange::all())]);
    test.flush(Index(0));
    test.keep_up(32);
    let range = from("/big/1");
    let (blocks, _) = test.cost_of(|| {
        let found = page(&test, &range, before.revision(), 3);
        assert!(found == expected(&before, &range, 3) && found.1 == 170);
    });
    assert!(blocks <= 2 * 3 + 2 + 32, "{blocks} blocks");
    // More than is read ahead at once.
    assert_eq!(page(&test, &range, before.revision(), 20), expected(&before, &range, 20));
}

#[test]
#[ignore = "slow_computing"]
fn revision_before_a_deletion_of_many_keys_is_readable() {
    let mut test = TestStore::new(1 << 20);
    for batch in 0..500 {
        let steps = (0..100).map(|it| put_step(&format!("/m/{it}-{batch}"), "v"));
        test.apply(vec![Command::Txn(Txn::of(steps.collect()))]);
    }
    let (before, all) = (test.state.tree().clone(), KeyRange::all());
    test.flush(Index(0));
    test.apply(vec![delete(all.clone())]);
    test.flush(Index(0));
    assert_eq!(page(&test, &all, before.revision(), 500), expected(&before, &all, 500));
    test.keep_up(1);
    let (blocks, nodes) = test.cost_of(|| {
        assert_eq!(page(&test, &all, before.revision(), 500), expected(&before, &all, 500));
    });
    assert!(blocks <= 4 && nodes <= 60, "{blocks} blocks, {nodes} nodes");
    let found = page(&test, &all, before.revision(), usize::MAX);
    assert_eq!(found, expected(&before, &all, usize::MAX));
}

#[test]
fn damaged_index_is_discarded_and_made_again() {
    let mut test = TestStore::new(1 << 20);
    test.apply(vec![put("/a", "old"), put("/b", "old")]);
    let (before, all) = (test.state.tree().clone(), KeyRange::all());
    test.apply(vec![put("/a", "new"), put("/c", "new"), delete(one("/b"))]);
    test.flush(Index(0));
    test.keep_up(1);
    let length = fs::read(&test.files("index")[0]).unwrap().len();
    for at in 0..length {
        let [path] = &test.files("index")[..] else { panic!("one run is expected") };
        let mut bytes = fs::read(path).unwrap();
        bytes[at] ^= 1;
        fs::write(path, bytes).unwrap();
        test.restart(0);
        let count = view(&test, &all, before.revision()).unwrap().count();
        assert!(matches!(count, Ok(2) | Err(PastError::NotStored { .. })), "{count:?}");
        assert!(!path.exists(), "byte {at}");
        assert_eq!(page(&test, &all, before.revision(), 9), expected(&before, &all, 9));
        test.keep_up(1);
    }
}

/// The files and the index are from a wrong state, which the machine has replaced.
#[test]
fn index_of_discarded_events_is_not_used() {
    let mut test = TestStore::new(1 << 20);
    test.apply(vec![put("/a", "old")]);
    test.flush(Index(0));
    let (right, all) = (test.state.clone(), KeyRange::all());
    test.apply(vec![put("/wrong", "x"), put("/other", "x")]);
    test.flush(Index(0));
    test.keep_up(1);
    test.restart_with(right.clone());
    test.apply(vec![put("/a", "new"), put("/a", "newer")]);
    for _ in 0..2 {
        assert_eq!(page(&test, &all, right.tree().revision(), 9), expected(right.tree(), &all, 9));
        test.flush(Index(0));
        test.keep_up(1);
    }
}

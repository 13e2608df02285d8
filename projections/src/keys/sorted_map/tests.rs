//! Compares the map with that of the standard library, and checks its shape.

use std::collections::BTreeMap;
use std::ops::Range;

use proptest::prelude::*;

use super::*;

type Map = SortedMap<Vec<u8>, u32>;
type Model = BTreeMap<Vec<u8>, u32>;

/// The keys of the tests: enough for three levels.
const KEYS: u32 = 3000;

/// Returns the key with a number. Keys differ in length, in few or many bytes that they share, and in the bytes with
/// which heads are padded. Some begin with others, and their order is that of the numbers.
fn key(number: u32) -> Vec<u8> {
    let [_, _, high, low] = (number / 6).to_be_bytes();
    let shared = vec![b'/'; usize::from(high % 2 * 20 + low / 64 * 3)];
    let ends: [&[u8]; 6] = [b"", &[0], &[0; 9], b"same head, 1", b"same head, 2", &[u8::MAX; 9]];
    [&[high, low / 64], &shared[..], &[low], ends[number as usize % 6]].concat()
}

/// Returns the entries with these numbers, and with rising values.
fn entries(numbers: impl IntoIterator<Item = u32>) -> impl Iterator<Item = (Vec<u8>, u32)> {
    numbers.into_iter().map(key).zip(0..)
}

/// A change of many keys, so that nodes are split and joined.
#[derive(Clone, Debug)]
enum Step {
    Insert(Vec<u32>),
    Remove(Vec<u32>),
    Increment(Vec<u32>),
}

/// Returns runs of keys in both directions, and scattered ones.
fn keys() -> impl Strategy<Value = Vec<u32>> {
    let run = || (0..KEYS, 0..KEYS).prop_map(|(a, b)| a.min(b)..a.max(b));
    prop_oneof![
        run().prop_map(Range::collect),
        run().prop_map(|run| run.rev().collect()),
        prop::collection::vec(0..KEYS, 0..600),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        keys().prop_map(Step::Insert),
        keys().prop_map(Step::Remove),
        keys().prop_map(Step::Increment),
    ]
}

fn apply(step: Step, value: u32, map: &mut Map, model: &mut Model) {
    let increment = |value: &mut u32| *value += 1;
    match step {
        Step::Insert(keys) => keys.into_iter().map(key).for_each(|key| {
            assert_eq!(map.insert(key.clone(), value), model.insert(key, value));
        }),
        Step::Remove(keys) => keys.into_iter().map(key).for_each(|key| {
            assert_eq!(map.remove(&key), model.remove(&key));
        }),
        Step::Increment(keys) => keys.into_iter().map(key).for_each(|key| {
            assert_eq!(map.get_mut(&key).map(increment), model.get_mut(&key).map(increment));
        }),
    }
}

fn compare(map: &Map, model: &Model) {
    assert_eq!(map.len(), model.len());
    assert!(map.iter().eq(model.iter()));
    let keys: Vec<_> = model.keys().collect();
    for key in (0..=KEYS).step_by(7).map(key).chain([vec![], vec![0], vec![u8::MAX]]) {
        assert_eq!(map.rank(&key), keys.partition_point(|before| **before < key));
        assert_eq!(map.get_key_value(&key), model.get_key_value(&key));
        assert!(
            map.iter_from(&key).take(20).eq(model.range(key.clone()..).take(20)),
            "from {key:?}"
        );
    }
    depth(&map.root, &[][..]..&[u8::MAX]);
}

/// Checks that a node is not too large, and has only keys of a range. Returns its depth.
fn depth(node: &Node<Vec<u8>, u32>, keys: Range<&[u8]>) -> usize {
    let children = match node {
        Node::Leaf(entries) => {
            assert!(
                entries.len() <= LEAF && entries.iter().all(|(key, _)| keys.contains(&&key[..]))
            );
            return 1;
        }
        Node::Branch(children, _) => children,
    };
    assert!(children.len() <= BRANCH);
    let inner = children[1..].iter().map(|(key, _)| &key[..]);
    let bounds: Vec<_> = [keys.start].into_iter().chain(inner).chain([keys.end]).collect();
    let depths = children.iter().zip(bounds.windows(2));
    let depths: Vec<_> = depths.map(|((_, child), keys)| depth(child, keys[0]..keys[1])).collect();
    assert!(depths.iter().all(|depth| *depth == depths[0]), "{depths:?}");
    depths[0] + 1
}

/// Returns the number of entries for which the leaves have memory.
fn capacity(node: &Node<Vec<u8>, u32>) -> usize {
    match node {
        Node::Leaf(entries) => entries.capacity(),
        Node::Branch(children, _) => children.iter().map(|(_, child)| capacity(child)).sum(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn map_acts_as_the_standard_one_and_its_copies_stay_unchanged(
        first in keys(),
        steps in prop::collection::vec((step(), any::<bool>()), 0..12),
    ) {
        let (mut map, mut model): (Map, Model) =
            (entries(first.clone()).collect(), entries(first).collect());
        let mut copies = vec![(map.clone(), model.clone())];
        for ((step, is_copied), value) in steps.into_iter().zip(1..) {
            apply(step, value, &mut map, &mut model);
            compare(&map, &model);
            copies.extend(is_copied.then(|| (map.clone(), model.clone())));
        }
        for (map, model) in &copies {
            compare(map, model);
        }
    }
}

/// The last nodes of a built map may have a single entry or child.
#[test]
fn built_map_of_any_size_can_be_emptied_from_both_ends() {
    let full = u32::try_from(LEAF * BRANCH).unwrap();
    for count in [0, 1, 16, 17, full, full + 1, full + 17, 32 * full + 1] {
        for keys in [(0..count).collect(), (0..count).rev().collect()] {
            let (mut map, mut model): (Map, Model) =
                (entries(0..count).collect(), entries(0..count).collect());
            compare(&map, &model);
            apply(Step::Remove(keys), 0, &mut map, &mut model);
            assert_eq!((map.len(), depth(&map.root, &[][..]..&[])), (0, 1), "{count}");
        }
    }
}

#[test]
fn leaves_have_little_unused_memory_in_any_order() {
    for factor in [1, 7919, u32::MAX] {
        let mut map = Map::default();
        for number in 0..KEYS {
            map.insert(key(number.wrapping_mul(factor) % 100_003), 0);
        }
        assert!(capacity(&map.root) * 100 <= map.len() * 115, "{factor}");
    }
}

#[test]
fn dropping_a_copy_takes_a_step_for_each_branch_of_its_own() {
    let mut map: Map = entries(0..KEYS).collect();
    let steps = |copy: Map| {
        let mut steps = 0;
        copy.drop_in_steps(&mut || steps += 1);
        steps
    };
    assert_eq!(steps(map.clone()), 0);
    let copy = map.clone();
    map.insert(key(0), 0);
    map.insert(key(KEYS - 1), KEYS - 1);
    assert_eq!(steps(copy), 3, "the root, and its first and last child");
    compare(&map, &entries(0..KEYS).collect());
}

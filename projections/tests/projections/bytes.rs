//! Keys and values of any bytes, beside a sorted map of the standard library.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use etcd_log::{
    Batch, ClusterId, Command, KeyPath, KeyRange, LeaseChange, LeaseId, LogFormat, LogTime,
    PutLease, Ttl, Txn, TxnStep, Value, pack, unpack,
};
use etcd_projections::{CheckpointItem, Commit, KeyTree, Refusal, State, is_reserved};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::random_log;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

const LEASE: LeaseId = LeaseId(7);

fn cluster(format: u32) -> State {
    let mut state = State::new(4);
    run(&mut state, Command::Sync { cluster: ClusterId(1), format: LogFormat(format) });
    let change = LeaseChange::Grant(Ttl::new(60).unwrap());
    run(&mut state, Command::Lease { id: LEASE, change, from: None });
    state
}

fn run(state: &mut State, command: Command) -> Commit {
    state.commit(&Batch::new(LogTime(1), vec![command])).pop().unwrap()
}

fn put(key: &[u8], value: &[u8], lease: PutLease) -> Command {
    let (key, value) = (KeyPath::from_bytes(key).unwrap(), Some(Value::from_bytes(value)));
    Command::Txn(Txn::of(vec![TxnStep::put(key, value, lease)]))
}

/// Keys that sort around slashes and the keys of the system, and cross the limits of a path.
fn key() -> impl Strategy<Value = Vec<u8>> {
    let texts = ["/", "/", "/", "a", "-", "0", "\0", "é", "␛FF", "_etc", "_etcd0"].map(Vec::from);
    let limits = ["/x".repeat(KeyPath::MAX_PARTS / 2), "y".repeat(KeyPath::MAX_BYTES - 1)];
    let pieces = texts.into_iter().chain(limits.map(Vec::from)).chain([vec![0xff], vec![0x9f]]);
    vec(prop::sample::select(pieces.collect::<Vec<_>>()), 1..5).prop_map(|pieces| pieces.concat())
}

fn range() -> impl Strategy<Value = KeyRange> {
    (key(), prop::option::of(key())).prop_map(|(start, end)| {
        let one = || KeyRange::of(&KeyPath::from_bytes(&start).unwrap());
        KeyRange::new(&start, end.as_deref()).unwrap_or_else(|_| one())
    })
}

#[derive(Clone, Debug)]
enum Step {
    Put(Vec<u8>, Vec<u8>, PutLease),
    Delete(KeyRange),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let lease = prop_oneof![Just(PutLease::None), Just(PutLease::Lease(LEASE))];
    let put = (key(), vec(any::<u8>(), 0..3), lease)
        .prop_map(|(key, value, lease)| Step::Put(key, value, lease));
    vec(prop_oneof![8 => put, 1 => range().prop_map(Step::Delete)], 0..40)
}

fn take(step: Step, state: &mut State, model: &mut Model) -> Commit {
    match step {
        Step::Put(key, value, lease) => {
            model.insert(key.clone(), value.clone());
            run(state, put(&key, &value, lease))
        }
        Step::Delete(range) => {
            model.retain(|key, _| !range.holds_bytes(key));
            run(state, Command::Txn(Txn::of(vec![TxnStep::Delete(range)])))
        }
    }
}

fn pairs(tree: &KeyTree, range: &KeyRange) -> Vec<(Vec<u8>, Vec<u8>)> {
    tree.keys_in(range)
        .map(|it| (it.key.as_bytes().to_vec(), it.value.as_bytes().to_vec()))
        .collect()
}

fn after_checkpoint(state: &State, is_packed: bool) -> State {
    let again = |item: CheckpointItem| {
        let mut bytes = Vec::new();
        if is_packed {
            pack(&mut bytes, &item);
            return unpack(&bytes).unwrap();
        }
        serde_json::from_slice(&serde_json::to_vec(&item).unwrap()).unwrap()
    };
    State::from_checkpoint(&state.snapshot_header(), state.checkpoint_items().map(again), 4)
        .unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn any_keys_are_stored_ordered_counted_and_listed(steps in steps(), range in range(), is_packed: bool) {
        let (mut state, mut model) = (cluster(9), Model::new());
        for step in steps {
            prop_assert!(take(step, &mut state, &mut model).result.is_ok());
        }
        let state = after_checkpoint(&state, is_packed);
        let tree = state.tree();
        for range in [range, KeyRange::all()] {
            let expected: Vec<_> = model.clone().into_iter().filter(|(key, _)| range.holds_bytes(key)).collect();
            prop_assert_eq!(tree.count(&range), expected.len());
            prop_assert_eq!(pairs(tree, &range), expected);
        }
        let size = model.iter().map(|(key, value)| (key.len() + value.len()) as u64);
        prop_assert_eq!(state.quotas().total(), size.sum::<u64>());

        // Each file is listed in exactly one directory, and below each one that contains it.
        let files = tree.entries().filter(|(key, entry)| entry.value().is_some() && !is_reserved(key));
        let mut files: Vec<_> = files.map(|(key, _)| key.as_bytes().to_vec()).collect();
        files.sort();
        prop_assert!(files.iter().eq(model.keys()));
        prop_assert_eq!(tree.entries().count(), tree.len());
        for key in model.keys().map(|key| KeyPath::from_bytes(key).unwrap()) {
            let Some(parent) = key.parent() else { continue };
            prop_assert!(tree.files_below(&parent).any(|(found, _)| *found == key));
            prop_assert!(tree.entries_in_from(&parent, key.name_bytes()).take(2).any(|(found, _)| found == key));
        }
    }

    #[test]
    fn changes_of_any_keys_are_undone_and_end_with_their_lease(steps in steps()) {
        let (mut state, mut model) = (cluster(9), Model::new());
        let empty = state.tree().clone();
        let mut commits: Vec<_> = steps.into_iter().map(|it| take(it, &mut state, &mut model)).collect();
        let mut state = after_checkpoint(&state, true);
        let leased = state.tree().leases().keys(LEASE);
        model.retain(|key, _| leased.iter().all(|leased| leased.as_bytes() != key));
        commits.push(run(&mut state, Command::Lease { id: LEASE, change: LeaseChange::Revoke, from: None }));
        prop_assert!(pairs(state.tree(), &KeyRange::all()).into_iter().eq(model));

        let mut tree = state.tree().clone();
        commits.iter().flat_map(|commit| &commit.changes).rev().for_each(|it| tree.undo_change(it));
        prop_assert!(tree.entries().eq(empty.entries()));
    }

    #[test]
    fn commands_do_the_same_with_bytes_and_with_text(log in random_log::log(), is_upgraded: bool) {
        let (mut with_text, mut with_bytes) = (State::new(4), State::new(4));
        for mut batch in log {
            if let [Command::Sync { format, .. }] = &mut batch.commands[..] && is_upgraded {
                *format = LogFormat::BYTES;
            }
            let mut decoded = batch.clone();
            decoded.commands.iter_mut().for_each(Command::decode_values);
            let mut bytes = Vec::new();
            pack(&mut bytes, &decoded);
            // Neither encoding has the commands of machines with a user.
            let from_json = serde_json::from_slice::<Batch>(&serde_json::to_vec(&decoded).unwrap());
            prop_assert_eq!(unpack::<Batch>(&bytes).ok(), from_json.ok());
            prop_assert_eq!(with_text.commit(&batch), with_bytes.commit(&decoded));
        }
    }
}

#[test]
fn quotas_count_data_urls_until_the_upgrade() {
    let mut state = cluster(8);
    let (prefix, bytes) = (KeyPath::clean("/a").unwrap(), NonZeroU64::new(700));
    run(&mut state, Command::Quota { prefix, bytes });
    run(&mut state, put(b"/a/1", &[0xff; 300], PutLease::None));
    let used = |state: &State| (state.quotas().total(), state.quotas().iter().next().unwrap().used);
    assert_eq!(used(&state), (4 + 413, 4 + 413));
    let second = put(b"/a/2", &[0xff; 300], PutLease::None);
    assert!(matches!(run(&mut state, second.clone()).result, Err(Refusal::OverQuota { .. })));

    run(&mut state, Command::Upgrade { format: LogFormat::BYTES });
    assert!(run(&mut state, second).result.is_ok());
    assert_eq!(used(&state), (608, 608));
}

#[test]
fn keys_of_slashes_and_long_ones_with_a_lease_wait_for_the_upgrade() {
    for command in
        [put(b"/", b"v", PutLease::None), put(&[b'%'; 2000], b"v", PutLease::Lease(LEASE))]
    {
        assert!(matches!(run(&mut cluster(8), command.clone()).result, Err(Refusal::NotAFile(_))));
        assert!(run(&mut cluster(9), command).result.is_ok());
    }
}

#[test]
fn file_keeps_its_lease_when_the_directory_with_its_key_is_removed() {
    let (mut state, key) = (cluster(9), KeyPath::clean("/a").unwrap());
    run(&mut state, put(b"/a", b"v", PutLease::Lease(LEASE)));
    run(&mut state, put(b"/a/b", b"v", PutLease::None));
    run(&mut state, Command::Delete { key: key.child("b") });
    assert!(run(&mut state, Command::DeleteDir { key: key.clone() }).result.is_ok());
    assert_eq!(state.tree().leases().keys(LEASE), [key]);
}

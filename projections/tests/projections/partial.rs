//! States that hold only a part of their values: while a log is replayed, and while a checkpoint is written.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::convert::Infallible;
use std::num::NonZeroU64;
use std::sync::Arc;

use etcd_log::{
    Batch, ClusterId, Command, Comparison, Condition, IdempotentCommand, Index, KeyPath, KeyRange,
    LeaseChange, LeaseId, LogFormat, LogTime, PutLease, RaftIndex, Restore, RestoreChange,
    SetBytes, SetIf, Stage, StagedRestore, Target, TestAndSet, Ttl, Txn, TxnStep, Value,
};
use etcd_projections::{CheckpointItem, PartialState, State, ValueStore};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

/// Evicts every value that is not empty.
#[derive(Clone)]
pub(crate) struct EvictAll;

impl ValueStore for EvictAll {
    type Place = Value;
    type Error = Infallible;

    const LONG_BYTES: usize = 1;
    const RESIDENT_BYTES: usize = 0;

    fn store(&self, value: &Value) -> Result<Value, Infallible> {
        Ok(value.clone())
    }

    fn load(&self, place: &Value) -> Result<Value, Infallible> {
        Ok(place.clone())
    }
}

fn key() -> impl Strategy<Value = KeyPath> {
    select(&["/a", "/a/b", "/a/c", "/a-", "/d/e", "/f"][..])
        .prop_map(|key| KeyPath::clean(key).unwrap())
}

fn range() -> impl Strategy<Value = KeyRange> {
    let between = |(one, other): (KeyPath, KeyPath)| {
        KeyRange::new(one.as_bytes(), Some(other.as_bytes())).unwrap_or_else(|_| KeyRange::all())
    };
    prop_oneof![key().prop_map(|key| KeyRange::of(&key)), (key(), key()).prop_map(between)]
}

fn text() -> impl Strategy<Value = Arc<str>> {
    select(&["", "x", "longer", "data:;base64,AP8="][..]).prop_map(Arc::from)
}

fn value() -> impl Strategy<Value = Value> {
    text().prop_map(Value::from_encoded)
}

fn ttl() -> impl Strategy<Value = Ttl> {
    (1..9_u64).prop_map(|seconds| Ttl::new(seconds).unwrap())
}

fn txn() -> impl Strategy<Value = Txn> {
    let target = prop_oneof![value().prop_map(Target::value), (0..3_i64).prop_map(Target::Version)];
    let condition = (range(), target, select(&[Comparison::Equal, Comparison::Greater][..]))
        .prop_map(|(range, target, result)| Condition { range, target, result });
    let lease = select(&[PutLease::None, PutLease::Keep, PutLease::Lease(LeaseId(1))][..]);
    let step = prop_oneof![
        5 => (key(), option::weighted(0.8, value()), lease)
            .prop_map(|(key, value, lease)| TxnStep::put(key, value, lease)),
        1 => range().prop_map(TxnStep::Delete),
    ]
    .boxed();
    (vec(condition, 0..2), vec(step.clone(), 0..3), vec(step, 0..3))
        .prop_map(|(conditions, then, otherwise)| Txn { conditions, then, otherwise })
}

fn command() -> impl Strategy<Value = Command> {
    let set = || (key(), text(), option::of(ttl()));
    let lease =
        prop_oneof![3 => ttl().prop_map(LeaseChange::Grant), 1 => Just(LeaseChange::Revoke)];
    let step = prop_oneof![
        key().prop_map(RestoreChange::Delete),
        (key(), value()).prop_map(|(key, value)| RestoreChange::set(key, value, None)),
    ];
    prop_oneof![
        4 => set().prop_map(|(key, value, ttl)| Command::Set { key, value, ttl }),
        1 => set().prop_map(|(key, value, ttl)| Command::Create { key, value, ttl }),
        1 => (set(), text()).prop_map(|((key, value, ttl), prev_value)| {
            Command::TestAndSet(TestAndSet { key, prev_value, value, ttl })
        }),
        1 => (key(), value(), option::of(value().prop_map(SetIf::Value))).prop_map(|(key, value, condition)| {
            Command::SetBytes(SetBytes { key, value, ttl: None, condition })
        }),
        1 => key().prop_map(|key| Command::Delete { key }),
        1 => key().prop_map(|key| Command::DeleteDir { key }),
        1 => key().prop_map(|key| Command::DeleteTree { key }),
        1 => (key(), text()).prop_map(|(key, prev_value)| Command::TestAndDelete { key, prev_value }),
        1 => (key(), option::of(text()), ttl())
            .prop_map(|(key, prev_value, ttl)| Command::Refresh { key, prev_value, ttl }),
        1 => vec(step, 1..4).prop_map(|changes| {
            Command::Restore(Restore { key: KeyPath::root(), at: Index(1), base: Index(0), changes })
        }),
        5 => txn().prop_map(Command::Txn),
        1 => txn().prop_map(|txn| Command::Txn(Txn::of(vec![TxnStep::Txn(txn)]))),
        3 => lease.prop_map(|change| Command::Lease { id: LeaseId(1), change, from: None }),
        1 => (prop_oneof![key(), Just(KeyPath::root())], 0..80_u64)
            .prop_map(|(prefix, bytes)| Command::Quota { prefix, bytes: NonZeroU64::new(bytes) }),
        1 => Just(Command::Upgrade { format: LogFormat::BYTES }),
    ]
}

/// Batches a second apart. Some commands have a request id.
fn log() -> impl Strategy<Value = Vec<Batch>> {
    vec(vec((command(), 0..9_u8), 0..4), 1..30).prop_map(|batches| {
        let sync = Command::Sync { cluster: ClusterId(1), format: LogFormat(8) };
        let mut last = Index(1);
        let mut place = |(mut command, id): (Command, u8)| {
            if let Command::Restore(restore) = &mut command {
                restore.base = last;
            } else if id < 2 && matches!(command, Command::Set { .. }) {
                let id = format!("id-{id}").parse().unwrap();
                command = Command::As(IdempotentCommand::new(id, Index(0), command));
            }
            last = last.next();
            command
        };
        let batches = batches.into_iter().map(|it| it.into_iter().map(&mut place).collect());
        let batches = (1..).zip([vec![sync]].into_iter().chain(batches));
        batches.map(|(second, it)| Batch::new(LogTime(second * 1_000_000_000), it)).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    #[ignore = "slow_computing"]
    fn partial_state_has_the_commits_of_the_whole_one(log in log(), restored_at in 0..30_u64) {
        let (mut whole, mut partial) = (State::new(8), PartialState::new(EvictAll));
        for (entry, batch) in (0..).step_by(2).map(RaftIndex).zip(&log) {
            let Ok(commits) = partial.commit_entry(entry, Some(batch));
            prop_assert_eq!(commits, whole.commit_entry(entry, Some(batch)));
            if entry.0 == 2 * restored_at {
                let (header, items) = (whole.snapshot_header(), whole.checkpoint_items());
                partial = PartialState::from_checkpoint(&header, items, Some(entry), EvictAll)?.unwrap();
            } else {
                // An entry without a batch evicts all values.
                partial.commit_entry(entry.next(), None).unwrap();
            }
            let state = partial.state();
            prop_assert!(state.tree().keys_in(&KeyRange::all()).all(|key| key.value.is_empty()));
            prop_assert!(state.quotas().iter().eq(whole.quotas().iter()));
            prop_assert_eq!(state.quotas().total(), whole.quotas().total());
        }
    }
}

#[test]
fn staged_restore_loads_only_the_values_that_it_replaces() {
    let path = |key: &str| KeyPath::clean(key).unwrap();
    let set = |key| Command::Set { key: path(key), value: "old".into(), ttl: None };
    let part = |key, after| {
        Command::Stage(Stage {
            key: None,
            after,
            changes: [RestoreChange::Delete(path(key))].into(),
        })
    };
    let sync = Command::Sync { cluster: ClusterId(1), format: LogFormat::NEWEST };
    let restore = StagedRestore {
        key: None,
        at: Index(1),
        base: Index(6),
        after: Index(6),
        guard: None,
        lag: 0,
    };
    let (mut whole, mut partial) = (State::new(8), PartialState::new(EvictAll));
    for (entry, commands) in (0..).map(RaftIndex).zip([
        vec![sync, set("/a"), set("/b"), set("/c"), part("/a", None)],
        vec![part("/b", Some(Index(5))), Command::RestoreStaged(restore)],
    ]) {
        let batch = Batch::new(LogTime(1), commands);
        let Ok(commits) = partial.commit_entry(entry, Some(&batch));
        assert_eq!(commits, whole.commit_entry(entry, Some(&batch)));
    }
    let (state, all) = (partial.state(), KeyRange::all());
    let left: Vec<_> =
        state.tree().keys_in(&all).map(|it| (it.key.as_str(), it.value.len())).collect();
    assert_eq!(left, [("/c", 0)]);
}

#[test]
fn replaced_values_are_freed_while_a_checkpoint_is_written() {
    let set_all = |state: &mut State, value: &Arc<str>| {
        let key = |number| KeyPath::clean(&format!("/{number}")).unwrap();
        let set = |number| Command::Set { key: key(number), value: Arc::clone(value), ttl: None };
        state.commit(&Batch::new(LogTime(1), (0..2000).map(set).collect()));
    };
    let (mut state, old) = (State::new(1), Arc::from("old"));
    set_all(&mut state, &old);
    let copy = state.clone();
    set_all(&mut state, &Arc::from("new"));
    let texts = |item: CheckpointItem| format!("{item:?}");
    let (expected, mut found) =
        (copy.checkpoint_items().map(texts).collect::<Vec<_>>(), Vec::new());
    let Ok(()) = copy.drain_checkpoint_items(|item| {
        found.push(texts(item));
        let (held, left) = (Arc::strong_count(&old), expected.len() - found.len());
        // The rings hold it, too.
        assert!(held <= left + 4, "{held} values for {left} items");
        Ok::<_, Infallible>(())
    });
    assert_eq!(found, expected);
}

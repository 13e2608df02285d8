//! Arbitrary logs of a few keys, for the properties of the event store and of reads of the past.

use std::sync::Arc;

use etcd_log::{Batch, Command, KeyPath, LogTime, TestAndSet, Ttl};
use proptest::prelude::*;

fn key() -> impl Strategy<Value = KeyPath> {
    proptest::collection::vec(proptest::sample::select(vec!["a", "b", "ab", "ß"]), 1..4)
        .prop_map(|parts| KeyPath::clean(&parts.join("/")).unwrap())
}

/// Any key, or the root.
pub(crate) fn prefix() -> impl Strategy<Value = KeyPath> {
    prop_oneof![1 => Just(KeyPath::root()), 4 => key()]
}

fn value() -> impl Strategy<Value = Arc<str>> {
    proptest::sample::select(vec!["x", "y", "", "a longer value"]).prop_map(Arc::from)
}

fn command() -> impl Strategy<Value = Command> {
    let ttl = || proptest::option::of(1..6_u64).prop_map(|ttl| ttl.and_then(Ttl::new));
    prop_oneof![
        5 => (key(), value(), ttl()).prop_map(|(key, value, ttl)| Command::Set { key, value, ttl }),
        1 => (key(), value(), value(), ttl()).prop_map(|(key, prev_value, value, ttl)| {
            Command::TestAndSet(TestAndSet { key, prev_value, value, ttl })
        }),
        2 => key().prop_map(|key| Command::Delete { key }),
        1 => key().prop_map(|key| Command::DeleteDir { key }),
        1 => key().prop_map(|key| Command::DeleteTree { key }),
        2 => (key(), 1..6_u64).prop_map(|(key, ttl)| {
            Command::Refresh { key, prev_value: None, ttl: Ttl::new(ttl).unwrap() }
        }),
    ]
}

/// Logs in which the clock advances between some batches.
pub(crate) fn log() -> impl Strategy<Value = Vec<Batch>> {
    let batch = (0..6_u64, proptest::collection::vec(command(), 0..6));
    proptest::collection::vec(batch, 1..30).prop_map(|batches| {
        let mut now = 10_u64;
        let at = |(step, commands)| {
            now += step;
            Batch::new(LogTime(now * 500_000_000), commands)
        };
        batches.into_iter().map(at).collect()
    })
}

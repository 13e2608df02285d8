//! Random logs with every kind of command that clients send, on few keys, users and leases, so that
//! they often meet.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::num::NonZeroU64;
use std::sync::Arc;

use etcd_log::{
    AuthenticatedCommand, Batch, ClusterId, Command, Comparison, Condition, Grant,
    IdempotentCommand, Index, KeyPath, KeyRange, LeaseChange, LeaseId, LogFormat, LogTime,
    PutLease, Restore, RestoreChange, Revision, Right, RoleChange, SecretHash, Target, TestAndSet,
    Ttl, Txn, TxnStep, UserChange, UserName,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::{option, sample};

const SECOND: u64 = 1_000_000_000;

fn key() -> impl Strategy<Value = KeyPath> + Clone {
    let keys = ["/a", "/a/a", "/a/b", "/a/b/c", "/a-b", "/b", "/é", "/_etcd/x"];
    sample::select(keys.to_vec()).prop_map(|key| KeyPath::clean(key).unwrap())
}

fn range() -> impl Strategy<Value = KeyRange> {
    let from = |key: KeyPath| KeyRange::new(key.as_str().as_bytes(), None).unwrap();
    let not_text = Just(KeyRange::new(b"/\x9f", None).unwrap());
    prop_oneof![4 => key().prop_map(|key| KeyRange::of(&key)), 4 => key().prop_map(from), 1 => not_text]
}

fn value() -> impl Strategy<Value = Arc<str>> {
    sample::select(vec!["x", "", "data:;base64,AP8="]).prop_map(Arc::from)
}

fn ttl() -> impl Strategy<Value = Ttl> {
    (1..6_u64).prop_map(|ttl| Ttl::new(ttl).unwrap())
}

fn lease() -> impl Strategy<Value = LeaseId> {
    (1..3_u64).prop_map(LeaseId)
}

fn user() -> impl Strategy<Value = UserName> {
    sample::select(vec!["root", "alice"]).prop_map(|name| name.parse().unwrap())
}

fn txn(depth: u32) -> BoxedStrategy<Txn> {
    let steps = move || {
        let lease = prop_oneof![
            Just(PutLease::None),
            Just(PutLease::Keep),
            lease().prop_map(PutLease::Lease)
        ];
        let nested = match depth {
            0 => Just(TxnStep::Read).boxed(),
            _ => txn(depth - 1).prop_map(TxnStep::Txn).boxed(),
        };
        let step = prop_oneof![
            6 => (key(), option::weighted(0.9, value()), lease)
                .prop_map(|(key, value, lease)| TxnStep::Put { key, value, lease }),
            2 => range().prop_map(TxnStep::Delete),
            1 => (1..9_u64).prop_map(|revision| TxnStep::ReadAt(Revision(revision))),
            2 => nested,
        ];
        vec(step, 0..3)
    };
    let target = prop_oneof![(0..3_i64).prop_map(Target::Version), value().prop_map(Target::Value)];
    let condition = (range(), target).prop_map(|(range, target)| Condition {
        range,
        target,
        result: Comparison::Equal,
    });
    (vec(condition, 0..2), steps(), steps())
        .prop_map(|(conditions, then, otherwise)| Txn { conditions, then, otherwise })
        .boxed()
}

/// A command of the v1 API, often with one of a few request ids.
fn v1_command() -> impl Strategy<Value = Command> {
    let command = prop_oneof![
        4 => (key(), value(), option::of(ttl())).prop_map(|(key, value, ttl)| Command::Set { key, value, ttl }),
        1 => (key(), value()).prop_map(|(key, value)| Command::Create { key, value, ttl: None }),
        1 => (key(), value(), value()).prop_map(|(key, prev_value, value)| {
            Command::TestAndSet(TestAndSet { key, prev_value, value, ttl: None })
        }),
        1 => (key(), value()).prop_map(|(key, prev_value)| Command::TestAndDelete { key, prev_value }),
        1 => key().prop_map(|key| Command::Delete { key }),
        1 => key().prop_map(|key| Command::DeleteDir { key }),
        1 => key().prop_map(|key| Command::DeleteTree { key }),
        2 => (key(), option::of(value()), ttl())
            .prop_map(|(key, prev_value, ttl)| Command::Refresh { key, prev_value, ttl }),
    ];
    (command, option::of(0..9_u32)).prop_map(|(command, id)| match id {
        Some(id) => Command::As(IdempotentCommand::new(
            format!("r{id}").parse().unwrap(),
            Index(0),
            command,
        )),
        None => command,
    })
}

fn account_command() -> impl Strategy<Value = Command> {
    let role = || "dev".parse().unwrap();
    let user_change = sample::select(vec![
        UserChange::Add { password: Some(SecretHash::locked()) },
        UserChange::Grant(role()),
        UserChange::Remove,
    ]);
    let grant = range().prop_map(|range| {
        RoleChange::Grant(Grant { right: Right::ReadWrite, ranges: vec![range] })
    });
    let role_change = prop_oneof![Just(RoleChange::Add), Just(RoleChange::Remove), grant];
    prop_oneof![
        2 => (user(), user_change).prop_map(|(name, change)| Command::User { name, change }),
        2 => role_change.prop_map(move |change| Command::Role { name: role(), change }),
        1 => any::<bool>().prop_map(|enabled| Command::Auth { enabled }),
        1 => (key(), 0..30_u64).prop_map(|(prefix, bytes)| Command::Quota { prefix, bytes: NonZeroU64::new(bytes) }),
    ]
}

fn command() -> impl Strategy<Value = Command> {
    let change = prop_oneof![
        ttl().prop_map(LeaseChange::Grant),
        Just(LeaseChange::KeepAlive),
        Just(LeaseChange::Revoke)
    ];
    let time = || (1..60_u64).prop_map(|seconds| LogTime(seconds * SECOND));
    let step = prop_oneof![
        key().prop_map(RestoreChange::Delete),
        (key(), value()).prop_map(|(key, value)| RestoreChange::Set { key, value, ttl: None }),
    ];
    let restore = |changes| Restore { key: KeyPath::root(), at: Index(1), base: Index(0), changes };
    let command = prop_oneof![
        6 => v1_command(),
        6 => txn(1).prop_map(Command::Txn),
        5 => (lease(), change, option::weighted(0.1, time()))
            .prop_map(|(id, change, from)| Command::Lease { id, change, from }),
        1 => time().prop_map(|from| Command::ExtendLeases { from }),
        1 => (1..9_u64).prop_map(|revision| Command::Compact { revision: Revision(revision) }),
        1 => vec(step, 0..3).prop_map(move |changes| Command::Restore(restore(changes))),
        3 => account_command(),
    ];
    (command, option::weighted(0.7, user())).prop_map(|(command, user)| match user {
        Some(user) => Command::By(AuthenticatedCommand { user, command: Box::new(command) }),
        None => command,
    })
}

/// Batches whose time mostly advances, some without commands, a few of which skip numbers.
pub(crate) fn log() -> impl Strategy<Value = Vec<Batch>> {
    let commands = prop_oneof![30 => vec(command(), 0..6), 1 => Just(vec![Command::Skip {}])];
    (6..9_u32, vec((0..3_u64, commands), 1..40)).prop_map(|(format, batches)| {
        let sync = Command::Sync { cluster: ClusterId(1), format: LogFormat(format) };
        let (mut log, mut now, mut last) = (vec![Batch::new(LogTime(1), vec![sync])], 1, 1);
        for (step, mut commands) in batches {
            for (base, command) in (last..).zip(&mut commands) {
                if let Command::Restore(restore) = command.inner_mut() {
                    restore.base = Index(base);
                }
            }
            now += step;
            let batch = Batch::new(LogTime(now * SECOND), commands);
            last += batch.indexes();
            log.push(batch);
        }
        log
    })
}

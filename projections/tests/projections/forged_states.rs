//! No first state makes the fold panic, even if another program has written it with a valid hash.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use etcd_log::recording::first_state::{FirstState, StateItem, write_state};
use etcd_log::{Batch, EventNumber, Index, KeyPath, LogTime, RecordingReader, Revision};
use etcd_projections::State;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{self, select};

use crate::erasure::{Stored, storable_log};

const KEYS: [&str; 18] = [
    "/a",
    "/a/b",
    "/_etcd",
    "/_etcd/cluster",
    "/_etcd/skipped",
    "/_etcd/compacted",
    "/_etcd/machines/m",
    "/_etcd/machines/m/x",
    "/_etcd/members/00000000000000a1",
    "/_etcd/auth/enabled",
    "/_etcd/auth/users/alice",
    "/_etcd/auth/roles/dev",
    "/_etcd/quotas/%2Fa",
    "/_etcd/leases/offset",
    "/_etcd/leases/1",
    "/_etcd/leases/0000000000000001",
    "/_etcd/leases/0000000000000001/%2Fa",
    "/_etcd/leases/0000000000000002/%2Fa",
];

const VALUES: [&str; 7] = [
    "",
    "x",
    "3",
    "18446744073709551615",
    "role=voter",
    "node=00000000000000a1&raft=&etcd=",
    "times=18446744073709551615 index=1 event=1",
];

#[derive(Clone, Debug)]
enum Forgery {
    Remove(sample::Index),
    Directory(&'static str),
    Key { key: &'static str, value: &'static str, deadline: Option<u64>, number: u64 },
    Numbers([u64; 3]),
}

fn forgery() -> impl Strategy<Value = Forgery> {
    let number = || select(vec![0, 1, 1, 1, 1 << 62, u64::MAX]);
    let key = (select(&KEYS[..]), select(&VALUES[..]), prop::option::of(number()), number());
    prop_oneof![
        3 => any::<sample::Index>().prop_map(Forgery::Remove),
        2 => select(&KEYS[..]).prop_map(Forgery::Directory),
        6 => key.prop_map(|(key, value, deadline, number)| Forgery::Key { key, value, deadline, number }),
        1 => [number(), number(), number()].prop_map(Forgery::Numbers),
    ]
}

fn forge(first: &mut FirstState, forgery: &Forgery) {
    let path = |key| KeyPath::clean(key).unwrap();
    match *forgery {
        Forgery::Remove(_) if first.items.is_empty() => {}
        Forgery::Remove(at) => drop(first.items.remove(at.index(first.items.len()))),
        Forgery::Directory(key) => first.items.push(StateItem::Directory { key: path(key) }),
        Forgery::Key { key, value, deadline, number } => {
            first.items.retain(|item| key_of(item) != key.as_bytes());
            first.items.push(StateItem::Key {
                key: path(key),
                value: value.into(),
                deadline: deadline.map(LogTime),
                revisions: (number, number, number),
            });
            first.items.sort_by(|one, other| key_of(one).cmp(key_of(other)));
        }
        Forgery::Numbers([index, event, revision]) => {
            first.header.index = Index(index);
            first.header.event = EventNumber(event);
            first.header.revision = Revision(revision);
        }
    }
}

/// Returns the key of an item with a value, or nothing.
fn key_of(item: &StateItem) -> &[u8] {
    if let StateItem::Key { key, .. } = item { key.as_bytes() } else { b"" }
}

fn first_state_of(state: &State) -> FirstState {
    let mut lines = b"{\"part\":{\"from\":1}}\n".to_vec();
    write_state(&mut lines, state.first_state_header(), &mut state.first_state_items()).unwrap();
    RecordingReader::new(&lines[..]).first_state().unwrap().unwrap()
}

proptest! {
    #[test]
    fn forged_state_is_refused_or_folds_any_log(
        log in storable_log(), cut: sample::Index, attempts in vec(vec(forgery(), 1..4), 10),
    ) {
        let stored = Stored::of(log);
        let original = first_state_of(cut.get(&stored.states));
        State::from_first_state(original.clone(), 1).unwrap();
        for forgeries in attempts {
            let mut first = original.clone();
            for forgery in &forgeries {
                forge(&mut first, forgery);
            }
            let Ok(mut state) = State::from_first_state(first, 1) else { continue };
            for batch in &stored.log[1..] {
                state.commit(batch);
            }
            state.commit(&Batch::new(LogTime::MAX, Vec::new()));
            prop_assert!(state.expiry().iter().all(|(deadline, _)| deadline > LogTime::MAX));
        }
    }
}

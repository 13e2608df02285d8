//! Erasures and retention among the actions. At the end, every machine has carried them
//! out, and its redacted log still leads to its state.

use std::time::Duration;

use etcd_cluster::authentication::Principal;
use etcd_log::{Command, KeyPath, KeyRange, TestAndSet, Value};
use etcd_machine::operations::Node;
use etcd_projections::{State, TreeChange, TreeEvent};

use crate::world::World;

const TIMEOUT: Duration = Duration::from_secs(2);

fn key(name: &str) -> KeyPath {
    KeyPath::clean(&format!("/secret/{name}")).unwrap()
}

/// Writes, compares and erases two keys until the machine crashes. The requests may fail.
pub(crate) async fn run(world: World, node: Node) {
    let (client, dice) = (node.client(Principal::Owner), world.dice());
    while !world.is_quiet() {
        let (key, value) = (key(dice.pick::<&str>(&["a", "b"])), world.unique().into());
        let prev = node.now().state.tree().value(&key).map(Into::into);
        let command = match (dice.below(16), prev) {
            (0, _) => Command::Erase(Box::new(etcd_log::Erase::new(KeyRange::of(&key), None))),
            (1, _) => Command::Retain { range: KeyRange::with_prefix(&key), seconds: Some(1) },
            (2, _) => Command::Compact { revision: node.now().state.tree().revision() },
            (3..10, Some(prev_value)) => {
                Command::TestAndSet(TestAndSet { key, prev_value, value, ttl: None })
            }
            _ => Command::Set { key, value, ttl: None },
        };
        let _responded = client.propose(command, TIMEOUT).await;
        tokio::time::sleep(dice.millis(50, 400)).await;
    }
}

/// Returns whether a key is one whose values may be erased at any moment.
pub(crate) fn is_erasable(key: &KeyPath) -> bool {
    key.as_bytes().starts_with(b"/secret/")
}

/// Returns whether two events are equal, as far as they have their values.
pub(crate) fn agree(one: &TreeEvent, other: &TreeEvent) -> bool {
    let is_same =
        |(one, other): (&Value, &Value)| one == other || one.is_erased() || other.is_erased();
    let rest = |event: &TreeEvent| TreeEvent { change: TreeChange::DeleteDir, ..event.clone() };
    one == other
        || (is_erasable(&one.key)
            && rest(one) == rest(other)
            && one.change.values().zip(other.change.values()).all(is_same))
}

/// Returns whether all machines have carried out all erasures.
pub(crate) fn are_done(world: &World) -> bool {
    world
        .machines_up()
        .iter()
        .all(|(_, node, _)| node.erased() >= node.now().state.tree().erasures().last())
}

/// Checks that the logs have lost the values that are erased, and no others. Returns how many.
pub(crate) fn check_logs(world: &World) -> usize {
    let mut count = 0;
    for (name, node, _) in world.machines_up() {
        let (erasures, mut state) = (node.now().state.tree().erasures(), State::new(1));
        let log = world.stored(&name).disk().history().unwrap_or_default();
        let commits =
            log.iter().filter_map(|entry| entry.batch()).flat_map(|batch| state.commit(batch));
        for change in commits.flat_map(|commit| commit.changes) {
            let Some(prev) = change.event().change.prev() else { continue };
            assert_eq!(
                prev.is_erased(),
                erasures.of_event(change.event()).is_some(),
                "{name}: {change:?}"
            );
            count += usize::from(prev.is_erased());
        }
        assert!(
            state.tree().keys_in(&KeyRange::all()).all(|it| !it.value.is_erased()),
            "{name} has lost a value"
        );
    }
    count
}

//! Probes that show whether the cluster accepts writes: frequent small ones on every machine, and
//! large ones while links are narrow.

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Command, KeyPath};
use etcd_machine::operations::Client;

use super::dice::Dice;
use super::health::WAIT_TIMEOUT;
use super::links::time_for;
use super::world::World;

/// The interval of the small writes. They do not wait for the previous one, because a client would
/// try another machine by then.
const INTERVAL: Duration = Duration::from_millis(500);

/// The timeout of a small write.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between large writes, in milliseconds.
const LARGE_INTERVAL: (u64, u64) = (300, 3000);

/// The maximum number of large writes in a run. They take long to encode as JSON.
const MAX_LARGE: usize = 4;

/// The timeout of one try of a large write.
const LARGE_TIMEOUT: Duration = Duration::from_secs(40);

/// The largest value.
const MAX_BYTES: usize = 1 << 20;

/// A control character, and its length in JSON.
const CONTROL: &str = "\u{1}";
const ESCAPED: usize = 6;

/// The number of links a value crosses in sequence: to the leader, and from there to a follower.
const LINKS: u32 = 2;

/// Proposes a small value at regular intervals. It never grows, so the data limit permits it.
pub(crate) async fn small(world: World, name: Arc<str>, node: Client) {
    while !world.is_quiet() {
        let (world, name, node) = (world.clone(), Arc::clone(&name), node.clone());
        tokio::spawn(async move {
            if node.propose(set("/probe", "same"), TIMEOUT).await.is_ok() {
                world.probes().acknowledged(&name);
            }
        });
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Proposes one value, since a leader checks the states only when there is a write.
pub(crate) async fn once(node: Client) {
    let _responded = node.propose(set("/probe", "once"), TIMEOUT).await;
}

/// Proposes a value again and again, for as long as a healthy majority may take. Returns whether it was written.
pub(crate) async fn until_written(node: Client) -> bool {
    let trying = async {
        while node.propose(set("/probe", "same"), INTERVAL).await.is_err() {
            tokio::time::sleep(INTERVAL / 10).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, trying).await.is_ok()
}

/// Writes large values while links are narrow. Each is retried until it succeeds.
pub(crate) async fn large(world: World, name: Arc<str>, node: Client) {
    let dice = world.dice();
    while !world.is_quiet() {
        let (min, max) = LARGE_INTERVAL;
        tokio::time::sleep(dice.millis(min, max)).await;
        let Some(bandwidth) = world.links().bandwidth() else { continue };
        if world.probes().large() >= MAX_LARGE || world.config().data_limit < u64::MAX {
            continue;
        }
        let value = text(&dice);
        let bytes = bytes_as_json(&value);
        let takes = LINKS * time_for(bytes, bandwidth);
        let Some(number) = world.probes().begin_large(&name, takes) else { continue };
        let size = value.len();
        world.note(format_args!("{name} has {size} bytes to write, {bytes} as JSON"));
        while let Err(error) = node.propose(set("/large", &value), LARGE_TIMEOUT).await {
            world.note(format_args!("{size} bytes were not written: {error}"));
            tokio::time::sleep(INTERVAL).await;
        }
        world.note(format_args!("{size} bytes are written"));
        world.probes().end_large(number);
        // Each further checkpoint would take long to encode.
        let _responded = node.propose(set("/large", "x"), TIMEOUT).await;
    }
}

fn set(key: &str, value: &str) -> Command {
    Command::Set { key: KeyPath::clean(key).unwrap(), value: Arc::from(value), ttl: None }
}

/// A random value. Half of them have the largest size; some consist of control characters.
fn text(dice: &Dice) -> String {
    let size = if dice.one_in(2) { MAX_BYTES } else { 1 + dice.below(MAX_BYTES) };
    dice.pick(&["x", CONTROL]).repeat(size)
}

/// The length of a value in JSON.
fn bytes_as_json(value: &str) -> usize {
    if value.starts_with(CONTROL) { ESCAPED * value.len() } else { value.len() }
}

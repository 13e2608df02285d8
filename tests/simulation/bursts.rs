//! Bursts of writes on the leader, so that its batches overlap although the links are fast.
//!
//! That needs many waiting commands, and either quick batches, or much time spent in applying. The simulated clock
//! stands still while an entry is applied, so that time is added to the machine's account.

use std::time::Duration;

use etcd_cluster::authentication::Principal;
use etcd_cluster::consensus::Consensus;
use etcd_log::{Command, KeyPath, Value};
use etcd_machine::operations::{Client, Node};
use futures_util::future::join_all;
use tokio::time::sleep;

use super::world::World;

/// The mark of a batch that follows another one in flight, and that of the reason which needs the added time.
pub(crate) const MARKS: [&str; 2] =
    ["a batch overlaps on a fast link", "applying takes a high share of the time"];

/// The pause between bursts, in milliseconds.
const PAUSE: (u64, u64) = (2000, 6000);

/// A burst has so many waves, a millisecond apart. Each has enough writes for a further batch.
const WAVES: u64 = 3;
const WRITES: u64 = 33;

/// The time over which a leader measures its share of applying.
const PERIOD: Duration = Duration::from_millis(250);

const TIMEOUT: Duration = Duration::from_secs(2);

/// Sends bursts whenever the machine leads, until it crashes.
pub(crate) async fn run(world: World, node: Node, consensus: Consensus) {
    let client = node.client(Principal::Owner);
    loop {
        sleep(world.dice().millis(PAUSE.0, PAUSE.1)).await;
        if world.is_quiet() {
            return;
        }
        // A burst could carry a damaged machine past the command by which it has to stop.
        if !consensus.leads() || world.is_any_machine_damaged() {
            continue;
        }
        if !world.dice().one_in(3) {
            node.simulate_apply_time(2 * PERIOD);
            sleep(PERIOD).await;
            node.simulate_apply_time(2 * PERIOD);
            write(&world, &client, Duration::ZERO).await;
        }
        let delays = (0..WAVES * WRITES).map(|number| Duration::from_millis(number / WRITES));
        join_all(delays.map(|delay| write(&world, &client, delay))).await;
    }
}

/// Writes a value after a delay, and checks that the response is not that of another write.
async fn write(world: &World, client: &Client, delay: Duration) {
    sleep(delay).await;
    let (key, value) = (KeyPath::clean("/burst").unwrap(), world.unique());
    let set = Command::Set { key, value: value.as_str().into(), ttl: None };
    let Ok(receipt) = client.propose(set, TIMEOUT).await else { return };
    let event = receipt.commit.events().next();
    if event.and_then(|event| event.change.value()).map(Value::to_string).as_ref() != Some(&value) {
        world.violation(format_args!("the write of {value} gets the response {event:?}"));
    }
}

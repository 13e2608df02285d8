//! Reads that need not be linearizable: stale ones, and ones of at least a given index. They begin
//! as soon as a machine accepts clients, long before it is ready.
//!
//! A restarted machine that reaches no other one serves its state after a while, and that may be
//! older than what it served before. Until it is ready, the order check treats it as another
//! machine, as it does one that runs on a copy.
//!
//! In runs with copies, a witness also reads linearizably on each machine, whatever history that has.

use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::consensus::Consensus;
use etcd_log::{Index, KeyPath};
use etcd_machine::operations::{Client, Freshness};
use etcd_projections::TreeEntry;

use super::client::KEYS;
use super::linearizability::order::{self, IndexedResponse, What};
use super::world::World;

/// The timeout of a read.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between reads, in milliseconds.
const PAUSE: (u64, u64) = (20, 300);

/// How long the startup gate holds back the reads of a machine that reaches no other one. Slightly
/// less than the real limit, which begins before the machine counts as up.
const HOLD: Duration = Duration::from_millis(2900);

/// The pause between the reads of a witness once the clients have stopped.
const QUIET_PAUSE: Duration = Duration::from_secs(1);

/// Reads linearizably until the machine crashes, and tells the world of each response.
pub(crate) async fn witness(world: World, name: Arc<str>, node: Client, consensus: Consensus) {
    let key = KeyPath::clean(KEYS[0]).unwrap();
    loop {
        let before = (consensus.leader(), consensus.term());
        if node.read(&key, Freshness::Linearizable, TIMEOUT).await.is_ok() {
            let is_same = before == (consensus.leader(), consensus.term());
            world.note_read(&name, before.0.filter(|_| is_same));
        }
        let pause = world.dice().millis(PAUSE.0, PAUSE.1);
        tokio::time::sleep(if world.is_quiet() { QUIET_PAUSE } else { pause }).await;
    }
}

/// Reads until the machine crashes.
pub(crate) async fn run(world: World, name: Arc<str>, node: Client) {
    let (dice, started) = (world.dice(), world.elapsed());
    let cut_off = format!("{name}, started at {started:?}");
    while !world.is_quiet() {
        let key = *dice.pick(&KEYS);
        let called = world.tick();
        let freshness = if dice.one_in(3) {
            order::Freshness::AtLeast(world.newest_shown())
        } else {
            order::Freshness::Stale
        };
        let asked = match freshness {
            order::Freshness::AtLeast(index) => Freshness::AtLeast(Index(index)),
            order::Freshness::Stale | order::Freshness::Linearizable => Freshness::Stale,
        };
        let path = KeyPath::clean(key).unwrap();
        if let Ok(published) = node.read(&path, asked, TIMEOUT).await {
            let value = match published.state.tree().entry(&path) {
                Some(TreeEntry::File { value, .. }) => Some(value.to_string()),
                Some(TreeEntry::Directory) | None => None,
            };
            let what = What::Read { key: key.to_owned(), value, freshness };
            let is_held = world.elapsed() < started + HOLD;
            let is_whole = (is_held || world.is_ready(&name)) && !world.is_suspect(&name);
            let machine = if is_whole { name.to_string() } else { cut_off.clone() };
            let index = published.state.position().index.0;
            world.record_response(IndexedResponse {
                machine,
                called,
                responded: world.tick(),
                index,
                what,
            });
        }
        let (min, max) = PAUSE;
        tokio::time::sleep(dice.millis(min, max)).await;
    }
}

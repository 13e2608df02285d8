//! Clients of etcd v3: on each machine, one counts with transactions, one holds leases, and one watches both.
//!
//! ```text
//! counter   two keys, raised together if unchanged    no number twice; revisions never fall
//! lease     with a key, kept alive, then abandoned    the key lives a whole TTL after each extension
//! watch     continues after a restart                 each number once, in order, with both keys
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd::node::{Client, Freshness, WatchError};
use etcd_log::{
    Comparison, Condition, KeyPath, KeyRange, LeaseId, PutLease, Revision, Target, Ttl, Txn,
    TxnStep,
};
use etcd_projections::{KeyChange, TreeChange};

use super::world::World;

/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The lifetime of leases.
const TTL: Duration = Duration::from_secs(3);

/// The two keys of the counter.
const COUNTER: [&str; 2] = ["left", "right"];

/// What these clients have seen, on all machines.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    /// The highest revision in any response or event.
    revision: Revision,
    /// The numbers whose transaction was acknowledged.
    counted: BTreeSet<u64>,
    /// Until when the key of each lease must exist, and when a watch has first seen it deleted.
    promised: BTreeMap<KeyPath, Duration>,
    deleted: BTreeMap<KeyPath, Duration>,
    /// The last revision and the last number that the watch of each machine has seen.
    watched: BTreeMap<Arc<str>, (Revision, u64)>,
}

impl Observed {
    /// Whether the watch of a machine has seen all acknowledged numbers.
    pub(crate) fn is_watched_by(&self, name: &str) -> bool {
        self.watched.get(name).map(|(_, number)| number) >= self.counted.last()
    }

    /// Checks that no lease has ended early.
    pub(crate) fn check_leases(&self) -> Result<(), String> {
        self.deleted.iter().try_for_each(|(key, at)| match self.promised.get(key) {
            Some(until) if at < until => Err(format!("{key} ended at {at:?}, before {until:?}")),
            _ => Ok(()),
        })
    }

    /// The number of acknowledged transactions, and of leases that have ended.
    pub(crate) fn summary(&self) -> (usize, usize) {
        (self.counted.len(), self.deleted.len())
    }
}

fn directory() -> KeyPath {
    KeyPath::clean("/v3").unwrap()
}

fn put(key: KeyPath, value: u64, lease: PutLease) -> TxnStep {
    TxnStep::Put { key, value: Some(value.to_string().into()), lease }
}

/// Starts the clients of a machine.
pub(crate) fn spawn(world: &World, name: &Arc<str>, client: &Client) {
    tokio::spawn(count(world.clone(), client.clone()));
    tokio::spawn(hold_leases(world.clone(), client.clone()));
    tokio::spawn(watch(world.clone(), Arc::clone(name), client.clone()));
}

async fn count(world: World, client: Client) {
    let keys = COUNTER.map(|name| directory().child(name));
    let note = |known: Revision, revision: Revision| {
        if revision < known {
            world.violation(format_args!("an answer has {revision} after one with {known}"));
        }
        world.v3(|seen| seen.revision = seen.revision.max(revision));
    };
    while !world.is_quiet() {
        tokio::time::sleep(world.dice().millis(20, 500)).await;
        let known = world.v3(|seen| seen.revision);
        let Ok(read) = client
            .evaluate(&Txn::of(vec![TxnStep::Read]), &[], Freshness::Linearizable, TIMEOUT)
            .await
        else {
            continue;
        };
        note(known, read.revision);
        let (number, modified) =
            read.keys_before.unwrap().key_ref(&keys[0]).map_or((1, 0), |found| {
                (
                    found.value.encoded().parse::<u64>().unwrap() + 1,
                    found.revisions.modified.0.cast_signed(),
                )
            });
        let (range, target) = (KeyRange::of(&keys[0]), Target::Modified(modified));
        let conditions = vec![Condition { range, target, result: Comparison::Equal }];
        let puts = Txn::of(keys.clone().map(|key| put(key, number, PutLease::None)).into());
        let Ok(written) = client.execute(Txn { conditions, ..puts }, &[], TIMEOUT).await else {
            continue;
        };
        note(read.revision.next(), written.revision);
        if written.result.succeeded && !world.v3(|seen| seen.counted.insert(number)) {
            world.violation(format_args!("two transactions have counted to {number}"));
        }
    }
}

async fn hold_leases(world: World, client: Client) {
    let (dice, ttl) = (world.dice(), Ttl::new(TTL.as_secs()).unwrap());
    while !world.is_quiet() {
        tokio::time::sleep(dice.millis(100, 1000)).await;
        let (id, asked) = (LeaseId(dice.number()), world.elapsed());
        let key = directory().child(&id.to_string());
        let promise = |asked| world.v3(|seen| seen.promised.insert(key.clone(), asked + TTL));
        promise(asked);
        let attach = Txn::of(vec![put(key.clone(), 0, PutLease::Lease(id))]);
        if world.is_quiet()
            || client.grant_lease(id, ttl, TIMEOUT).await.is_err()
            || client.execute(attach, &[], TIMEOUT).await.is_err()
        {
            continue;
        }
        loop {
            tokio::time::sleep(TTL / 3).await;
            let asked = world.elapsed();
            if world.is_quiet() || dice.one_in(6) {
                break;
            }
            match client.keep_lease_alive(id, TIMEOUT).await {
                Ok(Some(_)) => drop(promise(asked)),
                Ok(None) => break,
                Err(_) => {}
            }
        }
    }
}

async fn watch(world: World, name: Arc<str>, client: Client) {
    let (last, _) = world.v3(|seen| *seen.watched.entry(Arc::clone(&name)).or_default());
    let range = KeyRange::below(&directory());
    let watch = client.watch_range(range, directory(), Some(last.next()), Duration::from_mins(10));
    let (mut watch, _) = watch.await.unwrap();
    loop {
        let changes = match watch.next().await {
            Ok(changes) => changes,
            Err(WatchError::Shutdown) => return,
            Err(error) => {
                return world.violation(format_args!("a watch of v3 on {name} ends: {error}"));
            }
        };
        for together in changes.chunk_by(|a, b| a.revision() == b.revision()) {
            let (now, applied) = (world.elapsed(), client.revision());
            let is_early = together[0].revision() > applied;
            if is_early || !world.v3(|seen| seen.note_changes(&name, together, now)) {
                let last = world.v3(|seen| seen.watched[&name]);
                world.violation(format_args!(
                    "{name} at {applied} sends {together:?} after {last:?}"
                ));
            }
            for change in together {
                world.happened(&name, change.event());
            }
        }
    }
}

impl Observed {
    /// Notes the changes of one revision. Returns whether they may be the next ones for a machine's watch.
    fn note_changes(&mut self, name: &Arc<str>, changes: &[KeyChange], now: Duration) -> bool {
        let (last, mut number) = self.watched[name];
        let (event, revisions) = (changes[0].event(), changes[0].revisions());
        let mut is_next = revisions.revision > last;
        if COUNTER.contains(&event.key.name()) {
            number += 1;
            let counts = |change: &KeyChange| matches!(&change.event().change, TreeChange::Set { value, .. } if value.encoded() == number.to_string());
            is_next &= changes.len() == COUNTER.len() && changes.iter().all(counts);
        } else if !matches!(event.change, TreeChange::Set { .. }) {
            self.deleted.entry(event.key.clone()).or_insert(now);
        }
        if is_next {
            self.revision = self.revision.max(revisions.revision);
            self.watched.insert(Arc::clone(name), (revisions.revision, number));
        }
        is_next
    }
}

//! Clients of etcd v3, on each machine.
//!
//! ```text
//! transactions, old revisions   responses equal the model's; revisions follow real time
//! leases                        each lives a whole TTL after its extension, not counting outages
//! watch                         each revision once, in order, with all changes of the model
//! ```

mod model;
mod observed;
mod random;

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{KeyPath, KeyRange, LeaseId, PutLease, Revision, Ttl, Txn, TxnStep};
use etcd_machine::operations::{
    Client, Freshness, PastError, TxnError, TxnReceipt, WatchError, WriteError,
};
use etcd_projections::{KeyChange, KeyState, Refusal, StepResult, TxnResult};

use super::world::World;
use model::{Change, Keys, Outcome};
use observed::Claim;
pub(crate) use observed::Observed;
use random::Generator;

/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The lifetime of leases.
const TTL: Duration = Duration::from_secs(3);

fn directory() -> KeyPath {
    KeyPath::clean("/v3").unwrap()
}

/// Starts the clients of a machine.
pub(crate) fn spawn(world: &World, name: &Arc<str>, client: &Client) {
    for _ in 0..world.config().v3_clients {
        world.spawn_client(run(world.clone(), client.clone()));
    }
    world.spawn_client(hold_leases(world.clone(), client.clone()));
    world.spawn_client(keep_watching(world.clone(), Arc::clone(name), client.clone()));
}

async fn run(world: World, client: Client) {
    while !world.is_quiet() {
        let recent = world.v3(|seen| seen.keys_at(u64::MAX));
        let generator = Generator { dice: world.dice(), recent };
        match world.dice().below(4) {
            0 => read_old_revision(&world, &client).await,
            kind => execute(&world, &client, generator.txn(kind > 1)).await,
        }
        tokio::time::sleep(2 * world.client_pause()).await;
    }
}

/// Executes a transaction, and records what its response claims.
async fn execute(world: &World, client: &Client, mut txn: Txn) {
    let number = world.v3(|seen| seen.register(&mut txn));
    let known = world.v3(|seen| seen.revision);
    let asked = world.elapsed();
    let response = if txn.steps().next().is_none() {
        client.evaluate(&txn, &[], Freshness::Linearizable, TIMEOUT).await
    } else {
        client.execute(txn, &[], TIMEOUT).await
    };
    match response {
        Ok(receipt) => return note_receipt(world, number, known, &receipt),
        Err(TxnError::Write(WriteError::Unknown)) => return world.note_unknown_outcome(),
        Err(TxnError::Refused(Refusal::KeyNotFound)) => {
            claim(world, Claim::KeyNotFound { number, within: known..=client.revision().0 });
        }
        Err(TxnError::Refused(Refusal::LeaseNotFound(id)))
            if world.v3(|seen| seen.promised.get(&id.0).copied()) <= Some(world.elapsed()) => {}
        Err(TxnError::Write(_) | TxnError::Refused(Refusal::Denied(_))) => {}
        Err(error) => world.violation(format_args!("a transaction of {asked:?} fails: {error}")),
    }
    claim(world, Claim::NotExecuted { number });
}

/// Records a receipt. The revision `known` had been seen before the request.
fn note_receipt(world: &World, number: usize, known: u64, receipt: &TxnReceipt) {
    let changes = receipt.changes().map(to_change).collect();
    let mut outcome = Outcome { changes, ..Outcome::default() };
    flatten(&receipt.result, &mut outcome);
    let revision = receipt.revision.0;
    let before = revision - u64::from(!outcome.changes.is_empty());
    if before < known {
        world.violation(format_args!("a transaction sees revision {before} after {known}"));
    }
    if let Some(tree) = &receipt.keys_before {
        let range = KeyRange::below(&directory());
        let keys = to_keys(tree.keys_in(&range).map(|found| KeyState::from(&found)));
        claim(world, Claim::Read { range, revision: before, keys });
    }
    claim(world, Claim::Executed { number, revision, outcome });
    world.v3(|seen| seen.revision = seen.revision.max(revision));
    world.count("transactions", 1);
}

async fn read_old_revision(world: &World, client: &Client) {
    let range = random::range(&world.dice());
    let revision = 1 + world.dice().number() % client.revision().0;
    let read = client.read_at_revision(Revision(revision), &range, TIMEOUT, |view| {
        let keys = view.keys(usize::MAX, true).collect::<Result<Vec<_>, _>>()?;
        assert_eq!(view.count()?, keys.len(), "the count of {range:?} at {revision}");
        Ok(to_keys(keys))
    });
    match read.await {
        Ok(keys) => {
            claim(world, Claim::Read { range, revision, keys });
            world.count("reads of old revisions", 1);
        }
        Err(PastError::NotStored { .. } | PastError::Unavailable(_)) => {}
        Err(error) => world.violation(format_args!("cannot read revision {revision}: {error}")),
    }
}

/// Grants a lease with a key, keeps it alive, and then revokes or abandons it.
async fn hold_leases(world: World, client: Client) {
    let dice = world.dice();
    let ttl = Ttl::new(TTL.as_secs()).unwrap();
    while !world.is_quiet() {
        tokio::time::sleep(dice.millis(100, 1000)).await;
        let id = LeaseId(dice.number());
        let promise = |asked| world.v3(|seen| seen.promised.insert(id.0, asked + TTL));
        let asked = world.elapsed();
        if world.is_quiet() || client.grant_lease(id, ttl, TIMEOUT).await.is_err() {
            continue;
        }
        promise(asked);
        let key = directory().child(&format!("lease-{id}"));
        let put = TxnStep::put(key, Some("".into()), PutLease::Lease(id));
        execute(&world, &client, Txn::of(vec![put])).await;
        loop {
            tokio::time::sleep(TTL / 3).await;
            let asked = world.elapsed();
            if world.is_quiet() || dice.one_in(6) {
                break;
            }
            match client.keep_lease_alive(id, TIMEOUT).await {
                Ok(Some(_)) => drop(promise(asked)),
                Ok(None) if world.v3(|seen| seen.promised[&id.0]) > world.elapsed() => {
                    return world.violation(format_args!("a keep-alive does not find lease {id}"));
                }
                Ok(None) => break,
                Err(_) => {}
            }
        }
        if dice.one_in(4) {
            world.v3(|seen| seen.note_revocation(id.0));
            let _responded = client.revoke_lease(id, TIMEOUT).await;
        }
    }
}

/// Whether every machine has the keys of the model. Otherwise all watches lack the last changes.
pub(crate) fn model_is_current(world: &World) -> bool {
    let range = KeyRange::below(&directory());
    let model = world.v3(|seen| seen.keys_at(u64::MAX));
    world.machines_up().iter().all(|(_, node, _)| {
        to_keys(node.now().state.tree().keys_in(&range).map(|found| KeyState::from(&found)))
            == model
    })
}

async fn keep_watching(world: World, name: Arc<str>, client: Client) {
    while world.retries_watch(&name, watch(&world, &name, &client).await).await {}
}

/// Watches all keys. After a restart, it continues at any revision that it has seen.
async fn watch(world: &World, name: &Arc<str>, client: &Client) -> WatchError {
    let seen = world.v3(|seen| seen.watched.get(name).copied().unwrap_or_default());
    let last = seen.min(world.dice().number() % (2 * seen + 1));
    world.v3(|seen| seen.watched.insert(Arc::clone(name), last));
    let range = KeyRange::below(&directory());
    let first = Some(Revision(last + 1));
    let watch = client.watch_range(range, directory(), first, Duration::from_mins(10));
    let (mut watch, _) = watch.await.unwrap();
    loop {
        let changes = match watch.next().await {
            Ok(changes) => changes,
            Err(error) => return error,
        };
        for together in changes.chunk_by(|a, b| a.revision() == b.revision()) {
            let revision = together[0].revision();
            assert!(revision <= client.revision(), "{name} sends {revision} before it applies it");
            let now = world.elapsed();
            let changes = together.iter().map(to_change).collect();
            if let Err(what) = world.v3(|seen| seen.note_changes(name, revision.0, &changes, now)) {
                world.violation(format_args!("a v3 watch on {name} has {what}"));
            }
            for change in together {
                world.happened(name, change.event());
            }
        }
    }
}

fn claim(world: &World, claim: Claim) {
    world.v3(|seen| seen.claims.push(claim));
}

fn flatten(result: &TxnResult, outcome: &mut Outcome) {
    outcome.held.push(result.succeeded);
    for step in &result.steps {
        match step {
            StepResult::Wrote(count) => outcome.counts.push(*count),
            StepResult::Txn(nested) => flatten(nested, outcome),
            step => unreachable!("{step:?}"),
        }
    }
}

fn to_change(change: &KeyChange) -> Change {
    let key = change.key().as_bytes().to_vec().into();
    Change { key, before: change.before().map(Into::into), after: change.after().map(Into::into) }
}

fn to_keys(keys: impl IntoIterator<Item = KeyState>) -> Keys {
    keys.into_iter().map(|state| (state.key.as_bytes().to_vec().into(), state.into())).collect()
}

//! Clients of a machine: they write and read and record the responses, and one watches all events.

use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::publishing::filter::Filter;
use etcd_cluster::publishing::recent_commits::Receipt;
use etcd_log::{Command, KeyPath, TestAndSet, Ttl};
use etcd_machine::operations::{Client, Freshness, Start, WatchError, WriteError};
use etcd_projections::{Commit, RecordedResult, Refusal, TreeChange, TreeEntry, TreeEvent};

use super::linearizability::order::{self, IndexedResponse};
use super::linearizability::{Call, Operation, Response};
use super::past;
use super::positions::{self, Shown, Sighting};
use super::world::World;

/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How many times a write with an unknown outcome is retried, if it has an id that makes it
/// idempotent.
const TRIES: usize = 3;

/// How long a watch waits for a machine to serve reads: longer than that ever takes.
const LONG: Duration = Duration::from_mins(10);

/// The TTL of a key that has to outlive the simulation, in seconds.
const TEN_MINUTES: u64 = 600;

/// The keys that clients write. They never expire.
pub(crate) const KEYS: [&str; 6] = ["/a", "/b", "/c", "/d/e", "/d/f", "/g"];

/// Writes and reads until the machine crashes.
pub(crate) async fn run(world: World, name: Arc<str>, node: Client) {
    let dice = world.dice();
    while !world.is_quiet() {
        tokio::time::sleep(world.client_pause()).await;
        if let Some(name) = world.take_removal_request() {
            let left = node.leave(&Arc::from(name.clone()), TIMEOUT).await;
            world.note(format_args!("{name} leaves: {left:?}"));
            world.record_removal(&name, &left);
        }
        if let Some(key) = world.take_lasting_key_request() {
            set_lasting_key(&world, &node, key).await;
        }
        if dice.one_in(12) {
            set_expiring_key(&world, &node).await;
            continue;
        }
        if dice.one_in(40) {
            past::restore_own_directory(&world, &name, &node).await;
            continue;
        }
        let key = *dice.pick(&KEYS);
        let value = world.unique() + &"x".repeat(dice.below(world.config().max_value_bytes));
        let call = match dice.below(13) {
            0..=3 => Call::Get,
            4..=6 => Call::Set(value),
            7 => Call::Delete,
            8 => Call::TestAndDelete { prev: world.last_value(key) },
            9..=10 => Call::Create(value),
            _ => Call::TestAndSet { prev: world.last_value(key), value },
        };
        let called = world.tick();
        // If the machine crashes, this task ends before `end`, and the operation stays pending.
        world.begin(key, &call, called);
        let response = ask(&world, &node, key, &call).await;
        let responded = world.tick();
        if let Some((response, Some(index))) = &response {
            let (machine, index, what) = (name.to_string(), *index, what(key, &call, response));
            world.record_response(IndexedResponse { machine, called, responded, index, what });
        }
        world.end(
            called,
            response.map(|(response, _)| operation(key, &call, response, called, responded)),
        );
    }
}

/// Converts a response to what the order check needs.
fn what(key: &str, call: &Call, response: &Response) -> order::What {
    let key = key.to_owned();
    let value = match (call, response) {
        (Call::Get, response) => {
            let value =
                if let Response::Value(value) = response { Some(value.clone()) } else { None };
            return order::What::Read { key, value, freshness: order::Freshness::Linearizable };
        }
        (
            Call::Set(value) | Call::Create(value) | Call::TestAndSet { value, .. },
            Response::Done(_),
        ) => Some(value.clone()),
        (Call::Delete | Call::TestAndDelete { .. }, Response::Done(_)) => None,
        _ => return order::What::Refused,
    };
    order::What::Wrote { key, value }
}

fn operation(key: &str, call: &Call, response: Response, called: u64, responded: u64) -> Operation {
    Operation { key: key.to_owned(), call: call.clone(), response, called, responded }
}

/// Sets or refreshes a key that expires, or deletes it with all others. The machines' watches must
/// agree on what happens.
async fn set_expiring_key(world: &World, node: &Client) {
    let top = KeyPath::clean("/expiring").unwrap();
    let key = top.child(&world.dice().below(4).to_string());
    let ttl = Ttl::new(1 + world.dice().number() % 3);
    let command = match (world.dice().below(8), ttl) {
        (0, _) => Command::DeleteTree { key: top },
        (1..=3, Some(ttl)) => Command::Refresh { key, prev_value: None, ttl },
        _ => Command::Set { key, value: Arc::from(world.unique()), ttl },
    };
    let _responded = node.propose(command, TIMEOUT).await;
}

/// Sets a key whose TTL, in logged time, is longer than the simulation.
async fn set_lasting_key(world: &World, node: &Client, name: &'static str) {
    let (key, value) = (KeyPath::clean(name).unwrap(), Arc::from("kept"));
    let kept = node.propose(Command::Set { key, value, ttl: Ttl::new(TEN_MINUTES) }, TIMEOUT).await;
    if kept.is_err() {
        world.request_lasting_key(name);
    }
}

/// Sends a request and returns the response with its index, if it has one. Returns `None` if the
/// request certainly had no effect. Half of the writes carry an id and are retried.
async fn ask(
    world: &World,
    node: &Client,
    key: &str,
    call: &Call,
) -> Option<(Response, Option<u64>)> {
    let key = KeyPath::clean(key).unwrap();
    let written = key.clone();
    let propose = |command| propose(world, node, &written, command);
    let command = match call.clone() {
        Call::Get => return get(world, node, &key).await,
        Call::Set(value) => Command::Set { key, value: Arc::from(value), ttl: None },
        Call::Create(value) => Command::Create { key, value: Arc::from(value), ttl: None },
        Call::Delete => Command::Delete { key },
        Call::TestAndDelete { prev } => Command::TestAndDelete { key, prev_value: Arc::from(prev) },
        Call::TestAndSet { prev, value } => {
            let (prev_value, value) = (Arc::from(prev), Arc::from(value));
            Command::TestAndSet(TestAndSet { key, prev_value, value, ttl: None })
        }
    };
    if !world.dice().one_in(2) {
        return propose(command).await;
    }
    let command = node.once(world.unique().parse().unwrap(), command);
    let mut response_with_index = propose(command.clone()).await;
    for _ in 0..TRIES {
        if !matches!(response_with_index, Some((Response::Unknown, _))) {
            break;
        }
        // A retry that certainly had no effect says nothing about the tries before it.
        response_with_index = propose(command.clone()).await.or(response_with_index);
    }
    if world.dice().one_in(4)
        && let Some((response, Some(_))) = &response_with_index
        && let Some((again, Some(_))) = propose(command).await
        && again != *response
    {
        world.violation(format_args!("{call:?} was {response:?}, and then {again:?}"));
    }
    response_with_index
}

/// Proposes a command once.
async fn propose(
    world: &World,
    node: &Client,
    key: &KeyPath,
    command: Command,
) -> Option<(Response, Option<u64>)> {
    match node.propose(command, TIMEOUT).await {
        Ok(Receipt { commit, .. }) => {
            // Authentication was enabled in between: the write had no effect.
            if let Err(Refusal::Denied(_)) = commit.result {
                return None;
            }
            if matches!(&commit.result, Err(Refusal::Repeated(first)) if first.request.hash == etcd_log::RequestHash::ERASED)
            {
                // An erasure has removed the stored response.
                return Some((Response::Unknown, None));
            }
            if let Some(sighting) = positions::of_write(node, key, &commit).await {
                world.note_sighting(sighting);
            }
            let (response, index) = to_response(&commit);
            Some((response, Some(index)))
        }
        Err(WriteError::Unknown) => Some((Response::Unknown, None)),
        Err(
            WriteError::Unavailable(_)
            | WriteError::DiskFull
            | WriteError::DataLimit
            | WriteError::TooManyDeletions
            | WriteError::UpgradeNotFinished(_)
            | WriteError::Denied(_)
            | WriteError::OwnerOnly,
        ) => None,
        Err(error) => unreachable!("{error}"),
    }
}

async fn get(world: &World, node: &Client, key: &KeyPath) -> Option<(Response, Option<u64>)> {
    let published = node.read(key, Freshness::Linearizable, TIMEOUT).await.ok()?;
    let response = match published.state.tree().entry(key) {
        Some(TreeEntry::File { value, .. }) => Response::Value(value.to_string()),
        Some(TreeEntry::Directory) | None => Response::NotFound,
    };
    let shown = Shown::of(published.state.tree().entry(key).and_then(TreeEntry::value));
    let after = published.state.position().event;
    world.note_sighting(Sighting { key: key.clone(), after, shown });
    Some((response, Some(published.state.position().index.0)))
}

/// Returns the response, and the index at which the command took effect: for a repeated request
/// that of the first one.
fn to_response(commit: &Commit) -> (Response, u64) {
    let index = commit.position.index.0;
    match &commit.result {
        Ok(_) => (done(commit.changes[0].event()), index),
        Err(Refusal::Repeated(first)) => {
            let response = match &first.result {
                RecordedResult::Succeeded(event) => done(event),
                RecordedResult::Refused(refusal) => refused(refusal),
                RecordedResult::Evicted => panic!("responses in the simulation are small"),
            };
            (response, first.index.0)
        }
        Err(refusal) => (refused(refusal), index),
    }
}

fn done(event: &TreeEvent) -> Response {
    Response::Done(match &event.change {
        TreeChange::Set { prev, .. } => prev.as_ref().map(ToString::to_string),
        TreeChange::Delete { prev, .. } | TreeChange::Expire { prev, .. } => Some(prev.to_string()),
        TreeChange::DeleteDir => None,
        change => unreachable!("{change:?}"),
    })
}

fn refused(refusal: &Refusal) -> Response {
    match refusal {
        Refusal::KeyNotFound => Response::NotFound,
        Refusal::KeyExists(_) => Response::Exists,
        Refusal::TestFailed { found, .. } => Response::Found(found.to_string()),
        other => panic!("unexpected refusal {other:?}"),
    }
}

/// Watches all events until the machine stops.
pub(crate) async fn keep_watching(world: World, name: Arc<str>, node: Client) {
    while world.retries_watch(&name, watch(&world, &name, &node).await).await {}
}

/// Watches all events, continuing where a watch of this or another machine ended, and compares them
/// with those that other watches saw.
async fn watch(world: &World, name: &str, node: &Client) -> WatchError {
    let progress = world.take_watch();
    let (everything, start) = (Filter::below(KeyPath::root()), Start::After(progress.seen()));
    let mut watch = node.watch(everything, start, LONG).await.unwrap();
    loop {
        match watch.next().await {
            Ok(event) => progress.note(name, &event),
            Err(error) => return error,
        }
    }
}

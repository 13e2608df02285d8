//! Watches that start from the position of a response, also of a refusal, and on any machine.
//!
//! A response shows a key in some state. The next event of that key, as such a watch returns it, must begin with
//! that state. Otherwise the watch has missed a change, or repeats one.

use std::time::Duration;

use etcd_cluster::publishing::filter::Filter;
use etcd_log::{EventNumber, KeyPath, Value};
use etcd_machine::operations::{Client, Start, WatchError};
use etcd_projections::{Commit, RecordedResult, Refusal, TreeEvent};

use super::world::World;

/// How long a watch waits for the next change of its key.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two watches.
const PAUSE: Duration = Duration::from_millis(50);

/// What a response has said about a key, and the event that it has named.
#[derive(Clone, Debug)]
pub(crate) struct Sighting {
    pub(crate) key: KeyPath,
    pub(crate) after: EventNumber,
    pub(crate) shown: Shown,
}

/// What a response shows of a key.
#[derive(Clone, Debug)]
pub(crate) enum Shown {
    Absent,
    Exists,
    Value(Value),
}

impl Shown {
    pub(crate) fn of(value: Option<&Value>) -> Self {
        value.cloned().map_or(Self::Absent, Self::Value)
    }

    fn of_refusal(refusal: &Refusal) -> Option<Self> {
        match refusal {
            Refusal::KeyNotFound => Some(Self::Absent),
            Refusal::KeyExists(_) | Refusal::TestFailed { .. } => Some(Self::Exists),
            _ => None,
        }
    }

    fn is_before(&self, event: &TreeEvent) -> bool {
        match (self, event.change.prev()) {
            (Self::Absent, None) | (Self::Exists, Some(_)) => true,
            (Self::Value(shown), Some(prev)) => {
                shown == prev || shown.erased().is_some() || prev.erased().is_some()
            }
            (Self::Absent, Some(_)) | (Self::Exists | Self::Value(_), None) => false,
        }
    }
}

/// Returns what the response to a write says about its key. The API takes its position from the same method.
pub(crate) async fn of_write(node: &Client, key: &KeyPath, commit: &Commit) -> Option<Sighting> {
    let shown = match &commit.result {
        Ok(_) => Shown::of(commit.events().next()?.change.value()),
        Err(Refusal::Repeated(first)) => match &first.result {
            RecordedResult::Succeeded(event) => Shown::of(event.change.value()),
            RecordedResult::Refused(refusal) => Shown::of_refusal(refusal)?,
            RecordedResult::Evicted => return None,
        },
        Err(refusal) => Shown::of_refusal(refusal)?,
    };
    let position = node.position_of_result(commit).await?;
    Some(Sighting { key: key.clone(), after: position.event, shown })
}

/// Watches from the newest response of any machine, again and again.
pub(crate) async fn run(world: World, name: String, node: Client) {
    while !world.is_quiet() {
        tokio::time::sleep(PAUSE).await;
        let Some(sighting) = world.take_sighting() else { continue };
        let (filter, start) = (Filter::below(sighting.key.clone()), Start::After(sighting.after));
        let Ok(mut watch) = node.watch(filter, start, TIMEOUT).await else { continue };
        match tokio::time::timeout(TIMEOUT, watch.next()).await {
            Ok(Ok(event)) if sighting.shown.is_before(&event) => {
                world.count("watches from a response", 1);
            }
            Ok(Ok(event)) => {
                world.violation(format_args!("after {sighting:?}, {name} returns {event:?}"));
            }
            Ok(Err(error @ WatchError::Ahead { .. })) => {
                world.violation(format_args!("{name} refuses {sighting:?}: {error}"));
            }
            // The watch of all events checks the other errors.
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

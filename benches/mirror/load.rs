//! A client that writes on schedule, and one that watches. Each has a thread, so that nothing delays its clock.

use std::collections::HashMap;
use std::iter::once;
use std::thread;
use std::time::{Duration, Instant};

use etcd_base::v3_messages::WatchResponse;
use futures_util::stream::{self, StreamExt as _};
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::time::{sleep_until, timeout};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::client::{Client, Query, Responses};
use crate::support::kit::WAIT_TIMEOUT;

/// The puts in each second.
const RATE: u32 = 2000;
/// The number of keys, which are written in turn.
pub(crate) const KEYS: u32 = 10_000;
pub(crate) const VALUE_BYTES: u64 = 1024;
const PREFIX: &str = "/load/";
/// A put that takes longer has failed.
const PUT_TIMEOUT: Duration = Duration::from_secs(5);

/// The results of a load.
#[derive(Default)]
pub(crate) struct Writes {
    /// The revision of each put that has succeeded, and the time of its response.
    pub(crate) acknowledged: Vec<(u64, Instant)>,
    pub(crate) failed: u64,
    /// The longest time from when a put was due to its response or its failure.
    pub(crate) slowest: Duration,
}

/// The results of a watch.
pub(crate) struct Events {
    /// When each revision has arrived.
    pub(crate) arrivals: HashMap<u64, Instant>,
    /// The processor time of the client.
    pub(crate) time: Duration,
}

pub(crate) fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Returns a value that does not compress.
pub(crate) fn random_value(seed: u64, bytes: u64) -> Vec<u8> {
    let word = |number: u64| xxh3_64_with_seed(&number.to_le_bytes(), seed).to_le_bytes();
    (0..bytes / 8).flat_map(word).collect()
}

/// Writes to a member for as long as `action` takes.
pub(crate) fn with_load(url: &str, action: impl FnOnce()) -> Writes {
    let (runtime, (stop, stopped)) = (runtime(), oneshot::channel());
    let client = runtime.block_on(Client::connect(url)).unwrap();
    let writer = thread::spawn(move || runtime.block_on(write(&client, stopped)));
    action();
    stop.send(()).unwrap();
    writer.join().unwrap()
}

/// Sends each put when it is due, whether or not the earlier ones have a response.
async fn write(client: &Client, stopped: oneshot::Receiver<()>) -> Writes {
    let begun = Instant::now();
    let wait = |number: u32| async move {
        let due = begun + Duration::from_secs(1) / RATE * number;
        sleep_until(due.into()).await;
        (number, due)
    };
    let put = |(number, due): (u32, Instant)| async move {
        let key = format!("{PREFIX}{}", number % KEYS);
        let call = client.put(vec![(key, random_value(number.into(), VALUE_BYTES))]);
        let response = timeout(PUT_TIMEOUT, call).await.ok().and_then(Result::ok);
        (response, due, Instant::now())
    };
    let puts = stream::iter(0..u32::MAX).then(wait).take_until(stopped).map(put);
    let (mut puts, mut writes) = (Box::pin(puts.buffer_unordered(usize::MAX)), Writes::default());
    while let Some((response, due, ended)) = puts.next().await {
        writes.slowest = writes.slowest.max(ended - due);
        match response {
            Some(revision) => writes.acknowledged.push((revision, ended)),
            None => writes.failed += 1,
        }
    }
    writes
}

/// Watches the keys of a load, until its last write has arrived or the watch ends.
pub(crate) fn with_watch(url: &str, load: impl FnOnce() -> Writes) -> (Writes, Events) {
    let (runtime, (stop, stopped)) = (runtime(), oneshot::channel());
    let client = runtime.block_on(Client::connect(url)).unwrap();
    let watch = runtime.block_on(client.watch(once(Query::prefix(PREFIX)), 0)).unwrap().unwrap();
    let watcher = thread::spawn(move || runtime.block_on(receive(watch, stopped)));
    let writes = load();
    let last = writes.acknowledged.iter().map(|(revision, _)| *revision).max();
    let _has_ended = stop.send(last.unwrap_or(0));
    (writes, watcher.join().unwrap())
}

async fn receive(mut watch: Responses, mut stopped: oneshot::Receiver<u64>) -> Events {
    let (mut arrivals, mut last) = (HashMap::new(), None::<u64>);
    while last.is_none_or(|last| last != 0 && !arrivals.contains_key(&last)) {
        tokio::select! {
            revision = &mut stopped, if last.is_none() => last = Some(revision.unwrap_or(0)),
            response = timeout(WAIT_TIMEOUT, watch.next::<WatchResponse>()) => {
                let Ok(Ok(Some(WatchResponse { canceled: false, events, .. }))) = response else {
                    break;
                };
                let now = Instant::now();
                for event in events {
                    arrivals.insert(event.kv.unwrap().mod_revision.cast_unsigned(), now);
                }
            }
        }
    }
    Events { arrivals, time: clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap() }
}

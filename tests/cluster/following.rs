//! A follower of real processes receives each event once and in order, whatever happens to the
//! machine it uses.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use etcd_follow::{Events, Follower, Start};
use etcd_log::{EventNumber, KeyPath};
use etcd_projections::{Change, Event};
use tokio_stream::StreamExt as _;

use crate::support::cluster::Cluster;
use crate::support::proxy::Cut;
use crate::support::{StopOnDrop, WAIT_TIMEOUT, eventually};

/// The events that a follower on its own thread has received so far.
#[derive(Clone, Default)]
pub(crate) struct Received {
    pub(crate) events: Arc<Mutex<Vec<Arc<Event>>>>,
    /// The machines that the follower left, in order.
    left: Arc<Mutex<Vec<String>>>,
}

impl Received {
    /// Follows on a new thread until the test or the stream ends.
    pub(crate) fn by(follower: Follower) -> Self {
        let received = Self::default();
        let (events, left) = (Arc::clone(&received.events), Arc::clone(&received.left));
        let follower = follower.on_fault(move |url, _| left.lock().unwrap().push(url.to_owned()));
        thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(async {
                let mut following = follower.events();
                while let Some(event) = following.next().await {
                    events.lock().unwrap().push(event.unwrap());
                }
            });
        });
        received
    }

    pub(crate) fn last(&self) -> u64 {
        self.events.lock().unwrap().last().map_or(0, |event| event.number.0)
    }

    pub(crate) fn wait_for(&self, number: u64) {
        eventually("the event is received", || self.last() >= number);
    }

    /// The machine in use: the one after the last that was left.
    fn followed(&self, urls: &[String]) -> usize {
        let left = self.left.lock().unwrap();
        let last = left.last().and_then(|left| urls.iter().position(|url| url == left));
        last.map_or(0, |last| (last + 1) % urls.len())
    }

    fn has_left(&self, url: &str) -> bool {
        self.left.lock().unwrap().iter().any(|left| left == url)
    }
}

fn addresses(cluster: &Cluster) -> Vec<String> {
    cluster.running().map(|server| server.url.clone()).collect()
}

/// Writes to all machines in turn, and returns the acknowledged values.
fn write_until(is_done: &AtomicBool, urls: &[String]) -> Vec<String> {
    let agent = crate::support::agent(WAIT_TIMEOUT);
    let mut acknowledged = Vec::new();
    for number in 0.. {
        if is_done.load(Ordering::Relaxed) {
            break;
        }
        let value = number.to_string();
        let url = format!("{}/v1/keys/k/{}", urls[number % urls.len()], number % 7);
        // The machine is down, or the outcome is unknown: the next value goes to another one.
        let sent = agent.post(&url).send_form([("value", &*value), ("ttl", "1")]);
        if sent.is_ok_and(|reply| reply.status() == 200) {
            acknowledged.push(value);
        }
    }
    acknowledged
}

/// The entire history, from a single machine.
fn history(url: &str, last: u64) -> Vec<Arc<Event>> {
    let received = Received::by(Follower::new([url]));
    received.wait_for(last);
    assert!(received.left.lock().unwrap().is_empty());
    let mut events = received.events.lock().unwrap().clone();
    events.truncate(usize::try_from(last).unwrap());
    events
}

/// Each machine is killed while the follower uses it, the leader too, and restarted.
#[test]
#[ignore = "slow_cluster"]
fn follower_continues_when_its_machine_is_killed() {
    let mut cluster = Cluster::start(3, &["-m", "10"]);
    let urls = addresses(&cluster);
    // The follower learns the other machines from the first one.
    let received = Received::by(Follower::new([&*urls[0]]));
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let _done = StopOnDrop(&is_done);
        let writing = scope.spawn(|| write_until(&is_done, &urls));
        for _ in 0..6 {
            let before = received.last();
            received.wait_for(before + 20);
            let followed = received.followed(&urls);
            let left = received.left.lock().unwrap().len();
            cluster.kill(followed);
            eventually("the follower has left the machine", || {
                received.left.lock().unwrap().len() > left
            });
            let before = received.last();
            received.wait_for(before + 20);
            cluster.launch(followed, &[]);
            cluster.wait(followed);
        }
        is_done.store(true, Ordering::Relaxed);
        let acknowledged = writing.join().unwrap();
        assert!(acknowledged.len() > 100, "{}", acknowledged.len());
        let value = |event: &Arc<Event>| match &event.change {
            Change::Set { value, .. } => Some(value.to_string()),
            _ => None,
        };
        let occurrences = |expected: &String| {
            received
                .events
                .lock()
                .unwrap()
                .iter()
                .filter(|event| value(event).as_ref() == Some(expected))
                .count()
        };
        let last = acknowledged.last().unwrap();
        eventually("the last write is received", || occurrences(last) == 1);
        assert!(acknowledged.iter().all(|value| occurrences(value) == 1));
    });
    assert!(urls.iter().all(|url| received.has_left(url)), "{urls:?}");
    let last = received.last();
    let events = received.events.lock().unwrap()[..usize::try_from(last).unwrap()].to_vec();
    assert!(events.iter().map(|event| event.number.0).eq(1..=last));
    assert_eq!(history(&cluster.server(1).url, last), events);
}

/// A machine that is cut off still responds, but reports that it is unhealthy.
#[test]
#[ignore = "slow_cluster"]
fn follower_leaves_a_partitioned_machine() {
    let cluster = Cluster::start_behind_proxies(3, &[]);
    let follower = cluster.leader();
    let follower = (0..3).find(|at| *at != follower).unwrap();
    let mut urls = addresses(&cluster);
    urls.swap(0, follower);
    let prefix = KeyPath::clean("/k").unwrap();
    let received = Received::by(Follower::new(urls.clone()).prefix(prefix));
    let server = cluster.server((follower + 1) % 3);
    assert_eq!(server.post("/v1/keys/k", &[("value", "0")]).status, 200);
    eventually("the first event is received", || received.last() > 0);
    cluster.cut(follower, Cut::Closed);
    for value in 1..10 {
        let value = value.to_string();
        eventually("a write is acknowledged", || {
            server.post("/v1/keys/other", &[("value", &value)]).status == 200
                && server.post("/v1/keys/k", &[("value", &value)]).status == 200
        });
    }
    eventually("all events are received", || {
        let events = received.events.lock().unwrap();
        let last = events.last().map(|event| event.change.clone());
        matches!(last, Some(Change::Set { value, .. }) if value.as_bytes() == b"9")
    });
    assert!(received.has_left(&urls[0]));
    let numbers: Vec<_> =
        received.events.lock().unwrap().iter().map(|event| event.number).collect();
    assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
    assert_eq!(numbers.len(), 10, "{numbers:?}");
}

/// Receives the next event.
fn next(runtime: &tokio::runtime::Runtime, events: &mut Events) -> Arc<Event> {
    let next = async { tokio::time::timeout(WAIT_TIMEOUT, events.next()).await };
    runtime
        .block_on(next)
        .expect("no event within the time limit")
        .expect("the stream continues")
        .unwrap()
}

#[test]
fn follower_starts_at_the_given_position() {
    let cluster = Cluster::start(1, &[]);
    let server = cluster.server(0);
    for value in ["a", "b"] {
        server.post("/v1/keys/k%20k/%C3%A4%25", &[("value", value)]);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut after = Follower::new([&*server.url]).start(Start::After(EventNumber(3))).events();
    let second = next(&runtime, &mut after);
    assert!(matches!(&second.change, Change::Set { value, .. } if value.as_bytes() == b"b"));
    let mut below = Follower::new([&*server.url]).prefix(second.key.clone()).events();
    assert_eq!(next(&runtime, &mut below).number, EventNumber(3));
    assert_eq!(next(&runtime, &mut below), second);
    // The first event after the start is received, even if the future that waits for it is dropped
    // repeatedly.
    let mut now = Follower::new([&*server.url]).start(Start::Now).events();
    let first = loop {
        server.post("/v1/keys/now", &[("value", "c")]);
        let next = async { tokio::time::timeout(Duration::from_millis(50), now.next()).await };
        if let Ok(event) = runtime.block_on(next) {
            break event.unwrap().unwrap();
        }
    };
    assert_eq!(first.key.as_str(), "/now");
    server.post("/v1/keys/now", &[("value", "d")]);
    assert_eq!(next(&runtime, &mut now).number, first.number.next());
}

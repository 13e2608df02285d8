//! Three real processes under faults: killed, paused or cut off, one or all at once, while clients
//! write, test and set, read and watch. The responses must be linearizable, and the watches
//! complete.
#![expect(clippy::print_stderr, reason = "the test prints how many outcomes were unknown")]

mod injection;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use crate::cluster::linearizability::{self, Call, Operation, Response};
use crate::support::cluster::Cluster;
use crate::support::{WAIT_TIMEOUT, agent_of, eventually};

pub(crate) use injection::{FAULTS, Fault, Target, inject_all};

const KEYS: [&str; 4] = ["a", "b", "c", "d"];

/// The number of clients of each machine.
const CLIENTS: usize = 2;

/// The timeout of a request, in seconds.
const TIMEOUT: u64 = 3;

/// The timeout of a request to a machine that cannot respond, in seconds.
const SHORT_TIMEOUT: u64 = 1;

/// How long a recovered machine may take to acknowledge a write: far longer than it needs.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);

/// A timeout that is never reached, in seconds.
const LONG_TIMEOUT: u64 = 60;

/// The number of writes, and of those with an unknown outcome.
#[derive(Debug, Default)]
struct Outcomes {
    total: AtomicU64,
    unknown: AtomicU64,
}

/// Small checkpoints, segments and event rings, so that all of them are replaced.
pub(crate) const SMALL: [&str; 6] =
    ["--checkpoint-bytes", "200kB", "--segment-bytes", "128KiB", "-m", "50"];

/// The state that all clients share.
pub(crate) struct ClientsState {
    urls: Vec<String>,
    agent: ureq::Agent,
    clock: AtomicU64,
    values: AtomicU64,
    /// The outcomes of writes without and with an idempotency key.
    outcomes: [Outcomes; 2],
    history: Mutex<Vec<Operation>>,
    /// The responses to the acknowledged writes.
    acknowledged: Mutex<Vec<String>>,
    is_done: AtomicBool,
    /// The number of the last event; zero until it is known.
    last_event: AtomicU64,
}

impl ClientsState {
    fn of(cluster: &Cluster) -> Arc<Self> {
        Arc::new(Self {
            urls: cluster.running().map(|server| server.url.clone()).collect(),
            agent: agent_of(WAIT_TIMEOUT, None, cluster.credentials.as_ref()),
            clock: AtomicU64::new(0),
            values: AtomicU64::new(0),
            outcomes: Default::default(),
            history: Mutex::default(),
            acknowledged: Mutex::default(),
            is_done: AtomicBool::new(false),
            last_event: AtomicU64::new(0),
        })
    }

    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    /// A value that no other write uses.
    fn value(&self) -> String {
        format!("v{}", self.values.fetch_add(1, Ordering::SeqCst))
    }

    /// Sends a request and records the response. Returns `None` if the request certainly had no
    /// effect.
    fn ask(&self, at: usize, key: &str, call: Call, seconds: u64) -> Option<Response> {
        let called = self.tick();
        let outcome = self.send(at, key, &call, (seconds, None));
        self.note(key, call, outcome, called)
    }

    /// Sends a write with an idempotency key. While its outcome is unknown, it is retried on the
    /// next machine.
    fn write_idempotently(&self, at: usize, key: &str, call: Call) -> Option<Response> {
        let (called, id, begun) = (self.tick(), self.value(), Instant::now());
        let mut machines = (at..).map(|at| at % self.urls.len());
        let mut may_be_done = false;
        let outcome = loop {
            let at = machines.next()?;
            let outcome = self.send(at, key, &call, (TIMEOUT, Some(&id)));
            may_be_done |= outcome.is_unknown();
            if !may_be_done || matches!(outcome, Outcome::Reply(200 | 400 | 404, _)) {
                break outcome;
            }
            assert!(begun.elapsed() < WAIT_TIMEOUT, "{call:?} with key {id} has no outcome");
            thread::sleep(Duration::from_millis(20));
        };
        self.note(key, call, outcome, called)
    }

    fn send(&self, at: usize, key: &str, call: &Call, how: (u64, Option<&str>)) -> Outcome {
        let outcome = send((&self.urls[at], &self.agent), key, call, how);
        if *call != Call::Get {
            let outcomes = &self.outcomes[usize::from(how.1.is_some())];
            outcomes.total.fetch_add(1, Ordering::SeqCst);
            outcomes.unknown.fetch_add(u64::from(outcome.is_unknown()), Ordering::SeqCst);
        }
        outcome
    }

    /// Records a response. Returns `None` if the request certainly had no effect.
    fn note(&self, key: &str, call: Call, outcome: Outcome, called: u64) -> Option<Response> {
        let responded = self.tick();
        let response = match outcome {
            Outcome::NotDelivered => None,
            Outcome::Unknown => Some(Response::Unknown),
            Outcome::Reply(status, body) => {
                let response = to_response(&call, status, &body);
                if matches!(response, Some(Response::Done(_))) {
                    self.acknowledged.lock().unwrap().push(body);
                }
                response
            }
        }?;
        let (key, returned) = (key.to_owned(), response.clone());
        let operation = Operation { key, call, response, called, responded };
        self.history.lock().unwrap().push(operation);
        Some(returned)
    }

    /// Writes a new value through a machine. Returns whether it was acknowledged.
    fn write(&self, at: usize, seconds: u64) -> bool {
        let response = self.ask(at, KEYS[0], Call::Set(self.value()), seconds);
        matches!(response, Some(Response::Done(_)))
    }

    /// Reads through a machine. Returns whether it was answered.
    fn read(&self, at: usize, seconds: u64) -> bool {
        let response = self.ask(at, KEYS[0], Call::Get, seconds);
        response.is_some_and(|response| response != Response::Unknown)
    }
}

/// The result of a request.
enum Outcome {
    Reply(u16, String),
    /// There was no response, and the request may have been processed.
    Unknown,
    /// The request was not delivered.
    NotDelivered,
}

impl Outcome {
    /// Whether it is unknown if the request had an effect.
    fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown | Self::Reply(504, _))
    }
}

fn send(
    (url, agent): (&str, &ureq::Agent),
    key: &str,
    call: &Call,
    (seconds, id): (u64, Option<&str>),
) -> Outcome {
    let path = format!("{url}/v1/keys/{key}?timeout={seconds}");
    let (method, path) = match call {
        Call::Get => ("GET", path),
        Call::Delete => ("DELETE", path),
        Call::TestAndDelete { prev } => ("DELETE", format!("{path}&prevValue={prev}")),
        Call::Set(value) => ("PUT", format!("{path}&value={value}")),
        Call::Create(value) => ("PUT", format!("{path}&value={value}&prevExist=false")),
        Call::TestAndSet { prev, value } => {
            ("PUT", format!("{path}&value={value}&prevValue={prev}"))
        }
    };
    let request = ureq::http::Request::builder().method(method).uri(path);
    let request = id.into_iter().fold(request, |request, id| request.header("idempotency-key", id));
    // A paused machine does not respond within the timeout.
    let timeout = Some(Duration::from_secs(seconds + 1));
    let request =
        agent.configure_request(request.body(()).unwrap()).timeout_global(timeout).build();
    let reply = agent.run(request);
    match reply {
        Ok(mut reply) => match reply.body_mut().read_to_string() {
            Ok(body) => Outcome::Reply(reply.status().as_u16(), body),
            Err(_) => Outcome::Unknown,
        },
        Err(error) if is_refused(&error) => Outcome::NotDelivered,
        Err(_) => Outcome::Unknown,
    }
}

/// Whether the connection was refused, so that the request was not delivered.
fn is_refused(error: &ureq::Error) -> bool {
    matches!(error, ureq::Error::ConnectionFailed)
        || matches!(error, ureq::Error::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Converts a response. Returns `None` if the request had no effect.
fn to_response(call: &Call, status: u16, body: &str) -> Option<Response> {
    Some(match status {
        200 => {
            let line: serde_json::Value = serde_json::from_str(body).unwrap();
            let text = |name: &str| line[name].as_str().map(str::to_owned);
            match call {
                Call::Get => Response::Value(text("value").unwrap()),
                _ => Response::Done(text("prevValue")),
            }
        }
        404 => Response::NotFound,
        400 if body.starts_with("key already exists: ") => Response::Exists,
        400 => {
            let found = body.strip_prefix("Test ").and_then(|rest| rest.split_once("=="));
            Response::Found(found.unwrap_or_else(|| panic!("{body}")).0.to_owned())
        }
        503 => return None,
        504 => Response::Unknown,
        other => panic!("{other}: {body}"),
    })
}

/// Writes and reads through one machine. Every other client uses idempotency keys for its writes.
fn client(shared: &ClientsState, number: usize) {
    let at = number % shared.urls.len();
    let mut last = BTreeMap::<&str, String>::new();
    let mut turn = number * 5;
    while !shared.is_done.load(Ordering::SeqCst) {
        turn += 1;
        // Each key gets all kinds of calls.
        let key = KEYS[(turn / 10) % KEYS.len()];
        let call = match (turn % 10, last.get(key)) {
            (0..=2, _) => Call::Get,
            (3 | 4, _) => Call::Set(shared.value()),
            (5, _) => Call::Delete,
            (6, _) => Call::Create(shared.value()),
            (7, Some(prev)) => Call::TestAndDelete { prev: prev.clone() },
            (_, Some(prev)) => Call::TestAndSet { prev: prev.clone(), value: shared.value() },
            (_, None) => continue,
        };
        let is_once = (number / shared.urls.len()) % 2 == 1 && call != Call::Get;
        let response = if is_once {
            shared.write_idempotently(at, key, call.clone())
        } else {
            shared.ask(at, key, call.clone(), TIMEOUT)
        };
        match (&response, call) {
            (Some(Response::Value(value) | Response::Found(value)), _) => {
                last.insert(key, value.clone());
            }
            (Some(_), Call::Set(value)) | (Some(Response::Done(_)), Call::Create(value)) => {
                last.insert(key, value);
            }
            // The machine is down, or there is no leader.
            (None, _) => thread::sleep(Duration::from_millis(20)),
            _ => {}
        }
        thread::sleep(Duration::from_millis(5));
    }
}

/// Watches all keys up to the last event, on one machine after the other, each time from the last
/// event seen. Returns the events by number.
fn watch(shared: &ClientsState) -> BTreeMap<u64, String> {
    let (mut seen, mut turn) = (BTreeMap::new(), 0);
    loop {
        let after = seen.keys().next_back().copied().unwrap_or(0);
        if after > 0 && after == shared.last_event.load(Ordering::SeqCst) {
            return seen;
        }
        turn += 1;
        let url = &shared.urls[turn % shared.urls.len()];
        let path = format!("{url}/v1/watch/?stream=true&timeout=1&after={after}");
        let timeout = Some(Duration::from_secs(TIMEOUT));
        let request = shared.agent.get(path).config().timeout_global(timeout).build();
        let Ok(reply) = request.call() else { continue };
        let Ok(body) = reply.into_body().read_to_string() else { continue };
        for line in body.lines() {
            // The last line may be incomplete if the machine was killed.
            let Some(number) = event_number(line) else { break };
            let next = seen.keys().next_back().map_or(1, |last| last + 1);
            assert_eq!(number, next, "events are neither missing nor repeated");
            seen.insert(number, line.to_owned());
        }
    }
}

fn event_number(line: &str) -> Option<u64> {
    serde_json::from_str::<serde_json::Value>(line).ok()?["event"].as_u64()
}

#[test]
#[ignore = "faults: slow"]
fn operations_during_faults_are_linearizable() {
    let mut cluster = Cluster::start_behind_proxies(3, &SMALL);
    assert_linearizable_while(&mut cluster, |cluster, shared| {
        inject_all(cluster, shared, FAULTS);
    });
}

/// Runs clients that write, read and watch while something happens to a cluster of three machines.
/// Asserts that the responses are linearizable and the watch is complete.
pub(crate) fn assert_linearizable_while(
    cluster: &mut Cluster,
    disturb: impl FnOnce(&mut Cluster, &ClientsState),
) {
    let shared = ClientsState::of(cluster);
    let start = |run: fn(&ClientsState, usize), number| {
        let shared = Arc::clone(&shared);
        thread::spawn(move || run(&shared, number))
    };
    let clients: Vec<_> = (0..3 * CLIENTS).map(|number| start(client, number)).collect();
    let watching = Arc::clone(&shared);
    let watching = thread::spawn(move || watch(&watching));

    disturb(cluster, &shared);
    eventually("the clients have done a lot", || {
        let history = shared.history.lock().unwrap();
        history.iter().filter(|operation| operation.response != Response::Unknown).count() > 500
    });
    shared.is_done.store(true, Ordering::SeqCst);
    for client in clients {
        client.join().unwrap();
    }

    let path = format!("/v1/keys/end?timeout={LONG_TIMEOUT}");
    let last = cluster.server(0).post(&path, &[("value", "end")]).number("x-etcd-event");
    shared.last_event.store(last, Ordering::SeqCst);
    let seen: Vec<_> = watching.join().unwrap().into_values().collect();
    check_events(cluster, &seen);
    check_writes(&shared, &seen);
    // Shows how rarely the outcome of a write with an idempotency key is unknown.
    eprintln!("writes without and with an idempotency key: {:?}", shared.outcomes);
    linearizability::check(&shared.history.lock().unwrap()).unwrap();
}

/// Checks that all machines return the same events without gaps, and that the watch saw the same.
fn check_events(cluster: &Cluster, seen: &[String]) {
    let numbers = seen.iter().map(|line| event_number(line).unwrap());
    assert!(numbers.eq(1..=seen.len() as u64), "the event numbers have no gaps");
    for at in 0..3 {
        let path = format!("/v1/watch/?stream=true&after=0&timeout={LONG_TIMEOUT}");
        let returned: Vec<_> = cluster.server(at).lines(&path, &[]).take(seen.len()).collect();
        let odd = returned.iter().zip(seen).find(|(returned, seen)| returned != seen);
        assert_eq!(odd, None, "machine {at} returns the events that the watch has seen");
        assert_eq!(returned.len(), seen.len(), "machine {at} returns all events");
    }
}

/// Checks that every acknowledged write is one event, equal to its response, and that all other
/// events belong to writes with an unknown outcome.
fn check_writes(shared: &ClientsState, seen: &[String]) {
    let mut events = BTreeMap::<String, usize>::new();
    for line in seen {
        // An event line is the response plus the event number and the time.
        let (response, _) = line.split_once(",\"event\":").unwrap();
        *events.entry(format!("{response}}}\n")).or_default() += 1;
    }
    assert!(!shared.acknowledged.lock().unwrap().is_empty(), "no write was acknowledged");
    for response in shared.acknowledged.lock().unwrap().iter() {
        assert_eq!(events.get(response), Some(&1), "{response}");
    }
    let history = shared.history.lock().unwrap();
    let written: BTreeSet<_> = history.iter().filter_map(written).collect();
    let mut values = BTreeSet::new();
    for line in seen.iter().filter(|line| is_written_by_clients(line)) {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        let Some(value) = line["value"].as_str() else { continue };
        assert!(values.insert(value.to_owned()), "{value} was written twice");
        assert!(written.contains(value), "{value} is in an event, but was not written");
    }
    assert!(!values.is_empty(), "no event has a value of a client");
}

/// Whether an event belongs to a key that the clients write.
fn is_written_by_clients(line: &str) -> bool {
    KEYS.iter().any(|key| line.contains(&format!("\"key\":\"/{key}\"")))
}

/// The value that an operation wrote, or may have written.
fn written(operation: &Operation) -> Option<&str> {
    match (&operation.call, &operation.response) {
        (
            Call::Set(value) | Call::Create(value) | Call::TestAndSet { value, .. },
            Response::Done(_) | Response::Unknown,
        ) => Some(value),
        _ => None,
    }
}

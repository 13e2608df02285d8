//! Tests the client with faulty servers: truncated, wrong, silent and refusing ones, next to a
//! correct one.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use etcd_follow::{Events, Fault, FollowError, Follower, Start};
use etcd_log::{EventNumber, KeyPath};
use tokio_stream::StreamExt as _;

use crate::timeout;

/// The number of events.
const LAST: u64 = 8;

/// The timeout for waiting: longer than any operation takes on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// A request to a server. `before` is the number of earlier requests for a stream.
struct Request<'a> {
    method: &'a str,
    path: &'a str,
    before: usize,
}

impl Request<'_> {
    fn after(&self) -> u64 {
        self.path.rsplit_once("after=").map_or(0, |(_, number)| number.parse().unwrap())
    }
}

/// The reaction of a server.
enum Reaction {
    /// Sends this text and keeps the connection open.
    Send(String),
    /// Sends this text and closes the connection.
    SendAndClose(String),
}

/// Starts a server and returns its URL. It runs until the test ends.
fn server(react: impl Fn(&Request<'_>) -> Reaction + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (react, streams) = (Arc::new(react), Arc::new(Mutex::new(0)));
    thread::spawn(move || {
        for connection in listener.incoming().map_while(Result::ok) {
            let (react, streams) = (Arc::clone(&react), Arc::clone(&streams));
            thread::spawn(move || serve(&connection, &*react, &streams));
        }
    });
    url
}

/// Responds to one request. Both sides may close the connection at any time.
fn serve(
    mut connection: &TcpStream,
    react: &dyn Fn(&Request<'_>) -> Reaction,
    streams: &Mutex<usize>,
) {
    let mut headers = BufReader::new(connection).lines().map_while(Result::ok);
    let Some(first) = headers.next() else { return };
    headers.find(String::is_empty);
    let [method, path, _] = first.split(' ').collect::<Vec<_>>()[..] else { panic!("{first}") };
    let before = {
        let mut streams = streams.lock().unwrap();
        *streams += usize::from(path.contains("after="));
        streams.saturating_sub(1)
    };
    match react(&Request { method, path, before }) {
        Reaction::Send(text) => {
            let _gone = connection.write_all(text.as_bytes());
            // Wait until the client closes the connection.
            let _ended = std::io::copy(&mut connection, &mut std::io::sink());
        }
        Reaction::SendAndClose(text) => {
            let _gone = connection.write_all(text.as_bytes());
            let _ended = connection.shutdown(Shutdown::Both);
        }
    }
}

fn response(status: &str, body: &str) -> Reaction {
    let length = body.len();
    let cluster = "X-Etcd-Cluster-Id: 00000000000000c1";
    let event = format!("X-Etcd-Event: {LAST}");
    let headers = format!("HTTP/1.1 {status}\r\n{cluster}\r\n{event}\r\nContent-Length: {length}");
    Reaction::SendAndClose(format!("{headers}\r\n\r\n{body}"))
}

/// A response with a stream of messages, in the chunks that a server sends.
fn stream(cluster: &str, messages: impl IntoIterator<Item = String>) -> String {
    let headers =
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked";
    let mut text = format!("{headers}\r\nX-Etcd-Cluster-Id: {cluster}\r\n\r\n");
    for message in messages {
        write!(text, "{:x}\r\n{message}\r\n", message.len()).unwrap();
    }
    text
}

fn message(number: u64) -> String {
    let time = "1970-01-01T00:00:01.000000000+00:00";
    let fields = format!(r#""key":"/a","value":"{number}","index":{number},"event":{number}"#);
    format!("id: {number}\ndata: {{\"action\":\"SET\",{fields},\"time\":\"{time}\"}}\n\n")
}

fn correct_stream(request: &Request<'_>) -> String {
    stream("00000000000000c1", (request.after() + 1..=LAST).map(message))
}

/// The behaviour of a correct machine.
fn correct(request: &Request<'_>) -> Reaction {
    match request.path {
        "/health" => response("200 OK", "{\"health\":\"true\"}\n"),
        "/v1/machines" => response("200 OK", ""),
        _ if request.method == "HEAD" => response("204 No Content", ""),
        _ => Reaction::Send(correct_stream(request)),
    }
}

/// A server with its own behaviour for streams, and otherwise a correct one.
fn with_streams(react: impl Fn(&Request<'_>) -> Reaction + Send + Sync + 'static) -> String {
    let is_stream = |request: &Request<'_>| request.path.contains("after=");
    server(move |request| if is_stream(request) { react(request) } else { correct(request) })
}

/// Receives events up to the last one, and returns their numbers.
async fn numbers(events: &mut Events) -> Result<Vec<u64>, FollowError> {
    let mut numbers = Vec::new();
    while numbers.last() != Some(&LAST) {
        let event = tokio::time::timeout(WAIT_TIMEOUT, events.next())
            .await
            .expect("no event within the time limit");
        numbers.push(event.expect("the stream continues")?.number.0);
    }
    Ok(numbers)
}

/// Follows these machines from the beginning to the last event.
async fn follow(urls: &[&str]) -> Result<Vec<u64>, FollowError> {
    numbers(&mut Follower::new(urls.iter().copied()).events()).await
}

fn all() -> Vec<u64> {
    (1..=LAST).collect()
}

/// Wherever a stream is cut off, even within a line, each complete event is received exactly once.
#[tokio::test]
async fn truncated_stream_is_resumed() {
    timeout::begin();
    let length = stream("00000000000000c1", (1..=LAST).map(message)).len();
    let cut_at = Arc::new(Mutex::new(0));
    let cut = Arc::clone(&cut_at);
    let cutting = with_streams(move |request| {
        let text = correct_stream(request);
        Reaction::SendAndClose(text[..text.len().min(*cut.lock().unwrap())].to_owned())
    });
    let good = server(correct);
    for at in (0..length).step_by(5) {
        *cut_at.lock().unwrap() = at;
        assert_eq!(follow(&[&cutting, &good]).await.unwrap(), all(), "cut at byte {at}");
    }
}

/// The stream ends regularly, after an incomplete message.
#[tokio::test]
async fn incomplete_message_is_discarded() {
    timeout::begin();
    let half = with_streams(|request| {
        let next = message(request.after() + 1);
        let pieces = [next.clone(), message(request.after() + 2)[..next.len() / 2].to_owned()];
        Reaction::SendAndClose(stream("00000000000000c1", pieces) + "0\r\n\r\n")
    });
    assert_eq!(follow(&[&half]).await.unwrap(), all());
}

/// The events that a server sends after a given number.
type Numbering = fn(u64) -> Vec<u64>;

#[tokio::test]
async fn wrong_event_numbers_are_refused() {
    timeout::begin();
    let numberings: [Numbering; 4] = [
        |after| vec![after + 2, after + 3],
        |after| vec![after + 1, after + 1, after + 2],
        |after| vec![after],
        |after| vec![after + 1, after + 3],
    ];
    for numbering in numberings {
        let wrong = with_streams(move |request| {
            let numbers =
                numbering(request.after()).into_iter().filter(|number| *number <= LAST + 3);
            Reaction::Send(stream("00000000000000c1", numbers.map(message)))
        });
        let good = server(correct);
        assert_eq!(follow(&[&wrong, &good]).await.unwrap(), all());
    }
    let wrong = with_streams(|request| {
        Reaction::Send(stream("00000000000000c1", [message(request.after() + 2)]))
    });
    let error = follow(&[&wrong]).await.unwrap_err();
    let FollowError::Broken { source, .. } = error else { panic!("{error}") };
    let (found, expected) = (EventNumber(2), EventNumber(1));
    assert!(
        matches!(*source, Fault::OutOfOrder { found: f, expected: e } if (f, e) == (found, expected))
    );
}

#[tokio::test]
async fn invalid_event_is_reported() {
    timeout::begin();
    for text in [
        "id: 1\ndata: {}\n\n",
        "id: 2\ndata: x\n\n",
        "id: x\n",
        "data: a\n\n",
        &message(1).replace("id: 1", "id: 2"),
    ] {
        let text = text.to_owned();
        let wrong =
            with_streams(move |_| Reaction::Send(stream("00000000000000c1", [text.clone()])));
        let error = follow(&[&wrong]).await.unwrap_err();
        let FollowError::Broken { source, .. } = error else { panic!("{error}") };
        assert!(matches!(*source, Fault::Unreadable(_)), "{source}");
    }
}

#[tokio::test]
async fn deleted_history_ends_the_stream() {
    timeout::begin();
    let reason = "watch from event: 1 is no longer kept; the oldest is 17";
    let gone = with_streams(move |_| response("410 Gone", &format!("{reason}\n")));
    let good = server(correct);
    assert_eq!(follow(&[&gone, &good]).await.unwrap(), all());
    let mut events = Follower::new([&*gone]).start(Start::After(EventNumber(3))).events();
    let error = events.next().await.unwrap().unwrap_err();
    assert!(
        matches!(&error, FollowError::Gone { after: EventNumber(3), said: text, .. } if text == reason),
        "{error}"
    );
    assert!(events.next().await.is_none());
}

/// While one machine lacks the history or rejects the request, another one restarts, for longer
/// than it takes to try both.
#[tokio::test]
async fn permanent_fault_waits_for_a_restarting_machine() {
    timeout::begin();
    for status in ["410 Gone", "400 Bad Request"] {
        let wrong = with_streams(move |_| response(status, "No\n"));
        let restarting = with_streams(|request| match request.before {
            0..3 => Reaction::SendAndClose(String::new()),
            _ => correct(request),
        });
        assert_eq!(follow(&[&wrong, &restarting]).await.unwrap(), all(), "{status}");
    }
    let foreign = with_streams(|_| Reaction::Send(stream("00000000000000c2", [])));
    let restarting = with_streams(|request| match request.before {
        0..3 => response("503 Service Unavailable", "no leader\n"),
        _ => correct(request),
    });
    let follower = Follower::new([&*foreign, &restarting]).cluster("c1".parse().unwrap());
    assert_eq!(numbers(&mut follower.events()).await.unwrap(), all());
}

#[tokio::test]
async fn other_cluster_is_refused() {
    timeout::begin();
    let foreign = with_streams(|request| {
        Reaction::Send(stream("00000000000000c2", (request.after() + 1..=LAST).map(message)))
    });
    let cut = with_streams(|request| {
        Reaction::SendAndClose(stream("00000000000000c1", [message(request.after() + 1)]))
    });
    let good = server(correct);
    assert_eq!(follow(&[&cut, &foreign, &good]).await.unwrap(), all());
    let known = Follower::new([&*foreign]).cluster("c1".parse().unwrap());
    let error = known.events().next().await.unwrap().unwrap_err();
    assert!(matches!(error, FollowError::OtherCluster { .. }), "{error}");
}

#[tokio::test]
async fn follower_leaves_a_silent_or_unhealthy_machine() {
    timeout::begin();
    let silent = with_streams(|request| {
        Reaction::Send(stream("00000000000000c1", [message(request.after() + 1)]))
    });
    let good = server(correct);
    let follower = Follower::new([&*silent, &good]).silence(Duration::from_millis(50));
    assert_eq!(numbers(&mut follower.events()).await.unwrap(), all());
    let unhealthy = server(|request| match request.path {
        "/health" => response("503 Service Unavailable", "no leader\n"),
        path if path.contains("after=") => Reaction::Send(stream(
            "00000000000000c1",
            [message(request.after() + 1), ":\n\n".to_owned()],
        )),
        _ => correct(request),
    });
    assert_eq!(follow(&[&unhealthy, &good]).await.unwrap(), all());
}

/// The exact text of a server's heartbeat.
fn heartbeat(number: u64) -> String {
    format!(":\nid: {number}\n\n")
}

/// The number of heartbeats in a quiet stream.
const QUIET: usize = 10;

/// A stream may be quiet for longer than any fault is tolerated. The client checks the health of
/// the machine each time, and reports no permanent fault.
#[tokio::test]
async fn follower_stays_with_a_machine_without_events() {
    timeout::begin();
    let looks = Arc::new(Mutex::new(0));
    let looked = Arc::clone(&looks);
    let quiet = server(move |request| {
        if request.path == "/health" {
            *looked.lock().unwrap() += 1;
        }
        // Before the last event, the server closes the stream after each heartbeat.
        match request.before {
            _ if !request.path.contains("after=") => correct(request),
            QUIET.. => Reaction::Send(correct_stream(request)),
            _ => Reaction::SendAndClose(stream("00000000000000c1", [heartbeat(request.after())])),
        }
    });
    let faults = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&faults);
    let follower = Follower::new([&*quiet]).on_fault(move |_, fault| {
        recorded.lock().unwrap().push(matches!(fault, Fault::Http(_) | Fault::Io(_)));
    });
    assert_eq!(numbers(&mut follower.events()).await.unwrap(), all());
    assert_eq!(*faults.lock().unwrap(), [true; QUIET]);
    assert_eq!(*looks.lock().unwrap(), QUIET);
}

#[tokio::test]
async fn follower_stays_with_a_machine_at_the_data_limit() {
    timeout::begin();
    stays_despite_health(
        "503 Service Unavailable\r\nx-etcd-condition: data-limit-reached",
        "Full\n",
    )
    .await;
}

async fn stays_despite_health(head: &'static str, body: &'static str) {
    let full = server(move |request| match request.path {
        "/health" => response(head, body),
        path if path.contains("after=") => {
            Reaction::Send(stream("00000000000000c1", [heartbeat(0), message(1)]))
        }
        _ => correct(request),
    });
    let follower = Follower::new([&*full]).on_fault(|_, fault| panic!("{fault}"));
    assert!(follower.events().next().await.unwrap().is_ok());
}

/// With a prefix, the client skips other events: it continues after them, and never before an event
/// that it has returned.
#[tokio::test]
async fn events_outside_the_prefix_are_skipped() {
    timeout::begin();
    let starts = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&starts);
    let url = with_streams(move |request| {
        recorded.lock().unwrap().push(request.after());
        let messages = match request.before {
            0 => [heartbeat(2), message(3), heartbeat(1), heartbeat(5)].to_vec(),
            _ => vec![message(LAST)],
        };
        Reaction::SendAndClose(stream("00000000000000c1", messages))
    });
    let follower = Follower::new([&*url]).prefix(KeyPath::clean("/a").unwrap());
    assert_eq!(numbers(&mut follower.events()).await.unwrap(), [3, LAST]);
    assert_eq!(*starts.lock().unwrap(), [0, 5]);
}

/// Without a prefix, an announcement of skipped events means that events are missing.
#[tokio::test]
async fn skipped_event_without_a_prefix_is_a_fault() {
    timeout::begin();
    let wrong = with_streams(|request| {
        let next = request.after() + 1;
        Reaction::Send(stream("00000000000000c1", [message(next), heartbeat(next + 1)]))
    });
    let good = server(correct);
    assert_eq!(follow(&[&wrong, &good]).await.unwrap(), all());
}

/// The client keeps trying while no machine is available, and reports each fault.
#[tokio::test]
async fn unavailable_machine_is_retried() {
    timeout::begin();
    let later = with_streams(|request| match request.before {
        0..3 => response("503 Service Unavailable", "no leader\n"),
        _ => Reaction::Send(correct_stream(request)),
    });
    let faults = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&faults);
    let follower = Follower::new([&*later]);
    let follower = follower.on_fault(move |url, fault| {
        recorded.lock().unwrap().push((url.to_owned(), fault.to_string()));
    });
    assert_eq!(numbers(&mut follower.events()).await.unwrap(), all());
    let fault = (later.clone(), "status 503: no leader".to_owned());
    assert_eq!(*faults.lock().unwrap(), vec![fault; 3]);
}

#[tokio::test]
async fn addresses_are_learned_from_the_cluster() {
    timeout::begin();
    let good = server(correct);
    let known = server(move |request| match request.path {
        "/v1/machines" => response("200 OK", &good),
        path if path.contains("after=") && request.before == 0 => {
            Reaction::SendAndClose(stream("00000000000000c1", [message(1)]))
        }
        path if path.contains("after=") => response("503 Service Unavailable", "\n"),
        _ => correct(request),
    });
    assert_eq!(follow(&[&known]).await.unwrap(), all());
}

#[tokio::test]
async fn start_now_begins_after_the_last_event() {
    timeout::begin();
    let starts = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&starts);
    let url = with_streams(move |request| {
        recorded.lock().unwrap().push(request.after());
        match request.before {
            // The stream ends before the first event.
            0 => Reaction::SendAndClose(stream("00000000000000c1", [])),
            _ => Reaction::Send(stream("00000000000000c1", [message(LAST + 1)])),
        }
    });
    let mut events = Follower::new([&*url]).start(Start::Now).events();
    let event = tokio::time::timeout(WAIT_TIMEOUT, events.next()).await.unwrap().unwrap().unwrap();
    assert_eq!(event.number, EventNumber(LAST + 1));
    assert_eq!(*starts.lock().unwrap(), [LAST, LAST]);
}

#[tokio::test]
async fn rejection_or_invalid_address_ends_the_stream() {
    timeout::begin();
    let refusing = with_streams(|_| response("400 Bad Request", "No\n"));
    let error = follow(&[&refusing]).await.unwrap_err();
    assert!(matches!(error, FollowError::Refused { status: 400, .. }), "{error}");
    let error = follow(&["https://127.0.0.1:1"]).await.unwrap_err();
    assert!(matches!(error, FollowError::Address(_)), "{error}");
    assert!(matches!(follow(&[]).await, Err(FollowError::Address(_))));
}

/// A response to `HEAD` has no body, and a port that requires TLS does not name its cluster.
#[tokio::test]
async fn rejection_contains_the_reason() {
    timeout::begin();
    let forbidden = "not allowed: read /";
    let no_permission = server(move |request| match request.method {
        "HEAD" => response("403 Forbidden", ""),
        _ => response("403 Forbidden", forbidden),
    });
    let https = "this port speaks TLS: use https://";
    let tls = server(move |_| {
        let headers = format!("HTTP/1.1 400 Bad Request\r\nContent-Length: {}", https.len());
        Reaction::SendAndClose(format!("{headers}\r\n\r\n{https}"))
    });
    for (url, expected) in [(no_permission, forbidden), (tls, https)] {
        let mut events = Follower::new([url]).start(Start::Now).events();
        let end = tokio::time::timeout(WAIT_TIMEOUT, events.next()).await.unwrap().unwrap();
        let Err(FollowError::Refused { said, .. }) = end else { panic!("{end:?}") };
        assert_eq!(said, expected);
    }
}

/// Only the lines of a stream may be long.
#[tokio::test]
async fn long_rejection_is_not_read() {
    timeout::begin();
    for (length, is_read) in [(64 << 10, true), ((64 << 10) + 1, false)] {
        let url = with_streams(move |request| match request.before {
            0 => response("400 Bad Request", &"x".repeat(length)),
            _ => response("400 Bad Request", "No"),
        });
        let error = follow(&[&url]).await.unwrap_err().to_string();
        assert_eq!(error.contains("xxx"), is_read, "{length}");
    }
}

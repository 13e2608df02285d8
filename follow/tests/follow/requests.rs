//! Tests the requests of the client with servers that send prepared responses.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use etcd_follow::{Client, ClientError, Fault, Lines, Method, Request};
use etcd_log::{Index, KeyPath};

use crate::timeout;

const BUSY: &str = "503 Service Unavailable";

/// A server, and the headers of the requests that it has received.
struct Machine {
    url: String,
    requests: Receiver<Vec<String>>,
}

/// Starts a server that sends one of these texts on each connection, and closes it. Requests must have
/// no body.
fn machine(responses: impl Into<Vec<String>>) -> Machine {
    let (listener, responses) = (TcpListener::bind("127.0.0.1:0").unwrap(), responses.into());
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (received, requests) = channel();
    std::thread::spawn(move || {
        for (response, stream) in responses.into_iter().zip(listener.incoming()) {
            let mut stream = stream.unwrap();
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let _unread = received.send(lines.take_while(|line| !line.is_empty()).collect());
            // The client may close the connection early.
            let _written = stream.write_all(response.as_bytes());
        }
    });
    Machine { url, requests }
}

fn response(status: &str, body: &str) -> String {
    let headers = format!("X-Etcd-Cluster-Id: c1\r\nContent-Length: {}", body.len());
    format!("HTTP/1.1 {status}\r\nConnection: close\r\n{headers}\r\n\r\n{body}")
}

/// Returns a response whose body has a chunk for each byte.
fn in_pieces(body: &str) -> String {
    let chunks: Vec<_> = body.chars().map(|byte| format!("1\r\n{byte}\r\n")).collect();
    let headers = "X-Etcd-Cluster-Id: c1\r\nTransfer-Encoding: chunked";
    format!("HTTP/1.1 200 OK\r\n{headers}\r\n\r\n{}0\r\n\r\n", chunks.concat())
}

async fn lines(client: &mut Client) -> Result<Lines, ClientError> {
    let request = Request::new(Method::GET, "/").streamed().retry_for(Duration::ZERO);
    Ok(client.send(request).await?.check()?.into_lines())
}

async fn lines_of(response: String) -> Lines {
    lines(&mut Client::new([machine([response]).url])).await.unwrap()
}

/// Machines with a server error are skipped. The error is returned only if no other machine responds.
#[tokio::test]
async fn unavailable_machine_is_skipped() {
    timeout::begin();
    let busy = || machine([response(BUSY, "no leader\n")]).url;
    let mut client = Client::new([busy(), machine([response("200 OK", "1\n")]).url]);
    assert_eq!(lines(&mut client).await.unwrap().next().await.unwrap().unwrap(), "1");
    let mut client = Client::new([machine([String::new()]).url, busy(), machine([]).url]);
    let refused = lines(&mut client).await.unwrap_err();
    assert!(matches!(&refused, ClientError::Refused { message, .. } if message == "no leader"));
}

#[tokio::test]
async fn code_of_an_error_comes_from_its_header() {
    timeout::begin();
    let status = "400 Bad Request\r\nX-Etcd-Error: not-a-file";
    let url = machine([response(status, "any text: /My App\n")]).url;
    let original = Client::new([url]);
    let mut clone = original.clone();
    assert_eq!(clone.urls(), original.urls());

    let refused = clone.send(Request::new(Method::GET, "/")).await.unwrap();
    assert_eq!(refused.message(), "any text: /My App");
    assert_eq!(refused.code(), "not-a-file");
}

#[tokio::test]
async fn unanswered_preview_is_no_write_with_an_unknown_outcome() {
    timeout::begin();
    for dry_run in [true, false] {
        let request = Request::new(Method::POST, "/v1/undo/a").query("dry_run", dry_run);
        let mut client = Client::new([machine([String::new()]).url]);
        let error = client.send(request.retry_for(Duration::ZERO)).await.unwrap_err();
        assert_eq!(error.to_string().contains("may or may not"), !dry_run, "{error}");
    }
}

/// A client error would be the same on every machine.
#[tokio::test]
async fn client_error_is_not_retried_elsewhere() {
    timeout::begin();
    let first = machine([response("400 Bad Request", &"No, ".repeat(4096))]).url;
    let mut client = Client::new([first.clone(), machine([response("200 OK", "1\n")]).url]);
    let refused = lines(&mut client).await.unwrap_err();
    let ClientError::Refused { url, message, .. } = refused else { panic!("{refused}") };
    assert_eq!((url, message.len()), (first, 4096));
}

#[tokio::test]
async fn write_of_a_key_is_repeated_with_the_same_idempotency_key() {
    timeout::begin();
    let written = || response("200 OK", r#"{"index":7}"#);
    let one = machine([String::new(), written(), written()]);
    let two = machine([response("504 Gateway Timeout", "outcome unknown\n")]);
    let mut client = Client::new([&one.url, &two.url]).token("t0ken").unwrap();
    for _ in 0..2 {
        assert_eq!(client.set(&KeyPath::clean("/a").unwrap(), "").await.unwrap(), Index(7));
    }
    let sent: Vec<_> = one.requests.try_iter().chain(two.requests.try_iter()).collect();
    let key = |at: usize| sent[at].iter().find(|line| line.starts_with("idempotency-key")).unwrap();
    assert!(key(0) == key(1) && key(0) == key(3) && key(0) != key(2), "{sent:?}");
    for line in ["authorization: Bearer t0ken".to_owned(), one.url.replace("http://", "host: ")] {
        assert!(sent[0].contains(&line), "{sent:?}");
    }
}

#[tokio::test]
async fn other_write_is_repeated_only_if_it_has_not_happened() {
    timeout::begin();
    for (first, is_repeated) in [
        (String::new(), false),
        (response("504 Gateway Timeout", "outcome unknown\n"), false),
        (response(BUSY, "no leader\n"), true),
    ] {
        let other = machine([response("200 OK", "")]);
        let mut client = Client::new([&machine([first]).url, &other.url]);
        let result = client.send(Request::new(Method::POST, "/v1/auth/tokens")).await;
        let is_unknown = matches!(result, Err(ClientError::OutcomeUnknown { .. }));
        assert_eq!((is_unknown, other.requests.try_recv().is_ok()), (!is_repeated, is_repeated));
    }
}

#[tokio::test]
async fn missing_key_is_no_error() {
    timeout::begin();
    let missing = || response("404 Not Found", "key not found\n");
    let found = || response("200 OK", "80");
    let mut client = Client::new([machine([found(), missing(), found(), missing()]).url]);
    let key = KeyPath::clean("/a").unwrap();
    assert_eq!(client.get(&key).await.unwrap().unwrap(), "80");
    assert_eq!(client.get(&key).await.unwrap(), None);
    assert!(client.delete(&key).await.unwrap() && !client.delete(&key).await.unwrap());
}

/// Each byte of a line that arrives in many parts is searched once.
#[tokio::test]
async fn line_length_is_limited() {
    timeout::begin();
    let max = 16 << 20;
    let long = "x".repeat(max - 1);
    let mut lines = lines_of(response("200 OK", &format!("{long}\n1"))).await.max_bytes(max);
    assert_eq!(lines.next().await.unwrap().unwrap(), long);
    assert_eq!(lines.next().await.unwrap().unwrap(), "1");
    let mut lines = lines_of(response("200 OK", &long.repeat(2))).await.max_bytes(max);
    let error = lines.next().await.unwrap_err();
    assert!(matches!(error, ClientError::Body { source: Fault::TooLong { .. }, .. }), "{error}");
}

#[tokio::test]
async fn lines_may_arrive_in_any_pieces() {
    timeout::begin();
    let mut lines = lines_of(in_pieces("first\n\nsecond line\nthird")).await;
    for line in ["first", "", "second line", "third"] {
        assert_eq!(lines.next().await.unwrap().unwrap(), line);
    }
    assert_eq!((lines.next().await.unwrap(), lines.next().await.unwrap()), (None, None));
}

/// A value may contain what separates two objects.
#[tokio::test]
async fn elements_of_an_array_are_read_one_by_one() {
    timeout::begin();
    let objects = [r#"{"value":"},{\"action\"}]","ttl":-1}"#, r#"{"a":[{},{"action":1}]}"#, "{}"];
    let body = format!("[{}]\n", objects.join(", "));
    for text in [response("200 OK", &body), in_pieces(&body)] {
        let mut array = lines_of(text).await;
        assert!(array.is_array().await.unwrap());
        for object in objects {
            assert_eq!(array.next_element().await.unwrap().unwrap(), object);
        }
        assert_eq!(array.next_element().await.unwrap(), None);
    }
    for incomplete in ["[", r#"[{"a":"#] {
        assert!(lines_of(in_pieces(incomplete)).await.next_element().await.is_err());
    }
    assert!(!lines_of(in_pieces("{}\n")).await.is_array().await.unwrap());
}

#[tokio::test]
async fn refusal_of_a_retry_does_not_hide_that_the_write_may_have_happened() {
    timeout::begin();
    let (key, lost) =
        (KeyPath::clean("/a").unwrap(), || response("504 Gateway Timeout", "Unknown\n"));
    let written = response("200 OK", r#"{"index":7}"#);
    let url = machine([lost(), response("429 Too Many Requests", "Wait\n"), written]).url;
    assert_eq!(Client::new([url]).set(&key, "").await.unwrap(), Index(7));
    let url = machine([lost(), response("401 Unauthorized", "Wrong Password\n")]).url;
    let error = Client::new([url]).set(&key, "").await.unwrap_err();
    assert!(matches!(error, ClientError::OutcomeUnknown { .. }), "{error}");
}

#[tokio::test]
async fn full_disk_does_not_hide_that_the_write_may_have_happened() {
    timeout::begin();
    let full = || response("507 Insufficient Storage\r\nX-Etcd-Error: disk-full", "Disk Full\n");
    let write = || Request::new(Method::PUT, "/v1/keys/a").idempotent().retry_for(Duration::ZERO);

    let refused = Client::new([machine([full()]).url]).send(write()).await.unwrap();
    assert_eq!(refused.code(), "disk-full");

    let lost = machine([response("504 Gateway Timeout", "Unknown\n")]).url;
    let error = Client::new([lost, machine([full()]).url]).send(write()).await.unwrap_err();
    assert!(matches!(error, ClientError::OutcomeUnknown { .. }), "{error}");
}

//! Watches against a real process: streams, cursors, history and timeouts.

use std::collections::HashMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value;
use socket2::{Domain, Socket, Type};
use tempfile::TempDir;

use crate::support::{Server, WAIT_TIMEOUT, eventually};

fn small_ring() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "-m", "10"]);
    (dir, server)
}

fn write(server: &Server, from: usize, to: usize) {
    for number in from..to {
        let reply = server.post(&format!("/v1/keys/k/{number}"), &[("value", "x")]);
        assert_eq!(reply.status, 200);
    }
}

#[test]
fn stream_continues_from_history_to_live_events_without_gap_or_repeat() {
    let (_dir, server) = small_ring();
    write(&server, 0, 100);
    let mut stream = server.lines("/v1/watch/k?stream=true&index=1", &[]);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| write(&server, 100, 200));
        for number in 0..200 {
            let line = stream.next().unwrap();
            assert!(line.contains(&format!(r#""key":"/k/{number}""#)), "{number}: {line}");
            // There are two earlier events: the creation of the cluster and its first machine.
            assert!(line.contains(&format!(r#""event":{},"#, number + 3)), "{number}: {line}");
        }
        writer.join().unwrap();
    });
}

/// A watch that falls behind a small ring, catches up, and falls behind again must not return
/// events that are left over from an earlier replay.
#[test]
fn stream_that_alternates_between_log_and_ring_repeats_nothing() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "-m", "3"]);
    write(&server, 0, 50);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            let mut stream = server.lines("/v1/watch/k?stream=true&index=3", &[]);
            scope.spawn(move || {
                for number in 0..600 {
                    let line = stream.next().unwrap();
                    assert!(
                        line.contains(&format!(r#""event":{},"#, number + 3)),
                        "{number}: {line}"
                    );
                }
            });
        }
        for part in 0..5 {
            let (server, from) = (&server, 50 + part * 110);
            scope.spawn(move || write(server, from, from + 110));
        }
    });
}

#[test]
fn watch_older_than_the_ring_is_served_from_the_log() {
    let (_dir, server) = small_ring();
    write(&server, 0, 50);
    for index in [3, 10, 30, 52] {
        let line = server.get(&format!("/v1/watch/k?index={index}")).body;
        let expected = format!(
            "{{\"action\":\"SET\",\"key\":\"/k/{}\",\"value\":\"x\",\"newKey\":true,\"index\":{index}}}\n",
            index - 3
        );
        assert_eq!(line, expected);
    }
}

#[test]
fn watch_of_the_past_gets_the_same_bytes_as_a_live_one() {
    let (_dir, server) = small_ring();
    let mut live = server.lines("/v1/watch/?stream=true&after=2", &[]);
    server.post("/v1/keys/ttl", &[("value", "x"), ("ttl", "100")]);
    write(&server, 0, 30);
    let live: Vec<_> = (0..31).map(|_| live.next().unwrap()).collect();
    let old: Vec<_> =
        server.lines("/v1/watch/?stream=true&after=2&timeout=5", &[]).take(31).collect();
    assert_eq!(live, old);
}

#[test]
fn server_sent_events_resume_after_the_last_event_id() {
    let (_dir, server) = small_ring();
    write(&server, 0, 20);
    let accept = ("Accept", "text/event-stream");
    let mut stream = server.lines("/v1/watch/k?index=1", &[accept]);
    assert_eq!(stream.next().unwrap(), "id: 3");
    assert!(stream.next().unwrap().starts_with(r#"data: {"action":"SET","key":"/k/0","#));
    assert_eq!(stream.next().unwrap(), "");
    drop(stream);
    let mut stream = server.lines("/v1/watch/k?index=1", &[accept, ("Last-Event-ID", "7")]);
    assert_eq!(stream.next().unwrap(), "id: 8");
    let mut stream = server.lines("/v1/watch/k?after=21", &[accept]);
    assert_eq!(stream.next().unwrap(), "id: 22");
}

#[test]
fn watch_that_times_out_returns_where_to_continue() {
    let (_dir, server) = small_ring();
    write(&server, 0, 3);
    let nothing = server.get("/v1/watch/elsewhere?timeout=0.05");
    assert_eq!((nothing.status, &*nothing.body), (204, ""));
    assert_eq!(nothing.number("x-etcd-event"), 5);
    server.post("/v1/keys/elsewhere", &[("value", "x")]);
    let next = server.get("/v1/watch/elsewhere?after=5");
    assert_eq!(next.number("x-etcd-event"), 6);
    // A stream that reaches its timeout just ends.
    let ended = server.get("/v1/watch/elsewhere?stream=true&after=6&timeout=0.05");
    assert_eq!((ended.status, &*ended.body), (200, ""));
}

#[test]
fn watch_prefix_matches_whole_path_segments() {
    let (_dir, server) = small_ring();
    server.post("/v1/keys/foobar", &[("value", "x")]);
    server.post("/v1/keys/foo/bar", &[("value", "x")]);
    assert!(server.get("/v1/watch/foo?index=1").body.contains(r#""key":"/foo/bar""#));
}

#[test]
fn rejected_command_creates_no_event() {
    let (_dir, server) = small_ring();
    server.delete("/v1/keys/a");
    server.post("/v1/testAndSet/a", &[("prevValue", "x"), ("value", "y")]);
    let nothing = server.get("/v1/watch/a?index=1&timeout=0.05");
    assert_eq!((nothing.status, nothing.number("x-etcd-index")), (204, 4));
}

/// Opens a stream that is not read. Its receive buffer is small, so it soon blocks.
fn idle_client(server: &Server) -> TcpStream {
    let address: SocketAddr = server.url.trim_start_matches("http://").parse().unwrap();
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(1 << 16).unwrap();
    socket.connect(&address.into()).unwrap();
    let mut stream = TcpStream::from(socket);
    let request = "GET /v1/watch/k?stream=true&index=1 HTTP/1.1\r\nHost: localhost\r\n\r\n";
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

#[test]
fn client_that_does_not_read_delays_no_other_request() {
    let (_dir, server) = small_ring();
    let mut idle_clients: Vec<_> = (0..20).map(|_| idle_client(&server)).collect();
    // 10 MiB in all, more than a socket buffer holds: 4 MiB by default.
    let big = "x".repeat(1 << 17);
    for _ in 0..40 {
        // A busy computer may need longer than the default limit of 5 seconds. A blocked write
        // would never finish.
        let reply = server.post("/v1/keys/k/0?timeout=50", &[("value", &big)]);
        assert_eq!(reply.status, 200, "{}", reply.body);
    }
    // Another watch is served meanwhile, from history and live.
    assert!(server.get("/v1/watch/k?index=40").body.contains(r#""index":40}"#));
    // A client that resumes reading gets all events in order.
    let mut woken = idle_clients.pop().unwrap();
    let mut read = Vec::new();
    let mut chunk = vec![0; 1 << 16];
    let last = br#""event":42,"#;
    while !read.windows(last.len()).any(|window| window == last) {
        let length = woken.read(&mut chunk).unwrap();
        assert!(length > 0, "the stream ended");
        // Skips the long values; only the rest of each line matters.
        read.extend(chunk[..length].iter().filter(|byte| **byte != b'x'));
    }
    let text = String::from_utf8_lossy(&read);
    let places: Vec<_> =
        (3..=42).map(|event| text.find(&format!(r#""event":{event},"#)).unwrap()).collect();
    assert!(places.is_sorted());
}

/// Sets this many keys below `/k`, a hundred different ones, with many concurrent writers.
fn write_many(server: &Server, count: usize) {
    const WRITERS: usize = 50;
    let address = server.url.trim_start_matches("http://");
    let body = format!("value={}", "x".repeat(2000));
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let body = &body;
            scope.spawn(move || {
                let mut stream = TcpStream::connect(address).unwrap();
                stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
                let mut responses = BufReader::new(stream.try_clone().unwrap());
                for number in 0..count / WRITERS {
                    let key = (writer + number * WRITERS) % 100;
                    let length = body.len();
                    let headers = format!(
                        "PUT /v1/keys/k/{key}?timeout=50 HTTP/1.1\r\nHost: localhost\r\n\
                         Content-Length: {length}\r\n\r\n"
                    );
                    stream.write_all((headers + body).as_bytes()).unwrap();
                    let mut line = String::new();
                    responses.read_line(&mut line).unwrap();
                    assert_eq!(line, "HTTP/1.1 200 OK\r\n");
                    // The last line of a response is the only one without a carriage return.
                    while line.ends_with("\r\n") {
                        line.clear();
                        responses.read_line(&mut line).unwrap();
                    }
                }
            });
        }
    });
}

/// A client that does not read for 5,000 events still gets all of them in order. They are not
/// buffered: for each of the 20 clients, that would take 10 MiB. (A client that reads nothing for
/// two minutes is disconnected, so many more events would be too many for a slow computer.)
#[test]
#[ignore = "slow_machine"]
fn slow_stream_continues_from_the_log() {
    const EVENTS: usize = 5_000;
    let (_dir, server) = small_ring();
    write_many(&server, 500);
    let idle_clients: Vec<_> = (0..20).map(|_| idle_client(&server)).collect();
    let before = server.resident_kib();
    write_many(&server, EVENTS - 500);
    let grown = server.resident_kib().saturating_sub(before);
    assert!(grown < 100 << 10, "memory grew by {grown} KiB");
    for idle_client in idle_clients.into_iter().take(2) {
        idle_client.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        // Each event is a chunk of its own.
        let lines = BufReader::new(idle_client).lines().map(Result::unwrap);
        let mut events = lines.filter(|line| line.starts_with('{'));
        for number in 3..EVENTS + 3 {
            let line = events.next().unwrap();
            assert!(line.contains(&format!(r#""event":{number},"#)), "{number}: {line}");
        }
    }
}

/// Makes many changes, of which a ring of 20 events holds only the last. Returns the lines of a
/// live stream.
fn changes(server: &Server) -> Vec<String> {
    let live = server.lines("/v1/watch/?stream=true&after=0", &[]);
    server.post("/v1/keys/k/short", &[("value", "x"), ("ttl", "1")]);
    for number in 0..15 {
        let key = format!("/v1/keys/k/{number}");
        server.post(&key, &[("value", "x"), ("ttl", "1000")]);
        server.post(&key, &[("value", "a \"value\"")]);
        if number % 3 == 0 {
            server.delete(&key);
            // The second deletion is rejected, but takes an index.
            server.delete(&key);
        }
    }
    assert_eq!(server.get("/v1/watch/k/short?action=expire&after=0").status, 200);
    let last = server.post("/v1/keys/k/end", &[("value", "x")]).number("x-etcd-event");
    live.take(usize::try_from(last).unwrap()).collect()
}

/// Asserts that watches from every position return the same lines as the live stream. Returns the
/// responses to long polls, by index.
fn responses(server: &Server, live: &[String]) -> HashMap<u64, String> {
    let index = |line: &String| serde_json::from_str::<Value>(line).unwrap()["index"].as_u64();
    let mut responses = HashMap::new();
    for after in 0..live.len() {
        let stream = server.lines(&format!("/v1/watch/?stream=true&after={after}"), &[]);
        assert!(stream.take(live.len() - after).eq(live[after..].iter().cloned()), "{after}");
    }
    for from in 1..=live.last().and_then(index).unwrap() {
        let expected: Vec<_> = live.iter().filter(|line| index(line) >= Some(from)).collect();
        let stream = server.lines(&format!("/v1/watch/?stream=true&index={from}"), &[]);
        assert!(stream.take(expected.len()).eq(expected.into_iter().cloned()), "{from}");
        responses.insert(from, server.get(&format!("/v1/watch/?index={from}")).body);
    }
    responses
}

/// From the ring and the event store, from the event store alone, and from events that are
/// restored from the log.
#[test]
#[ignore = "slow_machine"]
fn watch_from_any_index_gets_the_same_bytes_from_any_source() {
    let dir = TempDir::new().unwrap();
    let args = ["-c", "0", "-s", "0", "-m", "20", "--checkpoint-bytes", "2000"];
    let server = Server::start_with(dir.path(), &args);
    let live = changes(&server);
    let expected = responses(&server, &live);
    assert!(server.stop("-TERM").0.success());
    let server = Server::start_with(dir.path(), &args);
    assert_eq!(responses(&server, &live), expected);
    assert!(server.stop("-TERM").0.success());
    fs::remove_dir_all(dir.path().join("events")).unwrap();
    let server = Server::start_with(dir.path(), &args);
    assert_eq!(responses(&server, &live), expected);
}

#[test]
fn watch_that_times_out_in_history_returns_its_position() {
    let (_dir, server) = small_ring();
    write(&server, 0, 30);
    // No event matches. The timeout ends either before or just after the log has been replayed,
    // and the response says how far that came.
    let nothing = server.get("/v1/watch/elsewhere?index=5&timeout=0");
    assert_eq!(nothing.status, 204);
    match nothing.header("x-etcd-event") {
        "" => assert_eq!(nothing.number("x-etcd-index"), 4),
        event => assert_eq!(event, "32"),
    }
}

#[test]
fn watch_from_a_future_index_returns_that_index() {
    let (_dir, server) = small_ring();
    let nothing = server.get("/v1/watch/k?index=1000&timeout=0.05");
    assert_eq!((nothing.status, nothing.number("x-etcd-index")), (204, 999));
    assert_eq!(nothing.header("x-etcd-event"), "");
}

#[test]
fn watch_ends_cleanly_when_the_machine_stops() {
    let (_dir, server) = small_ring();
    let mut stream = server.lines("/v1/watch/k?stream=true&index=1", &[]);
    write(&server, 0, 1);
    stream.next().unwrap();
    let (status, _) = server.stop("-TERM");
    assert!(status.success());
    assert_eq!(stream.next(), None);
}

/// Sends a request on a new connection.
fn send(server: &Server, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

/// Reads up to the end of a text.
fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let (mut text, mut byte) = (Vec::new(), [0]);
    while !text.ends_with(end.as_bytes()) {
        stream.read_exact(&mut byte).unwrap();
        text.extend(byte);
    }
    String::from_utf8(text).unwrap()
}

#[test]
fn connection_serves_other_requests_between_watches() {
    let (_dir, server) = small_ring();
    let index = server.post("/v1/keys/w", &[("value", "old")]).number("x-etcd-index");
    let headers = |line: &str| format!("{line} HTTP/1.1\r\nHost: localhost\r\n");
    let put =
        |value| headers("PUT /v1/keys/a") + &format!("Content-Length: 7\r\n\r\nvalue={value}");
    let stream = format!("GET /v1/watch/w?stream=true&index={index}&timeout=0.05");
    let steps = [
        // These two are parked, since no other request comes before them.
        (headers("GET /v1/watch/w?timeout=0.05") + "\r\n", "204", "x-etcd-event", "\r\n\r\n"),
        (headers(&stream) + "\r\n", "200 OK", "old", "\r\n0\r\n\r\n"),
        (put(1), "200 OK", r#""value":"1""#, "}\n"),
        (headers(&format!("GET /v1/watch/w?index={index}")) + "\r\n", "200 OK", "old", "}\n"),
        (put(2), "200 OK", r#""value":"2""#, "}\n"),
        (headers("GET /v1/watch/w?timeout=0.05") + "\r\n", "204", "x-etcd-event", "\r\n\r\n"),
        (headers(&stream) + "\r\n", "200 OK", "old", "\r\n0\r\n\r\n"),
        (headers("GET /v1/keys/a") + "\r\n", "200 OK", r#""value":"2""#, "}\n"),
    ];
    let all: String = steps.iter().map(|(request, ..)| request.as_str()).collect();
    for is_pipelined in [false, true] {
        let mut stream = send(&server, if is_pipelined { &all } else { "" });
        for (request, status, part, end) in &steps {
            if !is_pipelined {
                stream.write_all(request.as_bytes()).unwrap();
            }
            let reply = read_until(&mut stream, end);
            assert!(reply.starts_with(&format!("HTTP/1.1 {status}")), "{request}: {reply}");
            assert!(reply.contains(part), "{request}: {reply}");
            assert_eq!(reply.matches("x-etcd-cluster-id: ").count(), 1, "{reply}");
        }
    }
}

/// With the buffers of an ordinary connection, it would take more than 12 KiB.
#[test]
fn waiting_watch_takes_less_than_10_kib() {
    const WATCHES: usize = 300;
    for query in ["", "?stream=true"] {
        let (_dir, server) = small_ring();
        let request = format!("GET /v1/watch/w{query} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        let mut streams = Vec::new();
        let mut grow_to = |count: usize| {
            while streams.len() < count {
                streams.push(send(&server, &request));
                // Otherwise the buffers of many new connections may exist at the same time.
                assert_eq!(server.get("/version").status, 200);
            }
            let counted = format!("\netcd_debugging_mvcc_watcher_total {count}\n");
            eventually("all wait", || server.get("/metrics").body.contains(&counted));
            server.allocated_kib()
        };
        let before = grow_to(20);
        let grown = grow_to(20 + WATCHES).saturating_sub(before);
        assert!(grown < 10 * WATCHES as u64, "{grown} KiB for {WATCHES} watches{query}");
    }
}

//! Large responses: each shows a single state, however slowly it is read, and is never truncated
//! unnoticed.

use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use socket2::{Domain, SockRef, Socket, Type};
use tempfile::TempDir;

use crate::support::{Server, WAIT_TIMEOUT, eventually};

const KEYS: usize = 200;

/// The path of the directory.
pub(super) const NOW: &str = "/v1/keys/d";

/// The size of a value apart from its number. All values together have 10 MiB, more than the socket
/// buffers hold.
const PADDING: usize = 50 << 10;

fn value(number: usize) -> String {
    format!("{number}-{}", "v".repeat(PADDING))
}

fn set(server: &Server, number: usize) {
    let key = format!("/v1/keys/d/{:03}?timeout=50", number % KEYS);
    assert_eq!(server.post(&key, &[("value", &value(number))]).status, 200);
}

/// Creates a directory in which write N sets key N modulo [`KEYS`] and has index N + 3.
pub(crate) fn large() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    (0..KEYS).for_each(|number| set(&server, number));
    (dir, server)
}

/// The number of the write that set a key last, after write `last`.
fn last_write_to(key: usize, last: usize) -> usize {
    last - (last + KEYS - key) % KEYS
}

/// The expected response for the directory at an index.
fn array(index: u64) -> String {
    let last = usize::try_from(index).unwrap() - 3;
    let mut all = String::new();
    for key in 0..KEYS {
        let (sign, value) = (if key == 0 { '[' } else { ',' }, value(last_write_to(key, last)));
        let line =
            format!(r#"{{"action":"GET","key":"/d/{key:03}","value":"{value}","index":{index}}}"#);
        write!(all, "{sign}{line}").unwrap();
    }
    all + "]\n"
}

fn list(index: u64) -> String {
    let last = usize::try_from(index).unwrap() - 3;
    let child = |key| {
        format!(r#"{{"Key":"{key:03}","Value":"{}","Type":"f"}}"#, value(last_write_to(key, last)))
    };
    (0..KEYS).map(child).collect::<Vec<_>>().join(" ") + "\n"
}

/// Sends a request on a connection with a small receive buffer.
pub(super) fn ask(server: &Server, path: &str, version: &str) -> TcpStream {
    let address: SocketAddr = server.url.trim_start_matches("http://").parse().unwrap();
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(1 << 16).unwrap();
    socket.connect(&address.into()).unwrap();
    let mut stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let request =
        format!("GET {path} HTTP/{version}\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

fn assert_connection_reset(idle_client: &TcpStream) {
    let mut error = None;
    eventually("the connection of a client that does not read is reset", || {
        error = SockRef::from(idle_client).take_error().unwrap();
        error.is_some()
    });
    assert_eq!(error.unwrap().kind(), std::io::ErrorKind::ConnectionReset);
}

#[test]
#[ignore = "slow_machine"]
fn large_response_shows_one_state_during_writes() {
    let (_dir, server) = large();
    std::thread::scope(|scope| {
        let server = &server;
        let writer = scope.spawn(move || (KEYS..KEYS + 60).for_each(|number| set(server, number)));
        let readers: Vec<_> = (0..2)
            .map(|reader| {
                scope.spawn(move || {
                    for _ in 0..3 {
                        let path = if reader == 0 { "/v1/keys/d" } else { "/v1/list/d" };
                        let reply = server.get(path);
                        assert_eq!(reply.status, 200, "{}", reply.body);
                        assert_eq!(reply.header("content-length"), "");
                        let index = reply.number("x-etcd-index");
                        let expected = if reader == 0 { array(index) } else { list(index) };
                        assert!(reply.body == expected, "at {index}");
                    }
                })
            })
            .collect();
        writer.join().unwrap();
        for reader in readers {
            reader.join().unwrap();
        }
    });
    // Complete, as lines, and in a page that is large itself.
    let lines = server.get("/v1/keys/d?recursive=true").body;
    assert_eq!(lines.lines().count(), KEYS);
    let part = server.get("/v1/keys/d?recursive=true&limit=150");
    assert_eq!((part.body.lines().count(), part.next_entry()), (150, "150"));
    let mut followed = server.lines("/v1/keys/d?recursive=true&stream=true", &[]);
    assert!(followed.by_ref().take(KEYS).eq(lines.lines()));
    assert!(followed.next().unwrap().starts_with(r#"{"action":"STATE","key":"/d","#));
    set(&server, KEYS + 60);
    assert!(followed.next().unwrap().starts_with(r#"{"action":"SET","key":"/d/060","#));
}

/// The connection of a client that does not read is reset, so that it cannot take the response for
/// complete. Other clients are served meanwhile.
#[test]
#[ignore = "slow_machine"]
fn connection_of_a_client_that_does_not_read_is_reset() {
    let (_dir, server) = large();
    let mut idle_clients: Vec<_> = ["1.0", "1.1"].map(|version| ask(&server, NOW, version)).into();
    // More requests than there are permits for large responses. The others have to wait.
    let before = server.resident_kib();
    idle_clients.extend((2..16).map(|_| ask(&server, NOW, "1.1")));
    // The whole tree changes meanwhile. The old one is kept once for all responses, and only a few
    // chunks of each response are in memory.
    (KEYS..2 * KEYS).for_each(|number| set(&server, number));
    let grown = server.resident_kib().saturating_sub(before);
    assert!(grown < 100 << 10, "memory grew by {grown} KiB; each response alone has 10 MiB");
    // Reads of the past have permits of their own.
    let then = server.get("/v1/keys/d/000?at=3");
    assert_eq!(then.status, 200, "{}", then.body);
    idle_clients.iter().for_each(assert_connection_reset);
    // Permits are available again, and a client that reads gets the full response.
    let mut reply = String::new();
    ask(&server, NOW, "1.0").read_to_string(&mut reply).unwrap();
    let (headers, body) = reply.split_once("\r\n\r\n").unwrap();
    assert!(headers.starts_with("HTTP/1."), "{headers}");
    assert_eq!(body, array(2 * KEYS as u64 + 2));
}

/// A thousand clients request large responses and do not read them. The responses take no memory,
/// and small requests are answered at once.
#[test]
#[ignore = "slow_machine"]
fn thousand_clients_that_do_not_read_delay_no_other_request() {
    let (_dir, server) = large();
    let before = server.resident_kib();
    let begun = Instant::now();
    let idle_clients: Vec<_> = (0..1000).map(|_| ask(&server, NOW, "1.1")).collect();
    (KEYS..2 * KEYS).for_each(|number| set(&server, number));
    let agent = server.agent(Duration::from_secs(5));
    let small = agent.get(format!("{}/v1/keys/d/000", server.url)).call();
    assert_eq!(small.unwrap().status(), 200);
    let grown = server.resident_kib().saturating_sub(before);
    assert!(grown < 100 << 10, "memory grew by {grown} KiB; each response alone has 10 MiB");
    // Reading a response would make room for another, so first each must have begun.
    for idle_client in &idle_clients {
        let _has_begun = idle_client.peek(&mut [0]);
    }
    // All but a few get an error. Which ones does not depend on the order of their requests.
    let is_refused = |mut idle_client: TcpStream| {
        let mut response = Vec::new();
        let _ended = idle_client.read_to_end(&mut response);
        response.ends_with(b"too many large responses in progress\n")
    };
    let refused = idle_clients.into_iter().map(is_refused).filter(|is_refused| *is_refused).count();
    // Every ten seconds, clients that do not read are disconnected, and as many others are served.
    let few = 16 * (1 + begun.elapsed().as_secs() / 10);
    assert!(
        refused as u64 + few >= 1000,
        "{refused} of 1000 were refused; at most {few} may be served"
    );
}

/// Responses about the past are reset too. A diff keeps its permit until then.
#[test]
#[ignore = "slow_machine"]
fn connection_that_does_not_read_history_is_reset() {
    let (_dir, server) = large();
    let history = "/v1/history/d?recursive=true";
    let mut idle_clients = vec![ask(&server, history, "1.0"), ask(&server, history, "1.1")];
    // Both have begun before the other requests occupy all cores.
    for idle_client in &idle_clients {
        assert_eq!(idle_client.peek(&mut [0]).unwrap(), 1);
    }
    idle_clients.extend((0..16).map(|_| ask(&server, "/v1/diff/d?from=2", "1.1")));
    eventually("all permits are in use", || {
        let reply = server.get("/v1/keys/d/000?at=3&timeout=0.1");
        reply.status == 503 && reply.body == "too many large responses in progress\n"
    });
    let now = server.get("/v1/keys/d");
    assert_eq!(now.status, 200, "reads of the current state have separate permits");
    idle_clients.iter().for_each(assert_connection_reset);
    // Permits are available again, and a client that reads gets the full response.
    for path in [history, "/v1/diff/d?from=2"] {
        assert_eq!(server.get(path).body.lines().count(), KEYS, "{path}");
    }
}

//! HTTP on the wire: malformed requests, connection limits, and detection of closed connections.

mod connection_limit;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use tempfile::TempDir;

use crate::support::{Server, WAIT_TIMEOUT, eventually};

fn fresh() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    (dir, server)
}

fn connect(server: &Server) -> TcpStream {
    let stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream
}

fn send(server: &Server, bytes: &[u8]) -> TcpStream {
    let mut stream = connect(server);
    stream.write_all(bytes).unwrap();
    stream
}

/// Reads until the connection closes. A reset is an error.
fn rest(mut stream: TcpStream) -> String {
    let mut reply = String::new();
    stream.read_to_string(&mut reply).unwrap();
    reply
}

/// Reads the response to a client whose connection ends at once. The connection may be reset after
/// it, because the server does not read the rest of the request.
fn response_before_close(mut stream: TcpStream) -> String {
    let mut reply = Vec::new();
    let ended = stream.read_to_end(&mut reply);
    assert!(ended.is_ok() || !reply.is_empty(), "there was no response");
    String::from_utf8(reply).unwrap()
}

/// Sends bytes and reads until the server closes the connection.
fn raw(server: &Server, bytes: &[u8]) -> String {
    rest(send(server, bytes))
}

/// Reads one response with a Content-Length from a connection that stays open.
fn read_response(stream: &mut TcpStream) -> (String, String) {
    let mut headers = Vec::new();
    while !headers.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        headers.push(byte[0]);
    }
    let headers = String::from_utf8(headers).unwrap();
    let length = headers.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    stream.read_exact(&mut body).unwrap();
    (headers, String::from_utf8(body).unwrap())
}

/// Asserts that a response has this status and line and closes the connection.
fn assert_refused(reply: &str, status: &str, line: &str) {
    let (headers, body) = reply.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{reply:?}"));
    assert!(headers.starts_with(&format!("HTTP/1.1 {status} ")), "{line}: {reply}");
    assert!(headers.contains("connection: close"), "{headers}");
    assert_eq!(headers.contains("\r\nx-etcd-error: head-too-large"), status == "431", "{headers}");
    if line == BY_HYPER {
        return assert_eq!(body, "");
    }
    assert_eq!(body, format!("{line}\n"));
    assert!(headers.contains("content-type: text/plain; charset=utf-8"), "{headers}");
    assert!(headers.contains("\r\nx-etcd-error: "), "{headers}");
}

/// Whether there is unread data.
fn has_response(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let found = stream.peek(&mut [0]);
    stream.set_nonblocking(false).unwrap();
    found.is_ok()
}

/// hyper refuses malformed requests itself, without a text.
const BY_HYPER: &str = "";
const FULL: &str = "too many connections";
const HOST: &str = "one Host header required";
const NEWLINE: &str = "header lines must end with CR LF";
const LENGTH: &str = "Content-Length must be one number";
const CODING: &str = "Transfer-Encoding must be chunked";
const BOTH: &str = "Content-Length and Transfer-Encoding cannot be combined";

/// Each request has a body that would set a key, whichever header counts.
#[test]
fn ambiguous_request_is_refused() {
    let (_dir, server) = fresh();
    let body = "7\r\nvalue=a\r\n0\r\n\r\n";
    for (fields, line) in [
        ("Transfer-Encoding: chunked\r\n", HOST),
        ("Host: localhost\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n", HOST),
        ("Host: localhost\r\nContent-Length: 17\r\nTransfer-Encoding: chunked\r\n", BOTH),
        ("Host: localhost\r\nTransfer-Encoding: chunked\r\nContent-Length: 17\r\n", BOTH),
        ("Host: localhost\r\nTransfer-Encoding: gzip, chunked\r\n", CODING),
        ("Host: localhost\r\nTransfer-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n", CODING),
        ("Host: localhost\r\nTransfer-Encoding: identity\r\n", BY_HYPER),
        ("Host: localhost\r\nContent-Length: 17\r\nContent-Length: 17\r\n", LENGTH),
        ("Host: localhost\r\nContent-Length: 17, 17\r\n", BY_HYPER),
        ("Host: localhost\r\nContent-Length: 17\r\nContent-Length: 7\r\n", BY_HYPER),
        ("Host: localhost\r\nContent-Length: +17\r\n", BY_HYPER),
        ("Host: localhost\nTransfer-Encoding: chunked\r\n", NEWLINE),
        ("Host: localhost\r\nTransfer-Encoding: chunked\n", NEWLINE),
        ("Host: localhost\r\nX: y\r Transfer-Encoding: chunked\r\n", BY_HYPER),
        ("Host: localhost\r\nX: a\r\n b\r\nTransfer-Encoding: chunked\r\n", BY_HYPER),
        ("Host: localhost\r\nTransfer-Encoding : chunked\r\n", BY_HYPER),
    ] {
        let request = format!("POST /v1/keys/a HTTP/1.1\r\n{fields}\r\n{body}");
        assert_refused(&raw(&server, request.as_bytes()), "400", line);
    }
    assert_eq!(server.get("/v1/keys/a").status, 404);
}

#[test]
fn request_of_another_protocol_or_version_gets_an_error() {
    let (_dir, server) = fresh();
    for bytes in [
        "GET / HTTP/3.0\r\nHost: localhost\r\n\r\n",
        "GET /version\r\n",
        "nonsense\r\n\r\n",
        "\u{0}\u{1}\u{2} nonsense",
        "GET /a\u{7f}b HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "G(T / HTTP/1.1\r\nHost: localhost\r\n\r\n",
    ] {
        assert_refused(&raw(&server, bytes.as_bytes()), "400", BY_HYPER);
    }
}

#[test]
fn too_large_header_of_a_later_request_gets_its_code_and_a_similar_value_does_not() {
    let (_dir, server) = fresh();
    let value = "HTTP/1.1 431 Request Header Fields Too Large\r\n\r\n";
    server.put("/v1/keys/a", &[("value", value)]);
    let get = "GET /v1/keys/a?raw=true HTTP/1.1\r\nHost: localhost\r\n";
    let both = format!("{get}\r\n{get}X: {}\r\n\r\n", "x".repeat(20 << 10));
    let mut stream = send(&server, both.as_bytes());
    assert_eq!(read_response(&mut stream).1, value);
    assert_refused(&rest(stream), "431", BY_HYPER);
}

/// The response can be read even if the client has sent more data.
#[test]
fn too_large_request_header_gets_431_even_if_more_data_follows() {
    let (_dir, server) = fresh();
    for length in [16 << 10, 20 << 10, 300 << 10] {
        let long = format!(
            "GET /version HTTP/1.1\r\nHost: localhost\r\nX: {}\r\n\r\n",
            "x".repeat(length)
        );
        assert_refused(&raw(&server, long.as_bytes()), "431", BY_HYPER);
    }
    let path = format!("GET /{} HTTP/1.1\r\nHost: localhost\r\n\r\n", "x".repeat(20 << 10));
    assert_refused(&raw(&server, path.as_bytes()), "431", BY_HYPER);
    let many =
        format!("GET /version HTTP/1.1\r\nHost: localhost\r\n{}\r\n", "X: y\r\n".repeat(100));
    assert_refused(&raw(&server, many.as_bytes()), "431", BY_HYPER);
    let most = format!(
        "GET /version HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{}\r\n",
        "X: y\r\n".repeat(98)
    );
    assert!(raw(&server, most.as_bytes()).starts_with("HTTP/1.1 200"));
}

/// An incomplete request holds its connection only briefly. An idle connection may stay open
/// longer.
#[test]
#[ignore = "slow_machine"]
fn incomplete_request_times_out() {
    let (_dir, server) = fresh();
    let mut silent = connect(&server);
    let begun = send(&server, b"GET /version HTTP/1.1\r\nHost:");
    let body = "POST /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\nvalue";
    let without_body = send(&server, body.as_bytes());
    let mut used = send(&server, b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert!(read_response(&mut used).0.starts_with("HTTP/1.1 200"));
    let mut reused = send(&server, b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert!(read_response(&mut reused).0.starts_with("HTTP/1.1 200"));
    reused.write_all(b"GET /version HTTP/1.1\r\nHost:").unwrap();
    assert_refused(&rest(without_body), "408", "body timed out");
    assert_refused(&rest(begun), "408", "headers timed out");
    assert_refused(&rest(reused), "408", "headers timed out");
    for stream in [&mut silent, &mut used] {
        stream.write_all(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        assert!(read_response(stream).0.starts_with("HTTP/1.1 200"));
    }
}

/// A client that kept the connection would send its next request on one that is closed.
#[test]
fn response_before_the_end_of_a_body_says_whether_the_connection_closes() {
    let (_dir, server) = fresh();
    let refused = |fields: &str| {
        let headers = format!("POST /v1/unknown HTTP/1.1\r\nHost: localhost\r\n{fields}\r\n\r\n");
        send(&server, headers.as_bytes())
    };
    let closes = |stream: &mut TcpStream| {
        let (headers, _) = read_response(stream);
        assert!(headers.starts_with("HTTP/1.1 404 "), "{headers}");
        headers.contains("\r\nconnection: close\r\n")
    };
    for fields in
        ["Content-Length: 100000", "Content-Length: 7", "Content-Length: 7\r\nExpect: 100-continue"]
    {
        assert!(closes(&mut refused(fields)), "{fields}");
    }
    eventually("a small body that follows in time keeps the connection", || {
        let mut stream = refused("Content-Length: 7");
        assert_eq!(server.get("/version").status, 200);
        stream.write_all(b"value=x").unwrap();
        !closes(&mut stream) && {
            stream.write_all(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
            read_response(&mut stream).0.starts_with("HTTP/1.1 200 ")
        }
    });
}

/// Requests are parsed the same however the bytes are split: all at once, one by one, cut at any
/// position, or pipelined with bodies that look like requests.
#[test]
fn requests_are_parsed_the_same_however_their_bytes_are_split() {
    let (_dir, server) = fresh();
    let fake = "value=\nGET /v1/keys/fake HTTP/1.1\n\nHost";
    let requests = [
        "\r\nPUT /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 7\r\n\r\nvalue=1"
            .to_owned(),
        "GET /v1/keys/a?stale=true HTTP/1.1\r\nHost: localhost\r\n\r\n".to_owned(),
        format!("PUT /v1/keys/b HTTP/1.1\r\nhost:\r\ncontent-length: {}\r\n\r\n{fake}", fake.len()),
        "DELETE /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".to_owned(),
    ];
    let bytes = requests.concat().into_bytes();
    let check = |reply: String| {
        assert_eq!(reply.matches("HTTP/1.1 200 OK\r\n").count(), 4, "{reply}");
        assert!(reply.contains(r#""value":"\nGET /v1/keys/fake HTTP/1.1\n\nHost""#), "{reply}");
        assert!(reply.ends_with("}\n") && reply.contains(r#"{"action":"DELETE""#), "{reply}");
    };
    check(raw(&server, &bytes));
    for cut in (1..bytes.len()).step_by(5) {
        let mut stream = send(&server, &bytes[..cut]);
        // The server reads the first part before the rest arrives.
        assert_eq!(server.get("/version").status, 200);
        stream.write_all(&bytes[cut..]).unwrap();
        check(rest(stream));
    }
    let mut stream = connect(&server);
    stream.set_nodelay(true).unwrap();
    for byte in &bytes {
        stream.write_all(&[*byte]).unwrap();
    }
    check(rest(stream));
}

/// A pipelined request is validated too. After a chunked body, the connection closes instead.
#[test]
fn pipelined_request_is_validated() {
    let (_dir, server) = fresh();
    let first = "PUT /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 7\r\n\r\nvalue=1";
    let reply = raw(&server, format!("{first}GET /v1/keys/a HTTP/1.1\r\n\r\n").as_bytes());
    let (responded, refused) = reply.split_at(reply.rfind("HTTP/1.1 ").unwrap());
    assert!(responded.starts_with("HTTP/1.1 200") && responded.ends_with("}\n"), "{reply}");
    assert_refused(refused, "400", HOST);
    let both = "PUT /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n\
        Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n";
    let reply = raw(&server, format!("{first}{both}{first}").as_bytes());
    assert_refused(&reply[reply.rfind("HTTP/1.1 ").unwrap()..], "400", BOTH);
    let chunks = "POST /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n\
        7\r\nvalue=2\r\n0\r\n\r\n";
    let reply = raw(&server, format!("{chunks}DELETE /v1/keys/a HTTP/1.1\r\n\r\n").as_bytes());
    assert_eq!(reply.matches("HTTP/1.1 ").count(), 1, "{reply}");
    assert!(reply.contains("connection: close") && reply.contains(r#""value":"2""#), "{reply}");
    assert!(server.get("/v1/keys/a").body.contains(r#""value":"2""#));
}

/// The client reads only after it has sent everything, so that the server's socket is full many times.
#[test]
fn pipelined_responses_have_their_own_headers() {
    const ROUNDS: usize = 60;
    let (_dir, server) = fresh();
    let large = "v".repeat(200_000);
    let first = server.post("/v1/keys/large", &[("value", &large)]).number("x-etcd-index");
    let write = "PUT /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 7\r\n";
    let round = format!(
        "{write}\r\nvalue=1\
         GET /v1/keys/large HTTP/1.1\r\nHost: localhost\r\n\r\n\
         HEAD /v1/keys/large HTTP/1.1\r\nHost: localhost\r\n\r\n\
         GET /v1/keys/nothing HTTP/1.1\r\nHost: localhost\r\n\r\n\
         {write}Expect: 100-continue\r\n\r\nvalue=2"
    );
    let last = "GET /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let reply = rest(send(&server, (round.repeat(ROUNDS) + last).as_bytes()));

    let reply = reply.replace("HTTP/1.1 100 Continue\r\n\r\n", "");
    let responses: Vec<_> = reply.split("HTTP/1.1 ").skip(1).collect();
    assert_eq!(responses.len(), 5 * ROUNDS + 1);
    let mut writes = 0;
    for (at, response) in responses[..5 * ROUNDS].iter().enumerate() {
        let (headers, body) = response.split_once("\r\n\r\n").unwrap();
        let header = |name: &str| {
            let values: Vec<_> =
                headers.lines().filter_map(|line| line.strip_prefix(name)).collect();
            assert_eq!(values.len(), 1, "{name} in {headers}");
            values[0].parse::<u64>().unwrap()
        };
        writes += u64::from(matches!(at % 5, 0 | 4));
        assert_eq!(header("x-etcd-index: "), first + writes, "{headers}");
        let length = if at % 5 == 2 { 0 } else { header("content-length: ") };
        assert_eq!(body.len() as u64, length, "{headers}");
    }
}

#[test]
fn head_request_gets_the_headers_of_get() {
    let (_dir, server) = fresh();
    server.post("/v1/keys/dir/a", &[("value", "x")]);
    let ask = |method: &str, path: &str| {
        let request =
            format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        let reply = raw(&server, request.as_bytes());
        let (headers, body) = reply.split_once("\r\n\r\n").unwrap();
        let is_clock = |line: &&str| line.starts_with("date: ");
        let headers: Vec<_> =
            headers.lines().filter(|line| !is_clock(line)).map(str::to_owned).collect();
        (headers, body.to_owned())
    };
    for path in [
        "/v1/keys/dir/a",
        "/v1/keys/dir",
        "/v1/keys/nothing",
        "/v1/keys/%FF",
        "/v1/list/dir",
        "/v1/watch/dir?index=3",
        "/v1/testAndSet/dir/a",
        "/v1/machines",
        "/v1/machines?detail=true",
        "/leader",
        "/v1/leader",
        "/version",
        "/health",
        "/nothing",
    ] {
        let (headers, body) = ask("HEAD", path);
        assert_eq!((headers, &*body), (ask("GET", path).0, ""), "{path}");
    }
    // HEAD does not wait for events, and returns where the watch would continue.
    let (headers, _) = ask("HEAD", "/v1/watch/elsewhere");
    assert_eq!(headers[0], "HTTP/1.1 204 No Content");
    assert!(headers.contains(&"x-etcd-event: 3".to_owned()), "{headers:?}");
    for path in ["/v1/watch/dir?stream=true", "/v1/watch/dir?stream=true&index=3&timeout=60"] {
        let (headers, body) = ask("HEAD", path);
        assert_eq!((&*headers[0], &*body), ("HTTP/1.1 200 OK", ""), "{path}");
    }
}

/// Some clients close their sending side before they read.
#[test]
fn client_that_closes_its_sending_side_gets_its_response() {
    let (_dir, server) = fresh();
    let half_closed = |bytes: &str| {
        let stream = send(&server, bytes.as_bytes());
        stream.shutdown(Shutdown::Write).unwrap();
        stream
    };
    let set = "POST /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 7\r\n\r\nvalue=1";
    assert!(rest(half_closed(set)).ends_with("\"index\":3}\n"));
    let get = "GET /v1/keys/a HTTP/1.1\r\nHost: localhost\r\n\r\n";
    assert_eq!(rest(half_closed(&get.repeat(2))).matches("\"value\":\"1\"").count(), 2);
    let watch = half_closed("GET /v1/watch/b HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let stream = half_closed("GET /v1/watch/b?stream=true HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "HTTP/1.1 200 OK", "the stream has begun");
    eventually("the watches have returned an event", || {
        server.post("/v1/keys/b", &[("value", "x")]);
        has_response(&watch)
    });
    assert!(rest(watch).contains(r#""key":"/b""#));
    assert!(lines.any(|line| line.contains(r#""key":"/b""#)));
    // The server does not wait for the rest of an incomplete body.
    let short = half_closed(
        "POST /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\nvalue",
    );
    assert!(rest(short).ends_with("body incomplete\n"));
    assert_eq!(rest(half_closed("GET /v1/keys/a HTTP/1.1\r\n")), "");
}

/// A client that has disappeared looks like one that closed its sending side, until its system
/// resets the connection. The watched prefix has no events, so no write detects it.
#[test]
#[ignore = "slow_machine"]
fn connection_of_a_disappeared_client_is_closed() {
    let (_dir, server) = fresh();
    let ask = b"GET /v1/watch/quiet HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let [gone, half_gone, half_closed] = [(); 3].map(|()| send(&server, ask));
    let mut sockets = Vec::new();
    eventually("all connections are accepted", || {
        let inodes = [&gone, &half_gone, &half_closed].map(|stream| server_end(stream)[9].clone());
        sockets = inodes.map(|inode| format!("socket:[{inode}]")).to_vec();
        let open = server.open_files();
        sockets.iter().all(|socket| open.contains(socket))
    });
    for stream in [&half_gone, &half_closed] {
        stream.shutdown(Shutdown::Write).unwrap();
    }
    for stream in [gone, half_gone] {
        // A linger time of zero resets the connection, as a system does that no longer knows it.
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
        drop(stream);
    }
    eventually("the connections of disappeared clients are closed", || {
        let open = server.open_files();
        !sockets[..2].iter().any(|socket| open.contains(socket))
    });
    assert!(server.open_files().contains(&sockets[2]));
    assert!(!has_response(&half_closed), "the watch of a half-closed connection continues");
    // The client has closed its side, and the active timer is the one for keepalive.
    let fields = server_end(&half_closed);
    assert!(fields[3] == "08" && fields[5].starts_with("02:"), "{fields:?}");
}

/// The fields of the server's end of a connection in `/proc/net/tcp`.
fn server_end(stream: &TcpStream) -> Vec<String> {
    let [ours, theirs] = [stream.local_addr(), stream.peer_addr()]
        .map(|address| format!(":{:04X}", address.unwrap().port()));
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let mut rows = table.lines().map(|line| line.split_whitespace().map(str::to_owned));
    let found = rows.find_map(|row| {
        let fields: Vec<_> = row.collect();
        (fields[1].ends_with(&theirs) && fields[2].ends_with(&ours)).then_some(fields)
    });
    found.unwrap_or_else(|| panic!("no connection from {ours} to {theirs}: {table}"))
}

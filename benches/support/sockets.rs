//! Clients that keep one request in flight on each of several connections.
//!
//! They send in rounds: one request on every connection, before the first response is read. So all
//! requests of a round are in flight at once, also where the server is slower than a client.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

/// The timeout of a response. A program under callgrind is fifty times slower than usual.
const TIMEOUT: Duration = Duration::from_mins(2);

/// Open connections to one server.
pub struct Connections {
    streams: Vec<TcpStream>,
    host: String,
}

impl Connections {
    /// Opens this many connections to the server at a URL.
    pub fn open(url: &str, number: usize) -> Self {
        let host = url.trim_start_matches("http://").to_owned();
        let streams = (0..number).map(|_| {
            let stream = TcpStream::connect(&host).unwrap();
            stream.set_nodelay(true).unwrap();
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            stream
        });
        Self { streams: streams.collect(), host }
    }

    /// Sends a request for each of these keys, in as many rounds as that takes. With a value, the
    /// requests set the keys; otherwise they read them.
    ///
    /// # Panics
    ///
    /// If a request fails.
    pub fn send(&mut self, paths: impl IntoIterator<Item = String>, value: Option<&str>) {
        let mut paths = paths.into_iter().peekable();
        while paths.peek().is_some() {
            let mut sent = 0;
            for (stream, path) in self.streams.iter_mut().zip(&mut paths) {
                stream.write_all(request(&self.host, &path, value).as_bytes()).unwrap();
                sent += 1;
            }
            self.streams[..sent].iter_mut().for_each(read_response);
        }
    }
}

/// Returns the request that `wrk` and curl would send.
fn request(host: &str, path: &str, value: Option<&str>) -> String {
    let Some(value) = value else {
        return format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n");
    };
    let length = "value=".len() + value.len();
    format!(
        "PUT {path} HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/x-www-form-urlencoded\r\n\
         Content-Length: {length}\r\n\r\nvalue={value}"
    )
}

/// Reads a response, whose body ends with a line of JSON if the request succeeded.
fn read_response(stream: &mut TcpStream) {
    // A new key of etcd 3.4 is responded with status 201.
    const SUCCESS: [&[u8]; 2] = [b"HTTP/1.1 200 ", b"HTTP/1.1 201 "];
    let (mut response, mut buffer) = (Vec::new(), [0; 4096]);
    while !response.ends_with(b"}\n") {
        let length = stream.read(&mut buffer).unwrap();
        response.extend_from_slice(&buffer[..length]);
        let is_success = SUCCESS.iter().any(|start| response.starts_with(start));
        assert!(length > 0 && is_success, "a request failed: {}", response.escape_ascii());
    }
}

//! A client that counts the JSON lines of a response. It shares the cores with the machine, so it parses nothing.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// The timeout of a read.
const READ_TIMEOUT: Duration = Duration::from_mins(2);

/// A request on its own connection, and the state of its response.
pub struct Request {
    stream: TcpStream,
    buffer: Vec<u8>,
    started: Instant,
    /// The number of JSON lines that were received.
    pub lines: u64,
    /// The last byte that was received.
    last_byte: u8,
}

impl Request {
    /// Sends a GET request.
    pub fn get(address: SocketAddr, path: &str) -> Self {
        let started = Instant::now();
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
        let headers = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        stream.write_all(headers.as_bytes()).unwrap();
        Self { stream, buffer: vec![0; 64 << 10], started, lines: 0, last_byte: 0 }
    }

    /// Waits until this many JSON lines have arrived. Returns the time since the request.
    pub fn wait_for_lines(&mut self, lines: u64) -> Duration {
        while self.lines < lines {
            let length = self.stream.read(&mut self.buffer).unwrap();
            assert!(length > 0, "the machine closed a connection after {} lines", self.lines);
            let received = &self.buffer[..length];
            // Only the end of a line has a brace before a newline.
            let within = memchr::memmem::find_iter(received, b"}\n").count() as u64;
            let across = u64::from(self.last_byte == b'}' && received[0] == b'\n');
            self.lines += within + across;
            self.last_byte = received[length - 1];
        }
        self.started.elapsed()
    }
}

//! Clients on plain sockets. They share the cores with the machine, so they must use little CPU
//! time.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::support::sockets::Connections;

/// The timeout of a read.
const READ_TIMEOUT: Duration = Duration::from_mins(2);

/// A request on its own connection, and the state of its response.
pub(crate) struct Request {
    stream: TcpStream,
    buffer: Vec<u8>,
    started: Instant,
    /// The number of JSON lines that were received.
    pub(crate) lines: u64,
    /// The last byte that was received.
    last_byte: u8,
}

impl Request {
    /// Sends a GET request.
    pub(crate) fn get(address: SocketAddr, path: &str) -> Self {
        let started = Instant::now();
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
        let headers = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        stream.write_all(headers.as_bytes()).unwrap();
        Self { stream, buffer: vec![0; 64 << 10], started, lines: 0, last_byte: 0 }
    }

    /// Waits until this many JSON lines have arrived. Returns the time since the request.
    pub(crate) fn wait_for_lines(&mut self, lines: u64) -> Duration {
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

/// Sends a GET request, and returns the time until its response is complete.
pub(crate) fn time_get(url: &str) -> Duration {
    let started = Instant::now();
    let mut response = ureq::get(url).call().unwrap();
    drop(response.body_mut().with_config().limit(u64::MAX).read_to_vec().unwrap());
    started.elapsed()
}

/// Clients that write as fast as possible until they are stopped.
pub(crate) struct Writers {
    stop: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
    thread: JoinHandle<()>,
}

impl Writers {
    /// Opens this many connections. Each writes its own 100 keys in turn, with values of 64 bytes.
    pub(crate) fn start(address: SocketAddr, connections: usize) -> Self {
        let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (stopped, count) = (Arc::clone(&stop), Arc::clone(&written));
        let thread = std::thread::spawn(move || {
            let mut clients = Connections::open(&format!("http://{address}"), connections);
            let (value, mut round) = ("v".repeat(64), 0);
            while !stopped.load(Ordering::Relaxed) {
                let path = |number| format!("/v1/keys/elsewhere/{number}/{}", round % 100);
                clients.send((0..connections).map(path), Some(&value));
                count.fetch_add(connections as u64, Ordering::Relaxed);
                round += 1;
            }
        });
        Self { stop, written, thread }
    }

    /// Waits for this duration, and returns the number of answered writes per second meanwhile.
    pub(crate) fn rate(&self, duration: Duration) -> f64 {
        let (started, before) = (Instant::now(), self.written.load(Ordering::Relaxed));
        std::thread::sleep(duration);
        let written = self.written.load(Ordering::Relaxed) - before;
        written as f64 / started.elapsed().as_secs_f64()
    }

    /// Stops the clients.
    pub(crate) fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
    }
}

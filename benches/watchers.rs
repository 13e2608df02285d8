//! The cost of many watchers: memory and CPU time while they wait, the effect on writes, and the
//! time until all have received an event. The writes per second depend on the other load of the
//! computer; the CPU time of a write hardly does.
//!
//! ```text
//! cargo bench --bench watchers                 10,000 of each kind, 5 s of load
//! cargo bench --bench watchers -- 1000 2       1,000 of each kind, 2 s of load
//! ```
//!
//! All watchers are clients of one machine in this process, and share its cores. The limit of open
//! files (`ulimit -n`) must be at least twice the number of watchers.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::cast_precision_loss, reason = "figures are rounded anyway")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

mod support;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use etcd_follow::{Client, Method, Request};
use support::Server;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

/// The number of connections that write.
const WRITERS: usize = 64;

/// The number of events that are sent to all watchers.
const EVENTS: usize = 5;

/// How long the CPU time of an idle machine is measured.
const IDLE: Duration = Duration::from_secs(20);

/// How long clients write before the memory is measured, so that one-time allocations do not count.
const WARM_UP: Duration = Duration::from_millis(500);

/// The timeout until all watchers have an event.
const EVENT_TIMEOUT: Duration = Duration::from_mins(1);

fn main() {
    let mut numbers = std::env::args().skip(1).filter_map(|argument| argument.parse().ok());
    let watchers = numbers.next().unwrap_or(10_000);
    let load = Duration::from_secs(numbers.next().unwrap_or(5) as u64);
    let clients = Clients { runtime: Builder::new_current_thread().enable_all().build().unwrap() };
    println!("{watchers} watchers of one key; {WRITERS} connections write other keys");
    println!(
        "{:<28} {:>12} {:>8} {:>12} {:>12} {:>12}",
        "", "KiB each", "idle CPU", "PUT/s", "CPU per PUT", "all received"
    );
    let dir = TempDir::new().unwrap();
    let machine = support::start(&dir.path().join("none"));
    clients.measure_writes(&machine, WARM_UP);
    let (puts, cost) = clients.measure_writes(&machine, load);
    println!("{:<28} {:>12} {:>8} {puts:>12.0} {cost:>9.1} µs {:>12}", "none", "", "", "");
    machine.stop("-TERM");
    for (name, request) in [
        ("long poll", "GET /v1/watch/w HTTP/1.1\r\nHost: localhost\r\n\r\n"),
        ("stream of JSON lines", "GET /v1/watch/w?stream=true HTTP/1.1\r\nHost: localhost\r\n\r\n"),
        (
            "server-sent events",
            "GET /v1/watch/w HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n",
        ),
        (
            "subtree with stream",
            "GET /v1/keys/w/?recursive=true&stream=true HTTP/1.1\r\nHost: localhost\r\n\r\n",
        ),
    ] {
        let machine = support::start(&dir.path().join(name));
        clients.measure(name, &machine, request, watchers, load);
        machine.stop("-TERM");
    }
}

fn address(machine: &Server) -> SocketAddr {
    machine.url.trim_start_matches("http://").parse().unwrap()
}

/// The clients, which share one thread.
struct Clients {
    runtime: Runtime,
}

impl Clients {
    /// Measures this many watchers that send this request, and prints a row.
    fn measure(
        &self,
        name: &str,
        machine: &Server,
        request: &'static str,
        watchers: usize,
        load: Duration,
    ) {
        let address = address(machine);
        self.measure_writes(machine, WARM_UP);
        let kib_before = machine.resident_kib();
        let mut streams = self.runtime.block_on(async {
            let mut streams = Vec::with_capacity(watchers);
            for _ in 0..watchers {
                let mut stream = TcpStream::connect(address).await.unwrap();
                stream.write_all(request.as_bytes()).await.unwrap();
                streams.push(stream);
            }
            streams
        });
        // The machine is idle once it has accepted the last watcher.
        while cpu_time_during(machine, Duration::from_millis(500)) > Duration::from_millis(20) {}
        let kib = (machine.resident_kib() - kib_before) as f64 / watchers as f64;
        let idle = cpu_time_during(machine, IDLE).as_secs_f64() / IDLE.as_secs_f64() * 100.0;
        let (puts, cost) = self.measure_writes(machine, load);
        let mut times: Vec<_> = (0..EVENTS)
            .map(|_| {
                let (time, open) = self.send_event(address, std::mem::take(&mut streams), request);
                streams = open;
                time
            })
            .collect();
        times.sort();
        let median = times[EVENTS / 2].as_millis();
        println!("{name:<28} {kib:>12.1} {idle:>6.2} % {puts:>12.0} {cost:>9.1} µs {median:>9} ms");
    }

    /// Writes the watched key. Returns the time until all watchers had the event, and their
    /// connections.
    fn send_event(
        &self,
        address: SocketAddr,
        streams: Vec<TcpStream>,
        request: &'static str,
    ) -> (Duration, Vec<TcpStream>) {
        let is_stream = !request.starts_with("GET /v1/watch/w HTTP") || request.contains("Accept");
        self.runtime.block_on(async {
            let mut watchers = JoinSet::new();
            for mut stream in streams {
                watchers.spawn(async move {
                    read_event(&mut stream).await;
                    let received = Instant::now();
                    if !is_stream {
                        stream.write_all(request.as_bytes()).await.unwrap();
                    }
                    (received, stream)
                });
            }
            // After this time, all of them wait.
            tokio::time::sleep(Duration::from_millis(500)).await;
            let started = Instant::now();
            put(&mut Client::new([address.to_string()]), "w/key").await;
            let watchers = tokio::time::timeout(EVENT_TIMEOUT, watchers.join_all()).await.unwrap();
            // After this time, the next long polls have arrived.
            tokio::time::sleep(Duration::from_secs(1)).await;
            let last = watchers.iter().map(|(received, _)| *received).max().unwrap();
            (last - started, watchers.into_iter().map(|(_, stream)| stream).collect())
        })
    }

    /// Writes unwatched keys for this duration. Returns the answered writes per second, and the CPU
    /// time of the machine for each write in microseconds.
    fn measure_writes(&self, machine: &Server, load: Duration) -> (f64, f64) {
        let cpu_before = machine.cpu_time();
        let written = f64::from(self.write(address(machine), load));
        let cpu_time = machine.cpu_time().saturating_sub(cpu_before);
        (written / load.as_secs_f64(), cpu_time.as_secs_f64() * 1e6 / written)
    }

    /// Writes unwatched keys for this duration, and returns the number of answered writes.
    fn write(&self, address: SocketAddr, load: Duration) -> u32 {
        self.runtime.block_on(async {
            let end = Instant::now() + load;
            let mut writers = JoinSet::new();
            for writer in 0..WRITERS {
                writers.spawn(async move {
                    let mut client = Client::new([address.to_string()]);
                    let mut written = 0_u32;
                    while Instant::now() < end {
                        put(&mut client, &format!("elsewhere/{writer}/{}", written % 100)).await;
                        written += 1;
                    }
                    written
                });
            }
            writers.join_all().await.into_iter().sum()
        })
    }
}

/// Sets a key to a value of 256 bytes.
async fn put(client: &mut Client, key: &str) {
    let request = Request::new(Method::PUT, format!("/v1/keys/{key}")).timeout(EVENT_TIMEOUT);
    let response = client.send_once(&request.form("value", "v".repeat(256))).await;
    response.unwrap().check().unwrap();
}

/// Reads until the key of the watched event has arrived.
async fn read_event(stream: &mut TcpStream) {
    let end = br#""SET","key":"/w/key""#;
    let mut received = Vec::new();
    let mut buffer = [0; 2048];
    while !received.windows(end.len()).any(|found| found == end) {
        let length = stream.read(&mut buffer).await.unwrap();
        assert!(length > 0, "the machine closed a connection");
        received.extend_from_slice(&buffer[..length]);
    }
}

/// Waits for a duration, and returns the processor time that a machine has used meanwhile.
fn cpu_time_during(machine: &Server, duration: Duration) -> Duration {
    let before = machine.cpu_time();
    std::thread::sleep(duration);
    machine.cpu_time().saturating_sub(before)
}

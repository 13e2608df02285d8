//! Clients on plain sockets. They share the cores with the machine, so they must use little CPU
//! time.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::support::sockets::Connections;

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

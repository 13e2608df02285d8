//! Child processes, and what their start needs.

use std::net::TcpListener;
use std::process::Child;
use std::time::{Duration, Instant};

/// The timeout for a start.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A process that ends with this value.
pub struct Process(pub Child);

impl Process {
    pub fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended before.
        let _killed = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// Returns an address that is free at the moment.
pub fn free_address() -> String {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
}

/// Waits until a server has started.
pub fn wait_until(is_ready: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_ready() {
        assert!(started.elapsed() < START_TIMEOUT, "a server does not start");
        std::thread::sleep(Duration::from_millis(20));
    }
}

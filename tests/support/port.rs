//! Ports for servers that start later, or start again.
//!
//! A port that the system has chosen does not do: once it is closed, the system may give it to any other
//! server or connection.

use std::mem::ManuallyDrop;
use std::net::{TcpListener, UdpSocket};
use std::ops::{Range, RangeInclusive};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The range in which free ports are searched.
const PORTS: Range<u16> = 10_000..32_000;

/// A port that stays free for its machine while that does not run.
///
/// It is outside the range of outgoing connections. A UDP socket with the same number reserves it:
/// other tests skip such ports, and machines do not use UDP.
pub(super) struct Port(u16, #[expect(dead_code, reason = "it only reserves the port")] UdpSocket);

impl Port {
    pub(super) fn keep() -> Self {
        static TRIED: AtomicUsize = AtomicUsize::new(0);
        let ephemeral = ephemeral_ports();
        // Concurrent tests start their search at different ports.
        let begin = std::process::id() as usize * 64;
        for _ in PORTS {
            let tried = begin + TRIED.fetch_add(1, Ordering::Relaxed);
            let number = PORTS.start + u16::try_from(tried % PORTS.len()).unwrap();
            if ephemeral.contains(&number) {
                continue;
            }
            let kept = UdpSocket::bind(("127.0.0.1", number));
            if let (Ok(kept), Ok(_)) = (kept, TcpListener::bind(("127.0.0.1", number))) {
                return Self(number, kept);
            }
        }
        panic!("no port between {} and {} is free", PORTS.start, PORTS.end);
    }

    pub(super) fn number(&self) -> String {
        self.0.to_string()
    }

    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.0)
    }
}

/// Returns a port that stays free until the test program ends.
pub fn kept_port() -> u16 {
    ManuallyDrop::new(Port::keep()).0
}

/// Returns a loopback address with such a port.
pub fn kept_address() -> String {
    ManuallyDrop::new(Port::keep()).address()
}

/// The port range of outgoing connections. It is ignored if the system does not report it or if it
/// covers all of `PORTS`.
fn ephemeral_ports() -> RangeInclusive<u16> {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range");
    let text = text.unwrap_or_default();
    let mut numbers = text.split_whitespace().map(|number| number.parse().unwrap());
    match (numbers.next(), numbers.next()) {
        (Some(first), Some(last)) if first > PORTS.start || last < PORTS.end => first..=last,
        _ => u16::MAX..=u16::MAX,
    }
}

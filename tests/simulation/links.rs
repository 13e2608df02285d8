//! The network between the hosts: connections with latency, limited bandwidth and lost packets.
//!
//! ```text
//! write ─▶ one packet at a time, at the link's bandwidth ─▶ in flight ─▶ lost? ─▶ read
//! ```
//!
//! A link leads from one host to another. All connections between the two share it packet by
//! packet, so a short message waits for at most one packet of each other connection.
//!
//! A lost packet is retransmitted after the fault, or its direction of the connection stays silent.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use etcd_cluster::peers::{Connect, Connecting, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Sleep, sleep};

use super::config::Config;
use super::dice::Dice;
use super::faults::Fault;

/// The size of a packet on a link with limited bandwidth.
const PACKET_BYTES: usize = 16 << 10;

/// The largest packet that passes a link which drops large ones.
const MTU: usize = 1450;

/// The interval at which an attempt to connect is retransmitted.
const RETRY: Duration = Duration::from_millis(50);

/// How long a slow lookup of a name takes: longer than connecting may.
const SLOW_LOOKUP: Duration = Duration::from_millis(2500);

/// How much unused time a link may catch up on: more than a tick of the simulation, because links
/// only advance at ticks.
const BURST: Duration = Duration::from_millis(3);

/// Which messages between a machine and all others are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lost {
    /// The requests of the machine.
    Requests,
    /// The responses to the machine's requests.
    Responses,
}

/// All links. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Links {
    config: Arc<Config>,
    dice: Dice,
    inner: Arc<Mutex<Inner>>,
}

#[derive(Debug, Default)]
struct Inner {
    now: Duration,
    faults: Vec<Fault>,
    listeners: BTreeMap<String, UnboundedSender<Box<dyn Stream>>>,
    /// The packets by the time of their arrival. An empty one ends its stream.
    in_flight: BTreeMap<Duration, Vec<(Arc<Route>, Bytes)>>,
    /// The packets to retransmit when the faults change.
    lost: Vec<(Arc<Route>, Bytes)>,
    /// Until when each link is busy with the bytes it was given.
    busy: BTreeMap<(String, String), Duration>,
    /// What a new connection takes in addition, as for TLS.
    handshake: Duration,
}

/// One direction of a connection.
#[derive(Debug)]
struct Route {
    from: String,
    to: String,
    has_requests: bool,
    reader: UnboundedSender<Bytes>,
    is_silent: AtomicBool,
}

impl Links {
    pub(crate) fn new(config: Arc<Config>, dice: Dice) -> Self {
        Self { config, dice, inner: Arc::default() }
    }

    /// Returns the network as a new process on a host sees it.
    pub(crate) fn of(&self, host: &str) -> Arc<dyn Connect> {
        Arc::new(Network { links: self.clone(), host: host.to_owned(), resolved: Mutex::default() })
    }

    /// Returns the connections to an address.
    pub(crate) fn listen(&self, address: String) -> UnboundedReceiver<Box<dyn Stream>> {
        let (sender, accepted) = unbounded_channel();
        self.lock().listeners.insert(address, sender);
        accepted
    }

    pub(crate) fn set_handshake(&self, handshake: Duration) {
        self.lock().handshake = handshake;
    }

    pub(crate) fn set_faults(&self, faults: Vec<Fault>) {
        let inner = &mut *self.lock();
        inner.faults = faults;
        inner.in_flight.entry(Duration::ZERO).or_default().append(&mut inner.lost);
    }

    /// Bytes per second of each link; unlimited if `None`.
    pub(crate) fn bandwidth(&self) -> Option<u32> {
        self.lock().faults.iter().find_map(|fault| match fault {
            Fault::NarrowLinks(bandwidth) => Some(*bandwidth),
            _ => None,
        })
    }

    /// Delivers the packets that have arrived.
    pub(crate) fn deliver(&self, now: Duration) {
        let inner = &mut *self.lock();
        inner.now = now;
        while let Some(arrived) = inner.in_flight.first_entry().filter(|it| *it.key() <= now) {
            for (route, packet) in arrived.remove() {
                let is_cut = inner.is_cut(&route.from, &route.to);
                let is_unlucky = inner
                    .faults
                    .iter()
                    .any(|it| matches!(it, Fault::LoseMessages(n) if self.dice.one_in(*n)));
                if is_unlucky && self.dice.one_in(2) {
                    // The connection is reset.
                    let _closed = route.reader.send(Bytes::new());
                } else if is_unlucky
                    || (is_cut && !self.config.retransmits)
                    || inner.drops(&route, &packet)
                {
                    route.is_silent.store(true, Ordering::Relaxed);
                } else if is_cut || inner.loses(&route) {
                    inner.lost.push((route, packet));
                } else if !route.is_silent.load(Ordering::Relaxed) {
                    let _closed = route.reader.send(packet);
                }
            }
        }
    }

    /// Draws the latency of a packet. Most are near the minimum.
    fn latency(&self) -> Duration {
        let (min, max) = self.config.latency_ms;
        self.dice.millis(min, if self.dice.one_in(4) { max + 1 } else { min + 1 })
    }

    /// Reserves a link for a packet, and returns how long the packet has to wait.
    fn turn(&self, route: &Route, takes: Duration) -> Duration {
        let Inner { now, busy, .. } = &mut *self.lock();
        let busy = busy.entry((route.from.clone(), route.to.clone())).or_default();
        let turn = now.saturating_sub(BURST).max(*busy);
        *busy = turn + takes;
        turn.saturating_sub(*now)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap()
    }
}

impl Inner {
    fn is_cut(&self, from: &str, to: &str) -> bool {
        self.faults.iter().any(|fault| fault.cuts(from, to))
    }

    fn loses(&self, route: &Route) -> bool {
        self.faults.iter().any(|fault| match fault {
            Fault::Loses(Lost::Requests, name) => route.has_requests && route.from == *name,
            Fault::Loses(Lost::Responses, name) => !route.has_requests && route.to == *name,
            _ => false,
        })
    }

    fn drops(&self, route: &Route, packet: &[u8]) -> bool {
        let is_of_sender =
            |fault: &Fault| matches!(fault, Fault::DropsLarge(name) if *name == route.from);
        packet.len() > MTU && self.faults.iter().any(is_of_sender)
    }

    /// Returns the delay of a packet, if it has forwarded commands that are to arrive late.
    fn delay_of(&self, route: &Route, packet: &[u8]) -> Option<Duration> {
        const MARK: &[u8] = b"propose";
        self.faults.iter().find_map(|fault| match fault {
            Fault::LateProposals(name, delay) if *name == route.from => {
                packet.windows(MARK.len()).take(100).any(|it| it == MARK).then_some(*delay)
            }
            _ => None,
        })
    }
}

/// The transfer time of this many bytes.
pub(crate) fn time_for(bytes: usize, bandwidth: u32) -> Duration {
    Duration::from_secs(bytes as u64) / bandwidth
}

#[derive(Debug)]
struct Network {
    links: Links,
    host: String,
    /// When the first lookup of each address ends.
    resolved: Mutex<BTreeMap<String, Duration>>,
}

impl Connect for Network {
    fn connect<'a>(&'a self, address: &'a str, _name: Option<&'a str>) -> Connecting<'a> {
        Box::pin(async move {
            sleep(self.rest_of_lookup(address) + self.links.latency()).await;
            loop {
                if let Some(socket) = self.open(address) {
                    let handshake = self.links.lock().handshake;
                    sleep(handshake).await;
                    return Ok(socket);
                }
                if !self.links.config.retransmits {
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                sleep(RETRY).await;
            }
        })
    }
}

impl Network {
    /// Returns how long a connection waits for its address. As with real names, a lookup outlasts its caller, and
    /// its result is remembered.
    fn rest_of_lookup(&self, address: &str) -> Duration {
        let links = self.links.lock();
        let is_slow = links.faults.contains(&Fault::SlowNames(self.host.clone()));
        let end = if is_slow { links.now + SLOW_LOOKUP } else { links.now };
        let mut resolved = self.resolved.lock().unwrap();
        resolved.entry(address.to_owned()).or_insert(end).saturating_sub(links.now)
    }

    /// Opens a connection, if the address can be reached and a process listens there.
    fn open(&self, address: &str) -> Option<Box<dyn Stream>> {
        let (other, _port) = address.split_once(':')?;
        let listener = self.links.lock().listeners.get(address)?.clone();
        if self.links.lock().is_cut(&self.host, other) {
            return None;
        }
        let socket = |from: &str, to: &str, has_requests, reader, packets| {
            let is_silent = AtomicBool::new(false);
            let route = Route { from: from.into(), to: to.into(), has_requests, reader, is_silent };
            Box::new(Socket {
                links: self.links.clone(),
                route: Arc::new(route),
                last_arrival: Duration::ZERO,
                turn: None,
                packets,
                unread: Bytes::new(),
                is_at_end: false,
            })
        };
        let (to_server, requests) = unbounded_channel();
        let (to_client, responses) = unbounded_channel();
        listener.send(socket(other, &self.host, false, to_client, requests)).ok()?;
        Some(socket(&self.host, other, true, to_server, responses))
    }
}

/// One end of a connection.
struct Socket {
    links: Links,
    route: Arc<Route>,
    last_arrival: Duration,
    /// Wakes when the next packet may be sent.
    turn: Option<Pin<Box<Sleep>>>,
    packets: UnboundedReceiver<Bytes>,
    unread: Bytes,
    is_at_end: bool,
}

impl Socket {
    fn send(&mut self, packet: &[u8], latency: Duration) {
        let mut inner = self.links.lock();
        let delay = inner.delay_of(&self.route, packet).unwrap_or_default();
        self.last_arrival = self.last_arrival.max(inner.now + latency + delay);
        let packet = (Arc::clone(&self.route), Bytes::copy_from_slice(packet));
        inner.in_flight.entry(self.last_arrival).or_default().push(packet);
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.send(&[], Duration::from_millis(self.links.config.latency_ms.0));
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() && !self.is_at_end {
            // A sender that is gone without its last packet looks like a silent one.
            let Some(packet) = ready!(self.packets.poll_recv(cx)) else { return Poll::Pending };
            self.is_at_end = packet.is_empty();
            self.unread = packet;
        }
        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { links, route, turn, .. } = &mut *self;
        if let Some(bandwidth) = links.bandwidth() {
            bytes = &bytes[..bytes.len().min(PACKET_BYTES)];
            let reserve = || Box::pin(sleep(links.turn(route, time_for(bytes.len(), bandwidth))));
            ready!(turn.get_or_insert_with(reserve).as_mut().poll(cx));
        }
        *turn = None;
        if !bytes.is_empty() {
            let latency = links.latency();
            self.send(bytes, latency);
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(&[], Duration::ZERO);
        Poll::Ready(Ok(()))
    }
}

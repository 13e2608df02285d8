//! The network between the machines: turmoil's, with limited bandwidth and lost messages.
//!
//! ```text
//! request ─▶ lost? ─▶ one chunk at a time, at the link's bandwidth ─▶ turmoil ─▶ answer …
//! ```
//!
//! A link leads from one machine to another. All connections between the two share it chunk by
//! chunk, so a short message waits for at most one chunk of each other connection.
//!
//! Bytes lost on a connection arrive after the fault, as they do when TCP retransmits them.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future as _;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use etcd::consensus::Timing;
use etcd::peers::{Connect, Connecting, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use turmoil::net::TcpStream;

use super::world::World;

/// The size of a chunk on a link with limited bandwidth.
const PIECE_BYTES: usize = 16 << 10;

/// How many lost bytes a connection buffers before writes block.
const LOST_BYTES: usize = 64 << 10;

/// How often a connection checks whether the fault is over.
const LOOK: Duration = Duration::from_millis(10);

/// How much unused time a link may catch up on: more than a tick of the simulation, because links
/// only advance at ticks.
const BURST: Duration = Duration::from_millis(3);

/// Which messages between a machine and all others are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lost {
    /// The requests of the machine.
    Requests,
    /// The responses to the machine's requests.
    ResponseSender,
}

/// All links. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Links(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// Bytes per second of each link; unlimited if `None`.
    bandwidth: Option<u32>,
    /// Until when each link is busy with the bytes it was given.
    busy: BTreeMap<(Arc<str>, Arc<str>), Duration>,
    lost: BTreeSet<(Lost, String)>,
    /// What a new connection takes in addition, as for TLS.
    handshake: Duration,
    /// The settings that machines start with, which have to suit the links.
    timing: Timing,
    /// A machine whose forwarded commands arrive late, and by how much.
    late_proposals: Option<(String, Duration)>,
}

impl Links {
    pub(crate) fn set_handshake(&self, handshake: Duration) {
        self.lock().handshake = handshake;
    }

    pub(crate) fn set_timing(&self, timing: Timing) {
        self.lock().timing = timing;
    }

    pub(crate) fn timing(&self) -> Timing {
        self.lock().timing
    }

    pub(crate) fn delay_proposals(&self, from: &str, delay: Duration) {
        self.lock().late_proposals = Some((from.to_owned(), delay));
    }

    /// Returns the delay of a frame, if it has forwarded commands that are to arrive late.
    fn delay_of(&self, from: &str, frame: &[u8]) -> Option<Duration> {
        const MARK: &[u8] = b"propose";
        let (name, delay) = self.lock().late_proposals.clone()?;
        (name == from && frame.windows(MARK.len()).any(|it| it == MARK)).then_some(delay)
    }

    pub(crate) fn set_bandwidth(&self, bandwidth: Option<u32>) {
        self.lock().bandwidth = bandwidth;
    }

    pub(crate) fn bandwidth(&self) -> Option<u32> {
        self.lock().bandwidth
    }

    pub(crate) fn lose(&self, lost: Lost, name: &str) {
        self.lock().lost.insert((lost, name.to_owned()));
    }

    pub(crate) fn stop_losing(&self, lost: Lost, name: &str) {
        self.lock().lost.remove(&(lost, name.to_owned()));
    }

    fn loses(&self, lost: Lost, name: &str) -> bool {
        let inner = self.lock();
        !inner.lost.is_empty() && inner.lost.contains(&(lost, name.to_owned()))
    }

    /// Reserves a link for a chunk and returns how long the chunk has to wait.
    fn turn(&self, from: &Arc<str>, to: &Arc<str>, bytes: usize) -> Duration {
        let mut inner = self.lock();
        let Some(bandwidth) = inner.bandwidth else { return Duration::ZERO };
        let now = turmoil::sim_elapsed().expect("called on a simulated host");
        let busy = inner.busy.entry((Arc::clone(from), Arc::clone(to))).or_default();
        let turn = now.saturating_sub(BURST).max(*busy);
        *busy = turn + time_for(bytes, bandwidth);
        turn.saturating_sub(now)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap()
    }
}

/// The transfer time of this many bytes.
pub(crate) fn time_for(bytes: usize, bandwidth: u32) -> Duration {
    Duration::from_secs_f64(f64::from(u32::try_from(bytes).unwrap()) / f64::from(bandwidth))
}

/// The network as one machine sees it.
#[derive(Debug)]
pub(crate) struct Network {
    links: Links,
    me: Arc<str>,
}

impl Connect for Network {
    fn connect<'a>(&'a self, address: &'a str, _name: Option<&'a str>) -> Connecting<'a> {
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            let handshake = self.links.lock().handshake;
            if !handshake.is_zero() {
                sleep(handshake).await;
            }
            let to = address.split(':').next().unwrap_or_default();
            Ok(Box::new(self.link(stream, to, true)) as Box<dyn Stream>)
        })
    }
}

impl Network {
    /// Returns the network as the host `me` sees it.
    pub(crate) fn of(world: &World, me: &str) -> Self {
        Self { links: world.links().clone(), me: Arc::from(me) }
    }

    /// Wraps a connection that another machine opened to this one.
    pub(crate) fn accepted(&self, stream: TcpStream) -> Box<dyn Stream> {
        let from = stream.peer_addr().ok().and_then(|from| turmoil::reverse_lookup(from.ip()));
        Box::new(self.link(stream, &from.unwrap_or_default(), false))
    }

    fn link(&self, stream: TcpStream, to: &str, asks: bool) -> Link {
        let (links, from) = (self.links.clone(), Arc::clone(&self.me));
        let (to, look) = (Arc::from(to), None);
        Link { stream, links, from, to, asks, turn: None, lost: Vec::new(), look }
    }
}

/// A connection over a link.
struct Link {
    stream: TcpStream,
    links: Links,
    from: Arc<str>,
    to: Arc<str>,
    /// Whether this side opened the connection and sends the requests.
    asks: bool,
    /// Wakes when the next chunk may be sent.
    turn: Option<Pin<Box<Sleep>>>,
    /// Lost bytes that are sent after the fault.
    lost: Vec<u8>,
    /// Wakes to check again whether the fault is over.
    look: Option<Pin<Box<Sleep>>>,
}

impl Link {
    fn loses(&self, lost: Lost) -> bool {
        self.asks && self.links.loses(lost, &self.from)
    }

    /// Schedules the next check.
    fn wait(&mut self, cx: &mut Context<'_>) {
        let look = self.look.get_or_insert_with(|| Box::pin(sleep(LOOK)));
        while look.as_mut().poll(cx).is_ready() {
            look.set(sleep(LOOK));
        }
    }

    /// Sends the lost bytes.
    fn send_again(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.lost.is_empty() {
            let sent = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.lost))?;
            self.lost.drain(..sent);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Link {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.loses(Lost::ResponseSender) || self.loses(Lost::Requests) {
            self.wait(cx);
        }
        if self.loses(Lost::ResponseSender) {
            return Poll::Pending;
        }
        if !self.loses(Lost::Requests) {
            // A client that waits for a response only polls for reading, so the lost request is
            // sent here.
            ready!(self.send_again(cx))?;
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Link {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.loses(Lost::Requests) {
            let space = bytes.len().min(LOST_BYTES.saturating_sub(self.lost.len()));
            self.lost.extend_from_slice(&bytes[..space]);
            self.wait(cx);
            return if space == 0 { Poll::Pending } else { Poll::Ready(Ok(space)) };
        }
        ready!(self.send_again(cx))?;
        let delay = self.links.delay_of(&self.from, bytes);
        if self.links.bandwidth().is_none() && delay.is_none() {
            return Pin::new(&mut self.stream).poll_write(cx, bytes);
        }
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        if self.turn.is_none() {
            let turn = self.links.turn(&self.from, &self.to, piece.len());
            self.turn = Some(Box::pin(sleep(turn + delay.unwrap_or_default())));
        }
        if let Some(turn) = &mut self.turn {
            ready!(turn.as_mut().poll(cx));
        }
        let sent = ready!(Pin::new(&mut self.stream).poll_write(cx, piece));
        self.turn = None;
        Poll::Ready(sent)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

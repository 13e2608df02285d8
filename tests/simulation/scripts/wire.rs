//! The network of a script. It records all messages between the machines, and loses some.
//!
//! ```text
//! n1 ─▶ recorded ─▶ lost? ─ a millisecond ─▶ the real machine n2 answers ─▶ the same back
//! ```
//!
//! Each message takes a millisecond, whatever its size. Lines of the same millisecond are sorted
//! alphabetically, because the order of the tasks in it is not defined.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use etcd::node::Node;
use etcd::peers::{Connect, Connecting, Handler, Incoming, PeerRefusal, Request, Response, serve};
use etcd_log::{ClusterId, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::text_form;

/// The usual latency of a message.
const LATENCY: Duration = Duration::from_millis(1);

/// The buffer of a connection.
const CONNECTION_BYTES: usize = 1 << 20;

/// All links. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(super) struct Wire(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The pairs of sender and receiver whose messages are lost.
    lost: BTreeSet<(NodeId, NodeId)>,
    /// The processes that respond.
    up: BTreeMap<NodeId, Process>,
    /// Whether appends and heartbeats are recorded too.
    shows_appends: bool,
    /// The latency of a message, if it is not the usual one.
    latency: Option<Duration>,
    trace: Vec<(Instant, String)>,
}

/// A process that responds until it is stopped.
#[derive(Clone, Debug)]
struct Process {
    node: Node,
    stopped: watch::Receiver<bool>,
}

impl Wire {
    pub(super) fn lose(&self, from: NodeId, to: NodeId) {
        self.lock().lost.insert((from, to));
    }

    pub(super) fn heal(&self) {
        self.lock().lost.clear();
    }

    pub(super) fn show_appends(&self, shows: bool) {
        self.lock().shows_appends = shows;
    }

    /// Makes a machine reachable until it is stopped.
    pub(super) fn up(&self, node: &Node, stopped: watch::Receiver<bool>) {
        let (me, _) = node.identity();
        self.lock().up.insert(me, Process { node: node.clone(), stopped });
    }

    pub(super) fn down(&self, node: NodeId) {
        self.lock().up.remove(&node);
    }

    /// Records a line.
    pub(super) fn note(&self, what: impl Into<String>) {
        self.lock().trace.push((Instant::now(), what.into()));
    }

    /// Takes the recorded lines.
    pub(super) fn take_trace(&self) -> String {
        let mut trace = std::mem::take(&mut self.lock().trace);
        trace.sort();
        trace.into_iter().map(|(_, line)| line + "\n").collect()
    }

    fn loses(&self, from: NodeId, to: NodeId) -> bool {
        self.lock().lost.contains(&(from, to))
    }

    /// Sets the latency of the messages that are sent from now on.
    pub(super) fn set_latency(&self, latency: Duration) {
        self.lock().latency = Some(latency);
    }

    /// Carries a message from one machine to another. Never returns if it is lost.
    async fn carry(&self, from: NodeId, to: NodeId, what: Option<String>) {
        let is_lost = self.loses(from, to);
        if let Some(what) = what {
            let lost = if is_lost { " (lost)" } else { "" };
            self.note(format!("n{} → n{} {what}{lost}", from.0, to.0));
        }
        if is_lost {
            std::future::pending::<()>().await;
        }
        let latency = self.lock().latency.unwrap_or(LATENCY);
        sleep(latency).await;
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap()
    }
}

/// The network as one process sees it.
#[derive(Debug)]
pub(super) struct Network {
    pub(super) wire: Wire,
    pub(super) me: NodeId,
    /// Whether this process has stopped.
    pub(super) stopped: watch::Receiver<bool>,
}

impl Connect for Network {
    fn connect<'a>(&'a self, address: &'a str, _name: Option<&'a str>) -> Connecting<'a> {
        Box::pin(async move {
            let to = machine_at(address).ok_or(io::ErrorKind::NotFound)?;
            if *self.stopped.borrow() {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let process = self.wire.lock().up.get(&to).cloned();
            if process.is_none() && (self.wire.loses(self.me, to) || self.wire.loses(to, self.me)) {
                // On a cut link, the refusal of the connection would be lost too.
                std::future::pending::<()>().await;
            }
            let Process { node, stopped } = process.ok_or(io::ErrorKind::ConnectionRefused)?;
            let (here, there) = tokio::io::duplex(CONNECTION_BYTES);
            let line = Line { wire: self.wire.clone(), node, from: self.me, to };
            let sender_stopped = self.stopped.clone();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    () = until(stopped) => {}
                    () = until(sender_stopped) => {}
                    _ended = serve(Box::new(there), line, std::future::pending()) => {}
                }
            });
            Ok(Box::new(here) as _)
        })
    }
}

/// Waits until a process has stopped.
pub(super) async fn until(mut stopped: watch::Receiver<bool>) {
    // A dropped sender means the same.
    let _stopped = stopped.wait_for(|stopped| *stopped).await.is_ok();
}

/// Parses an address: `n3:7001`.
fn machine_at(address: &str) -> Option<NodeId> {
    let (name, _) = address.split_once(':')?;
    Some(NodeId(name.strip_prefix('n')?.parse().ok()?))
}

/// The receiving side of a connection.
#[derive(Clone)]
struct Line {
    wire: Wire,
    node: Node,
    from: NodeId,
    to: NodeId,
}

impl Handler for Line {
    fn identity(&self) -> (NodeId, ClusterId) {
        self.node.identity()
    }

    fn accepts_from(&self, node: NodeId) -> bool {
        self.node.accepts_from(node)
    }

    async fn respond(
        &self,
        request: Request,
        incoming: Incoming<'_>,
    ) -> Result<Response, PeerRefusal> {
        let Self { wire, from, to, .. } = self;
        let is_append = matches!(request, Request::Append { .. } | Request::Pulse { .. });
        let shows = !is_append || wire.lock().shows_appends;
        let traced = text_form::request(&request, &incoming.payload).filter(|_| shows);
        let is_shown = traced.is_some();
        wire.carry(*from, *to, traced).await;
        let response = self.node.respond(request, incoming).await;
        wire.carry(*to, *from, is_shown.then(|| text_form::response(&response))).await;
        response
    }
}

//! The network of a script: pipes in memory, which record, delay and lose messages.
//!
//! ```text
//! n1 ─▶ recorded ─▶ lost? ─▶ latency ─▶ the real machine n2 responds ─▶ the same back
//! ```
//!
//! A machine that gets no majority of pre-votes sends the request to its configured addresses too,
//! and then to the leader that a response names. These look like further pre-votes, but only serve
//! to find the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_cluster::peers::{
    Connect, Connecting, Handler, Incoming, LeaderHint, PeerRefusal, Request, Response, serve,
};
use etcd_log::{ClusterId, NodeId};
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::transcript::Transcript;
use super::{args, text_form};
use crate::operations::Node;

/// The buffer of a connection.
const CONNECTION_BYTES: usize = 1 << 20;

/// The network. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Network {
    links: Arc<Mutex<Links>>,
    pub(super) transcript: Transcript,
}

/// A sender and a receiver.
pub(super) type Link = [NodeId; 2];

#[derive(Debug, Default)]
pub(super) struct Links {
    /// The machines that respond.
    pub(super) up: BTreeMap<NodeId, Node>,
    /// The links whose messages are lost.
    pub(super) lossy: BTreeSet<Link>,
    /// The time that a message takes, whatever its size.
    pub(super) latency: Duration,
    /// Whether messages and changes of roles are recorded.
    pub(super) is_traced: bool,
    /// Whether appends and heartbeats are recorded too.
    pub(super) shows_appends: bool,
    /// A leader that all machines report instead of their own responses.
    pub(super) false_hint: Option<LeaderHint>,
    /// The addresses of no machine to which a connection was attempted.
    pub(super) unknown_addresses: BTreeSet<String>,
    /// The links that refuse connections.
    refusing: BTreeSet<Link>,
    connections: Vec<(Link, AbortHandle)>,
    /// How many processes of each machine have ended.
    ended: BTreeMap<NodeId, u32>,
}

impl Links {
    /// Breaks the connections of a link, and refuses new ones.
    pub(super) fn disconnect(&mut self, link: Link) {
        self.refusing.insert(link);
        self.close(|other| other == link);
    }

    pub(super) fn heal(&mut self) {
        self.lossy.clear();
        self.refusing.clear();
    }

    /// Takes the process of a machine off the network for good.
    pub(super) fn down(&mut self, me: NodeId) -> Option<Node> {
        *self.ended.entry(me).or_default() += 1;
        self.close(|link| link.contains(&me));
        self.up.remove(&me)
    }

    fn close(&mut self, is_broken: impl Fn(Link) -> bool) {
        for (_, connection) in self.connections.extract_if(.., |(link, _)| is_broken(*link)) {
            connection.abort();
        }
    }
}

impl Network {
    pub(super) fn links(&self) -> MutexGuard<'_, Links> {
        lock(&self.links)
    }

    /// Returns the network as a new process of a machine sees it.
    pub(super) fn endpoint(&self, me: NodeId) -> Arc<dyn Connect> {
        let process = *self.links().ended.entry(me).or_default();
        Arc::new(Endpoint { network: self.clone(), me, process })
    }

    /// Carries a message over a link. Never returns if it is lost.
    async fn carry(&self, [from, to]: Link, shown: Option<String>) {
        let is_lost = self.links().lossy.contains(&[from, to]);
        if let Some(shown) = shown {
            let lost = if is_lost { " (lost)" } else { "" };
            self.transcript.note(format!("n{} → n{} {shown}{lost}", from.0, to.0));
        }
        let latency = self.links().latency;
        if is_lost {
            pending::<()>().await;
        } else if !latency.is_zero() {
            sleep(latency).await;
        }
    }
}

#[derive(Debug)]
struct Endpoint {
    network: Network,
    me: NodeId,
    process: u32,
}

impl Connect for Endpoint {
    fn connect<'a>(&'a self, address: &'a str, _name: Option<&'a str>) -> Connecting<'a> {
        let fail = |kind: ErrorKind| Box::pin(async move { Err(kind.into()) });
        let mut links = self.network.links();
        let Some(to) = address.split_once(':').and_then(|(host, _)| args::machine(host).ok())
        else {
            links.unknown_addresses.insert(address.to_owned());
            return fail(ErrorKind::NotFound);
        };
        let link = [self.me, to];
        if links.ended[&self.me] != self.process || links.refusing.contains(&link) {
            return fail(ErrorKind::ConnectionRefused);
        }
        let Some(node) = links.up.get(&to).cloned() else {
            if links.lossy.contains(&link) || links.lossy.contains(&[to, self.me]) {
                // The refusal of the connection is lost too.
                return Box::pin(pending());
            }
            return fail(ErrorKind::ConnectionRefused);
        };
        let (here, there) = tokio::io::duplex(CONNECTION_BYTES);
        let receiver = Receiver { network: self.network.clone(), node, link };
        let serving = tokio::spawn(serve(Box::new(there), receiver, pending()));
        links.connections.push((link, serving.abort_handle()));
        Box::pin(async { Ok(Box::new(here) as _) })
    }
}

/// The receiving side of a connection.
#[derive(Clone)]
struct Receiver {
    network: Network,
    node: Node,
    link: Link,
}

impl Handler for Receiver {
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
        let network = &self.network;
        let [from, to] = self.link;
        let is_recorded = match request {
            Request::Append { .. } | Request::Pulse { .. } => network.links().shows_appends,
            _ => network.links().is_traced,
        };
        let shown = is_recorded.then(|| text_form::request(&request, &incoming.payload)).flatten();
        network.carry([from, to], shown.clone()).await;
        let following = network.links().false_hint.clone();
        let response = match request {
            _ if following.is_none() => self.node.respond(request, incoming).await,
            Request::PreVote { .. } => Ok(Response::PreVote { granted: false, following }),
            _ => Err(PeerRefusal::NotReady),
        };
        network.carry([to, from], shown.map(|_| text_form::response(&response))).await;
        response
    }
}

//! A mock machine for tests: real frames and connections, with responses that the test defines.
#![allow(dead_code, reason = "some of it is only for the tests of this crate")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fmt;
use std::sync::{Arc, Mutex};

use etcd_log::{ClusterId, NodeId};

use super::{Connect, Connecting, Handler, Incoming, PeerRefusal, Peers, Request, Response, serve};

/// The responses of a mock machine.
pub trait Respond: Clone + fmt::Debug + Send + Sync + 'static {
    /// Responds to a request.
    fn respond(
        &self,
        request: Request,
        incoming: Incoming<'_>,
    ) -> impl Future<Output = Result<Response, PeerRefusal>> + Send;
}

/// The names under which the machine was dialled, one for each connection.
pub(crate) type Dialled = Arc<Mutex<Vec<Option<String>>>>;

/// Returns the `Peers` of machine 1, connected to a mock machine 2.
pub fn peers_with(responds: impl Respond) -> Peers {
    peers_and_dialled(responds).0
}

/// Returns the `Peers` of machine 1, and the names under which it dials the mock machine 2.
pub(crate) fn peers_and_dialled(responds: impl Respond) -> (Peers, Dialled) {
    let dialled = Dialled::default();
    let network = Responding { responds, dialled: Arc::clone(&dialled) };
    let peers = Peers::new(NodeId(1), ClusterId(1), Arc::new(network));
    peers.learn(NodeId(2), "machine2:1");
    (peers, dialled)
}

/// A mock machine that accepts all senders and is reached at any address.
#[derive(Clone, Debug)]
struct Responding<R> {
    responds: R,
    dialled: Dialled,
}

impl<R: Respond> Handler for Responding<R> {
    fn identity(&self) -> (NodeId, ClusterId) {
        (NodeId(2), ClusterId(1))
    }

    fn accepts_from(&self, _node: NodeId) -> bool {
        true
    }

    async fn respond(
        &self,
        request: Request,
        incoming: Incoming<'_>,
    ) -> Result<Response, PeerRefusal> {
        self.responds.respond(request, incoming).await
    }
}

impl<R: Respond> Connect for Responding<R> {
    fn connect<'a>(&'a self, _address: &'a str, name: Option<&'a str>) -> Connecting<'a> {
        self.dialled.lock().unwrap().push(name.map(str::to_owned));
        Box::pin(async {
            let (here, there) = tokio::io::duplex(1 << 20);
            tokio::spawn(serve(Box::new(there), self.clone(), std::future::pending()));
            Ok(Box::new(here) as _)
        })
    }
}

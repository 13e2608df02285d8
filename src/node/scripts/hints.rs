//! A reported leader address is only a hint, and does not replace the address in the log.

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{ClusterId, NodeId};

use super::RING;
use super::world::{World, id};
use crate::peers::{Handler, Incoming, LeaderHint, PeerRefusal, Request, Response};
use crate::util::timeout;

/// A member that reports this leader to every request.
#[derive(Clone, Debug)]
pub(super) struct Hinting {
    pub(super) me: NodeId,
    pub(super) cluster: ClusterId,
    pub(super) leader: LeaderHint,
}

impl Handler for Hinting {
    fn identity(&self) -> (NodeId, ClusterId) {
        (self.me, self.cluster)
    }

    fn accepts_from(&self, _node: NodeId) -> bool {
        true
    }

    async fn respond(&self, request: Request, _: Incoming<'_>) -> Result<Response, PeerRefusal> {
        match request {
            Request::PreVote { .. } => {
                Ok(Response::PreVote { granted: false, following: Some(self.leader.clone()) })
            }
            _ => Err(PeerRefusal::NotReady),
        }
    }
}

#[test]
fn hint_does_not_change_a_members_address() {
    timeout::begin();
    let mut world = World::new();
    world.found(3, RING, usize::MAX);
    let node = world.machines["n2"].node().clone();
    world.stop("n1");
    world.stop("n3");
    let leader = LeaderHint { node: id("n1"), address: Arc::from("elsewhere") };
    let hinting = Hinting { me: id("n3"), cluster: node.cluster(), leader };
    world.network.hints("n3", hinting);
    // The machine stands for election repeatedly, and sends requests.
    world.pass(Duration::from_secs(10));
    assert_eq!(node.inner.peers.address(id("n1")).as_deref(), Some("n1"));
    // It also receives a false removal notice.
    let sender = node.clone();
    world
        .run(async move { sender.inner.members.handle_removal_notice().await })
        .expect_err("no member confirms the removal");
    assert_eq!(node.inner.peers.address(id("n1")).as_deref(), Some("n1"));
    assert!(world.network.was_looked_for("elsewhere"), "the hint was followed");
}

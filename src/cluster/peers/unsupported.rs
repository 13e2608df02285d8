//! Machines of a release before 0.9.0, with which this one takes no part in Raft.
//!
//! The protocol names no release, but such a machine shows itself in two ways:
//!
//! ```text
//! its heartbeat has no standing           ─▶ that heartbeat is refused
//! it does not know the request `Outline`  ─▶ no votes, entries or heartbeats in either direction,
//!                                            until it responds to that request
//! ```
//!
//! Only a response has a lasting effect, so no unsolicited message cuts a member off.
//!
//! Not here: when members are asked (`members::probes`).

use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_log::NodeId;

use super::{CallError, PeerRefusal, Peers, Request, Response};

/// The reason of the refusal, and its remedy.
const TOO_OLD: &str = "runs a release before 0.9.0; upgrade all machines to 0.9.0 first, or restart all of them together with this version";

/// The request by which a machine shows its release: 0.9.0 is the first that knows it.
const OUTLINE: Request = Request::Outline { entry: None, is_linearizable: false };

impl Peers {
    /// Fails if a machine is known to run a release before 0.9.0.
    pub fn check_supported(&self, node: NodeId) -> Result<(), PeerRefusal> {
        let is_unsupported = lock(&self.unsupported().found).contains_key(&node);
        if is_unsupported {
            return Err(PeerRefusal::Impossible(self.describe_unsupported(node)));
        }
        Ok(())
    }

    /// Returns the refusal of a heartbeat without a standing, and logs it.
    pub(crate) fn refuse_unsupported(&self, node: NodeId) -> PeerRefusal {
        let text = self.describe_unsupported(node);
        if self.unsupported().heartbeat_warning.is_due() {
            tracing::warn!("refused a heartbeat: {text}");
        }
        PeerRefusal::Impossible(text)
    }

    /// Finds out whether the release of a member is supported. [`Self::check_supported`] has the result.
    pub(crate) async fn probe_release(&self, node: NodeId, timeout: Duration) {
        if let Some(address) = self.address(node) {
            let _noted = self.ask_of(node, &address, &OUTLINE, &[], timeout).await;
        }
    }

    /// Fails if the machine at an address runs a release before 0.9.0. It may be of any cluster.
    pub async fn check_release_at(
        &self,
        address: &str,
        timeout: Duration,
    ) -> Result<(), CallError> {
        match self.ask_at(address, &OUTLINE, timeout).await {
            Err(CallError::Refused { to, refusal: PeerRefusal::NotUnderstood(_) }) => {
                let refusal = PeerRefusal::Impossible(format!("it {TOO_OLD}"));
                Err(CallError::Refused { to, refusal })
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Notes what a response shows of the release of a member.
    pub(super) fn note_release(
        &self,
        node: NodeId,
        request: &Request,
        response: &Result<(NodeId, Response), CallError>,
    ) {
        if node == NodeId::NONE || !matches!(request, Request::Outline { .. }) {
            return;
        }

        let found = &self.unsupported().found;
        match response {
            Ok(_) => {
                lock(found).remove(&node);
            }
            Err(CallError::Refused { refusal: PeerRefusal::NotUnderstood(_), .. }) => {
                let is_due = lock(found).entry(node).or_default().is_due();
                if is_due {
                    tracing::warn!("refusing a member: {}", self.describe_unsupported(node));
                }
            }
            Err(_) => {}
        }
    }

    fn describe_unsupported(&self, node: NodeId) -> String {
        format!("machine {} {TOO_OLD}", self.label_of(node))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use etcd_base::util::timeout;

    use super::*;
    use crate::peers::Incoming;
    use crate::peers::testing::{Respond, peers_with};

    const OTHER: NodeId = NodeId(2);

    const TIMEOUT: Duration = Duration::from_secs(1);

    /// A machine that knows every request, but `Outline` only once it is upgraded.
    #[derive(Clone, Debug, Default)]
    struct Machine {
        is_upgraded: Arc<AtomicBool>,
    }

    impl Respond for Machine {
        async fn respond(
            &self,
            request: Request,
            _incoming: Incoming<'_>,
        ) -> Result<Response, PeerRefusal> {
            if request == OUTLINE && !self.is_upgraded.load(Ordering::Relaxed) {
                return Err(PeerRefusal::NotUnderstood("unknown variant `outline`".to_owned()));
            }
            Ok(Response::Done)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn member_before_0_9_is_refused_by_name_until_it_is_upgraded() {
        timeout::begin();
        let machine = Machine::default();
        let peers = peers_with(machine.clone());
        peers.set_name(OTHER, &Arc::from("node2"));
        let pre_vote = Request::PreVote { last: None, address: Arc::from("machine1:1") };

        peers.probe_release(OTHER, TIMEOUT).await;
        let expected = format!("machine node2 {TOO_OLD}");
        assert_eq!(peers.check_supported(OTHER), Err(PeerRefusal::Impossible(expected.clone())));
        let refused = peers.ask(OTHER, &pre_vote, &[], TIMEOUT).await.unwrap_err();
        assert!(refused.to_string().ends_with(&expected), "{refused}");

        machine.is_upgraded.store(true, Ordering::Relaxed);
        peers.probe_release(OTHER, TIMEOUT).await;
        assert_eq!(peers.check_supported(OTHER), Ok(()));
        assert_eq!(peers.ask(OTHER, &pre_vote, &[], TIMEOUT).await.unwrap(), Response::Done);
    }
}

//! Admission: from which machines this one accepts messages.
//!
//! ```text
//! message ─▶ sender is a member in the applied log? ─▶ yes: accepted
//!              │ no: it may have joined since                  ▲
//!              └─▶ ask the members whether they know it ─ one does
//!                                                 └─▶ none does: refused
//! ```
//!
//! A follower that lags behind does not know the machines that have joined since. One of them may
//! be the leader, from which alone the follower can learn this. So it asks the members that it
//! knows. If none of them hears from a leader either, they know no more than this machine, or are
//! permanently gone. Then the sender is accepted, as it may be the only machine that can lead.
//!
//! A former member is accepted for a while longer: a leader that removes itself still has to
//! replicate that. A machine that knows no members accepts every machine of its cluster.
//!
//! *Limit*: without TLS, the id of the sender is not verified.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::task;
use etcd_log::NodeId;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::Members;
use crate::peers::{Landmark, PeerRefusal, Request, Response};

/// How long a machine counts as a member without a new look at the state.
const MEMBER_EXPIRES_AFTER: Duration = Duration::from_secs(1);

/// How long messages of a former member are still accepted.
const FORMER_MEMBER_EXPIRES_AFTER: Duration = Duration::from_secs(10);

/// How long a member may take to respond.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The delay before the members are asked about the same machine again.
const PAUSE: Duration = Duration::from_millis(500);

/// The maximum number of unknown machines that are checked at a time. Each check takes one round
/// trip, so that invented ids do not keep a real machine out.
const MAX_CHECKS: usize = 8;

/// The maximum number of unknown machines for which the last check is remembered.
const MAX_REMEMBERED: usize = 1000;

/// The machines that are known to be members, and the unknown ones that are being checked.
#[derive(Debug, Default)]
pub(super) struct KnownPeers {
    /// When each machine was last known to be a member.
    members: BTreeMap<NodeId, Instant>,
    /// When the members were last asked about each unknown machine.
    unknown: BTreeMap<NodeId, Instant>,
    /// The number of checks in progress.
    checks: usize,
}

impl KnownPeers {
    /// Notes that a machine is a member, or may be the leader.
    fn note_member(&mut self, node: NodeId) {
        self.members.retain(|_, at| at.elapsed() < FORMER_MEMBER_EXPIRES_AFTER);
        self.members.insert(node, Instant::now());
    }

    fn was_member(&self, node: NodeId, within: Duration) -> bool {
        self.members.get(&node).is_some_and(|at| at.elapsed() < within)
    }

    /// Returns whether to ask the members about a machine now. If so, counts the check.
    fn begin_check(&mut self, node: NodeId) -> bool {
        self.unknown.retain(|_, at| at.elapsed() < PAUSE);
        let is_due = self.checks < MAX_CHECKS && !self.unknown.contains_key(&node);
        if is_due {
            self.checks += 1;
            if self.unknown.len() < MAX_REMEMBERED {
                self.unknown.insert(node, Instant::now());
            }
        }
        is_due
    }
}

impl Members {
    /// Returns whether to accept messages from a machine now. If not, the members are asked about
    /// it in the background.
    pub fn accepts_from(&self, node: NodeId) -> bool {
        // The lock is never held while the state is read, which may wait for a change.
        let was_member = |within| lock(&self.inner.known_peers).was_member(node, within);
        if was_member(MEMBER_EXPIRES_AFTER) {
            return true;
        }
        if self.is_member(node) || self.knows_no_members() {
            lock(&self.inner.known_peers).note_member(node);
            return true;
        }
        if was_member(FORMER_MEMBER_EXPIRES_AFTER) {
            return true;
        }
        if node != NodeId::NONE && lock(&self.inner.known_peers).begin_check(node) {
            task::spawn(self.clone().ask_members_about(node));
        }
        false
    }

    fn knows_no_members(&self) -> bool {
        self.published.machines().iter().next().is_none()
            && self.consensus.membership().nodes.is_empty()
    }

    async fn ask_members_about(self, node: NodeId) {
        let request = Request::Knows { node };
        let others = self.others().into_iter().filter(|other| *other != node);
        let asking = others.map(|other| self.peers.ask(other, &request, &[], TIMEOUT));
        let responses = join_all(asking).await;
        lock(&self.inner.known_peers).checks -= 1;
        // A machine without others has no other leader.
        let has_others = !responses.is_empty();
        let (mut is_known, mut any_has_leader) = (false, false);
        for response in responses {
            if let Ok(Response::Knows { is_member, is_led, .. }) = response {
                is_known |= is_member;
                any_has_leader |= is_led;
            }
        }
        if is_known {
            tracing::info!("accepting messages from machine {node}: another member knows it");
        } else if has_others && !any_has_leader && self.consensus.leader().is_none() {
            tracing::info!(
                "accepting messages from unknown machine {node}: no member knows a leader, and this one may be the leader"
            );
        } else {
            return;
        }
        lock(&self.inner.known_peers).note_member(node);
    }

    /// Reports whether this machine knows another one as a member. If it leads, it also returns the
    /// address in the log to that machine itself.
    pub async fn handle_knows(&self, from: NodeId, node: NodeId) -> Response {
        let is_led = self.consensus.leader().is_some();
        let may_know = from == node && self.confirm_leadership().await;
        let address = if may_know { self.logged_address(node) } else { None };
        Response::Knows { is_member: self.is_member(node), is_led, address }
    }

    /// Checks the sender of a pre-vote request, which any machine may send, and the address that it
    /// reports. Fails if the machine was removed, or another process of it runs at its known
    /// address.
    ///
    /// Only a history that has what the sender has committed can have removed it. The first machine of a cluster, on a
    /// copy from when it was alone, also leads, and has never known the others.
    pub async fn check_candidate(
        &self,
        from: NodeId,
        address: &str,
        committed: Option<Landmark>,
    ) -> Result<(), PeerRefusal> {
        if self.is_member(from) {
            if let Some(known) = self.known_duplicate(from, address) {
                return Err(PeerRefusal::DuplicateMember(known));
            }
            self.verify_in_background(from, address);
        } else if self.confirm_leadership().await
            && !self.is_member(from)
            && committed.is_none_or(|entry| self.consensus.has_committed(entry))
        {
            return Err(PeerRefusal::Removed);
        }
        Ok(())
    }
}

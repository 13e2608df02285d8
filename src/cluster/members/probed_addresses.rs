//! What responds at the addresses of the other voters and of `-C`.
//!
//! An address in `-C` may be stale, so whatever is not a proof of two histories is at most logged.

use std::collections::{BTreeMap, BTreeSet};

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_log::{ClusterId, NodeId, RaftIndex};
use futures_util::future::join_all;

use super::history_comparison::{Comparison, Exchange};
use super::probes::{TIMEOUT, without_scheme};
use super::{CONFIRMATION_TIMEOUT, Members};
use crate::peers::{CallError, Outline, PeerRefusal, Request, Response, SAME_PROTOCOL};

/// What responds at an address.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Responder {
    /// A machine of this group. It was restored or recovered from these clusters.
    Member { replaces: Vec<ClusterId> },
    /// A machine with the id of this cluster, and another history or group.
    Split,
    /// A machine of another cluster.
    OtherCluster(ClusterId),
    /// Something that cannot be a member, for this reason.
    Unusable(String),
    /// Nothing, a machine that has yet to join, or one that refuses the request.
    Unknown,
}

/// The result of one round.
#[derive(Debug, Default)]
pub(super) struct Answers {
    /// By their address, without its scheme.
    responders: BTreeMap<String, Responder>,
    /// The clusters that this one was restored from. Only the restored machine has them in its directory.
    replaces: BTreeSet<ClusterId>,
}

impl Answers {
    fn note(&mut self, address: &str, responder: Responder) {
        if let Responder::Member { replaces } = &responder {
            self.replaces.extend(replaces);
        }
        self.responders.insert(without_scheme(address).to_owned(), responder);
    }

    /// Returns the addresses with another history or group of this cluster.
    pub(super) fn split_from(&self) -> Vec<String> {
        self.addresses(|responder| *responder == Responder::Split)
    }

    /// Returns the addresses of clusters that this one replaces.
    pub(super) fn replaced_at(&self) -> Vec<String> {
        self.addresses(
            |responder| matches!(responder, Responder::OtherCluster(id) if self.replaces.contains(id)),
        )
    }

    fn addresses(&self, matches: impl Fn(&Responder) -> bool) -> Vec<String> {
        let found = self.responders.iter().filter(|(_, responder)| matches(responder));
        found.map(|(address, _)| address.clone()).collect()
    }
}

impl Members {
    /// Returns the outline of this machine, with its state after an entry. If it is to be linearizable, a read barrier
    /// comes first.
    pub async fn outline(&self, entry: Option<RaftIndex>, is_linearizable: bool) -> Outline {
        let is_linearizable =
            is_linearizable && self.barrier.confirm(CONFIRMATION_TIMEOUT).await.is_ok();
        let replaces = lock(&self.inner.probes).replaces.clone();
        let leader = self.consensus.leader();
        let term = self.consensus.term();
        let now = self.published.now();
        Outline {
            process: self.peers.process(),
            leader,
            term,
            applied: now.applied,
            state: now.applied.and_then(|id| now.state.check_after(id.index)),
            requested_state: entry.and_then(|entry| now.state.check_after(entry)),
            is_linearizable,
            replaces,
        }
    }

    /// Asks at the addresses of `-C` and of these voters, all at the same time.
    pub(super) async fn ask_addresses(&self, voters: &BTreeSet<NodeId>) -> Answers {
        // Each address has the machine that must respond there, or none if any may.
        let listed = self.listed_addresses().into_iter();
        let mut addresses: BTreeMap<_, _> = listed.map(|address| (address, NodeId::NONE)).collect();
        for node in voters {
            if let Some(address) = self.peers.address(*node) {
                // The log knows whether the machine uses TLS.
                addresses.remove(without_scheme(&address));
                addresses.insert(address.to_string(), *node);
            }
        }
        let asking = addresses.iter().map(|(address, node)| self.identify(*node, address));
        let responders = join_all(asking).await;

        let mut answers = Answers::default();
        answers.replaces.extend(&lock(&self.inner.probes).replaces);
        for (address, responder) in addresses.keys().zip(responders) {
            answers.note(address, responder);
        }
        answers
    }

    async fn identify(&self, node: NodeId, address: &str) -> Responder {
        self.look_up(address).await;
        let mut exchange = self.exchange_outlines(node, address, false).await;
        if exchange.as_ref().is_ok_and(|it| it.compare() == Comparison::NeedsBarriers) {
            exchange = self.exchange_outlines(node, address, true).await;
        }
        match exchange {
            Ok(exchange) if exchange.compare() == Comparison::Split => Responder::Split,
            Ok(exchange) => Responder::Member { replaces: exchange.theirs.replaces },
            Err(responder) => responder,
        }
    }

    /// Fails with what responds instead, unless that is a machine of this cluster with an outline.
    async fn exchange_outlines(
        &self,
        expected: NodeId,
        address: &str,
        is_linearizable: bool,
    ) -> Result<Exchange, Responder> {
        let last_entry = |outline: &Outline| outline.applied.map(|id| id.index);
        let before = self.outline(None, false).await;
        let request = Request::Outline { entry: last_entry(&before), is_linearizable };
        let timeout = TIMEOUT + self.consensus.timing.for_links(CONFIRMATION_TIMEOUT);
        let (node, theirs) =
            match self.peers.ask_of(expected, address, &request, &[], timeout).await {
                Ok((node, Response::Outline(theirs))) => (node, *theirs),
                Ok(_) => return Err(Responder::Unknown),
                Err(error) => return Err(responder_of(&error)),
            };
        let after = self.outline(last_entry(&theirs), is_linearizable).await;
        Ok(Exchange { before, theirs, after, has_same_id: node == self.consensus.me() })
    }

    /// Warns of the addresses of `-C` that cannot belong to this cluster: the directory takes precedence, which must
    /// not go unnoticed. `logged` has the last reason for each, which is not repeated.
    pub(super) fn log_ignored(&self, answers: &Answers, logged: &mut BTreeMap<String, String>) {
        for address in self.listed_addresses() {
            let reason = match answers.responders.get(without_scheme(&address)) {
                Some(Responder::OtherCluster(other)) => format!(
                    "it belongs to cluster {other}, and this directory to cluster {}",
                    self.identity.cluster
                ),
                Some(Responder::Unusable(reason)) => reason.clone(),
                Some(Responder::Member { .. } | Responder::Split | Responder::Unknown) | None => {
                    continue;
                }
            };
            if logged.get(&address) != Some(&reason) {
                tracing::warn!("ignoring -C {address}: {reason}");
                logged.insert(address, reason);
            }
        }
    }
}

/// Returns what a failed request shows of its address.
fn responder_of(error: &CallError) -> Responder {
    match error {
        // Any release refuses a request of another cluster with the id of its own. A new machine has none.
        CallError::Refused { refusal: PeerRefusal::OtherCluster(id), .. }
            if *id != ClusterId(0) =>
        {
            Responder::OtherCluster(*id)
        }
        error if error.speaks_http() => Responder::Unusable(
            "it is a client port; -C requires the peer port, 7001 by default".to_owned(),
        ),
        error if error.is_version_mismatch() => {
            Responder::Unusable(format!("{}; {SAME_PROTOCOL}", ErrorChain(error)))
        }
        _ => Responder::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_cluster_counts_only_if_a_member_was_restored_from_it() {
        let mut answers = Answers::default();
        answers.note("https://old:1", Responder::OtherCluster(ClusterId(7)));
        answers.note("foreign:1", Responder::OtherCluster(ClusterId(8)));
        assert_eq!(answers.replaced_at(), [""; 0]);
        answers.note("restored:1", Responder::Member { replaces: vec![ClusterId(7)] });
        assert_eq!(answers.replaced_at(), ["old:1"]);
        assert_eq!(answers.split_from(), [""; 0]);
    }

    #[test]
    fn new_machine_and_earlier_release_show_nothing() {
        for refusal in [
            PeerRefusal::OtherCluster(ClusterId(0)),
            PeerRefusal::NotUnderstood("unknown variant".to_owned()),
            PeerRefusal::Impossible("it requires a certificate".to_owned()),
        ] {
            let error = CallError::Refused { to: "a:1".into(), refusal };
            assert_eq!(responder_of(&error), Responder::Unknown);
        }
    }
}

//! Sending pre-vote requests, and what their responses tell besides the vote.
//!
//! The request carries the current address of the sender, and the response names the leader. This
//! is how the members find a machine that has moved, and how a machine learns that it was removed.

use std::sync::{Arc, Mutex};

use etcd_base::util::lock::lock;
use etcd_log::{LogId, NodeId};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use crate::consensus::engine::Consensus;
use crate::consensus::exclusion::Exclusion;
use crate::peers::{CallError, LeaderHint, PeerRefusal, Request, Response, is_from_expected};

/// Sends pre-vote requests. Clones share the state.
#[derive(Clone, Debug)]
pub(super) struct PreVotes {
    consensus: Consensus,
    /// The addresses from the command line.
    configured: Arc<[String]>,
    /// The leader that another machine has reported since the last search.
    leader_hint: Arc<Mutex<Option<LeaderHint>>>,
}

impl PreVotes {
    pub(super) fn new(consensus: Consensus, configured: Vec<String>) -> Self {
        Self { consensus, configured: configured.into(), leader_hint: Arc::default() }
    }

    /// Returns whether a member would vote for a log that ends with this entry.
    pub(super) async fn ask(&self, node: NodeId, last: Option<LogId>) -> bool {
        let timeout = self.consensus.timing.election.0;
        let committed = self.consensus.committed_landmark();
        let response =
            self.consensus.peers.ask(node, &self.request(last), &committed, timeout).await;
        // A new machine may respond at the address of one that has lost its disk.
        if is_from_expected(&response) {
            self.consensus.liveness.reached(node);
        }
        self.process_response(response)
    }

    /// Sends the request to the configured addresses, and then to the leader that any response has named.
    pub(super) async fn search_for_leader(self, last: Option<LogId>) {
        let peers = &self.consensus.peers;
        let timeout = self.consensus.timing.election.0;
        let request = self.request(last);
        let committed = self.consensus.committed_landmark();
        let mut asking = FuturesUnordered::new();
        for address in self.configured.iter() {
            let asked = peers.ask_of(NodeId::NONE, address, &request, &committed, timeout);
            asking.push(async move { (address, asked.await) });
        }
        while let Some((address, response)) = asking.next().await {
            if let Ok((node, _)) = &response {
                peers.learn(*node, address);
            }
            self.process_response(response.map(|(_, response)| response));
        }

        // The leader may have joined or moved after this machine last heard of the others, and it
        // alone can confirm that this machine is no longer a member.
        let hint = lock(&self.leader_hint).take();
        // Other machines may still take this one for the leader.
        if let Some(leader) = hint.filter(|leader| leader.node != self.consensus.me) {
            self.process_response(peers.ask_hinted(&leader, &request, &committed, timeout).await);
        }
    }

    fn request(&self, last: Option<LogId>) -> Request {
        Request::PreVote { last, address: Arc::clone(&self.consensus.address) }
    }

    /// Processes a response. Returns whether it grants the vote.
    fn process_response(&self, response: Result<Response, CallError>) -> bool {
        match response {
            Ok(Response::PreVote { granted, following }) => {
                if following.is_some() {
                    *lock(&self.leader_hint) = following;
                }
                granted
            }
            Err(CallError::Refused { refusal: PeerRefusal::Removed, .. }) => {
                self.consensus.liveness.removed();
                false
            }
            Err(CallError::Refused { refusal: PeerRefusal::DuplicateMember(address), .. }) => {
                self.consensus.exclude(Exclusion::ReportedDuplicate(address));
                false
            }
            Ok(_) | Err(_) => false,
        }
    }
}

//! Founding: a new cluster waits for the machines that were started together (`-C`).
//!
//! ```text
//! founder alone ─▶ learners join ─▶ enough of the listed machines? ─▶ they get votes ─▶ writes
//!   `founding.json` exists: no writes of clients                                       no file
//! ```
//!
//! Until a majority of the listed machines has a vote, the founder refuses the writes of clients.
//! So no two clusters of one list can accept writes (`server::process::founding`).
//!
//! The first learners get their votes only when they are enough for this majority. Until then the
//! founder alone is the majority, and a machine that dies in between, even with its disk, does not
//! keep it from adding the others.
//!
//! A machine is recognized by its node id: the founder asks at each address of the list which member
//! is there. So names may resolve to other addresses than the members report. The addresses in `-C`
//! of the current start count, too, since the machines may have moved.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_log::{MemberRole, NodeId};
use etcd_storage::directory::founding_file::{Founding, FoundingFile};
use futures_util::future::join_all;

use super::{GROUP_INTERVAL, Members, RESPONSE_TIMEOUT};
use crate::peers::{Request, Response};

/// The interval of the log lines while the founder waits.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum pause before the listed machines are asked again.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The machines that a founder waits for.
#[derive(Debug)]
pub(super) struct ListedMachines {
    /// How many of them must have a vote.
    votes: usize,
    /// Those that were found at the listed addresses.
    found: BTreeSet<NodeId>,
}

impl Members {
    /// Returns whether this machine has created a cluster that still lacks a majority of the listed
    /// machines.
    pub fn is_founding(&self) -> bool {
        self.inner.founding.borrow().is_some()
    }

    /// Waits until the cluster has this majority.
    pub async fn until_bootstrapped(&self) {
        // The sender lives as long as `self`.
        let _bootstrapped = self.inner.founding.subscribe().wait_for(Option::is_none).await.is_ok();
    }

    /// Refuses writes until enough of the listed machines have a vote.
    pub fn begin_founding(&self, founding: Founding, file: FoundingFile) {
        let listed = ListedMachines { votes: founding.votes, found: BTreeSet::new() };
        self.inner.founding.send_replace(Some(listed));
        self.proposer.set_founding(true);
        task::spawn(self.clone().complete_founding(founding, file));
    }

    async fn complete_founding(self, founding: Founding, file: FoundingFile) {
        let (mut shutdown, log_limit) = (self.shutdown.clone(), RateLimit::every(LOG_INTERVAL));
        let Founding { votes, mut list, .. } = founding;
        list.extend(self.hints.iter().cloned());
        list.sort_unstable();
        list.dedup();
        let mut pause = GROUP_INTERVAL;
        loop {
            let size = self.group_size();
            let found = self.find_listed(&list).await;
            let voting = found.iter().filter(|node| self.consensus.is_voter(**node)).count();
            if voting >= votes {
                break;
            }
            if log_limit.is_due() {
                tracing::info!(
                    "refusing writes until {votes} of the machines in -C have a vote: {voting} so far"
                );
                self.warn_of_replicas(&found);
            }
            let lacks_majority = found.len() < votes;
            self.inner.founding.send_replace(Some(ListedMachines { votes, found }));
            let mut waited = Duration::ZERO;
            while waited < pause && self.group_size() == size {
                if !shutdown.sleep(GROUP_INTERVAL).await {
                    return;
                }
                waited += GROUP_INTERVAL;
            }
            // Silent machines are asked less and less often, until another one joins.
            let is_unchanged = lacks_majority && self.group_size() == size;
            pause = if is_unchanged { (2 * pause).min(MAX_PAUSE) } else { GROUP_INTERVAL };
        }
        // First, so that a restart does not refuse writes again.
        if let Err(error) = file.remove() {
            tracing::warn!(
                "the next start waits for the machines in -C again: {}",
                ErrorChain(&error)
            );
        }
        self.proposer.set_founding(false);
        self.inner.founding.send_replace(None);
    }

    fn warn_of_replicas(&self, listed: &BTreeSet<NodeId>) {
        let machines = self.published.machines();
        for node in listed.iter().filter(|node| machines.role(**node) == MemberRole::Replica) {
            tracing::warn!(
                "machine {} is a replica and gets no vote; list only the machines with a vote in -C",
                self.name_of(*node)
            );
        }
    }

    /// Returns the number of machines in the Raft group, including learners.
    fn group_size(&self) -> usize {
        self.consensus.membership().nodes.len()
    }

    /// Returns the members at these addresses, and this one.
    async fn find_listed(&self, list: &[String]) -> BTreeSet<NodeId> {
        let asking =
            list.iter().map(|at| self.peers.ask_at(at, &Request::Process, RESPONSE_TIMEOUT));
        let responses = join_all(asking).await.into_iter();
        let found = responses.filter_map(|response| match response {
            Ok((node, Response::Process { .. })) => Some(node),
            Ok(_) | Err(_) => None,
        });
        found.chain([self.consensus.me()]).collect()
    }

    /// Returns whether learners may get a vote. In a new cluster, the first ones get it only when
    /// enough of the listed machines have caught up.
    pub(super) fn may_promote(&self, has_caught_up: impl Fn(NodeId) -> bool) -> bool {
        let founding = self.inner.founding.borrow();
        let Some(listed) = &*founding else { return true };
        let is_ready = |node: &&NodeId| self.consensus.is_voter(**node) || has_caught_up(**node);
        listed.found.iter().filter(is_ready).count() >= listed.votes
    }
}

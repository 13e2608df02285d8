//! A sole member finds out that it serves an empty or an old store in the place of a member of a larger cluster.
//!
//! It is its own majority, so no leader can exclude it (`consensus::exclusion`). It has to ask:
//!
//! ```text
//! its start, and each round of probes ─▶ the addresses of -C ─┐
//!                                                             ├─▶ "do you list me?" ─▶ yes: it stops
//! a machine that it has refused ─▶ "ask me at this address" ──┘
//! ```
//!
//! | the responder has | the sole member is outdated if | it has |
//! |---|---|---|
//! | its cluster id | that history has the entry since which it is alone, and a later change of the members | an older copy |
//! | another id | it has created its cluster without any data, and was always alone | lost its directory |
//!
//! Only the sole member can commit a change after that entry, so it has forgotten one. A machine that it has removed,
//! and that still lists it, lacks the entry. A cluster that was restored, recovered or forked was not created empty, so
//! it stops for no other cluster. That is also how an operator keeps the data.
//!
//! Nothing is recorded: the next start asks again.
//!
//! *Limits*: machines of release 0.9.0 neither send the notice, nor know the question. Machines that do not accept each
//! other's certificates learn nothing. Without TLS, whatever responds at an address is trusted.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::printable::Printable;
use etcd_log::{ClusterId, LogId, Machine, Term};
use futures_util::future::join_all;

use super::probes::{TIMEOUT, without_scheme};
use super::{Members, peer_urls};
use crate::peers::{Landmark, PeerRefusal, Request, Response};

/// The minimum time between two notices to a machine, and between two questions that notices cause.
const PAUSE: Duration = Duration::from_millis(50);

/// A cluster that lists a sole member, and has data that this one lacks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListedElsewhere {
    /// The machine runs on a copy from when it was alone.
    #[error(
        "this machine runs on an older copy of its directory: it is alone there, but the machine at {} lists it as a member of a later history",
        Printable(address)
    )]
    OlderCopy {
        /// The peer address of the machine that has responded.
        address: String,
    },
    /// The machine has created a cluster in the place of a member of another one.
    #[error(
        "this machine has created a new cluster, but cluster {cluster} at {} lists a member with its name and peer address: that member's directory is lost, or is another one",
        Printable(address)
    )]
    LostDirectory {
        /// The peer address of the machine that has responded.
        address: String,
        /// The cluster of that machine.
        cluster: ClusterId,
    },
}

impl ListedElsewhere {
    /// Returns the peer address of the machine that has responded.
    pub fn address(&self) -> &str {
        let (Self::OlderCopy { address } | Self::LostDirectory { address, .. }) = self;
        address
    }
}

impl Members {
    /// Waits until a cluster is found that lists this sole member. It then has to stop.
    pub async fn until_listed_elsewhere(&self) -> ListedElsewhere {
        let mut listed = self.inner.listed_elsewhere.subscribe();
        let found = listed.wait_for(Option::is_some).await;
        found.ok().and_then(|found| found.clone()).expect("`self` holds the sender")
    }

    /// Asks at the addresses of `-C` whether they list this machine, if it is a sole member.
    pub async fn ask_listed_addresses(&self) {
        let addresses = self.listed_addresses();
        join_all(addresses.iter().map(|address| self.ask_whether_listed(address))).await;
    }

    /// Handles the notice of a machine that expects a member at this address. Any sender can claim that, so it is only
    /// a reason to ask.
    pub async fn handle_expected(&self, address: &str) -> Result<Response, PeerRefusal> {
        let checking = self.inner.checking_notice.try_lock();
        let _one_at_a_time = checking.map_err(|_| PeerRefusal::NotReady)?;
        self.ask_whether_listed(address).await;
        tokio::time::sleep(PAUSE).await;
        Ok(Response::Done)
    }

    async fn ask_whether_listed(&self, address: &str) {
        let Some(alone_since) = self.consensus.sole_member_since() else { return };
        self.look_up(address).await;
        let request = Request::Lists { machine: self.identity.machine.clone(), alone_since };
        let response = self.peers.ask_any_cluster(address, &request, TIMEOUT).await;
        let Ok(Response::Lists { cluster, is_member: true, has_later_members }) = response else {
            return;
        };
        // A machine that has joined meanwhile lists this one, too.
        if self.consensus.sole_member_since() != Some(alone_since) {
            return;
        }

        let address = without_scheme(address).to_owned();
        let is_own_cluster = cluster == self.identity.cluster;
        let found = if is_own_cluster && has_later_members {
            ListedElsewhere::OlderCopy { address }
        } else if !is_own_cluster && is_of_empty_cluster(alone_since) {
            ListedElsewhere::LostDirectory { address, cluster }
        } else {
            return;
        };
        self.inner.listed_elsewhere.send_replace(Some(found));
    }

    /// Reports to a sole member whether this cluster lists it: by its id, or by its name and its peer address.
    pub fn lists(&self, machine: &Machine, alone_since: LogId) -> Response {
        let machines = self.published.machines();
        let named = machines.get(&machine.name);
        let has_its_place =
            named.is_some_and(|known| peer_urls::is_same(&known.peer_url, &machine.peer_url));
        let last_change = self.consensus.last_committed_change();
        let has_later_members = last_change.is_some_and(|id| id.index > alone_since.index)
            && self.consensus.has_committed(Landmark::at(alone_since));
        Response::Lists {
            cluster: self.identity.cluster,
            is_member: has_its_place || machines.by_node(machine.node).is_some(),
            has_later_members,
        }
    }

    /// Sends a notice to each address of a member at which this machine is not known, until it shuts down.
    pub(super) async fn notify_strangers(self) {
        let mut shutdown = self.shutdown.clone();
        let own_address = Arc::from(self.identity.machine.peer_address());
        let notice = Request::Expected { address: own_address };
        let notifying = async {
            loop {
                let addresses = self.peers.until_unknown_at().await;
                let notices = addresses.iter();
                join_all(notices.map(|at| self.peers.ask_any_cluster(at, &notice, TIMEOUT))).await;
                tokio::time::sleep(PAUSE).await;
            }
        };
        shutdown.allows(notifying).await;
    }
}

/// Returns whether a membership entry is that with which a machine has created a cluster at its first start. A tool
/// that creates one from existing data begins a later term.
fn is_of_empty_cluster(membership: LogId) -> bool {
    membership.term == Term(0)
}

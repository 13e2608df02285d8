//! Duplicate detection: two processes that run on copies of one directory would share one vote.
//!
//! ```text
//! start: the log has another address ─▶ ask there ─▶ this machine, in another process: stop
//!                                           │ no response: the machine has moved
//!                                           └─▶ register ─▶ serve ─▶ another is registered: stop
//! ```
//!
//! The log holds the address of each machine. A process that was registered first therefore learns
//! of the second one from the log, and stops: the last one registered continues. A process that no
//! longer receives the log, because entries go to the other address, asks the leader for the
//! registered address.
//!
//! The known address is asked twice, since neither check finds every case. First, before consensus
//! votes, a machine asks at the address in its own log (`consensus::exclusion`). But a copy may be
//! older than the last move of the machine, and have its own address in its log. Then only the
//! other members know the current address, and they can only be asked once consensus runs.
//!
//! An unsolicited message that reports a duplicate is ignored, as any sender could stop the machine
//! with it. Only the log counts, and the responses of members.
//!
//! If the second process does not respond, the member stops, but is not excluded for good, and can be started again.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_log::NodeId;
use futures_util::future::join_all;

use super::register::Registration;
use super::{LEADER_RESPONSE_TIMEOUT, Members};
use crate::consensus::{Exclusion, Role};
use crate::peers::{Request, Response};

/// The interval at which a machine checks its registered address.
const INTERVAL: Duration = Duration::from_millis(200);

impl Members {
    /// Gives way to another process of this machine, unless the registration has advanced since.
    pub(super) fn yield_to(&self, other: Exclusion, from: Registration) {
        if self.advance_registration(from, Registration::Superseded) {
            self.consensus.exclude(other);
        }
    }

    /// Gives way, before this machine is registered, to another process that runs at its known
    /// address.
    pub(super) async fn yield_to_process_at(&self, address: &str) {
        if self.peers.has_duplicate_at(address).await {
            self.yield_to(Exclusion::Duplicate(address.into()), Registration::Pending);
        }
    }

    /// Watches for a registration of this machine that this process has not made.
    pub(super) async fn watch_for_duplicates(self) {
        let (mut shutdown, mut timer) = (self.shutdown.clone(), self.consensus.idle_timer());
        loop {
            // Before the registration is complete, its next step wakes no timer.
            let is_registered = *lock(&self.inner.registration) == Registration::Done;
            let continues = if is_registered {
                shutdown.allows(timer.next(INTERVAL)).await
            } else {
                shutdown.sleep(INTERVAL).await
            };
            if !continues {
                return;
            }
            let registration = *lock(&self.inner.registration);
            match registration {
                Registration::Pending => {
                    // The machine has moved, unless it still runs there.
                    if let Some(address) = self.ask_for_other_address().await {
                        self.yield_to_process_at(&address).await;
                    }
                }
                Registration::InProgress => {}
                Registration::Done => {
                    let mut found = self.other_address(self.logged_address(self.consensus.me()));
                    if found.is_none() && self.consensus.role() == Role::NoLeader {
                        found = self.ask_for_other_address().await;
                    }
                    if let Some(address) = found {
                        self.yield_to(Exclusion::ReportedDuplicate(address), Registration::Done);
                    }
                }
                Registration::Superseded => return,
            }
        }
    }

    /// Asks the members for the address of this machine in the log, if it is not that of this
    /// process. Only the leader answers it.
    async fn ask_for_other_address(&self) -> Option<Arc<str>> {
        let request = Request::Knows { node: self.consensus.me() };
        let asking = self.others().into_iter();
        let asking =
            asking.map(|node| self.peers.ask(node, &request, &[], LEADER_RESPONSE_TIMEOUT));
        join_all(asking).await.into_iter().find_map(|response| match response {
            Ok(Response::Knows { address, .. }) => self.other_address(address),
            Ok(_) | Err(_) => None,
        })
    }

    /// Returns an address of this machine if it is not that of this process.
    fn other_address(&self, address: Option<Arc<str>>) -> Option<Arc<str>> {
        address.filter(|address| **address != *self.identity.machine.peer_address())
    }

    /// Returns the address of a machine in the applied log.
    pub(super) fn logged_address(&self, node: NodeId) -> Option<Arc<str>> {
        self.logged(node).map(|machine| Arc::from(machine.peer_address()))
    }
}

//! Relocation: a member moves to another address.
//!
//! ```text
//! moved machine ─┬─ pre-vote, with its address ─▶ every member: verified ─▶ used at once
//!                └─ `register` ─▶ leader: verified ─▶ log ─▶ used by all from then on
//! ```
//!
//! Any sender could report an address. It is verified first, so that a false report neither
//! redirects the messages of a running machine, nor changes its address in the log, which would
//! stop it (`duplicates`):
//!
//! ```text
//! "I am machine 7, now at B" ─▶ ask at B:               ask at A, its known address:
//!                                ├─ machine 7 ───────────┬─ no response ─────▶ moved
//!                                │                       ├─ the same process ▶ moved
//!                                │                       └─ another process ─▶ refused
//!                                └─ no or another machine ───────────────────▶ refused
//! ```
//!
//! An address that an operator has set (`action`) is verified in the same way. So a running machine stays
//! reachable if it does not listen there yet. It registers its own address when that changes.
//!
//! If `etcdctl member update` omits the URL in use, the first new URL replaces it, but only if the member already
//! responds there.
//!
//! *Limit*: without TLS, machine ids are not verified. A process that responds with the id of a
//! stopped machine is accepted. The real machine returns by reporting its address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::task;
use etcd_log::{Machine, NodeId};
use tokio::time::Instant;

use super::{CHANGE_TIMEOUT, JoinError, Members, RESPONSE_TIMEOUT};
use crate::peers::{PeerRefusal, Request, Response};

/// How long it is remembered that a machine runs twice. After that, it is checked again.
const DUPLICATE_EXPIRES_AFTER: Duration = Duration::from_secs(5);

/// The checks of addresses that members report.
#[derive(Debug, Default)]
pub(super) struct AddressChecks {
    /// The machines that are being checked: one address at a time for each, however many are
    /// reported.
    in_progress: BTreeSet<NodeId>,
    /// The machines that run twice: the reported address, the known one, and when they were found.
    duplicates: BTreeMap<NodeId, (Arc<str>, Arc<str>, Instant)>,
}

impl Members {
    /// Returns the known address of a machine if another process of it was found at this address.
    pub(super) fn known_duplicate(&self, node: NodeId, address: &str) -> Option<Arc<str>> {
        let checks = lock(&self.inner.address_checks);
        let (reported, known, found) = checks.duplicates.get(&node)?;
        let is_recent = found.elapsed() < DUPLICATE_EXPIRES_AFTER;
        (**reported == *address && is_recent).then(|| Arc::clone(known))
    }

    /// Verifies a reported address in the background, and uses it if it is valid. The machine
    /// repeats its report, so there is no response.
    pub(super) fn verify_in_background(&self, node: NodeId, address: &str) {
        let known = self.peers.address(node);
        let is_known = node == self.consensus.me() || known.as_deref() == Some(address);
        if is_known || !lock(&self.inner.address_checks).in_progress.insert(node) {
            return;
        }
        let (this, address) = (self.clone(), Arc::<str>::from(address));
        task::spawn(async move {
            let check = this.check_address(node, &address).await;
            let mut checks = lock(&this.inner.address_checks);
            match check {
                // The log may have changed the address meanwhile.
                Ok(()) if this.peers.address(node) == known => this.peers.learn(node, &address),
                Err(PeerRefusal::DuplicateMember(known)) => {
                    checks.duplicates.insert(node, (address, known, Instant::now()));
                }
                Ok(()) | Err(_) => {}
            }
            checks.in_progress.remove(&node);
        });
    }

    /// Checks that a machine is at the address that it reports, and that no other process of it is
    /// at the known one.
    async fn check_address(&self, node: NodeId, address: &str) -> Result<(), PeerRefusal> {
        let known = self.peers.address(node);
        if known.as_deref() == Some(address) {
            return Ok(());
        }
        let at_known = async { self.process_at(node, known.as_deref()?).await };
        let (before, now) = tokio::join!(at_known, self.process_at(node, address));
        match (known, before, now) {
            (_, _, None) => {
                let text = format!("machine {node} does not respond at {address}");
                Err(PeerRefusal::Implausible(text))
            }
            (Some(known), Some(before), Some(now)) if before != now => {
                Err(PeerRefusal::DuplicateMember(known))
            }
            (_, _, Some(_)) => Ok(()),
        }
    }

    /// Asks the process at an address for its number. Returns `None` if it is not the given
    /// machine.
    pub(super) async fn process_at(&self, node: NodeId, address: &str) -> Option<u64> {
        match self.peers.ask_at(address, &Request::Process, RESPONSE_TIMEOUT).await {
            Ok((found, Response::Process { number })) if found == node => Some(number),
            Ok(_) | Err(_) => None,
        }
    }

    /// Writes the new address of another machine into the log, as it requests itself.
    pub async fn handle_move(
        &self,
        from: NodeId,
        machine: Machine,
    ) -> Result<Response, PeerRefusal> {
        if machine.node != from {
            let text = format!("machine {from} reports the address of machine {}", machine.node);
            return Err(PeerRefusal::Implausible(text));
        }
        self.consensus.check_leads()?;
        // A removed machine has to learn that it was removed, so its address is not checked.
        if self.is_member(from) {
            self.check_address(from, machine.peer_address()).await?;
        }
        self.write_address(machine, CHANGE_TIMEOUT).await?;
        Ok(Response::Done)
    }

    /// Writes the new address of a member into the log. A removed machine does not become a member
    /// again this way.
    pub(super) async fn write_address(
        &self,
        machine: Machine,
        timeout: Duration,
    ) -> Result<(), JoinError> {
        let change = self.begin_change(timeout).await?;
        match change.machines.iter().find(|known| known.node == machine.node) {
            Some(known) if *known == machine => Ok(()),
            Some(known) if known.name != machine.name => Err(JoinError::Rejected(machine.name)),
            // A machine that is alone creates the cluster, and adds itself.
            None if machine.node != self.consensus.me() || !self.is_alone() => {
                Err(JoinError::Removed(machine.name))
            }
            Some(_) | None => change.write(machine).await,
        }
    }

    /// Keeps the peer addresses equal to those in the log.
    pub(super) async fn follow_addresses(self) {
        let (mut known, mut changes) = (BTreeMap::new(), self.published.system_changes());
        let (mut updated, mut shutdown) = (BTreeMap::new(), self.shutdown.clone());
        loop {
            let machines = self.published.machines();
            for machine in machines.iter() {
                self.peers.set_name(machine.node, &machine.name);
                let before = known.insert(machine.node, Arc::clone(&machine.peer_url));
                if before.as_ref() != Some(&machine.peer_url) {
                    self.peers.learn(machine.node, machine.peer_address());
                }
                let set = machines.settings(machine.node).map_or(&[][..], |it| &it.peer_urls);
                let url = set.iter().find(|url| **url == machine.peer_url).or(set.first());
                if updated.insert(machine.node, url.cloned()).flatten().as_ref() != url
                    && let Some(url) = url
                {
                    let moved = Machine { peer_url: Arc::clone(url), ..machine.clone() };
                    self.verify_in_background(machine.node, moved.peer_address());
                }
            }
            let machines_changed = async { changes.changed().await.is_ok() };
            tokio::select! {
                true = machines_changed => {}
                () = shutdown.begun() => return,
            }
        }
    }
}

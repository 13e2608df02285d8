//! Registration: how a machine becomes known to its cluster, and gets its vote.
//!
//! ```text
//! first machine ─▶ `sync` ─┐
//! machine has joined ──────┼─▶ its address is in the log? ─▶ yes ─▶ wait for the vote
//! machine has moved ───────┘     └─ no ─▶ have the leader write it ──▲
//! ```

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_base::util::task;
use etcd_log::{Command, Index, Machine, NodeId};
use tokio::time::Instant;

use super::{JoinError, Members};
use crate::consensus::Exclusion;
use crate::peers::{CallError, PeerRefusal, Request};
use crate::reads_and_writes::{Proposed, Unavailable};

/// How long each step of an attempt to register may take.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The interval of the log lines while a machine waits for others.
const LOG_INTERVAL: Duration = Duration::from_secs(3);

/// The delay between attempts while there is no leader.
const RETRY: Duration = Duration::from_millis(20);

/// The delay after a refusal by the log, where each attempt is a command.
const REFUSED_RETRY: Duration = Duration::from_secs(1);

/// The progress of this process in registering the address of its machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Registration {
    /// Not registered. Another running process takes precedence.
    #[default]
    Pending,
    /// In the log, or about to be. Another running process learns of it, and stops.
    InProgress,
    /// In the log.
    Done,
    /// Another process of this machine takes precedence.
    Superseded,
}

impl Members {
    /// Registers this machine with the cluster, retrying until it succeeds. The first commands of a
    /// new cluster are its `sync`, and the `join` of its founder. A machine that has moved
    /// registers its new address. One that the others no longer know was removed.
    ///
    /// The few bytes that this takes may come from the disk's reserve: otherwise a machine with a
    /// full disk could not even be read from.
    pub async fn register(&self) {
        task::spawn(self.clone().watch_for_duplicates());
        let mut logged = Instant::now();
        while let Err(error) = self.try_to_register().await {
            if logged.elapsed() > LOG_INTERVAL {
                logged = Instant::now();
                tracing::info!("waiting to register with the cluster: {}", ErrorChain(&error));
            }
            let is_refused = matches!(error, JoinError::Rejected(_) | JoinError::Refused(_));
            tokio::time::sleep(if is_refused { REFUSED_RETRY } else { RETRY }).await;
        }
        // One of the two has no effect: an unchanged address is not written.
        self.advance_registration(Registration::Pending, Registration::Done);
        self.advance_registration(Registration::InProgress, Registration::Done);
        self.advertise().await;
    }

    async fn try_to_register(&self) -> Result<(), JoinError> {
        self.barrier.confirm(TIMEOUT).await?;
        if self.published.index() == Index(0) {
            let format = self.identity.allowed_format();
            let sync = Command::Sync { cluster: self.identity.cluster, format };
            self.proposer.propose(sync, (Instant::now(), TIMEOUT), &Proposed::default()).await?;
        }
        let (machine, machines) = (&self.identity.machine, self.published.machines());
        match machines.iter().find(|known| known.node == machine.node) {
            Some(known) if known == machine => return Ok(()),
            None if machines.iter().next().is_some() && !self.is_alone() => {
                self.stop_unless_voter();
                return Ok(());
            }
            None if machines.iter().next().is_none() => {
                self.restrict_new_cluster().await?;
                self.open_metrics_of_new_cluster().await?;
            }
            Some(known) if known.peer_url != machine.peer_url => {
                self.yield_to_process_at(known.peer_address()).await;
            }
            Some(_) | None => {}
        }
        self.advance_registration(Registration::Pending, Registration::InProgress);
        if *lock(&self.inner.registration) != Registration::InProgress {
            // Another process was found, and this one is about to stop.
            return std::future::pending().await;
        }
        self.write_own_address().await?;
        // Wait until this machine has applied its registration, too.
        Ok(self.barrier.confirm(TIMEOUT).await?)
    }

    /// Changes the progress from one state to another. Returns whether it was in the first one:
    /// another process may have been found meanwhile, which takes precedence.
    pub(super) fn advance_registration(&self, from: Registration, to: Registration) -> bool {
        let mut registration = lock(&self.inner.registration);
        let advances = *registration == from;
        if advances {
            *registration = to;
        }
        advances
    }

    /// Stops a machine that is no longer listed. The change that ends its vote may need that vote, so a
    /// voter continues until the leader reports its removal.
    fn stop_unless_voter(&self) {
        if !self.consensus.is_voter(self.consensus.me()) {
            self.consensus.liveness.removed();
        }
    }

    /// Has the leader write this machine's addresses into the log. Other machines cannot rely on
    /// this one until that is done.
    async fn write_own_address(&self) -> Result<(), JoinError> {
        let machine = self.identity.machine.clone();
        let written = match self.consensus.leader() {
            Some(leader) if leader != self.consensus.me() => {
                self.ask_to_write_address(leader, machine).await
            }
            Some(_) | None => self.write_address(machine, TIMEOUT).await,
        };
        match written {
            Err(JoinError::Removed(_)) => {
                self.stop_unless_voter();
                Ok(())
            }
            written => written,
        }
    }

    async fn ask_to_write_address(
        &self,
        leader: NodeId,
        machine: Machine,
    ) -> Result<(), JoinError> {
        let name = Arc::clone(&machine.name);
        let request = Request::Move { machine };
        let refusal = match self.peers.ask(leader, &request, &[], TIMEOUT).await {
            Ok(_) => return Ok(()),
            Err(CallError::Refused { refusal, .. }) => Some(refusal),
            Err(_) => None,
        };
        Err(match refusal {
            Some(PeerRefusal::Removed) => JoinError::Removed(name),
            Some(PeerRefusal::DuplicateMember(address)) => {
                // Two processes would share one vote. The one that was registered first continues.
                let why = format!("another process of this machine runs at {address}");
                self.yield_to(Exclusion::Duplicate(address), Registration::InProgress);
                JoinError::Refused(why)
            }
            Some(PeerRefusal::Impossible(why) | PeerRefusal::Implausible(why)) => {
                JoinError::Refused(why)
            }
            // The caller tries again: writing the same address twice does no harm.
            Some(_) | None => Unavailable::NoLeader.into(),
        })
    }
}

//! Founding: machines that are started with the same list (`-C`) form one cluster.
//!
//! ```text
//!            ┌─ a member responds ─────────────────────────────────▶ join its cluster
//! new ─▶ ask all listed addresses ◀─ wait ◀─ any other responses
//!            └─ all are new with the identical list, this machine is the first ─▶ create a cluster
//! ```
//!
//! A new machine responds to the others while it asks. It recognizes itself in the list by the id
//! with which it responds, so names, proxies and several addresses work. A machine that is not in
//! the list never creates a cluster.
//!
//! | stored | when |
//! |---|---|
//! | `joining.json` | before the first question. Without `-C`, the machine then does not start |
//! | `founding.json` | after the decision to create a cluster, until a majority of the list has a vote |
//! | `node.json` | after that decision, or after a cluster has accepted the machine. It is no longer new |
//!
//! # Why there are never two clusters
//!
//! 1. **Only one machine can create a cluster**: the one at the first address. All others have
//!    confirmed the identical list, so they do not create one. Addresses that lead to another
//!    machine on each computer are refused (`shared_address`).
//! 2. **It creates none while another one exists.** All listed machines were new at one time: two
//!    successive rounds had the same responses of the same processes, and a process that has joined
//!    a cluster never again reports that it is new. So no listed machine had data of a cluster at
//!    that time, and none could join one after it. A silent machine may have such data, and is
//!    waited for. If the first machine loses its disk, the others are members, or silent.
//! 3. **A cluster without a majority of the list accepts no writes** (`members::founding`). A machine
//!    belongs to one cluster only, and two majorities of one list have a machine in common. So even if
//!    the first address leads to another machine while the previous one is paused after its
//!    decision, only one of the two clusters can accept writes.
//!
//! | what happens | then |
//! |---|---|
//! | the founder is killed after the decision, before `node.json` | it is still new, and asks again. Nothing refers to the cluster |
//! | … after `node.json` | it continues with its cluster, and the others join |
//! | … and loses its disk before another machine has joined | all are new, and it creates another cluster. The first one had no writes |
//! | … and loses its disk after another machine has joined | that machine is a member, so no cluster is created. An operator decides: `etcd recover` |
//! | another machine is killed before it has its vote | the founder still is the majority. The machine joins again |
//! | two of three machines lose their disks | they wait for the third one, which is a member |
//! | all machines lose their disks | they create a new cluster |
//!
//! *Limit*: without TLS, any process that is reachable at a listed address can give false
//! responses.

mod decision;
mod shared_address;

use std::sync::Arc;
use std::time::Duration;

use etcd_base::tls::{FlagNames, PortKind};
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::printable::Printable;
use etcd_base::util::rate_limit::RateLimit;
use etcd_cluster::peers::{
    CallError, Connect, PeerRefusal, Peers, Request, Response, SAME_PROTOCOL,
};
use etcd_log::ClusterId;
use etcd_machine::join::{Accepted, Applicant, JoinRefused, JoinRequest, MAX_PAUSE, MIN_PAUSE};
use etcd_storage::directory::restored_file::RestoreOrigin;
use futures_util::future::join_all;

use super::listen::Listeners;
use crate::api::NewMachine;
use decision::{Decision, FoundingResponse, FoundingRounds};
use shared_address::shared_address;

/// How long a machine may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The minimum time between two log lines that say why the machine waits.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum size of the list of another machine. That of this machine may be longer.
const LIST_BYTES: usize = 16 << 10;

/// How a new machine gets its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BootstrapMode {
    /// A cluster has accepted it.
    Accepted(Accepted),
    /// It creates a cluster with the other machines of the list.
    Create {
        /// The number of machines in the list.
        machines: usize,
    },
}

/// A new machine that looks for its cluster.
pub(super) struct Search<'a> {
    machine: NewMachine,
    /// The addresses of `-C`.
    list: &'a [String],
    /// The origin that the cluster must have.
    origin: Option<RestoreOrigin>,
    /// The client that asks whether others are new.
    peers: Peers,
    /// The request to join.
    join: JoinRequest,
    is_replica: bool,
    waiting: RateLimit,
    differing: RateLimit,
}

impl<'a> Search<'a> {
    pub(crate) fn new(
        applicant: &Applicant,
        list: &'a [String],
        origin: Option<RestoreOrigin>,
        network: Arc<dyn Connect>,
    ) -> Self {
        let new = NewMachine::new(list);
        Self {
            peers: Peers::new(new.process(), ClusterId(0), Arc::clone(&network)),
            machine: new,
            list,
            origin,
            join: JoinRequest::new(applicant, network),
            is_replica: applicant.is_replica,
            waiting: RateLimit::every(LOG_INTERVAL),
            differing: RateLimit::every(LOG_INTERVAL),
        }
    }

    /// Asks the listed machines until this one has a cluster, and responds to them meanwhile.
    ///
    /// # Errors
    ///
    /// If a cluster refuses the machine permanently.
    pub(super) async fn run(&self, listeners: &Listeners) -> Result<BootstrapMode, JoinRefused> {
        tokio::select! {
            never = self.machine.serve(&listeners.ports.peers, &listeners.peer_port) => match never {},
            start = self.ask_until_decided() => start,
        }
    }

    async fn ask_until_decided(&self) -> Result<BootstrapMode, JoinRefused> {
        let mut rounds = FoundingRounds::new(self.machine.process(), self.list);
        let mut pause = MIN_PAUSE;
        loop {
            let (responses, failures) = self.ask_all().await;
            match rounds.decide(&responses) {
                Decision::Found { .. } if self.is_replica => {
                    return Err(JoinRefused::ReplicaIsFirst);
                }
                Decision::Found { machines } => {
                    let Some(address) = shared_address(self.list).await else {
                        self.machine.set_waiting(false);
                        return Ok(BootstrapMode::Create { machines });
                    };
                    self.report_shared(address);
                }
                Decision::Join => {
                    self.check_origin(&responses)?;
                    // A machine that may be a member from here on is not new for others.
                    self.machine.set_waiting(false);
                    if let Some(accepted) =
                        self.join.send_to_each(&self.members(&responses)).await?
                    {
                        return Ok(BootstrapMode::Accepted(accepted));
                    }
                    self.machine.set_waiting(true);
                }
                Decision::Confirm => pause = MIN_PAUSE,
                Decision::Wait => self.report(&responses, &failures)?,
            }
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(MAX_PAUSE);
        }
    }

    /// Asks all listed addresses at the same time. Returns a response for each, and the errors of
    /// those that gave none.
    async fn ask_all(&self) -> (Vec<FoundingResponse>, Vec<(&str, CallError)>) {
        let asked = join_all(self.list.iter().map(|address| self.ask(address))).await;
        let mut failures = Vec::new();
        let responses = self.list.iter().zip(asked).map(|(address, asked)| {
            asked.unwrap_or_else(|error| {
                failures.push((&**address, error));
                FoundingResponse::Silent
            })
        });
        (responses.collect(), failures)
    }

    async fn ask(&self, address: &str) -> Result<FoundingResponse, CallError> {
        match self.peers.ask_at(address, &Request::Founding, RESPONSE_TIMEOUT).await {
            Ok((process, Response::New { list })) if is_valid(&list) => {
                Ok(FoundingResponse::New { process, list })
            }
            Ok(_) => Err(CallError::Refused {
                to: Arc::from(address),
                refusal: PeerRefusal::NotUnderstood("unexpected response".to_owned()),
            }),
            Err(CallError::Refused { refusal: PeerRefusal::OtherCluster(cluster), .. })
                if cluster != ClusterId(0) =>
            {
                self.peers.check_release_at(address, RESPONSE_TIMEOUT).await?;
                Ok(FoundingResponse::Member(cluster))
            }
            Err(error) => Err(error),
        }
    }

    /// Refuses a cluster that was not restored together with this machine.
    fn check_origin(&self, responses: &[FoundingResponse]) -> Result<(), JoinRefused> {
        for (address, response) in self.list.iter().zip(responses) {
            if let FoundingResponse::Member(cluster) = response
                && self.origin.is_some_and(|origin| !origin.is_of(*cluster))
            {
                return Err(JoinRefused::OtherOrigin(Arc::from(&**address)));
            }
        }
        Ok(())
    }

    /// Returns the addresses at which members have responded.
    fn members(&self, responses: &[FoundingResponse]) -> Vec<String> {
        let responses = self.list.iter().zip(responses);
        let members =
            responses.filter(|(_, response)| matches!(response, FoundingResponse::Member(_)));
        members.map(|(address, _)| address.clone()).collect()
    }

    /// Logs why the machine waits.
    ///
    /// # Errors
    ///
    /// If an address is that of a client port.
    fn report(
        &self,
        responses: &[FoundingResponse],
        failures: &[(&str, CallError)],
    ) -> Result<(), JoinRefused> {
        if let Some((address, _)) = failures.iter().find(|(_, error)| error.speaks_http()) {
            return Err(JoinRefused::Http(Arc::from(*address)));
        }
        let me = self.machine.process();
        let own = |response: &FoundingResponse| matches!(response, FoundingResponse::New { process, .. } if *process == me);
        let (is_listed, is_first) = (responses.iter().any(own), responses.first().is_some_and(own));
        if is_listed {
            self.report_other_lists(responses);
        }
        if !self.waiting.is_due() {
            return Ok(());
        }
        let errors: Vec<_> =
            failures.iter().map(|(_, error)| ErrorChain(error).to_string()).collect();
        let errors = errors.join("; ");
        if failures.iter().any(|(_, error)| error.is_version_mismatch()) {
            tracing::warn!("cannot join the cluster yet, retrying: {errors}; {SAME_PROTOCOL}");
        } else if failures.iter().any(|(_, error)| has_other_authority(error)) {
            let same = match PortKind::Peers.flag_names() {
                FlagNames::Own => {
                    "--server-ca-file, or the same --cluster-secret, which etcd ca export prints on a member"
                }
                FlagNames::Etcd => "--peer-trusted-ca-file",
            };
            tracing::warn!(
                "cannot join the cluster yet, retrying: {errors}; all machines need the same {same}"
            );
        } else if is_first && !failures.is_empty() {
            tracing::info!(
                "waiting for all machines in -C, to found a cluster with them: {errors}"
            );
        } else if !failures.is_empty() {
            tracing::info!("cannot join the cluster yet, retrying: {errors}");
        } else if !is_first {
            let first = &self.list[0];
            tracing::info!("cannot join the cluster yet, retrying: {first} has not founded it");
        }
        Ok(())
    }

    /// Warns of an address that leads to another machine on each computer.
    fn report_shared(&self, address: &str) {
        if self.differing.is_due() {
            tracing::warn!(
                "cannot found a cluster: {address} in -C leads to another machine on each computer; use an address that all machines can reach"
            );
        }
    }

    /// Warns of the first machine that was started with another list.
    fn report_other_lists(&self, responses: &[FoundingResponse]) {
        let other =
            self.list.iter().zip(responses).find_map(|(address, response)| match response {
                FoundingResponse::New { list, .. } if list != self.list => Some((address, list)),
                _ => None,
            });
        if let Some((address, theirs)) = other.filter(|_| self.differing.is_due()) {
            let (ours, theirs) = (self.list.join(","), theirs.join(","));
            tracing::warn!(
                "cannot found a cluster: -C differs between machines: {ours} here, {} at {address}",
                Printable(theirs)
            );
        }
    }
}

/// Returns whether a machine has a certificate of a certificate authority that is unknown here.
fn has_other_authority(error: &CallError) -> bool {
    let CallError::NotSent { source, .. } = error else { return false };
    let cause = source.get_ref().and_then(|cause| cause.downcast_ref());
    cause == Some(&rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer))
}

/// Returns whether a received list has an acceptable size.
fn is_valid(list: &[String]) -> bool {
    !list.is_empty() && list.iter().map(|address| address.len() + 1).sum::<usize>() <= LIST_BYTES
}

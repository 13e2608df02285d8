//! Joining a cluster, once a machine has found one (`founding`).
//!
//! ```text
//! create an id, store it ─▶ ask each address in turn ─▶ leader: append `join` ─▶ the cluster's id
//!                              ▲                │
//!                              └─ wait ◀────────┘ not ready, or no response
//! ```
//!
//! The id is stored first, so that a machine that is killed meanwhile asks again with the same id,
//! and the log contains it only once. If the machine was added before its start, it takes the id that
//! the cluster has given it, and begins again.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::rate_limit::RateLimit;
use etcd_cluster::peers::{
    CallError, Connect, PeerRefusal, Peers, Request, Response, SAME_PROTOCOL,
};
use etcd_log::{ClusterId, LogFormat, Machine, MemberRole, NodeId};
use etcd_projections::State;

/// The first pause after all addresses have failed.
pub const MIN_PAUSE: Duration = Duration::from_millis(50);

/// The maximum pause after all addresses have failed.
pub const MAX_PAUSE: Duration = Duration::from_secs(1);

/// How long a response may take, including the election of a leader.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The minimum time between two log lines about failures.
const LOG_INTERVAL: Duration = Duration::from_secs(3);

/// Why a machine cannot join.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinRefused {
    /// The cluster has refused the machine.
    #[error("cannot join the cluster through {through}: {why}")]
    Refused {
        /// The address that was asked. The refusal may come from its leader.
        through: Arc<str>,
        /// The reason.
        why: PeerRefusal,
    },
    /// The address is that of an HTTP server.
    #[error("cannot join: {0} is a client port; -C requires the peer port, 7001 by default")]
    Http(Arc<str>),
    /// A replica is the first machine in the list of a new cluster.
    #[error("a replica cannot create a cluster; list only the machines with a vote in -C")]
    ReplicaIsFirst,
    /// This machine was restored from a snapshot, and the cluster at an address was not.
    #[error(
        "the cluster at {0} was not restored like this machine; restore all members from one snapshot, with one --initial-cluster"
    )]
    OtherOrigin(Arc<str>),
}

/// A machine that asks to join a cluster.
#[derive(Clone, Debug)]
pub struct Applicant {
    /// Its id, name and addresses.
    pub machine: Machine,
    /// The newest log format that it can read.
    pub reads: LogFormat,
    /// Whether it joins as a read replica.
    pub is_replica: bool,
}

/// How a cluster has accepted a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accepted {
    /// The machine is a member of this cluster.
    Joined(ClusterId),
    /// It was added with this id, with which it has to ask again.
    Added(NodeId),
}

/// Asks the machines at these addresses in turn, until one accepts the applicant.
///
/// # Errors
///
/// If the refusal is permanent.
pub async fn join(
    applicant: &Applicant,
    through: &[String],
    network: Arc<dyn Connect>,
) -> Result<Accepted, JoinRefused> {
    let request = JoinRequest::new(applicant, network);
    ask_until_response(through, |address| request.send(address)).await
}

/// Calls `ask` with each address in turn, until one gives a response.
///
/// # Errors
///
/// If the refusal is permanent.
pub async fn ask_until_response<T, F>(
    through: &[String],
    ask: impl Fn(String) -> F,
) -> Result<T, JoinRefused>
where
    F: Future<Output = Result<T, CallError>>,
{
    let mut pause = MIN_PAUSE;
    let log_limit = RateLimit::every(LOG_INTERVAL);
    loop {
        if let Some(response) = ask_each(through, &ask, &log_limit).await? {
            return Ok(response);
        }
        tokio::time::sleep(pause).await;
        pause = (2 * pause).min(MAX_PAUSE);
    }
}

/// Calls `ask` with each address in turn. Returns the first response; `None` if there is none.
async fn ask_each<T, F>(
    through: &[String],
    ask: impl Fn(String) -> F,
    log_limit: &RateLimit,
) -> Result<Option<T>, JoinRefused>
where
    F: Future<Output = Result<T, CallError>>,
{
    for address in through {
        match ask(address.clone()).await {
            Ok(response) => return Ok(Some(response)),
            Err(CallError::Refused { to, refusal: why @ PeerRefusal::Impossible(_) }) => {
                return Err(JoinRefused::Refused { through: to, why });
            }
            Err(error) if error.speaks_http() => {
                return Err(JoinRefused::Http(Arc::from(&**address)));
            }
            Err(error) if log_limit.is_due() => report_failure(&error),
            Err(_) => {}
        }
    }
    Ok(None)
}

fn report_failure(error: &CallError) {
    let error_chain = ErrorChain(error);
    if error.is_version_mismatch() {
        tracing::warn!("cannot join the cluster yet, retrying: {error_chain}; {SAME_PROTOCOL}");
    } else {
        tracing::info!("cannot join the cluster yet, retrying: {error_chain}");
    }
}

/// The request of a machine to join a cluster.
pub struct JoinRequest {
    peers: Peers,
    request: Request,
    log_limit: RateLimit,
}

impl JoinRequest {
    pub fn new(applicant: &Applicant, network: Arc<dyn Connect>) -> Self {
        let Applicant { machine, reads: log_format, is_replica } = applicant.clone();
        Self {
            peers: Peers::new(machine.node, ClusterId(0), network),
            request: if is_replica {
                Request::JoinAsReplica { machine, log_format }
            } else {
                Request::Join { machine, log_format }
            },
            log_limit: RateLimit::every(LOG_INTERVAL),
        }
    }

    /// Sends the request to each address in turn, until a cluster accepts the machine. Returns
    /// `None` if none does now.
    ///
    /// # Errors
    ///
    /// If the refusal is permanent.
    pub async fn send_to_each(&self, through: &[String]) -> Result<Option<Accepted>, JoinRefused> {
        ask_each(through, |address| self.send(address), &self.log_limit).await
    }

    /// Sends the request to the machine at an address, or to the leader that it names.
    async fn send(&self, address: String) -> Result<Accepted, CallError> {
        let Self { peers, request, .. } = self;
        let result = match peers.ask_at(&address, request, TIMEOUT).await {
            Err(CallError::Refused { refusal: PeerRefusal::NotLeader(Some(leader)), .. }) => {
                peers.ask_hinted(&leader, request, &[], TIMEOUT).await
            }
            result => result.map(|(_, response)| response),
        };
        match result {
            Ok(Response::Joined { cluster }) => Ok(Accepted::Joined(cluster)),
            Ok(Response::Added { node }) if node != NodeId::NONE => Ok(Accepted::Added(node)),
            Err(error) => Err(error),
            Ok(_) => Err(CallError::Refused {
                to: Arc::from(address),
                refusal: PeerRefusal::NotUnderstood("unexpected response".to_owned()),
            }),
        }
    }
}

/// Warns a member that was started without `-C`: with the same settings and an empty directory, it
/// would create a second cluster.
pub fn warn_of_missing_list(state: &State) {
    let machines = state.machines();
    let addresses = machines
        .iter()
        .filter(|it| machines.role(it.node) == MemberRole::Voter)
        .map(Machine::peer_address);
    let list: Vec<_> = addresses.map(|address| address.trim_start_matches("https://")).collect();
    if list.len() > 1 {
        tracing::warn!(
            "started without -C: if this machine loses its directory, it creates a new, empty cluster; add -C {}",
            list.join(",")
        );
    }
}

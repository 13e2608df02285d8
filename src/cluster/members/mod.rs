//! The members of the cluster: machines join, move and leave through the log, and the Raft group
//! follows.
//!
//! ```text
//! join, move, leave ─▶ log ─▶ machines, by name ─┐
//!                                                ├─ the leader compares them, and changes the
//! Raft group: voters, learners ──────────────────┘  group one step at a time
//! ```
//!
//! The log holds the desired members. If a crash interrupts a change, the next leader completes it.
//!
//! | what happens | file |
//! |---|---|
//! | a machine joins | `join` |
//! | a machine that was not added asks to join | `join_policy` |
//! | an operator adds, updates or promotes a member, or makes it the leader | `action` |
//! | a client of etcd changes the members soon after a failure | `stability` |
//! | a member moves to another address | `relocation` |
//! | a member is removed, and learns of it | `removal` |
//! | the machines of a new cluster are started together | `founding` |
//! | a cluster is created with etcd's flags, whose metrics need no user | `open_metrics` |
//! | this machine starts: it registers its address, and waits for its vote | `register` |
//! | this machine has several URLs for a port | `advertise` |
//! | two processes run on copies of one directory | `duplicates` |
//! | followers cannot reach each other, or a second history runs at a known address | `probes` |
//! | a sole member runs in the place of a member of a larger cluster | `outdated` |
//! | a machine that may be no member sends a message | `admission` |
//! | the Raft group differs from the log | `reconcile` |
//! | all members can read a later log format | `upgrade` |
//!
//! Only one of these changes the log at a time (`change`).

mod action;
mod admission;
mod advertise;
mod change;
mod duplicates;
mod founding;
mod history_comparison;
mod join;
mod join_policy;
mod open_metrics;
mod outdated;
pub mod peer_urls;
mod probed_addresses;
mod probed_links;
mod probes;
mod reconcile;
mod register;
mod relocation;
mod removal;
mod stability;
mod upgrade;

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_log::{Machine, MemberRole, NodeId};
use etcd_projections::AdvertisedUrls;
use futures_util::future::join_all;
use tokio::sync::{Mutex as AsyncMutex, watch};

use crate::consensus::{Consensus, NodeIdentity};
use crate::peers::{Peers, Request, Response, Status};
use crate::publishing::published::StateReader;
use crate::reads_and_writes::data_limit::DataLimits;
use crate::reads_and_writes::{Barrier, Proposer, Shutdown};
use admission::KnownPeers;
use founding::ListedMachines;
use probes::Probes;
use register::Registration;
use relocation::AddressChecks;
use stability::Stability;

pub use action::MemberError;
pub use join::JoinError;
pub use join::taken_name;
pub use join_policy::JoinPolicy;
pub use open_metrics::MetricsPolicy;
pub use outdated::ListedElsewhere;
pub use removal::LeaveError;
pub use stability::Reconfiguration;

/// How long another machine may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a leader may take to confirm that it leads.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a machine may take to respond if a leader first has to confirm that it leads.
const LEADER_RESPONSE_TIMEOUT: Duration = CONFIRMATION_TIMEOUT.saturating_mul(2);

/// How long a change of the members that another machine requests may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which the leader compares the Raft group with the log.
const GROUP_INTERVAL: Duration = Duration::from_millis(50);

/// The parts of the machine that are needed to manage the members.
#[derive(Debug)]
pub struct MembersContext {
    pub identity: NodeIdentity,
    /// Addresses of other machines, from the command line.
    pub hints: Vec<String>,
    pub consensus: Consensus,
    pub peers: Peers,
    pub published: StateReader,
    pub proposer: Proposer,
    pub barrier: Barrier,
    pub data_limits: DataLimits,
    pub shutdown: Shutdown,
}

/// The members of the cluster, as this machine knows and changes them. Clones share the state.
#[derive(Clone, Debug)]
pub struct Members {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    context: MembersContext,
    join_policy: OnceLock<JoinPolicy>,
    /// The peer URLs of each founder that is not in the log, and has not asked to join yet.
    awaited_founders: Mutex<Vec<Vec<Arc<str>>>>,
    metrics_policy: OnceLock<MetricsPolicy>,
    advertised: OnceLock<AdvertisedUrls>,
    known_peers: Mutex<KnownPeers>,
    address_checks: Mutex<AddressChecks>,
    registration: Mutex<Registration>,
    probes: Mutex<Probes>,
    /// Since when the members respond; `None` if that is not checked.
    stability: Mutex<Option<Stability>>,
    /// The machines that this founder waits for; `None` if it does not.
    founding: watch::Sender<Option<ListedMachines>>,
    /// Held during a change of the members.
    changing: AsyncMutex<()>,
    /// Whether the command of the last change may still be committed. Only used while `changing` is held.
    is_change_in_flight: AtomicBool,
    /// Held while this machine checks whether it was removed.
    checking_removal: AsyncMutex<()>,
    /// Held while this machine asks the sender of a notice whether that lists it.
    checking_notice: AsyncMutex<()>,
    /// The cluster that lists this sole member, once one is found.
    listed_elsewhere: watch::Sender<Option<ListedElsewhere>>,
    /// Limits the log lines about a learner whose data limit is too low.
    low_limit_warning: RateLimit,
}

impl Deref for Members {
    type Target = MembersContext;

    fn deref(&self) -> &MembersContext {
        &self.inner.context
    }
}

/// A machine and its status.
#[derive(Clone, Debug)]
pub struct MemberStatus {
    /// The machine.
    pub machine: Machine,
    /// Whether it has a vote.
    pub votes: bool,
    /// Whether it is meant to have one.
    pub role: MemberRole,
    /// Its status; `None` if it does not respond.
    pub status: Option<Status>,
}

impl Members {
    /// Starts the tasks that keep addresses, the Raft group and the log format current, and the probes.
    pub fn start(context: MembersContext) -> Self {
        let inner = Inner {
            context,
            join_policy: OnceLock::new(),
            awaited_founders: Mutex::default(),
            metrics_policy: OnceLock::new(),
            advertised: OnceLock::new(),
            known_peers: Mutex::default(),
            address_checks: Mutex::default(),
            registration: Mutex::default(),
            probes: Mutex::default(),
            stability: Mutex::default(),
            founding: watch::Sender::default(),
            changing: AsyncMutex::default(),
            is_change_in_flight: AtomicBool::default(),
            checking_removal: AsyncMutex::default(),
            checking_notice: AsyncMutex::default(),
            listed_elsewhere: watch::Sender::default(),
            low_limit_warning: RateLimit::default(),
        };
        let members = Self { inner: Arc::new(inner) };
        task::spawn(members.clone().follow_addresses());
        task::spawn(members.clone().reconcile());
        task::spawn(members.clone().upgrade());
        task::spawn(members.clone().run_probes());
        task::spawn(members.clone().notify_strangers());
        members
    }

    /// Lists the members, and their status.
    pub async fn list(&self) -> Vec<MemberStatus> {
        let machines = self.published.machines();
        let asking = machines.iter().map(|machine| async {
            let status = self.ask_status(machine.node).await;
            MemberStatus {
                machine: machine.clone(),
                votes: self.consensus.is_voter(machine.node),
                role: machines.role(machine.node),
                status,
            }
        });
        join_all(asking).await
    }

    async fn ask_status(&self, node: NodeId) -> Option<Status> {
        if node == self.consensus.me() {
            return Some(self.own_status());
        }
        match self.peers.ask(node, &Request::Status, &[], RESPONSE_TIMEOUT).await {
            Ok(Response::Status(status)) => Some(status),
            Ok(_) | Err(_) => None,
        }
    }

    /// Returns the status of this machine.
    pub fn own_status(&self) -> Status {
        let now = self.published.now();
        Status {
            leads: self.consensus.leads(),
            applied: now.state.position().index,
            entry: now.applied.map_or_default(|id| id.index),
        }
    }

    /// Returns whether this machine is meant to have a vote.
    pub fn own_role(&self) -> MemberRole {
        self.published.machines().role(self.consensus.me())
    }

    /// Returns the names of the voters that have been silent recently.
    pub fn missing(&self) -> Vec<Arc<str>> {
        self.consensus.missing().into_iter().map(|node| self.name_of(node)).collect()
    }

    /// Returns a machine's name, or its id if the name is not known here.
    pub fn name_of(&self, node: NodeId) -> Arc<str> {
        self.known_name(node).unwrap_or_else(|| node.to_string().into())
    }

    /// Returns a machine's name, if this machine has applied it.
    pub fn known_name(&self, node: NodeId) -> Option<Arc<str>> {
        self.logged(node).map(|machine| machine.name)
    }

    /// Returns a machine according to the applied log.
    fn logged(&self, node: NodeId) -> Option<Machine> {
        self.published.machines().by_node(node).cloned()
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.logged(node).is_some() || self.consensus.membership().nodes.contains_key(&node)
    }

    /// Returns whether the Raft group has no other machine: this one is the founder, or was turned
    /// into a cluster of its own.
    fn is_alone(&self) -> bool {
        self.consensus.membership().nodes.keys().all(|node| *node == self.consensus.me())
    }

    /// Returns the members that this machine knows, without itself.
    fn others(&self) -> BTreeSet<NodeId> {
        let machines = self.published.machines();
        for machine in machines.iter() {
            self.peers.set_name(machine.node, &machine.name);
            if self.peers.address(machine.node).is_none() {
                self.peers.learn(machine.node, machine.peer_address());
            }
        }
        let mut others: BTreeSet<_> = machines.iter().map(|machine| machine.node).collect();
        others.extend(self.consensus.membership().nodes.into_keys());
        others.remove(&self.consensus.me());
        others
    }

    /// Returns whether this machine certainly leads, so that another one can rely on what it knows.
    /// A new leader may not know all members yet, and a former one may have been deposed.
    async fn confirm_leadership(&self) -> bool {
        self.consensus.leads()
            && self.barrier.confirm(CONFIRMATION_TIMEOUT).await.is_ok()
            && self.consensus.leads()
    }
}

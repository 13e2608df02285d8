//! Which machines may join: any that reaches the peer port, or only those that were added.
//!
//! A member has all keys, and the owner of its directory is `root`. So while authentication is enabled:
//!
//! | the peer port | who joins |
//! |---|---|
//! | accepts machines without TLS | only those that were added |
//! | requires TLS | any that it accepts, unless joins are *restricted* |
//!
//! A closed mirror on a port without TLS also admits only those.
//! `--restrict-joins` overrides both. A cluster that is created with etcd's flags is restricted, as etcd is:
//!
//! ```text
//! sync │ restrictJoins │ member add, for each other founder │ … │ join of the first machine
//! ```
//!
//! No other machine can join before the first one, so there is no moment without the restriction. It is
//! in the log, so every leader enforces it. A join uses up its `member add`, so a removed member stays out.
//! A cluster that is restored from a backup keeps what its log says, and has no founders.
//!
//! A cluster that is neither restricted nor created with authentication logs no founders, so that its first write
//! keeps its index. Authentication may be enabled before the last of them has joined. So the machine that has
//! created the cluster admits each of them once, until it restarts.
//!
//! *Limit*: without TLS, a machine is known only by the peer URL that it reports.
//!
//! Not here: whose messages a machine accepts (`admission`).

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::printable::Printable;
use etcd_base::util::task;
use etcd_log::{Command, Machine, MemberChange, MemberRole, NodeId};
use etcd_projections::Machines;
use futures_util::future::join_all;

use super::{CHANGE_TIMEOUT, JoinError, Members, RESPONSE_TIMEOUT, peer_urls};
use crate::peers::{Request, Response};
use crate::reads_and_writes::WriteError;

/// The interval at which a leader compares the log with its flag, and looks for absent founders.
const INTERVAL: Duration = Duration::from_secs(1);

const UNRESTRICTED: &str = "a machine that was not added can join, and read all keys despite authentication; set --restrict-joins on all machines";

const LIFTED: &str = "any machine that reaches the peer port can join, and read all keys despite authentication; remove --restrict-joins=false, or require TLS between machines";

/// What the settings of a machine say about joins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinPolicy {
    /// The value of `--restrict-joins`. As the leader, this machine follows it, and writes it into the log.
    pub flag: Option<bool>,
    /// Whether the members are set up as for etcd.
    pub is_of_etcd: bool,
    /// Whether the peer port accepts machines without TLS.
    pub accepts_plain: bool,
    /// The peer URLs of each machine with which this one would create a cluster.
    pub founders: Vec<Vec<Arc<str>>>,
}

impl JoinPolicy {
    fn wants_restriction(&self) -> bool {
        self.flag.unwrap_or(self.is_of_etcd)
    }

    /// Makes the machines at these addresses the other founders. After a restore, the settings may list
    /// others.
    pub fn set_founders(&mut self, addresses: &[String], own_url: &str) {
        let urls_of = |address: &String| {
            let has_it =
                |urls: &&Vec<Arc<str>>| urls.iter().any(|it| peer_urls::is_same(it, address));
            let listed = self.founders.iter().find(has_it).cloned();
            listed.unwrap_or_else(|| vec![peer_urls::with_scheme_of(own_url, address)])
        };
        self.founders = addresses.iter().map(urls_of).collect();
    }
}

impl Members {
    /// Sets the policy. Call this once, before the machine serves others.
    pub fn set_join_policy(&self, policy: JoinPolicy) {
        if let Some(enabled) = self.inner.join_policy.get_or_init(|| policy).flag {
            task::spawn(self.clone().keep_logged(enabled));
        }
        task::spawn(self.clone().wait_for_founders());
    }

    /// Writes the flag into the log, so that it also holds under a leader that lacks it.
    async fn keep_logged(self, enabled: bool) {
        let mut shutdown = self.shutdown.clone();
        while shutdown.sleep(INTERVAL).await {
            if self.consensus.leads() && self.has_logged_restriction() != enabled {
                // The next round tries again after a failure.
                let _tried = self.propose_if_readable(Command::RestrictJoins { enabled }).await;
            }
        }
    }

    /// Proposes a command as the leader, unless the log format does not have it yet.
    pub(super) async fn propose_if_readable(&self, command: Command) -> Result<(), WriteError> {
        if command.format() <= self.published.format() {
            self.begin_change(CHANGE_TIMEOUT).await?.propose(command).await?;
        }
        Ok(())
    }

    fn join_policy(&self) -> &JoinPolicy {
        static AS_LOGGED: JoinPolicy = JoinPolicy {
            flag: None,
            is_of_etcd: false,
            accepts_plain: false,
            founders: Vec::new(),
        };
        self.inner.join_policy.get().unwrap_or(&AS_LOGGED)
    }

    /// Returns whether a machine that was not added is refused now.
    fn refuses_strangers(&self) -> bool {
        let policy = self.join_policy();
        if self.published.summary().is_closed_mirror {
            return policy.accepts_plain && policy.flag != Some(false);
        }
        let by_default = || policy.accepts_plain || self.has_logged_restriction();
        self.published.access().is_enabled() && policy.flag.unwrap_or_else(by_default)
    }

    /// Returns whether new machines are meant to be added first, even if authentication is not enabled yet.
    pub(super) fn expects_added(&self) -> bool {
        self.restricts_joins() || self.refuses_strangers()
    }

    /// Returns whether the flag or the log restricts joins.
    fn restricts_joins(&self) -> bool {
        self.join_policy().flag.unwrap_or_else(|| self.has_logged_restriction())
    }

    fn has_logged_restriction(&self) -> bool {
        self.published.now().state.tree().restricts_joins()
    }

    /// Returns a warning if this machine admits others despite authentication, and either lacks TLS or would
    /// refuse them in a new cluster.
    pub fn join_warning(&self) -> Option<&'static str> {
        if !self.published.access().is_enabled() || self.refuses_strangers() {
            return None;
        }
        let policy = self.join_policy();
        if policy.accepts_plain {
            return Some(LIFTED);
        }
        policy.wants_restriction().then_some(UNRESTRICTED)
    }

    /// Restricts a new cluster if the policy says so, and lets its other founders join. Call this before the first
    /// machine registers. It can be repeated after a failure.
    pub(super) async fn restrict_new_cluster(&self) -> Result<(), WriteError> {
        if self.published.now().state.tree().has_had_machines() {
            return Ok(());
        }
        let policy = self.join_policy();
        if policy.wants_restriction() || self.restricts_joins() {
            self.propose_if_readable(Command::RestrictJoins { enabled: true }).await?;
        }
        if !self.expects_added() {
            lock(&self.inner.awaited_founders).clone_from(&policy.founders);
            return Ok(());
        }

        for urls in &policy.founders {
            let node = NodeId::random();
            if !peer_urls::is_any_taken(&self.published.machines(), node, urls) {
                let change = MemberChange::Add { peer_urls: urls.clone(), role: MemberRole::Voter };
                self.propose_if_readable(Command::Member { node, change }).await?;
            }
        }
        Ok(())
    }

    /// Runs until all founders have started. Without authentication, one that announces another URL than
    /// its listed one joins as a further member. Its `member add` is then cancelled, so that no other
    /// machine can use it.
    async fn wait_for_founders(self) {
        let mut shutdown = self.shutdown.clone();
        while shutdown.sleep(INTERVAL).await {
            let machines = self.published.machines();
            let is_waiting = self.expects_added() && machines.unstarted().next().is_some();
            if machines.iter().next().is_some() && !is_waiting {
                return;
            }
            for (node, added) in machines.unstarted() {
                if self.consensus.leads() && self.has_machine_at(&added.peer_urls, &machines).await
                {
                    // The next round tries again after a failure.
                    let cancel = Command::Member { node, change: MemberChange::Cancel };
                    let _tried = self.propose_if_readable(cancel).await;
                }
            }
        }
    }

    async fn has_machine_at(&self, urls: &[Arc<str>], machines: &Machines) -> bool {
        for url in urls {
            let address = peer_urls::address_of(url);
            let asking = self.peers.ask_at(address, &Request::Process, RESPONSE_TIMEOUT);
            if let Ok((found, Response::Process { .. })) = asking.await
                && machines.by_node(found).is_some()
            {
                return true;
            }
        }
        false
    }

    /// Returns the URLs of the founder that a machine is, if the log does not have that one yet.
    async fn awaited_founder(&self, machine: &Machine) -> Option<Vec<Arc<str>>> {
        let mut awaited = lock(&self.inner.awaited_founders).clone();
        let matching = awaited.iter().map(|urls| peer_urls::lead_to(urls, &machine.peer_url));
        let at = join_all(matching).await.into_iter().position(|is_it| is_it)?;
        Some(awaited.swap_remove(at))
    }

    /// Notes that a machine has joined. A founder is admitted only once.
    pub(super) async fn note_joined(&self, machine: &Machine) {
        if let Some(founder) = self.awaited_founder(machine).await {
            lock(&self.inner.awaited_founders).retain(|urls| *urls != founder);
        }
    }

    /// Checks that a machine may become a member: it was added, it takes the place of a member without a
    /// vote at that one's URL, it is a founder, or none of these is required.
    pub(super) async fn check_added(
        &self,
        machine: &Machine,
        role: MemberRole,
        machines: &Machines,
    ) -> Result<(), JoinError> {
        let is_at_its_url =
            |known: &Machine| peer_urls::is_same(&known.peer_url, &machine.peer_url);
        if self.awaited_founder(machine).await.is_some()
            || machines.settings(machine.node).is_some()
            || machines.get(&machine.name).is_some_and(is_at_its_url)
        {
            return Ok(());
        }
        let name = Printable(&machine.name);
        let url = Printable(&machine.peer_url);
        if self.refuses_strangers() {
            tracing::warn!("refused machine {name}: no member was added with its peer URL {url}");
            return Err(JoinError::NotAdded { url: Arc::clone(&machine.peer_url), role });
        }
        if let Some(warning) = self.join_warning() {
            tracing::warn!("machine {name} joins from {url}: {warning}");
        } else if machines.unstarted().next().is_some() {
            tracing::warn!(
                "machine {name} joins as a further member: none was added with its peer URL {url}"
            );
        }
        Ok(())
    }
}

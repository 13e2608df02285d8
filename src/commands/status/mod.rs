//! `etcd status`: the machines of a cluster, and what an operator has to act on.
//!
//! One machine asks the others through their peer ports. So the command needs only one client port
//! or admin socket, and no leader. Several addresses are also compared with each other (`addresses`).

mod addresses;
pub(crate) mod args;
mod machines;
mod section;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

use chrono::Utc;
use etcd_base::health::{self, Code, Condition, Facts, Member, MemberFault, Severity};
use etcd_base::util::printable::Printable;
use etcd_cluster::peers::MirrorStatus;
use etcd_follow::{Client, Method, Request, Response};
use etcd_log::json_line;
use serde::Serialize;

use super::keys::KeyError;
use super::machines::MachineRow;
use super::{mirror, quotas};
use crate::shared::client::{LONG_TIMEOUT, ask};
use addresses::Address;

/// The conditions under which a leader lets no client add data.
const REFUSING: [Code; 4] =
    [Code::WritesStuck, Code::FilesVanished, Code::DiskFull, Code::DiskStalled];

/// The conditions of which the command makes its own check.
const OUTAGES: [Code; 2] = [Code::NoLeader, Code::NewCluster];

/// How long a leader may take to notice that a machine has returned.
const RECONNECTION: Duration = Duration::from_secs(2);

/// The reason why a cluster is not healthy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unhealthy {
    /// It serves clients, but has this many problems.
    #[error("the cluster works, but has {0} {noun}", noun = if *.0 == 1 { "problem" } else { "problems" })]
    Degraded(usize),
    /// It serves reads, but refuses writes, and has this many problems.
    #[error("the cluster refuses writes, and has {0} {noun}", noun = if *.0 == 1 { "problem" } else { "problems" })]
    Refusing(usize),
    /// It has no leader.
    #[error("the cluster is unavailable; start its machines, and check the network between them")]
    Unavailable,
}

impl Unhealthy {
    /// Returns the exit status.
    pub(crate) fn status(&self) -> u8 {
        match self {
            Self::Degraded(_) | Self::Refusing(_) => 9,
            Self::Unavailable => 6,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Health {
    Healthy,
    Degraded,
    Unavailable,
}

/// The status of a cluster, as one of its machines sees it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterStatus {
    cluster: String,
    health: Health,
    /// The address of the machine that was asked.
    reported_by: String,
    leader: Option<String>,
    /// Whether authentication is enabled; `None` if no machine reports it.
    authentication: Option<bool>,
    machines: Vec<MachineRow>,
    /// The cluster at each given address, if there are several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<Address>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirror: Option<MirrorStatus>,
    /// The fullest quota of a prefix. A condition names no key, so it is read with the permissions of the user.
    #[serde(skip)]
    quota: Option<String>,
    conditions: Vec<Condition>,
    /// The texts of those that are no warnings.
    problems: Vec<String>,
    /// The texts of the warnings. The health does not depend on them.
    warnings: BTreeSet<String>,
}

impl ClusterStatus {
    /// Reads the status through the machines of a client, and meanwhile compares their clusters.
    ///
    /// # Errors
    ///
    /// If no machine responds, or the request is refused.
    pub(crate) async fn read(client: &mut Client) -> Result<Self, KeyError> {
        let asking = addresses::ask_each(client.clone());
        let (status, addresses) = tokio::join!(Self::read_available(client), asking);
        let mut status = Self { addresses, ..status? };
        for condition in addresses::conditions(&status.addresses) {
            status.add_problem(condition);
        }
        Ok(status)
    }

    /// Adds a problem, unless the machines report one of its kind themselves.
    fn add_problem(&mut self, condition: Condition) {
        if self.conditions.iter().any(|reported| reported.code == condition.code) {
            return;
        }
        if self.health == Health::Healthy {
            self.health = Health::Degraded;
        }
        self.problems.push(text_of(&condition));
        self.conditions.push(condition);
    }

    /// Asks the machines of a client in turn, until one reaches a majority.
    async fn read_available(client: &mut Client) -> Result<Self, KeyError> {
        let first = Self::read_once(client).await?;
        if first.health == Health::Unavailable {
            // That machine may be the only one that is cut off.
            for _ in 1..client.urls().len() {
                client.switch_machine();
                match Self::read_once(client).await {
                    Ok(other) if other.health != Health::Unavailable => return Ok(other),
                    Ok(other) if other.reported_by != first.reported_by => {}
                    Ok(_) | Err(_) => break,
                }
            }
        }
        Ok(first)
    }

    async fn read_once(client: &mut Client) -> Result<Self, KeyError> {
        let (mut response, mut machines) = list(client).await?;
        if leader_misses_a_listed_machine(&machines) {
            // It may have returned just now. Otherwise, only the link to the leader is broken.
            tokio::time::sleep(RECONNECTION).await;
            (response, machines) = list(client).await?;
        }
        let mut probed = readiness(client).await;
        if !is_outage(&probed) && !machines.iter().any(is_leader) {
            // The list is from before an election, or from the start of a new cluster.
            (response, machines) = list(client).await?;
            if !machines.iter().any(is_leader) {
                probed.push(Code::NoLeader.of("", "no leader responds", ""));
            }
        }
        let is_unavailable = is_outage(&probed);
        let conditions = conditions_of_cluster(probed, &machines);
        let (warnings, problems): (Vec<_>, Vec<_>) =
            conditions.iter().partition(|it| it.severity == Severity::Warning);
        let health = if is_unavailable {
            Health::Unavailable
        } else if problems.is_empty() {
            Health::Healthy
        } else {
            Health::Degraded
        };

        let is_mirror =
            machines.iter().any(|it| it.status.as_ref().is_some_and(|it| it.mirror.is_some()));
        let mirror = if is_mirror { mirror::read(client).await.ok() } else { None };
        let quota = if is_unavailable { None } else { quotas::describe_fullest(client).await };
        // A leader that has lost its majority may not have noticed that yet.
        let leader = machines.iter().find(|it| is_leader(it) && !is_unavailable);
        let newest = machines.iter().filter(|it| it.status.is_some()).max_by_key(|it| it.index);
        Ok(Self {
            cluster: response.cluster().unwrap_or_default().to_string(),
            health,
            reported_by: response.url,
            leader: leader.map(|leader| leader.name.clone()),
            authentication: newest.and_then(|it| Some(it.status.as_ref()?.authentication)),
            problems: problems.into_iter().map(text_of).collect(),
            warnings: warnings.into_iter().map(text_of).collect(),
            conditions,
            machines,
            addresses: Vec::new(),
            mirror,
            quota,
        })
    }

    /// Checks that the cluster is healthy.
    ///
    /// # Errors
    ///
    /// If it has a problem.
    pub(crate) fn check(&self) -> Result<(), Unhealthy> {
        match self.health {
            Health::Healthy => Ok(()),
            Health::Degraded if self.refuses_writes() => {
                Err(Unhealthy::Refusing(self.problems.len()))
            }
            Health::Degraded => Err(Unhealthy::Degraded(self.problems.len())),
            Health::Unavailable => Err(Unhealthy::Unavailable),
        }
    }

    fn refuses_writes(&self) -> bool {
        self.conditions.iter().any(|condition| {
            let is_of_leader = self.leader.as_ref() == Some(&condition.machine);
            condition.is_any(&[Code::DataLimitReached])
                || (is_of_leader && condition.is_any(&REFUSING))
        })
    }

    /// Writes the status as one line of JSON.
    ///
    /// # Errors
    ///
    /// If the output cannot be written.
    pub(crate) fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        json_line::write(out, self)
    }

    /// Writes the status for people.
    ///
    /// # Errors
    ///
    /// If the output cannot be written.
    pub(crate) fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let health = match self.health {
            Health::Healthy => "healthy",
            Health::Degraded => "degraded",
            Health::Unavailable => "unavailable",
        };
        let authentication = match self.authentication {
            Some(true) => "enabled",
            Some(false) => "disabled",
            None => "unknown",
        };
        writeln!(out, "cluster         {}", self.cluster)?;
        writeln!(out, "health          {health}")?;
        writeln!(out, "leader          {}", Printable(self.leader.as_deref().unwrap_or("none")))?;
        writeln!(out, "authentication  {authentication}\n")?;
        machines::write(&self.machines, self.quota.as_deref(), out)?;
        if let Some(status) = &self.mirror {
            writeln!(out, "\nmirror")?;
            mirror::write_summary(status, "  ", out)?;
        }
        if !self.problems.is_empty() || !self.warnings.is_empty() {
            writeln!(out)?;
        }
        self.warnings.iter().try_for_each(|it| writeln!(out, "warning: {}", Printable(it)))?;
        self.problems.iter().try_for_each(|it| writeln!(out, "problem: {}", Printable(it)))
    }
}

/// Lists the machines with their details.
async fn list(client: &mut Client) -> Result<(Response, Vec<MachineRow>), KeyError> {
    let request = Request::new(Method::GET, "/v1/machines?detail=true&verbose=true");
    let response = ask(client, request).await?.check()?;
    let machines = serde_json::from_slice(&response.body)?;
    Ok((response, machines))
}

fn is_leader(machine: &MachineRow) -> bool {
    machine.role == "leader"
}

fn is_outage(conditions: &[Condition]) -> bool {
    conditions.iter().any(|condition| condition.is_any(&OUTAGES))
}

/// Returns the outage that `/readyz` of the machine in use shows.
async fn readiness(client: &mut Client) -> Vec<Condition> {
    // The timeout is long enough for an election.
    let request = Request::new(Method::GET, "/readyz?timeout=3").timeout(LONG_TIMEOUT);
    let response = client.send_once(&request).await;
    let url = client.url();
    let Ok(response) = response else {
        return vec![Code::NoLeader.of("", format!("{url} no longer responds"), "")];
    };

    let mut facts = Facts::default();
    for line in String::from_utf8_lossy(&response.body).lines() {
        match line.strip_prefix("[-]").and_then(|failed| failed.split_once(" failed: ")) {
            Some(("linearizable_read", _)) => facts.leaderless_for = Some(Duration::MAX),
            Some(("non_learner", why)) => facts.is_founding = why.starts_with("new cluster"),
            Some(_) | None => {}
        }
    }
    let mut outages = health::conditions(&facts);
    for outage in outages.iter_mut().filter(|outage| outage.is_any(&[Code::NoLeader])) {
        outage.facts = format!("{url} {}", outage.facts);
    }
    outages
}

/// Returns whether the leader calls a machine unreachable that has responded to the one in use.
fn leader_misses_a_listed_machine(machines: &[MachineRow]) -> bool {
    let responds =
        |name: &str| machines.iter().any(|it| it.name == name && it.role != "unreachable");
    let reported = reported_by(machines);
    reported.iter().any(|it| it.is_any(&[Code::MachineUnreachable]) && responds(&it.machine))
}

/// Returns what the listed machines report. One that must stay out is unreachable for that reason, which is no second
/// fault, and starting it would not help.
fn reported_by(machines: &[MachineRow]) -> Vec<Condition> {
    const STAYS_OUT: [Code; 3] =
        [Code::FilesVanished, Code::MachineSetBack, Code::MachineContradicts];
    let mut reported: Vec<_> = machines.iter().flat_map(conditions_of).collect();
    let staying_out = reported.iter().filter(|it| it.is_any(&STAYS_OUT));
    let staying_out: BTreeSet<_> = staying_out.map(|it| it.machine.clone()).collect();
    reported.retain(|it| {
        !(it.is_any(&[Code::MachineUnreachable]) && staying_out.contains(&it.machine))
    });
    reported
}

/// Returns the conditions of all machines, after those that a probe has found.
fn conditions_of_cluster(mut probed: Vec<Condition>, machines: &[MachineRow]) -> Vec<Condition> {
    let mut reported = reported_by(machines);
    // The probe has waited for a new cluster, and an outage stands once for all machines.
    let is_unavailable = is_outage(&probed);
    reported
        .retain(|it| !(it.is_any(&[Code::NewCluster]) || (is_unavailable && it.is_any(&OUTAGES))));
    if is_unavailable {
        reported.iter_mut().for_each(health::advise_without_majority);
    }
    probed.retain(|outage| !reported.iter().any(|it| it.facts == outage.facts));

    for condition in reported {
        if !probed.contains(&condition) {
            probed.push(condition);
        }
    }
    probed
}

/// Returns the conditions of a listed machine.
fn conditions_of(machine: &MachineRow) -> Vec<Condition> {
    if let Some(details) = &machine.status {
        return details.conditions.clone();
    }
    let name = &machine.name;
    let mut facts = Facts { name: name.clone(), now: Utc::now(), ..Facts::default() };
    if machine.role == "unreachable" {
        let peer_url = machine.peer_url.clone();
        let member = Member { name: name.clone(), peer_url, fault: MemberFault::Unreachable };
        facts.faulty_members.push(member);
    }
    health::conditions(&facts)
}

/// Returns the line of a condition. One that all machines share, or that names its machine, has no prefix.
fn text_of(condition: &Condition) -> String {
    const WITHOUT_PREFIX: [Code; 5] = [
        Code::QuotaNear,
        Code::RootPasswordLost,
        Code::PasswordsNotPortable,
        Code::JoinsOpen,
        Code::NoWayBack,
    ];
    if condition.machine.is_empty() || condition.is_any(&WITHOUT_PREFIX) {
        condition.to_string()
    } else {
        format!("{}: {condition}", condition.machine)
    }
}

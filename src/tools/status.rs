//! `etcd status`: the machines of a cluster, and what an operator has to act on.
//!
//! One machine asks the others through their peer ports. So the command needs only one client port
//! or admin socket, and no leader.

use std::collections::BTreeSet;
use std::io::{self, Write};

use bytesize::ByteSize;
use chrono::{DateTime, SecondsFormat, Utc};
use etcd_follow::{Client, Method, Request, Response};
use etcd_log::Index;
use serde::Serialize;

use super::client::{LONG_TIMEOUT, ask};
use super::keys::KeyError;
use super::machines::MachineRow;
use super::{mirror, table};
use crate::peers::{BackupAge, Details, MirrorStatus};
use crate::retention::{HistoryLimit, HistoryStatus};
use crate::util::printable::Printable;

const DAY: i64 = 24 * 3600;

/// A certificate is a problem this many seconds before it expires, as in `ops/alerts.yml`.
const CERTIFICATE_MARGIN: i64 = 7 * DAY;

/// A backup is a problem this many seconds after it was due.
const BACKUP_MARGIN: u64 = 300;

/// The reason why a cluster is not healthy.
#[derive(Debug, thiserror::Error)]
pub enum Unhealthy {
    /// It serves clients, but has this many problems.
    #[error("the cluster works, but has {0} {noun}", noun = if *.0 == 1 { "problem" } else { "problems" })]
    Degraded(usize),
    /// It accepts no writes.
    #[error("the cluster is unavailable; start its machines, and check the network between them")]
    Unavailable,
}

impl Unhealthy {
    /// Returns the exit status.
    pub fn status(&self) -> u8 {
        match self {
            Self::Degraded(_) => 9,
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
pub struct ClusterStatus {
    cluster: String,
    health: Health,
    /// The address of the machine that was asked.
    reported_by: String,
    leader: Option<String>,
    /// Whether authentication is enabled; `None` if no machine reports it.
    authentication: Option<bool>,
    machines: Vec<MachineRow>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirror: Option<MirrorStatus>,
    problems: Vec<String>,
    /// What any machine warns of. The health does not depend on it.
    warnings: BTreeSet<String>,
}

impl ClusterStatus {
    /// Asks the machines of a client in turn, until one reaches a majority.
    ///
    /// # Errors
    ///
    /// If no machine responds, or the request is refused.
    pub async fn read(client: &mut Client) -> Result<Self, KeyError> {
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
        let (mut outage, failed_checks) = readiness(client).await;
        if outage.is_none() && !machines.iter().any(is_leader) {
            // The list is from before an election, or from the start of a new cluster.
            (response, machines) = list(client).await?;
            outage = (!machines.iter().any(is_leader)).then(|| "no leader responds".to_owned());
        }
        let is_mirror =
            machines.iter().any(|it| it.status.as_ref().is_some_and(|it| it.mirror.is_some()));
        let mirror = if is_mirror { mirror::read(client).await.ok() } else { None };
        let now = Utc::now();
        let mut problems: Vec<_> = outage.iter().cloned().collect();
        problems.extend(machines.iter().flat_map(|machine| problems_of(machine, now)));
        // An earlier version reports no details.
        for check in failed_checks {
            if !problems.iter().any(|problem| problem.ends_with(&check)) {
                problems.push(format!("{}: {check}", response.url));
            }
        }
        let health = match (&outage, problems.is_empty()) {
            (Some(_), _) => Health::Unavailable,
            (None, true) => Health::Healthy,
            (None, false) => Health::Degraded,
        };
        // A leader that has lost its majority may not have noticed that yet.
        let leader = machines.iter().find(|it| is_leader(it) && outage.is_none());
        let newest = machines.iter().filter(|it| it.status.is_some()).max_by_key(|it| it.index);
        let details = machines.iter().filter_map(|it| it.status.as_ref());
        let shortfalls = machines.iter().filter_map(|machine| {
            Some(format!("{}: {}", machine.name, history_of(machine)?.shortfall.as_ref()?))
        });
        Ok(Self {
            cluster: response.cluster().unwrap_or_default().to_string(),
            health,
            reported_by: response.url,
            leader: leader.map(|leader| leader.name.clone()),
            authentication: newest.and_then(|it| Some(it.status.as_ref()?.authentication)),
            warnings: details.flat_map(|it| it.warnings.clone()).chain(shortfalls).collect(),
            machines,
            mirror,
            problems,
        })
    }

    /// Checks that the cluster is healthy.
    ///
    /// # Errors
    ///
    /// If it has a problem.
    pub fn check(&self) -> Result<(), Unhealthy> {
        match self.health {
            Health::Healthy => Ok(()),
            Health::Degraded => Err(Unhealthy::Degraded(self.problems.len())),
            Health::Unavailable => Err(Unhealthy::Unavailable),
        }
    }

    /// Writes the status as one line of JSON.
    ///
    /// # Errors
    ///
    /// If the output cannot be written.
    pub fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        serde_json::to_writer(&mut *out, self)?;
        writeln!(out)
    }

    /// Writes the status for people.
    ///
    /// # Errors
    ///
    /// If the output cannot be written.
    pub fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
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
        let titles = ["NAME", "ROLE", "CLIENTS", "VERSION", "LAG", "SIZE", "BACKUP", "CERT"];
        let now = Utc::now();
        table::write(out, titles, self.machines.iter().map(|machine| cells(machine, now)))?;
        write_compatibility(&self.machines, out)?;
        write_erasure(&self.machines, out)?;
        write_history(&self.machines, out)?;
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

/// Writes the release to which each machine can go back, if any of them has `--compatible-with`.
fn write_compatibility(machines: &[MachineRow], out: &mut dyn Write) -> io::Result<()> {
    let mut details = machines.iter().filter_map(|machine| machine.status.as_ref());
    if details.all(|details| details.compatible_with.is_none()) {
        return Ok(());
    }
    writeln!(out, "\ncompatible with")?;
    for machine in machines.iter().filter(|machine| machine.role != "unstarted") {
        let release = match &machine.status {
            Some(details) => details.compatible_with.as_deref().unwrap_or("only its own version"),
            None => "not reported",
        };
        writeln!(out, "  {}: {}", Printable(&machine.name), Printable(release))?;
    }
    Ok(())
}

/// Writes which machines and backups still have the values of the newest erasure, if there is one.
fn write_erasure(machines: &[MachineRow], out: &mut dyn Write) -> io::Result<()> {
    let of = |machine: &MachineRow| machine.status.as_ref()?.erasure.clone();
    let Some(newest) = machines.iter().filter_map(|it| Some(of(it)?.newest)).max() else {
        return Ok(());
    };
    writeln!(out, "\nerasure {newest}")?;
    for machine in machines.iter().filter(|machine| machine.role != "unstarted") {
        let status = of(machine).unwrap_or_default();
        let so_far = |done: Index| {
            if done > Index(0) { format!(" ({done} is done)") } else { String::new() }
        };
        let files = match &machine.status {
            None => "unknown".to_owned(),
            Some(_) if status.done < newest => format!("in progress{}", so_far(status.done)),
            Some(_) => "done".to_owned(),
        };
        let backup = match (status.backup, status.backup_obstacle) {
            (None, _) => String::new(),
            (Some(done), _) if done >= newest => ", backup clean".to_owned(),
            (Some(done), None) => format!(", backup not clean yet{}", so_far(done)),
            (Some(done), Some(why)) => format!(", backup not clean{}: {why}", so_far(done)),
        };
        let due =
            status.due_seconds.map(|due| format!("; cleaning is due in {}", duration_text(due)));
        let due = due.unwrap_or_default();
        writeln!(out, "  {}: {files}{}{due}", Printable(&machine.name), Printable(backup))?;
    }
    Ok(())
}

/// Writes how far back each machine can read, unless none reports that.
fn write_history(machines: &[MachineRow], out: &mut dyn Write) -> io::Result<()> {
    if machines.iter().all(|machine| history_of(machine).is_none()) {
        return Ok(());
    }
    writeln!(out, "\nhistory")?;
    for machine in machines.iter().filter(|machine| machine.role != "unstarted") {
        let text = history_of(machine).map_or_else(|| "not reported".to_owned(), history_text);
        writeln!(out, "  {}: {}", Printable(&machine.name), Printable(text))?;
    }
    Ok(())
}

fn history_of(machine: &MachineRow) -> Option<&HistoryStatus> {
    machine.status.as_ref()?.history.as_deref()
}

fn history_text(history: &HistoryStatus) -> String {
    let limit = match history.limit {
        HistoryLimit::None => "complete",
        HistoryLimit::Retain => &format!("limited by --retain {}", history.retain),
        HistoryLimit::Disk => "limited by the disk",
        HistoryLimit::Backup => "kept until the backup has it",
        HistoryLimit::Fetching => "fetching older history",
        HistoryLimit::Unavailable => "no older history is available",
    };
    // Rounded up, so that a read at the printed time succeeds.
    let time = history.oldest_time.and_then(|time| {
        let fraction = i64::from(time.timestamp_subsec_nanos() > 0);
        DateTime::from_timestamp(time.timestamp() + fraction, 0)
    });
    let time = time.map(|time| format!(" at {}", time.to_rfc3339_opts(SecondsFormat::Secs, true)));
    format!("since {}{}, {limit}", history.oldest_index, time.unwrap_or_default())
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

/// Returns why the machine in use cannot serve clients, if it cannot, and the faults of its storage.
async fn readiness(client: &mut Client) -> (Option<String>, Vec<String>) {
    // The timeout is long enough for an election.
    let request = Request::new(Method::GET, "/readyz?timeout=3").timeout(LONG_TIMEOUT);
    let response = client.send_once(&request).await;
    let url = client.url();
    let Ok(response) = response else { return (Some(format!("{url} no longer responds")), vec![]) };
    let (checks, mut outage, mut faults) = (String::from_utf8_lossy(&response.body), None, vec![]);
    for failed in
        checks.lines().filter_map(|line| line.strip_prefix("[-]")?.split_once(" failed: "))
    {
        match failed {
            ("linearizable_read", _) => {
                outage = Some(format!("{url} reaches no leader with a majority; writes fail"));
            }
            ("non_learner", why) if why.starts_with("new cluster") => {
                outage
                    .get_or_insert("the cluster is new, and a majority has not joined yet".into());
            }
            ("non_learner", _) => {}
            (_, fault) => faults.push(fault.to_owned()),
        }
    }
    (outage, faults)
}

/// Returns the problems of a machine.
fn problems_of(machine: &MachineRow, now: DateTime<Utc>) -> Vec<String> {
    let mut problems = Vec::new();
    if machine.role == "unreachable" {
        problems.push(format!("unreachable at {}", machine.peer_url));
    }
    if let Some(status) = &machine.status {
        problems.extend(status.faults.iter().cloned());
        problems.extend(status.backup.as_ref().and_then(backup_problem));
        for (port, expiry) in &status.certificates {
            let left = (*expiry - now).num_seconds();
            let (what, time) =
                (format!("certificate for {port}"), duration_text(left.unsigned_abs()));
            match left {
                ..=0 => problems.push(format!("{what} expired {time} ago; replace it")),
                1..CERTIFICATE_MARGIN => {
                    problems.push(format!("{what} expires in {time}; replace it"));
                }
                _ => {}
            }
        }
    }
    problems.into_iter().map(|problem| format!("{}: {problem}", machine.name)).collect()
}

/// Describes a backup that is overdue. The first one is due when the machine starts.
fn backup_problem(backup: &BackupAge) -> Option<String> {
    let age = duration_text(backup.age_seconds);
    let (due, what) = if backup.pending {
        (0, format!("no backup has succeeded since the start {age} ago"))
    } else {
        (backup.interval_seconds, format!("backup is {age} old"))
    };
    let is_overdue = backup.age_seconds > due.saturating_add(BACKUP_MARGIN);
    is_overdue.then(|| format!("{what}; the machine's log names the reason"))
}

/// Returns the row of a machine. What it does not report is a dash.
fn cells(machine: &MachineRow, now: DateTime<Utc>) -> [String; 8] {
    let of = |cell: &dyn Fn(&Details) -> String| {
        machine.status.as_ref().map_or_else(|| "-".to_owned(), cell)
    };
    let certificate = |status: &Details| match status.certificates.values().min() {
        None => "none".to_owned(),
        Some(expiry) if *expiry <= now => "expired".to_owned(),
        Some(expiry) => duration_text((*expiry - now).num_seconds().unsigned_abs()),
    };
    [
        machine.name.clone(),
        machine.role.clone(),
        machine.client_url.clone(),
        of(&|status| status.version.clone()),
        machine.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
        of(&|status| ByteSize(status.bytes).to_string()),
        of(&|status| match &status.backup {
            None => "none".to_owned(),
            Some(backup) if backup.pending => "pending".to_owned(),
            Some(backup) => duration_text(backup.age_seconds),
        }),
        of(&certificate),
    ]
}

/// Returns a duration in the largest unit of which it has at least two.
fn duration_text(seconds: u64) -> String {
    let units = [(DAY.unsigned_abs(), 'd'), (3600, 'h'), (60, 'm')];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / size)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn problems(age: u64, interval: u64, expiry: &str) -> Vec<String> {
        let backup = json!({"ageSeconds": age, "intervalSeconds": interval});
        let status = json!({"backup": backup, "certificates": {"peers": expiry}});
        let machine = json!({"name": "one", "id": "1", "role": "leader", "peerUrl": "",
                             "clientUrl": "", "status": status});
        let now = "2026-01-10T00:00:00Z".parse().unwrap();
        problems_of(&serde_json::from_value(machine).unwrap(), now)
    }

    #[test]
    fn postponed_cleaning_and_the_start_of_the_history_are_shown() {
        let erasure = json!({"newest": 57, "done": 41, "dueSeconds": 18_000});
        let history =
            json!({"oldestIndex": 9, "oldestTime": "2026-01-10T00:00:00.2Z", "limit": "disk"});
        let machine = json!({"name": "one", "id": "1", "role": "leader", "peerUrl": "",
                             "clientUrl": "", "status": {"erasure": erasure, "history": history}});
        let machines = [serde_json::from_value(machine).unwrap()];
        let mut out = Vec::new();
        write_erasure(&machines, &mut out).unwrap();
        write_history(&machines, &mut out).unwrap();
        let expected = "\nerasure #57\n  one: in progress (#41 is done); cleaning is due in 5h\n\
                        \nhistory\n  one: since #9 at 2026-01-10T00:00:01Z, limited by the disk\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn first_backup_is_due_at_the_start() {
        let after = |age_seconds| {
            backup_problem(&BackupAge { age_seconds, interval_seconds: 3600, pending: true })
        };
        assert_eq!(after(24), None);
        assert!(after(301).unwrap().starts_with("no backup has succeeded since the start 5m ago"));
    }

    #[test]
    fn late_backups_and_expiring_certificates_are_problems() {
        let later = "2026-01-17T00:00:00Z";
        assert_eq!(problems(3800, 3600, later), [""; 0]);
        let late = "one: backup is 5m old; the machine's log names the reason";
        assert_eq!(problems(311, 10, later), [late]);
        let soon = "one: certificate for peers expires in 6d; replace it";
        assert_eq!(problems(0, 10, "2026-01-16T23:00:00Z"), [soon]);
        let over = "one: certificate for peers expired 3h ago; replace it";
        assert_eq!(problems(0, 10, "2026-01-09T21:00:00Z"), [over]);
    }
}

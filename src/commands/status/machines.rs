//! What `etcd status` prints of each machine: a row of the table, and its statements in the sections below it.

use std::io::{self, Write};

use bytesize::ByteSize;
use chrono::{DateTime, SecondsFormat, Utc};
use etcd_base::health::{Limit, LimitKind, duration_text};
use etcd_base::retention_types::{HistoryLimit, HistoryStatus};
use etcd_cluster::peers::Details;
use etcd_log::Index;

use super::section::{self, Statement};
use crate::machines::MachineRow;
use crate::shared::table;

/// Writes the table, and the sections for which any machine reports something. `quota` describes the fullest one.
pub(super) fn write(
    machines: &[MachineRow],
    quota: Option<&str>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let titles = ["NAME", "ROLE", "CLIENTS", "VERSION", "LAG", "SIZE", "BACKUP", "CERT"];
    let now = Utc::now();
    table::write(out, titles, machines.iter().map(|machine| cells(machine, now)))?;

    let mut lines = compatibility_lines(machines);
    lines.extend(erasure_lines(machines));
    lines.extend(details_lines("history", machines, |it| {
        Some(history_text(it.history.as_deref()?).into())
    }));
    if machines.iter().any(|it| it.status.as_ref().is_some_and(|it| it.backup.is_some())) {
        lines.extend(details_lines("backups", machines, |it| Some(describe_backup(it))));
    }
    lines.extend(details_lines("capacity", machines, describe_capacity));
    lines.extend(quota.map(|text| section::line("quota", text)));
    lines.extend(details_lines("CAs", machines, |it| Some(authorities_text(it, now)?.into())));

    if lines.is_empty() { Ok(()) } else { writeln!(out, "\n{}", lines.join("\n")) }
}

/// Returns the row of a machine. What it does not report is a dash.
fn cells(machine: &MachineRow, now: DateTime<Utc>) -> [String; 8] {
    let of = |cell: &dyn Fn(&Details) -> String| {
        machine.status.as_ref().map_or_else(|| "-".to_owned(), cell)
    };
    let certificate = |status: &Details| match status.certificates.values().min() {
        None => "none".to_owned(),
        Some(expiry) => time_left(*expiry, now),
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
            Some(backup) if backup.unusable.is_some() => "unusable".to_owned(),
            Some(backup) if backup.pending => "pending".to_owned(),
            Some(backup) => duration_text(backup.age_seconds),
        }),
        of(&certificate),
    ]
}

/// Names the release to which each machine can go back, if any of them has `--compatible-with`.
fn compatibility_lines(machines: &[MachineRow]) -> Vec<String> {
    let mut details = machines.iter().filter_map(|machine| machine.status.as_ref());
    if details.all(|details| details.compatible_with.is_none()) {
        return Vec::new();
    }
    section::lines("compatible with", machines, |machine| {
        let release = match &machine.status {
            Some(details) => details.compatible_with.as_deref().unwrap_or("only its own version"),
            None => "not reported",
        };
        Some(release.to_owned().into())
    })
}

/// Says which machines and backups still have the values of the newest erasure, if there is one.
fn erasure_lines(machines: &[MachineRow]) -> Vec<String> {
    let of = |machine: &MachineRow| machine.status.as_ref()?.erasure.clone();
    let Some(newest) = machines.iter().filter_map(|it| Some(of(it)?.newest)).max() else {
        return Vec::new();
    };
    section::lines(&format!("erasure {newest}"), machines, |machine| {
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
        Some(format!("{files}{backup}{due}").into())
    })
}

/// Returns a section about the machines that report details. The table shows which ones do not.
fn details_lines(
    title: &str,
    machines: &[MachineRow],
    describe: impl Fn(&Details) -> Option<Statement>,
) -> Vec<String> {
    section::lines(title, machines, |machine| describe(machine.status.as_ref()?))
}

fn describe_capacity(details: &Details) -> Option<Statement> {
    let Limit { kind, used_bytes, max_bytes } = details.limit?;
    let setting = match kind {
        LimitKind::Memory => "its memory",
        LimitKind::DataLimit => "--data-limit",
        LimitKind::QuotaBackendBytes => "--quota-backend-bytes",
        LimitKind::Quota => "the quota",
    };
    let data =
        format!("{} of {} used, limited by {setting}", ByteSize(used_bytes), ByteSize(max_bytes));
    Some(match details.disk_free_bytes {
        Some(free) => Statement {
            start: format!("{data}; "),
            figure: ByteSize(free).to_string(),
            end: " of disk free",
        },
        None => data.into(),
    })
}

fn authorities_text(details: &Details, now: DateTime<Utc>) -> Option<String> {
    let texts: Vec<_> = (details.authorities.iter())
        .map(|(port, expiry)| format!("{} for {port}", time_left(*expiry, now)))
        .collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}

fn time_left(expiry: DateTime<Utc>, now: DateTime<Utc>) -> String {
    if expiry <= now {
        return "expired".to_owned();
    }
    duration_text((expiry - now).num_seconds().unsigned_abs())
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
    format!("since {}{}, {limit}", history.oldest_index, at_text(history.oldest_time))
}

fn describe_backup(details: &Details) -> Statement {
    let Some(backup) = &details.backup else { return "none".to_owned().into() };
    if backup.unusable.is_some() {
        return "cannot be restored".to_owned().into();
    }
    let Some(oldest) = backup.oldest_index else { return "not checked yet".to_owned().into() };
    let reach = format!("restores back to {oldest}{}", at_text(backup.oldest_time));
    match backup.verified_seconds {
        Some(seconds) => Statement {
            start: format!("{reach}, verified "),
            figure: duration_text(seconds),
            end: " ago",
        },
        None => format!("{reach}, not verified yet").into(),
    }
}

/// Describes the time at which a history begins. It is rounded up, so that a read at the printed time succeeds.
fn at_text(time: Option<DateTime<Utc>>) -> String {
    let time = time.and_then(|time| {
        let fraction = i64::from(time.timestamp_subsec_nanos() > 0);
        DateTime::from_timestamp(time.timestamp() + fraction, 0)
    });
    let text = time.map(|time| format!(" at {}", time.to_rfc3339_opts(SecondsFormat::Secs, true)));
    text.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the lines below the table, for machines with these details.
    fn sections(details: &[Value], quota: Option<&str>) -> Vec<String> {
        let mut machines: Vec<MachineRow> = Vec::new();
        for (name, status) in ["one", "two", "three"].into_iter().zip(details) {
            let machine = json!({"name": name, "id": "1", "role": "follower", "peerUrl": "",
                                 "clientUrl": "", "status": status});
            machines.push(serde_json::from_value(machine).unwrap());
        }
        let mut out = Vec::new();
        write(&machines, quota, &mut out).unwrap();
        let text = String::from_utf8(out).unwrap();
        text.lines().skip(machines.len() + 2).map(str::to_owned).collect()
    }

    fn healthy(oldest: u64, disk_free: u64) -> Value {
        json!({
            "history": {"oldestIndex": oldest, "limit": "disk"},
            "backup": {"oldestIndex": 1, "verifiedSeconds": 7},
            "limit": {"kind": "memory", "usedBytes": 10, "maxBytes": 100},
            "diskFreeBytes": disk_free,
        })
    }

    #[test]
    fn postponed_cleaning_and_the_start_of_the_history_are_shown() {
        let erasure = json!({"newest": 57, "done": 41, "dueSeconds": 18_000});
        let history =
            json!({"oldestIndex": 9, "oldestTime": "2026-01-10T00:00:00.2Z", "limit": "disk"});
        assert_eq!(
            sections(&[json!({"erasure": erasure, "history": history})], None),
            [
                "erasure #57     one: in progress (#41 is done); cleaning is due in 5h",
                "history         one: since #9 at 2026-01-10T00:00:01Z, limited by the disk",
            ]
        );
    }

    #[test]
    fn machines_that_report_the_same_share_a_line() {
        let details = [healthy(9, 300), healthy(5, 200), healthy(9, 300)];
        assert_eq!(
            sections(&details, Some("/app: 1 B of 2 B used")),
            [
                "history         one, three: since #9, limited by the disk",
                "                two: since #5, limited by the disk",
                "backups         all 3: restores back to #1, verified 7s ago",
                "capacity        all 3: 10 B of 100 B used, limited by its memory; 300 B, 200 B, 300 B of disk free",
                "quota           /app: 1 B of 2 B used",
            ]
        );
    }

    #[test]
    fn absent_machine_is_only_listed_where_its_state_matters() {
        let erased = json!({
            "erasure": {"newest": 57, "done": 57},
            "history": {"oldestIndex": 9, "limit": "disk"},
        });
        assert_eq!(
            sections(&[erased.clone(), erased, Value::Null], None),
            [
                "erasure #57     one, two: done",
                "                three: unknown",
                "history         one, two: since #9, limited by the disk",
            ]
        );
    }
}

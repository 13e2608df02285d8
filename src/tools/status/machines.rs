//! What `etcd status` prints of each machine: a row of the table, and a line in each section below it.

use std::io::{self, Write};

use bytesize::ByteSize;
use chrono::{DateTime, SecondsFormat, Utc};
use etcd_log::Index;

use crate::health::{Limit, LimitKind, duration_text};
use crate::peers::Details;
use crate::retention::{HistoryLimit, HistoryStatus};
use crate::tools::machines::MachineRow;
use crate::tools::table;
use crate::util::printable::Printable;

/// Writes the table, and the sections for which any machine reports something.
pub(super) fn write(machines: &[MachineRow], out: &mut dyn Write) -> io::Result<()> {
    let titles = ["NAME", "ROLE", "CLIENTS", "VERSION", "LAG", "SIZE", "BACKUP", "CERT"];
    let now = Utc::now();
    table::write(out, titles, machines.iter().map(|machine| cells(machine, now)))?;
    write_compatibility(machines, out)?;
    write_erasure(machines, out)?;
    write_section("history", machines, out, |it| it.history.as_deref().map(history_text))?;
    if machines.iter().any(|it| it.status.as_ref().is_some_and(|it| it.backup.is_some())) {
        write_section("backups", machines, out, |it| Some(backup_text(it)))?;
    }
    write_section("capacity", machines, out, capacity_text)?;
    write_section("CAs", machines, out, |it| authorities_text(it, now))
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

/// Writes a line for each machine, unless none has a text.
fn write_section(
    title: &str,
    machines: &[MachineRow],
    out: &mut dyn Write,
    text: impl Fn(&Details) -> Option<String>,
) -> io::Result<()> {
    let text_of = |machine: &MachineRow| machine.status.as_ref().and_then(&text);
    if machines.iter().all(|machine| text_of(machine).is_none()) {
        return Ok(());
    }
    writeln!(out, "\n{title}")?;
    for machine in machines.iter().filter(|machine| machine.role != "unstarted") {
        let text = text_of(machine).unwrap_or_else(|| "not reported".to_owned());
        writeln!(out, "  {}: {}", Printable(&machine.name), Printable(text))?;
    }
    Ok(())
}

fn capacity_text(details: &Details) -> Option<String> {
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
        Some(free) => format!("{data}; {} of disk free", ByteSize(free)),
        None => data,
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

fn backup_text(details: &Details) -> String {
    let Some(backup) = &details.backup else { return "none".to_owned() };
    if backup.unusable.is_some() {
        return "cannot be restored".to_owned();
    }
    let Some(oldest) = backup.oldest_index else { return "not checked yet".to_owned() };
    let verified = match backup.verified_seconds {
        Some(seconds) => format!("verified {} ago", duration_text(seconds)),
        None => "not verified yet".to_owned(),
    };
    format!("restores back to {oldest}{}, {verified}", at_text(backup.oldest_time))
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
    use serde_json::json;

    use super::*;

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
        write_section("history", &machines, &mut out, |it| it.history.as_deref().map(history_text))
            .unwrap();
        let expected = "\nerasure #57\n  one: in progress (#41 is done); cleaning is due in 5h\n\
                        \nhistory\n  one: since #9 at 2026-01-10T00:00:01Z, limited by the disk\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }
}

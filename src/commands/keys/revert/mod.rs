//! `etcd revert`: undoes changes at once, and reports conflicts and hazards. `etcd undo` asks first (`undo`).
//!
//! On a mirror, both get a plan, keep it in a `spool`, check the `destination`, and give it to the `writer`.

mod destination;
mod dialogue;
mod request;
mod spool;
mod stayed;
mod undo;
mod write_to;
mod writer;

use std::fmt;
use std::io::Write;

use etcd_base::util::printable::Printable;
use etcd_follow::{Client, Lines, Response};
use etcd_machine::operations::{HazardCounts, RevertQuery};
use serde::Deserialize;

use super::error::KeyError;
use super::write::Report;
use crate::log::{DiffQuery, write_json_lines, write_net_change};

use request::{Mode, send};
pub(crate) use undo::{Consent, UndoCommand};
pub(crate) use write_to::WriteTo;

/// The response to a revert.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reverted {
    index: u64,
    changed: usize,
    #[serde(default)]
    permanent: usize,
    #[serde(default)]
    conflicts: Vec<LeftAlone>,
    #[serde(default)]
    more_conflicts: usize,
}

/// A key with a conflict.
#[derive(Debug, Deserialize)]
struct LeftAlone {
    key: String,
    /// The reason: a word such as `changed`.
    conflict: String,
    index: Option<u64>,
    by: Option<String>,
    hazard: Option<String>,
    reason: Option<String>,
}

impl fmt::Display for LeftAlone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = self.reason.as_ref().unwrap_or(&self.conflict);
        write!(f, "! {} is left alone: {}", Printable(&self.key), Printable(reason))?;
        self.hazard.iter().try_for_each(|name| write!(f, " (--include {})", Printable(name)))?;
        self.by.iter().try_for_each(|user| write!(f, " by {}", Printable(user)))?;
        self.index.iter().try_for_each(|index| write!(f, " in command {index}"))
    }
}

/// Prints what a revert would change, as `etcd diff` does, and then its conflicts.
///
/// # Errors
///
/// If a key never existed, if the cluster rejects the request, or if no machine responds.
pub(crate) async fn preview_revert(
    client: &mut Client,
    query: &RevertQuery,
    shown: &DiffQuery,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    let response = send(client, query, Mode::Preview).await?;
    let permanent = count_permanent(&response);
    warn_of_hazards(&response);
    show_preview((response.into_lines(), permanent), query, shown, out).await
}

/// Returns the number of keys of a preview that would lose their lease.
fn count_permanent(preview: &Response) -> usize {
    preview.header("x-etcd-permanent").parse().unwrap_or(0)
}

/// Prints the lines of a preview.
async fn show_preview(
    (mut lines, permanent): (Lines, usize),
    query: &RevertQuery,
    shown: &DiffQuery,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    let mut is_empty = true;
    while let Some(line) = lines.next().await? {
        is_empty = false;
        show_line(&line, shown, out)?;
    }
    out.flush()?;
    if is_empty {
        warn_of_empty_selection(query);
    }
    if permanent > 0 {
        tracing::warn!("{} had a lease, and would never expire; add --leases", keys(permanent));
    }
    Ok(())
}

/// Prints a change or a conflict.
fn show_line(line: &[u8], shown: &DiffQuery, out: &mut dyn Write) -> Result<(), KeyError> {
    match serde_json::from_slice::<LeftAlone>(line) {
        Ok(_) if shown.json => write_json_lines(out, line)?,
        Ok(conflict) => writeln!(out, "{conflict}")?,
        Err(_) => write_net_change(line, shown, out)?,
    }
    Ok(())
}

/// Undoes changes with one command.
///
/// # Errors
///
/// As [`preview_revert`], or if there are conflicts. The other keys are reverted then.
pub(crate) async fn revert(
    client: &mut Client,
    query: &RevertQuery,
    (report, out): (Report, &mut dyn Write),
) -> Result<(), KeyError> {
    let response = send(client, query, Mode::Revert).await?;
    let Reverted { index, changed, permanent, mut conflicts, more_conflicts } =
        serde_json::from_slice(&response.body)?;
    warn_of_hazards(&response);
    let is_replayed = !response.header("x-etcd-replayed").is_empty();
    if more_conflicts > 0 || is_replayed {
        conflicts = remaining_conflicts(client, query).await?;
    }
    if report == Report::Json {
        write_json_lines(out, &response.body)?;
    } else {
        conflicts.iter().try_for_each(|conflict| writeln!(out, "{conflict}"))?;
    }
    if report == Report::Text {
        writeln!(out, "reverted {}, index {index}", keys(changed))?;
    }
    out.flush()?;
    warn_of_permanent_keys(permanent);
    if !conflicts.is_empty() {
        return Err(KeyError::Conflicts { left: conflicts.len(), reverted: changed });
    }
    if changed == 0 {
        warn_of_empty_selection(query);
    }
    Ok(())
}

/// Returns all conflicts after a revert. Its response lists only the first ones, and none for a retry.
async fn remaining_conflicts(
    client: &mut Client,
    query: &RevertQuery,
) -> Result<Vec<LeftAlone>, KeyError> {
    let preview =
        send(client, &RevertQuery { if_index: None, ..query.clone() }, Mode::Preview).await?;
    let (mut lines, mut conflicts) = (preview.into_lines(), Vec::new());
    while let Some(line) = lines.next().await? {
        conflicts.extend(serde_json::from_slice(&line).ok());
    }
    Ok(conflicts)
}

/// Logs that nothing was found, since a pattern, a user or an index may be mistyped.
fn warn_of_empty_selection(query: &RevertQuery) {
    if query.whole_subtree().is_none() {
        tracing::warn!("nothing to undo: no change matches, or all are undone already");
    }
}

fn hazards_of(response: &Response) -> HazardCounts {
    let counts = response.header("x-etcd-hazards").split(',').filter_map(|it| it.split_once('='));
    counts.filter_map(|(name, count)| name.parse().ok().zip(count.parse().ok())).collect()
}

fn warn_of_hazards(response: &Response) {
    for (hazard, count) in hazards_of(response) {
        tracing::warn!(
            "{} with the hazard {hazard}: {}; etcd undo names such keys, and leaves them alone",
            keys(count),
            hazard.harm()
        );
    }
    let steps = response.header("x-etcd-steps");
    if !steps.is_empty() {
        tracing::warn!("before such an undo, {}", Printable(steps));
    }
}

fn warn_of_permanent_keys(count: usize) {
    if count > 0 {
        let keys = keys(count);
        tracing::warn!("{keys} had a lease, and will now never expire; --leases prevents that");
    }
}

fn keys(count: usize) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}

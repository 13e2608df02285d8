//! `etcd revert`: undoes changes, and reports the keys that it leaves alone or makes permanent.

use std::fmt;
use std::io::Write;
use std::time::Duration;

use etcd_follow::{Client, Lines, Method, Request, Response};
use serde::Deserialize;

use super::error::KeyError;
use super::lookup::never_existed;
use super::write::Report;
use crate::node::{RevertQuery, Undone};
use crate::tools::log::{DiffQuery, write_json_lines, write_net_change};
use crate::tools::mirror;
use crate::util::printable::Printable;

/// Longer than the minute that a machine gives a revert.
const REVERT_TIMEOUT: Duration = Duration::from_secs(70);

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Revert,
    Preview,
    /// A preview with what is needed to write it to the source of a mirror.
    ForSource,
}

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
pub(super) struct LeftAlone {
    key: String,
    /// The reason: a word such as `changed`.
    conflict: String,
    index: Option<u64>,
    by: Option<String>,
}

impl fmt::Display for LeftAlone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "! {} is left alone: {}", Printable(&self.key), Printable(&self.conflict))?;
        self.by.iter().try_for_each(|user| write!(f, " by {}", Printable(user)))?;
        self.index.iter().try_for_each(|index| write!(f, " in command {index}"))
    }
}

/// Prints what a revert would change, as `etcd diff` does, and then its conflicts.
///
/// # Errors
///
/// If a key never existed, if the cluster rejects the request, or if no machine responds.
pub async fn preview_revert(
    client: &mut Client,
    query: &RevertQuery,
    shown: &DiffQuery,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    let response = send(client, query, Mode::Preview).await?;
    let permanent = count_permanent(&response);
    show_preview((response.into_lines(), permanent), query, shown, out).await
}

/// Returns the number of keys of a preview that would lose their lease.
pub(super) fn count_permanent(preview: &Response) -> usize {
    preview.header("x-etcd-permanent").parse().unwrap_or(0)
}

/// Prints the lines of a preview.
pub(super) async fn show_preview(
    (mut lines, permanent): (Lines, usize),
    query: &RevertQuery,
    shown: &DiffQuery,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    let mut is_empty = true;
    while let Some(line) = lines.next().await? {
        is_empty = false;
        match serde_json::from_slice::<LeftAlone>(&line) {
            Ok(_) if shown.json => write_json_lines(out, &line)?,
            Ok(conflict) => writeln!(out, "{conflict}")?,
            Err(_) => write_net_change(&line, shown, out)?,
        }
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

/// Undoes changes with one command.
///
/// # Errors
///
/// As [`preview_revert`], or if there are conflicts. The other keys are reverted then.
pub async fn revert(
    client: &mut Client,
    query: &RevertQuery,
    (report, out): (Report, &mut dyn Write),
) -> Result<(), KeyError> {
    let response = send(client, query, Mode::Revert).await?;
    let Reverted { index, changed, permanent, mut conflicts, more_conflicts } =
        serde_json::from_slice(&response.body)?;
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

pub(super) async fn send(
    client: &mut Client,
    query: &RevertQuery,
    mode: Mode,
) -> Result<Response, KeyError> {
    for key in &query.keys.subtrees {
        if never_existed(client, key).await? {
            return Err(KeyError::NeverExisted(key.clone()));
        }
    }
    let request =
        request(query).query_some("for_source", (mode == Mode::ForSource).then_some(true));
    let request =
        if mode == Mode::Revert { request } else { request.query("dry_run", true).streamed() };
    let response = client.send(request).await?;
    if response.is_ok() {
        return Ok(response);
    }
    Err(match response.code() {
        "mirror" => {
            let source = mirror::read(client).await?.source;
            KeyError::Refused(format!(
                "a mirror only plans a revert; to write it to the source, add --write-to {}",
                Printable(source)
            ))
        }
        "name-not-found" if mode == Mode::ForSource => {
            KeyError::Refused(format!("{} is not a mirror; omit --write-to", response.url))
        }
        _ => KeyError::of_response(&response, &query.keys.scope()),
    })
}

/// Returns the request with only the fields that it needs: machines of earlier versions refuse others.
fn request(query: &RevertQuery) -> Request {
    let (route, keys) = ("/v1/restore", &query.keys);
    let request = if let ([key], []) = (&*keys.subtrees, &*keys.patterns) {
        Request::for_key(Method::POST, route, key).query_some("all", key.is_top().then_some(true))
    } else {
        let request =
            keys.subtrees.iter().fold(Request::new(Method::POST, route), |request, key| {
                request.form(if key.is_clean() { "key" } else { "exact" }, key)
            });
        keys.patterns.iter().fold(request, |request, pattern| request.form("match", pattern))
    };
    let request = match &query.undone {
        Undone::After(at) => request.query("at", at),
        Undone::Commands { from, to, by } => {
            request.query("from", from).query_some("to", *to).query_some("by", by.as_ref())
        }
    };
    request
        .query_some("deleted", query.only_deleted.then_some(true))
        .query_some("leases", query.leases.then_some(true))
        .query_some("if_index", query.if_index.map(|index| index.0))
        .timeout(REVERT_TIMEOUT)
}

/// Logs that nothing was found, since a pattern, a user or an index may be mistyped.
pub(super) fn warn_of_empty_selection(query: &RevertQuery) {
    if query.whole_subtree().is_none() {
        tracing::warn!("nothing to revert: no change matches, or all are undone already");
    }
}

pub(super) fn warn_of_permanent_keys(count: usize) {
    if count > 0 {
        let keys = keys(count);
        tracing::warn!("{keys} had a lease, and will now never expire; --leases prevents that");
    }
}

pub(super) fn keys(count: usize) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}

//! `etcd mirror`: the status of a mirror, and its comparison with the source.

pub(crate) mod args;

use std::io::{self, Write};
use std::time::Duration;

use chrono::SecondsFormat;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::printable::Printable;
use etcd_cluster::peers::{GapStatus, LastComparison, MirrorState, MirrorStatus};
use etcd_follow::{Client, ClientError, Method, Request, StatusCode};
use etcd_log::GapCause;
use etcd_machine::mirror::{Comparison, Difference};
use etcd_server::api::v1::VERIFY_TIMEOUT;

use super::keys::KeyError;
use super::shared::printable_json::{write_json, write_json_lines};
use crate::shared::client::{LONG_TIMEOUT, ask};

const RETURN_LOST: &str = "etcd undo --lost returns the writes that it has lost";

/// Requests the status.
pub(super) async fn read(client: &mut Client) -> Result<MirrorStatus, KeyError> {
    let response = ask(client, Request::new(Method::GET, "/v1/mirror")).await?;
    if response.status == StatusCode::NOT_FOUND {
        let why = format!("{} is not a mirror; choose one with -u HOST:PORT", response.url);
        return Err(KeyError::Refused(why));
    }
    Ok(serde_json::from_slice(&response.check()?.body)?)
}

/// Prints the status with all gaps. Returns whether the mirror has no problem.
///
/// # Errors
///
/// If the cluster is not a mirror, if no machine responds, or if the output cannot be written.
pub(crate) async fn status(
    client: &mut Client,
    json: bool,
    out: &mut dyn Write,
) -> Result<bool, KeyError> {
    let status = read(client).await?;
    if json {
        write_json(out, &status)?;
        return Ok(status.problem.is_none());
    }
    write_summary(&status, "", out)?;
    let oldest = status.oldest.map(|oldest| oldest.index);
    let is_kept = |gap: &&GapStatus| gap.to.is_none_or(|end| Some(end.index) >= oldest);
    let kept: Vec<_> = status.gaps.iter().filter(is_kept).map(GapStatus::text).collect();
    if !kept.is_empty() {
        writeln!(out, "\n{}", kept.join("\n"))?;
    }
    if let Some(gap) = status.restore {
        writeln!(out, "\netcd was restored after {}; {RETURN_LOST}", gap.from.revision)?;
    }
    let Some(problem) = &status.problem else { return Ok(true) };
    writeln!(out, "\nproblem: {}", Printable(problem))?;
    if status.state == MirrorState::Diverged {
        writeln!(out, "keep its data, and start a new mirror in another directory")?;
        writeln!(out, "etcd was restored or replaced; on this mirror, {RETURN_LOST}")?;
    }
    Ok(false)
}

/// Writes a few lines that name no key.
pub(super) fn write_summary(
    status: &MirrorStatus,
    indent: &str,
    out: &mut dyn Write,
) -> io::Result<()> {
    let cluster = status.cluster.map_or_default(|id| format!(", cluster {id}"));
    let state = match status.state {
        MirrorState::Following => "following",
        MirrorState::Listing => "listing",
        MirrorState::Interrupted => "interrupted",
        MirrorState::Diverged => "diverged",
    };
    let of_source = status.source_revision.map_or_default(|it| format!(" of {}", it.0));
    let count = |cause: GapCause| status.gaps.iter().filter(|gap| gap.cause == cause).count();
    let (first, late) = (count(GapCause::First), count(GapCause::Late));
    let listed = status.gaps.len() - first - late;
    let verified = status.verified.map(|LastComparison { revision, keys, time }| {
        let time = time.to_utc().to_rfc3339_opts(SecondsFormat::Secs, true);
        format!("{time}, {} at {revision}", keys_text(keys))
    });
    let rows = [
        ("source", format!("{}{cluster}", Printable(&status.source))),
        ("state", state.to_owned()),
        ("revision", format!("{}{of_source}", status.revision.0)),
        ("lag", status.lag_seconds.map_or_else(|| "unknown".to_owned(), |it| format!("{it:.1}s"))),
        ("gaps", format!("{listed} with missing changes, {late} with late ones")),
        ("verified", verified.unwrap_or_else(|| "not yet".to_owned())),
        ("history", status.oldest.map_or_else(|| "unknown".to_owned(), |it| format!("since {it}"))),
    ];
    rows.iter().try_for_each(|(name, text)| writeln!(out, "{indent}{name:<8}  {text}"))
}

/// Compares all keys with the source, and prints the result. Returns whether they are equal.
///
/// # Errors
///
/// As [`status`], or if the source cannot be read.
pub(crate) async fn verify(
    client: &mut Client,
    json: bool,
    out: &mut dyn Write,
) -> Result<bool, KeyError> {
    // This also finds a machine that responds, which the long request could not tell.
    let MirrorStatus { state, problem, .. } = read(client).await?;
    if state == MirrorState::Diverged {
        tracing::error!("{}", problem.unwrap_or_default());
        return Ok(false);
    }
    let request = Request::new(Method::POST, "/v1/mirror/verify").retry_for(Duration::ZERO);
    let response = match client.send(request.timeout(VERIFY_TIMEOUT + LONG_TIMEOUT)).await {
        Err(ClientError::OutcomeUnknown { url, source }) => {
            let why = ErrorChain(&*source);
            return Err(KeyError::Unavailable(format!("{url} has not finished comparing: {why}")));
        }
        response => response?.check()?,
    };
    let Comparison { revision, keys, differing, differences } =
        serde_json::from_slice(&response.body)?;
    if json {
        write_json_lines(out, &response.body)?;
    } else if differing == 0 {
        writeln!(out, "the mirror equals its source at {revision}: {}", keys_text(keys))?;
    } else {
        for Difference { key, difference } in differences {
            writeln!(out, "{} {}", Printable(key), Printable(difference))?;
        }
        let count = keys_text(differing);
        writeln!(out, "the mirror differs from its source at {revision} in {count}, and stops")?;
    }
    Ok(differing == 0)
}

fn keys_text(count: u64) -> String {
    if count == 1 { "1 key".to_owned() } else { format!("{count} keys") }
}

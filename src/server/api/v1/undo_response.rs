//! The selection of an undo, and its responses: a result, or the lines of a plan.
//!
//! ```text
//! {"action":"RESTORE","key":"/p","at":3,"changed":2,"index":42}    a result
//! {"key":"/p/a","from":"2","to":"1"}                               a change
//! {"key":"/p/a","from":"2","to":"1","modRevision":8}               the same, on a mirror
//! {"key":"/p/b","conflict":"changed","index":7,"by":"eve"}         a key that is left alone
//! ```

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{KeyPath, RequestId, UserName};
use etcd_machine::operations::{
    Client, Conflict, ConflictReason, NetChange, PastError, PointInTime, Preview, Review,
    SourceWrite, Undo, UndoOutcome, UndoQuery, UndoTarget as _, Undone,
};
use etcd_projections::{Refusal, is_reserved};
use hyper::header::{HeaderName, HeaderValue};
use itertools::Itertools as _;
use serde::Serialize;

use super::escapes::to_vec;
use super::event_line::text_of;
use super::past::{change_line, send_lines};
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::response::Response;
use crate::api::transport::slow_readers::{RESPONSE_TIMEOUT, spawn_writer};

/// The default timeout of an undo, which is enough for a million keys.
const UNDO_TIMEOUT: Duration = Duration::from_mins(1);

/// The number of conflicts that the result of an undo lists. A preview lists all.
const MAX_CONFLICTS: usize = 1000;

/// The number of changed keys with each hazard, as `lease=2,orphan=1`.
const X_ETCD_HAZARDS: HeaderName = HeaderName::from_static("x-etcd-hazards");

/// What to do first outside the store, for people.
const X_ETCD_STEPS: HeaderName = HeaderName::from_static("x-etcd-steps");

/// The result of an undo.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResultLine<'a> {
    action: &'a str,
    key: String,
    at: u64,
    changed: usize,
    index: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    conflicts: Vec<ConflictLine<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    more_conflicts: Option<usize>,
}

/// A change that a client writes to the source of a mirror.
#[derive(Serialize)]
struct WriteLine<'a> {
    key: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<Cow<'a, str>>,
    #[serde(flatten)]
    write: SourceWrite,
}

/// A key that is left alone.
#[derive(Default, Serialize)]
struct ConflictLine<'a> {
    key: String,
    conflict: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<&'a UserName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hazard: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

impl<'a> ConflictLine<'a> {
    fn of(Conflict { key, reason }: &'a Conflict) -> Self {
        let line = |conflict| Self { key: key.to_string(), conflict, ..Self::default() };
        match reason {
            ConflictReason::Changed { index, by } => {
                Self { index: Some(index.0), by: by.as_ref(), ..line("changed") }
            }
            ConflictReason::ChangedInSource => {
                Self { reason: Some("changed after the first plan"), ..line("changed") }
            }
            ConflictReason::Expired => line("expired"),
            ConflictReason::Erased => line("erased"),
            ConflictReason::Held => {
                Self { reason: Some("a client holds it for a lock or an election"), ..line("held") }
            }
            ConflictReason::Hazard(warning) => Self {
                hazard: Some(warning.hazard.name()),
                reason: Some(&warning.reason),
                ..line("hazard")
            },
        }
    }
}

pub(super) async fn timeout(client: &Client, fields: &Fields) -> Result<Duration, Problem> {
    if let Some(timeout) = fields.timeout()? {
        return Ok(timeout);
    }
    // Without a majority, it fails as soon as any other request.
    client.catch_up(REQUEST_TIMEOUT).await?;
    Ok(UNDO_TIMEOUT)
}

/// Changes the keys. `problem` describes an error.
pub(super) async fn apply(
    client: &Client,
    (query, id): (UndoQuery, Option<RequestId>),
    timeout: Duration,
    problem: impl FnOnce(PastError) -> Problem,
) -> Result<Response, Problem> {
    let key = query.keys.scope().to_string();
    let before = client.position();
    let outcome = match client.undo(query, id, timeout).await {
        Ok(outcome) => outcome,
        // Several states may have had a part in these. A watch from before them misses nothing.
        Err(error @ (PastError::Changed { .. } | PastError::Outdated | PastError::Refused(_))) => {
            return Ok(problem(error).into_response().decided_at(before));
        }
        Err(error) => return Err(problem(error)),
    };
    let UndoOutcome { at, changed, index, position, is_repeated, conflicts, review } = outcome;
    let position = match (position, index) {
        (None, Some(first)) => client.position_of_command(first).await,
        _ => position,
    };
    let mut response = Response::json(to_vec(&ResultLine {
        action: "RESTORE",
        key,
        at: at.0,
        changed,
        index: index.or(position.map(|it| it.index)).unwrap_or_default().0,
        conflicts: conflicts.iter().take(MAX_CONFLICTS).map(ConflictLine::of).collect(),
        more_conflicts: conflicts.len().checked_sub(MAX_CONFLICTS).filter(|more| *more > 0),
    }));
    if let Some(position) = position {
        response = response.decided_at(position);
    }
    Ok(if is_repeated { response.replayed() } else { with_review(response, &review) })
}

fn with_review(response: Response, review: &Review) -> Response {
    let hazards =
        review.hazards.iter().map(|(hazard, count)| format!("{hazard}={count}")).join(",");
    let steps = review.steps.iter().map(|step| step.before()).join("; ");
    let if_any = |text: String| HeaderValue::try_from(text).ok().filter(|it| !it.is_empty());
    response.with(X_ETCD_HAZARDS, if_any(hazards)).with(X_ETCD_STEPS, if_any(steps))
}

pub(super) fn query(path: KeyPath, fields: &Fields, undo: Undo) -> Result<UndoQuery, Problem> {
    let keys = fields.selection(path)?;
    if let Some(key) = keys.roots().into_iter().find(is_reserved) {
        return Err(Refusal::Reserved(key).into());
    }
    let at = fields.point_in_time("at")?;
    let from = fields.point_in_time("from")?;
    let is_lost = fields.flag("lost")?;
    let undone = match (at, from, fields.point_in_time("to")?, fields.by()?) {
        _ if is_lost && fields.has("if_index") => {
            Err("undo: lost cannot be combined with if_index")
        }
        (None, None, None, None) if is_lost => Ok(Undone::Lost(None)),
        (Some(PointInTime::Revision(at)), None, None, None) if is_lost => {
            Ok(Undone::Lost(Some(at)))
        }
        _ if is_lost => Err("undo: lost cannot be combined with from, to or by; at must be rev:N"),
        (Some(at), None, None, None) => Ok(Undone::After(at)),
        (None, Some(from), to, by) => Ok(Undone::Commands { from, to, by }),
        (Some(_), ..) => Err("undo: at cannot be combined with from, to or by"),
        (None, None, None, None) => Err("undo: at required"),
        (None, None, ..) => Err("undo: from required"),
    };
    Ok(UndoQuery {
        keys,
        undone: undone.map_err(Problem::invalid)?,
        only_deleted: fields.flag("deleted")?,
        if_index: fields.if_index()?,
        ttl: fields.ttl_policy()?,
        undo,
    })
}

/// Returns the field that an error refers to, or else the request.
pub(super) fn subject(undone: &Undone, error: &PastError) -> &'static str {
    match (error.point_in_time(), undone) {
        (None, _) | (_, Undone::Lost(_)) => "undo",
        (Some(_), Undone::After(_)) => "at",
        (Some(point), Undone::Commands { from, .. }) if point == *from => "from",
        (Some(_), Undone::Commands { .. }) => "to",
    }
}

fn write_line(NetChange { key, from, to }: &NetChange, write: SourceWrite) -> Vec<u8> {
    let [from, to] = [from, to].map(|value| value.as_ref().and_then(text_of));
    to_vec(&WriteLine { key: key.escaped(), from, to, write })
}

/// Streams a first line, the changes as a diff does, and then the conflicts.
pub(super) fn preview(
    head: Vec<u8>,
    preview: Preview,
    connection: Arc<ConnectionState>,
) -> Response {
    let Preview { changes, position, applied, permit, conflicts, source, review, .. } = preview;
    let mut writes = source.map_or_default(|source| source.writes).into_iter();
    let conflicts = conflicts.into_iter().map(|conflict| to_vec(&ConflictLine::of(&conflict)));
    let changes = changes.into_iter().map(move |change| match writes.next() {
        Some(write) => write_line(&change, write),
        None => change_line(&change),
    });
    let lines = std::iter::once(head).chain(changes).chain(conflicts);
    let hold = permit.as_ref().map_or_default(|permit| permit.hold.clone());
    let pieces = spawn_writer(connection, Some(RESPONSE_TIMEOUT), hold, |output| async move {
        let _permit = permit;
        send_lines(lines, &output).await
    });
    let response = Response::pieces(pieces).of_json_lines().read_at(position, applied);
    with_review(response, &review)
}

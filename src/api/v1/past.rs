//! Requests about the past: values, events and differences, and restoring them.
//!
//! ```text
//! GET  /v1/keys/K?at=41               the value after command 41
//! GET  /v1/history/K                  {"action":"SET",…,"index":9,"event":8,"time":"…","by":"alice"}
//! GET  /v1/diff/P?from=3&to=41        {"key":"/p/a","from":"1","to":"2"}
//! POST /v1/restore/P?at=3             {"action":"RESTORE","key":"/p","at":3,"changed":2,"index":42}
//! GET  /v1/timeline                   {"index":100,"event":97,"time":"…","changes":97}
//! ```

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{KeyPath, UserName, Value};
use etcd_projections::{Refusal, TreeEvent, is_reserved};
use hyper::Request;
use tokio::time::Instant;

use super::api_request::ApiRequest;
use super::idempotency::idempotency_key;
use super::json;
use super::listing::{Listing, ListingKind, Selection};
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::response::{Response, TruncatedBody};
use crate::api::transport::slow_readers::{self, PIECE_BYTES, PieceSender, RESPONSE_TIMEOUT};
use crate::node::{
    Client, Diff, HistoryQuery, NetChange, PastError, PastEvents, PointInTime, RestoreQuery,
    RestoreTarget as _, Restored, Unavailable,
};

/// The default timeout of a restore, which is enough for a million keys.
const RESTORE_TIMEOUT: Duration = Duration::from_mins(1);

/// The fields of a restore.
const RESTORE: [&str; 7] = ["exact", "all", "at", "ttl", "if_index", "dry_run", "timeout"];

/// The default and the maximum number of parts of a timeline.
const PARTS: (usize, usize) = (100, 1000);

/// Returns the value of a key, or a listing of a directory, at a point in time.
pub(super) async fn get(
    client: &Client,
    key: KeyPath,
    at: PointInTime,
    request: &ApiRequest,
    fields: &Fields,
    kind: ListingKind,
) -> Result<Response, Problem> {
    let selection = Selection::of(fields, matches!(kind, ListingKind::Subtree { .. }))?;
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let view = client.view_at(at, &key, fields.freshness()?, timeout).await;
    let view = view.map_err(|error| Problem::past("At", error))?;
    let (position, applied) = (view.position, view.applied);
    if let Some(response) = kind.unlisted(&view.tree, &key, position.index, || view.time) {
        return Ok(response.read_at(position, applied));
    }
    client.permit_listing(&view.tree, &key)?;
    Ok(Listing { key, kind, selection }.streamed(view, request).await)
}

/// Returns the events of a key or a subtree.
pub(super) async fn history(
    client: &Client,
    key: KeyPath,
    request: &ApiRequest,
) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let query = HistoryQuery {
        key: fields.exact_or(key)?,
        recursive: fields.flag("recursive")?,
        from: fields.point_in_time("from", "From")?,
        to: fields.point_in_time("to", "To")?,
        reverse: fields.flag("reverse")?,
    };
    let (from, timeout) = (query.from, fields.timeout()?.unwrap_or(REQUEST_TIMEOUT));
    let (by, left) = (fields.by()?, fields.limit()?.unwrap_or(usize::MAX));
    let first_by = Instant::now() + timeout;
    let events = client.history(query, fields.freshness()?, timeout).await;
    let events = events.map_err(|error| Problem::past(field_of(from, &error), error))?;
    let (newest, applied) = events.newest();
    let mut lines =
        HistoryLines { events, by, left, pending_error: None, first_by: Some(first_by) };
    // An error before the first event becomes the status, so it must be known before the body
    // begins.
    let response = match lines.next().await.map_err(|error| Problem::past("History", error))? {
        None => Response::json_lines(Vec::new()),
        Some(first) => {
            // It holds no view, so it has no timeout.
            let write = |output| lines.write_pieces(first, output);
            Response::pieces(slow_readers::spawn_writer(
                Arc::clone(&request.connection),
                None,
                write,
            ))
        }
    };
    Ok(response.read_at(newest, applied))
}

/// The lines of a history, read on demand.
struct HistoryLines {
    events: PastEvents,
    /// The user whose events are wanted; `None` for all events.
    by: Option<UserName>,
    /// The remaining number of events.
    left: usize,
    /// An error that is reported after the events before it.
    pending_error: Option<PastError>,
    /// The deadline for the first lines; `None` after them.
    first_by: Option<Instant>,
}

impl HistoryLines {
    /// Returns the next lines; `None` at the end.
    async fn next(&mut self) -> Result<Option<Vec<u8>>, PastError> {
        if let Some(error) = self.pending_error.take() {
            return Err(error);
        }
        let (mut piece, first_by) = (Vec::new(), self.first_by.take());
        while self.left > 0 && piece.len() < PIECE_BYTES {
            // At the deadline, the lines found so far are returned. The rest follows as it is
            // found.
            if first_by.is_some_and(|first_by| first_by < Instant::now()) {
                if piece.is_empty() {
                    return Err(Unavailable::Late.into());
                }
                break;
            }
            let events = match self.events.next_with_origins().await {
                Ok(Some(events)) => events,
                Ok(None) => break,
                Err(error) if piece.is_empty() => return Err(error),
                Err(error) => {
                    self.pending_error = Some(error);
                    break;
                }
            };
            let is_selected = |event: &TreeEvent| self.by.is_none() || event.by == self.by;
            for (event, origin) in events.iter().filter(|(it, _)| is_selected(it)).take(self.left) {
                piece.extend(json::past_event(event, origin));
                piece.push(b'\n');
                self.left -= 1;
            }
        }
        Ok((!piece.is_empty()).then_some(piece))
    }

    /// Sends all lines, beginning with those already read.
    async fn write_pieces(
        mut self,
        first: Vec<u8>,
        output: PieceSender,
    ) -> Result<(), TruncatedBody> {
        output.piece(first).await?;
        loop {
            match self.next().await {
                Ok(None) => return Ok(()),
                Ok(Some(piece)) => output.piece(piece).await?,
                Err(error) => return output.piece(self.last_line(&error)).await,
            }
        }
    }

    /// Returns the last line after an error: the reason, and where to continue.
    fn last_line(&self, error: &PastError) -> Vec<u8> {
        let continuation = self.events.continuation();
        let mut line =
            json::error(&format!("History Incomplete: {error}; Resume With {continuation}"));
        line.push(b'\n');
        line
    }
}

/// Returns the differences between two points in time.
pub(super) async fn diff(
    client: &Client,
    key: KeyPath,
    request: &ApiRequest,
) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let from =
        fields.point_in_time("from", "From")?.ok_or(Problem::invalid("Diff: From Required"))?;
    let (to, timeout) =
        (fields.point_in_time("to", "To")?, fields.timeout()?.unwrap_or(REQUEST_TIMEOUT));
    let compared =
        client.diff(fields.exact_or(key)?, (from, to), fields.freshness()?, timeout).await;
    let diff = compared.map_err(|error| {
        let is_too_much = matches!(error, PastError::TooMuch { .. });
        Problem::past(if is_too_much { "Diff" } else { field_of(Some(from), &error) }, error)
    })?;
    Ok(changed(diff, Arc::clone(&request.connection)))
}

/// Returns the kept history in parts, each with its end and its number of changes in a subtree.
/// Parts have equally many commands rather than equal durations, so that a quiet year takes no
/// space; the times show the rate.
pub(super) async fn timeline<B>(
    client: &Client,
    request: &Request<B>,
) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let prefix = fields.prefix()?;
    let parts = fields.limit()?.unwrap_or(PARTS.0).min(PARTS.1);
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let parts = client.timeline(prefix, parts, fields.freshness()?, timeout).await;
    let parts = parts.map_err(|error| Problem::past("Timeline", error))?;
    let lines: Vec<_> =
        parts.iter().map(|(end, changes)| json::timeline_part(*end, *changes)).collect();
    Ok(Response::json(lines.join(&b"\n"[..])))
}

/// Restores a subtree to a point in time.
pub(super) async fn restore(
    client: &Client,
    key: KeyPath,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let (connection, id) = (Arc::clone(&request.connection), idempotency_key(request)?);
    let fields = Fields::of_request(request).await?;
    fields.allow_only(&RESTORE)?;
    let key = fields.subtree_or_all(key, "Restore")?;
    if is_reserved(&key) {
        return Err(Refusal::Reserved(key).into());
    }
    let at = fields.point_in_time("at", "At")?.ok_or(Problem::invalid("Restore: At Required"))?;
    let (if_index, ttl) = (fields.if_index()?, fields.ttl_policy()?);
    let query = RestoreQuery { key: key.clone(), at, if_index, ttl };
    let timeout = if let Some(timeout) = fields.timeout()? {
        timeout
    } else {
        // Without a majority, it fails as soon as any other request.
        client.catch_up(REQUEST_TIMEOUT).await?;
        RESTORE_TIMEOUT
    };
    let problem = |error| {
        let problem_in = match error {
            PastError::NotReached { .. } | PastError::BeforeFirst { .. } => "At",
            PastError::Gone { moment, .. } if moment == at => "At",
            PastError::Gone { .. } => "if_index",
            _ => "Restore",
        };
        Problem::past(problem_in, error)
    };
    if fields.flag("dry_run")? {
        return Ok(changed(client.dry_restore(query, timeout).await.map_err(problem)?, connection));
    }
    let restored = client.restore(query, id, timeout).await.map_err(problem)?;
    let Restored { at, changed, index, is_repeated } = restored;
    let index = index.unwrap_or_else(|| client.position().index);
    let response = Response::json(json::restored(&key, at, changed, index));
    Ok(if is_repeated { response.replayed() } else { response })
}

/// Streams differences, one line for each key.
fn changed(diff: Diff, connection: Arc<ConnectionState>) -> Response {
    let (position, applied) = (diff.position, diff.applied);
    let pieces = slow_readers::spawn_writer(connection, Some(RESPONSE_TIMEOUT), |output| {
        write_changes(diff, output)
    });
    Response::pieces(pieces).read_at(position, applied)
}

async fn write_changes(diff: Diff, output: PieceSender) -> Result<(), TruncatedBody> {
    let Diff { changes, place, .. } = diff;
    let mut piece = Vec::new();
    for NetChange { key, from, to } in changes {
        let [from, to] = [&from, &to].map(|value| value.as_ref().map(Value::encoded));
        piece.extend(json::net_change(&key, from.as_deref(), to.as_deref()));
        piece.push(b'\n');
        if piece.len() >= PIECE_BYTES {
            output.piece(std::mem::take(&mut piece)).await?;
        }
    }
    drop(place);
    output.piece(piece).await
}

/// Returns which of two points in time an error refers to.
fn field_of(from: Option<PointInTime>, error: &PastError) -> &'static str {
    match error {
        PastError::NotReached { moment, .. } | PastError::Gone { moment, .. }
            if Some(*moment) != from =>
        {
            "To"
        }
        _ => "From",
    }
}

//! Requests about the past: values, events and differences.
//!
//! ```text
//! GET  /v1/keys/K?at=41               the value after command 41
//! GET  /v1/history/K                  {"action":"SET",…,"index":9,"event":8,"time":"…","by":"alice"}
//! GET  /v1/diff/P?from=3&to=41        {"key":"/p/a","from":"1","to":"2"}
//! GET  /v1/timeline                   {"index":100,"event":97,"time":"…","changes":97}
//! ```

use std::sync::Arc;
use std::time::Duration;

use etcd_base::decode::field_manager;
use etcd_base::util::blocking::busy;
use etcd_base::util::key_pattern::KeyPattern;
use etcd_base::util::scope::Scope;
use etcd_log::{KeyPath, UserName, Value};
use etcd_machine::operations::{
    Client, Diff, Freshness, HistoryQuery, NetChange, PastError, PastEvent, PastEvents,
    PointInTime, TreeView, Unavailable,
};
use etcd_projections::TreeEntry;
use hyper::Request;
use tokio::time::Instant;

use super::api_request::ApiRequest;
use super::json::{self, EventDetail};
use super::listing::{Complete, Listing, ListingKind, Selection};
use super::mirror::GapLines;
use super::page_state::PageState;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::response::{Response, TruncatedBody};
use crate::api::transport::slow_readers::{self, PIECE_BYTES, PieceSender, RESPONSE_TIMEOUT};

/// The default and the maximum number of parts of a timeline.
const PARTS: (usize, usize) = (100, 1000);

/// Returns the value of a key, or a listing of a directory, at a point in time.
pub(super) async fn get(
    client: &Client,
    scope: &Scope,
    at: PointInTime,
    request: &ApiRequest,
    fields: &Fields,
    kind: ListingKind,
) -> Result<Response, Problem> {
    let selection = Selection::of(fields, matches!(kind, ListingKind::Subtree { .. }))?;
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let listing = Listing { kind, selection };
    let found =
        client.scope_at(at, scope, fields.freshness()?, timeout, |view| listing.short(view)).await;
    let found = found.map_err(|error| Problem::past("at", error))?;
    respond(client, listing, found, request, timeout).await
}

/// Returns a later page of a listing, from the state of its first one.
pub(super) async fn next_page(
    client: &Client,
    scope: &Scope,
    state: PageState,
    request: &ApiRequest,
    fields: &Fields,
    kind: ListingKind,
) -> Result<Response, Problem> {
    let selection = Selection::of(fields, matches!(kind, ListingKind::Subtree { .. }))?;
    let listing = Listing { kind, selection };
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let freshness = fields.freshness()?;
    // The first page may be from a machine that is ahead.
    if freshness != Freshness::Linearizable {
        client.until_position(state.position, timeout).await?;
    }

    // Without a change since then, the page need not wait for a turn to read the past.
    let brief = client.brief_tree(scope, freshness, timeout).await?;
    if state.has_keys_of(brief.position().0)
        && brief.is_directory()
        && let Some(response) = listing.respond_if_short(client, &brief)?
    {
        return Ok(response);
    }
    drop(brief);

    let found =
        client.scope_at_position(state.position, scope, timeout, |view| listing.short(view));
    let found = found.await.map_err(|error| Problem::past("start", error))?;
    respond(client, listing, found, request, timeout).await
}

/// Responds from a view of the past, which comes with its listing if that is short.
async fn respond(
    client: &Client,
    listing: Listing,
    (view, short): (TreeView, Option<Complete>),
    request: &ApiRequest,
    timeout: Duration,
) -> Result<Response, Problem> {
    request
        .until_room(view.entry().and_then(TreeEntry::value).map_or(0, Value::len), timeout)
        .await?;
    if let Some(response) = listing.kind.unlisted_in(&view) {
        return Ok(response);
    }
    client.permit_listing(&view)?;
    match short {
        Some(complete) => Ok(listing.whole(client, complete, &view)),
        None => listing.streamed(client, view, request).await,
    }
}

/// Returns the events of a key, a subtree or a prefix.
pub(super) async fn history(
    client: &Client,
    key: KeyPath,
    request: &ApiRequest,
) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let scope = fields.scope(key)?;
    let query = HistoryQuery {
        key: scope.directory(),
        recursive: fields.flag("recursive")? || fields.has("pattern"),
        from: fields.point_in_time("from")?,
        to: fields.point_in_time("to")?,
        reverse: fields.flag("reverse")?,
    };
    let (from, reverse) = (query.from, query.reverse);
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let (by, left) = (fields.by()?, fields.limit()?.unwrap_or(usize::MAX));
    let patterns = fields.patterns("pattern")?;
    let has_detail = fields.flag("detail")?;
    let first_by = Instant::now() + timeout;
    let events = client.history_of(&scope, query, fields.freshness()?, timeout).await;
    let mut events = events.map_err(|error| Problem::past(field_of(from, &error), error))?;
    if by.is_some() && client.mirrored_revision().is_some() {
        return Err(Problem::past("by", PastError::NoUsers));
    }
    let gaps = GapLines::new(std::mem::take(&mut events.gaps), reverse);
    let (newest, applied) = events.newest();
    let oldest = events.oldest;
    // A watch from the end of the span would miss the events beyond a limit.
    let upto = (reverse || left == usize::MAX).then_some(events.upto);
    let mut lines = HistoryLines {
        events,
        gaps,
        by,
        patterns,
        has_detail,
        left,
        pending_error: None,
        first_by: Some(first_by),
    };
    // An error before the first event becomes the status, so it must be known before the body
    // begins.
    let response = match lines.next().await.map_err(|error| Problem::past("history", error))? {
        None => Response::json_lines(Vec::new()),
        Some(first) => {
            // It holds no view, so it has no timeout.
            let (connection, hold) = (Arc::clone(&request.connection), lines.events.hold.clone());
            let write = |output| lines.write_pieces(first, output);
            Response::pieces(slow_readers::spawn_writer(connection, None, hold, write))
        }
    };
    let response = response.of_json_lines().read_at(newest, applied).with_event(upto);
    Ok(response.with_prefix(scope.is_prefix()).with_oldest(oldest))
}

/// The lines of a history, read on demand.
struct HistoryLines {
    events: PastEvents,
    gaps: GapLines,
    /// The user whose events are wanted; `None` for all events.
    by: Option<UserName>,
    /// Patterns of the keys that are wanted; none for all.
    patterns: Vec<KeyPattern>,
    has_detail: bool,
    /// The remaining number of events. Gaps do not count.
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
                Ok(None) => {
                    self.gaps.write_rest(&mut piece);
                    break;
                }
                Err(error) if piece.is_empty() => return Err(error),
                Err(error) => {
                    self.pending_error = Some(error);
                    break;
                }
            };
            let is_selected = |PastEvent { event, .. }: &&PastEvent| {
                (self.by.is_none() || event.by == self.by)
                    && KeyPattern::admit(&self.patterns, &event.key)
            };
            let selected: Vec<_> = busy(!self.patterns.is_empty(), || {
                events.iter().filter(is_selected).take(self.left).collect()
            });
            for past @ PastEvent { event, origin, .. } in selected {
                self.gaps.write_before(event.index, &mut piece);
                let detail = self.has_detail.then(|| detail_of(past));
                piece.extend(json::past_event(event, origin, detail.as_ref()));
                piece.push(b'\n');
                self.left -= 1;
                if self.left == 0 {
                    self.gaps.write_around(event.index, &mut piece);
                }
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
                Err(error) => return output.piece(self.last_lines(&error)).await,
            }
        }
    }

    /// Returns the last lines after an error: the gaps that were passed, then the reason and where to continue.
    fn last_lines(&mut self, error: &PastError) -> Vec<u8> {
        let (continuation, mut lines) = (self.events.continuation(), Vec::new());
        self.gaps.write_before(self.events.reached(), &mut lines);
        let reason = format!("history incomplete: {error}; resume with {continuation}");
        lines.extend(json::error(&reason));
        lines.push(b'\n');
        lines
    }
}

fn detail_of(PastEvent { event, revision, .. }: &PastEvent) -> EventDetail {
    let manager = event.change.value().and_then(|value| field_manager(event.change.prev(), value));
    EventDetail { revision: *revision, manager }
}

/// Returns the differences between two points in time.
pub(super) async fn diff(
    client: &Client,
    key: KeyPath,
    request: &ApiRequest,
) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let from = fields.point_in_time("from")?.ok_or(Problem::invalid("diff: from required"))?;
    let to = fields.point_in_time("to")?;
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let scope = fields.scope(key)?;
    let compared = client.diff(&scope, (from, to), fields.freshness()?, timeout).await;
    let diff = compared.map_err(|error| Problem::past(field_of(Some(from), &error), error))?;
    let (position, applied, connection) =
        (diff.position, diff.applied, Arc::clone(&request.connection));
    let (client, hold) = (client.clone(), diff.hold());
    let write = |output| send_changes(client, diff.lasting(RESPONSE_TIMEOUT), output);
    let pieces = slow_readers::spawn_writer(connection, Some(RESPONSE_TIMEOUT), hold, write);
    let response = Response::pieces(pieces).of_json_lines();
    Ok(response.read_at(position, applied).with_prefix(scope.is_prefix()))
}

/// Sends the lines of a difference. After damage, it waits for the repair, and continues behind the last key.
async fn send_changes(
    client: Client,
    mut diff: Diff,
    output: PieceSender,
) -> Result<(), TruncatedBody> {
    let mut last: Option<KeyPath> = None;
    loop {
        let mut error = None;
        let lines = diff.changes(last.clone()).map_while(|change| {
            let change = change.map_err(|it| error = Some(it)).ok()?;
            let line = change_line(&change);
            last = Some(change.key);
            Some(line)
        });
        send_lines(lines, &output).await?;
        let Some(error) = error else { return Ok(()) };
        client.recover_diff(&mut diff, error).await.map_err(|_| TruncatedBody)?;
    }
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
    let parts = parts.map_err(|error| Problem::past("timeline", error))?;
    let lines: Vec<_> =
        parts.iter().map(|(end, changes)| json::timeline_part(*end, *changes)).collect();
    Ok(Response::json(lines.join(&b"\n"[..])).of_json_lines())
}

/// Returns the line of a key that differs.
pub(super) fn change_line(NetChange { key, from, to }: &NetChange) -> Vec<u8> {
    json::net_change(key, from.as_ref(), to.as_ref())
}

/// Sends lines, which may block on disk reads.
pub(super) async fn send_lines(
    mut lines: impl Iterator<Item = Vec<u8>>,
    output: &PieceSender,
) -> Result<(), TruncatedBody> {
    loop {
        let mut piece = Vec::new();
        let is_last = busy(true, || {
            while piece.len() < PIECE_BYTES {
                let Some(line) = lines.next() else { return true };
                piece.extend(line);
                piece.push(b'\n');
            }
            false
        });
        output.piece(piece).await?;
        if is_last {
            return Ok(());
        }
    }
}

/// Returns which of two points in time an error refers to.
pub(super) fn field_of(from: Option<PointInTime>, error: &PastError) -> &'static str {
    if error.point_in_time().is_some_and(|point| Some(point) != from) { "to" } else { "from" }
}

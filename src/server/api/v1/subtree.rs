//! `/v1/keys/dir/?recursive=true` and `/v1/keys/?prefix=a`: all files below a directory or with a
//! prefix, optionally followed by their events.
//!
//! ```text
//! the state at event 39, one line per file │ STATE, event 39 │ event 40, 41, …
//! ```
//!
//! With `stream=true`, a client that applies the lines in order always has the current state: no
//! event is missing between the listing and the stream, and none is in both. The events are those
//! of a watch with the same filters. The directory need not exist yet; its listing is then empty.
//!
//! In a stream of server-sent events, the first id is that of STATE. A client that reconnects with
//! an id, or sends `after=`, already has the state, and gets only the events since.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_base::util::scope::Scope;
use etcd_cluster::publishing::filter::Filter;
use etcd_machine::operations::{Client, Start};
use futures_util::{StreamExt as _, stream};
use hyper::Method;
use hyper::body::Frame;
use tokio::time::Instant;

use super::api_request::ApiRequest;
use super::listing::{Listing, ListingKind, Selection, unread};
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use super::stream::{EventStream, StreamFormat};
use super::watch::{begin, filter, format, last_event_id};
use super::{json, past};
use crate::api::transport::response::{Pieces, Response};

/// Returns all files of a scope, followed by their events if the request asks for a stream.
pub(super) async fn subtree(
    client: &Client,
    scope: &Scope,
    request: &ApiRequest,
    fields: &Fields,
) -> Result<Response, Problem> {
    let format = format(fields, StreamFormat::is_requested_by(request))?;
    let filter = filter(fields, scope)?;
    let (given, selection) = (fields.timeout()?, Selection::of(fields, true)?);
    let kind = ListingKind::Subtree { children: filter.children, format };
    let listing = Listing { kind, selection };
    let streams = format == StreamFormat::ServerSentEvents || fields.flag("stream")?;
    if !streams && let Some(state) = fields.page_state()? {
        return past::next_page(client, scope, state, request, fields, kind).await;
    }
    if let Some(at) = fields.point_in_time("at")? {
        if streams {
            return Err(Problem::invalid("at and stream cannot be combined"));
        }
        return past::get(client, scope, at, request, fields, kind).await;
    }
    if streams {
        return follow(client, listing, (scope, filter), format, request, fields).await;
    }
    let timeout = given.unwrap_or(REQUEST_TIMEOUT);
    let brief = client.brief_tree(scope, fields.freshness()?, timeout).await?;
    listing.respond(client, (brief, scope), request, timeout).await
}

/// Streams a listing and the events after it.
async fn follow(
    client: &Client,
    listing: Listing,
    (scope, filter): (&Scope, Filter),
    format: StreamFormat,
    request: &ApiRequest,
    fields: &Fields,
) -> Result<Response, Problem> {
    if !listing.selection.is_all() {
        return Err(Problem::invalid("stream cannot be combined with limit or start"));
    }
    let timeout = fields.timeout()?;
    let waits = request.method() != Method::HEAD;
    let deadline = if waits { timeout } else { Some(Duration::ZERO) };
    let deadline = deadline.map(|timeout| Instant::now() + timeout);
    // `timeout=0` asks for the listing alone, for which a majority still has to respond.
    let timeout = timeout.filter(|it| !it.is_zero()).unwrap_or(REQUEST_TIMEOUT);
    let is_sse = format == StreamFormat::ServerSentEvents;
    if let Some(number) = last_event_id(request)?.or(fields.after()?) {
        let watch = begin(client, (scope, filter), Start::After(number), fields, timeout).await?;
        let events = EventStream::new(watch, deadline, format);
        return events.respond(fields.flag("caught_up")?, Arc::clone(&request.connection)).await;
    }
    let brief = client.brief_tree(scope, fields.freshness()?, timeout).await?;
    let ((position, applied), lines) =
        if let Some((lines, _)) = listing.short(&brief).map_err(unread)? {
            (brief.position(), once(lines))
        } else {
            drop(brief);
            let view = client.lasting_tree(scope, timeout).await?;
            (view.position(), listing.pieces(client, view, Arc::clone(&request.connection)))
        };
    let watch = client.watch_scope(scope, filter, Start::After(position.event), timeout).await?;
    let state = format.line_at(position.event, &json::state(scope.key(), position));
    let events =
        EventStream::new(watch, deadline, format).into_pieces(Arc::clone(&request.connection));
    let pieces = lines.chain(once(state)).chain(events);
    let response = Response::stream(Box::pin(pieces), is_sse);
    Ok(response.read_at(position, applied))
}

fn once(piece: Vec<u8>) -> Pieces {
    Box::pin(stream::once(async { Ok(Frame::data(Bytes::from(piece))) }))
}

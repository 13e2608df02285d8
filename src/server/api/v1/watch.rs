//! `/v1/watch`: the next event, or a stream of events.
//!
//! The connection pulls the body of a stream: the next event is searched for after the client has
//! read the one before. So a slow client delays only its own connection.
//!
//! HEAD does not wait: it returns what GET would return immediately. If there is no event yet, the
//! headers state the position from which a watch would see the next one.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::scope::Scope;
use etcd_cluster::publishing::filter::Filter;
use etcd_log::{ClusterId, EventNumber, Index, KeyPath};
use etcd_machine::operations::{Client, PastError, Seen, Start, Unavailable, Watch, WatchError};
use etcd_projections::Position;
use hyper::{Method, Request};
use tokio::time::Instant;

use super::api_request::ApiRequest;
use super::gap_text::watch_at_gap;
use super::problem::{Problem, before_restore, beyond_newest, history_expired};
use super::request::{Fields, REQUEST_TIMEOUT, event_number};
use super::stream::{EventStream, StreamFormat};
use super::write::changed;
use super::{Reply, ignored};
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;
use crate::api::transport::slow_readers::PIECE_BYTES;

/// How long a response waits to learn whether a start beyond this machine's newest event is valid. After that,
/// the watch begins, and fails later if it is not.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the next event of a subtree or a prefix, or a stream of its events.
pub(super) async fn watch(
    client: &Client,
    path: KeyPath,
    request: &mut ApiRequest,
) -> Result<Reply, Problem> {
    let waits = request.method() != Method::HEAD;
    let server_sent_events = StreamFormat::is_requested_by(request);
    let last_event_id = last_event_id(request)?;
    let fields = Fields::of_request(request).await?;
    let start = start(&fields, last_event_id)?;
    let timeout = if waits { fields.timeout()? } else { Some(Duration::ZERO) };
    // The watch of a served replay never waits, so it only ends with its events.
    let deadline = timeout.filter(|_| !client.is_of_replay()).map(|it| Instant::now() + it);
    let streams = server_sent_events || fields.flag("stream")?;
    let format = format(&fields, server_sent_events)?;
    let scope = fields.scope(path)?;
    let (filter, is_prefix) = (filter(&fields, &scope)?, scope.is_prefix());
    let ignored = ignored::of_watch(request, &fields, &scope)?;
    let timeout = timeout.unwrap_or(REQUEST_TIMEOUT);
    let mut watch = begin(client, (&scope, filter), start, &fields, timeout).await?;
    let connection = Arc::clone(&request.connection);
    if streams {
        let stream = EventStream::new(watch, deadline, format);
        let response = stream.respond(fields.flag("caught_up")?, connection).await?;
        return Ok(Reply::Response(response.with_ignored(ignored).with_prefix(is_prefix)));
    }
    let response = async move {
        let response = one(&mut watch, deadline, &connection).await?;
        Ok(response.with_ignored(ignored).with_prefix(is_prefix))
    };
    Ok(Reply::Deferred(Box::pin(response)))
}

/// Begins a watch, unless its start is from another cluster, or beyond the newest event of this one.
pub(super) async fn begin(
    client: &Client,
    (scope, filter): (&Scope, Filter),
    start: Start,
    fields: &Fields,
    timeout: Duration,
) -> Result<Watch, Problem> {
    let mut watch = client.watch_scope(scope, filter, start, timeout).await?;
    check_cluster(fields, client.cluster())?;
    match tokio::time::timeout(timeout.min(CONFIRM_TIMEOUT), watch.confirm_start()).await {
        // The watch itself reports a shutdown.
        Ok(Ok(()) | Err(WatchError::Shutdown)) | Err(_) => Ok(watch),
        Ok(Err(error)) => Err(problem(error)),
    }
}

/// Refuses a request whose `cluster=` names another cluster.
fn check_cluster(fields: &Fields, own: ClusterId) -> Result<(), Problem> {
    let Some(named) = fields.text("cluster")? else { return Ok(()) };
    if named.eq_ignore_ascii_case(&own.to_string()) {
        return Ok(());
    }
    Err(Problem::new(ErrorCode::HistoryExpired, "watch: the position is from another cluster"))
}

/// Waits for one event. After the timeout, or if no more will follow, the response states where to
/// continue.
async fn one(
    watch: &mut Watch,
    deadline: Option<Instant>,
    connection: &Arc<ConnectionState>,
) -> Result<Response, Problem> {
    let event = match deadline {
        Some(deadline) => match tokio::time::timeout_at(deadline, watch.next()).await {
            Ok(event) => event,
            Err(_) => return Ok(empty(watch)),
        },
        None => watch.next().await,
    };
    match event {
        Ok(event) => {
            let response = if event.size() > PIECE_BYTES {
                let _room = Box::pin(connection.until_room(event.size())).await;
                changed(&event)
            } else {
                changed(&event)
            };
            Ok(response.counted(connection))
        }
        Err(WatchError::Shutdown | WatchError::EndOfReplay) => Ok(empty(watch)),
        Err(error) => Err(problem(error)),
    }
}

/// Returns the response for a watch that fails before its first event.
pub(super) fn problem(error: WatchError) -> Problem {
    match error {
        WatchError::Gone { cursor, oldest } => {
            Problem::new(ErrorCode::HistoryExpired, history_expired(cursor, oldest))
        }
        WatchError::Restored { cursor, first } => {
            Problem::new(ErrorCode::HistoryExpired, before_restore(cursor, first))
        }
        WatchError::Ahead { after, newest } => {
            Problem::new(ErrorCode::HistoryExpired, beyond_newest(after, newest))
        }
        WatchError::Gap(gap) => Problem::new(ErrorCode::MirrorGap, watch_at_gap(&gap)),
        WatchError::Shutdown | WatchError::EndOfReplay => Unavailable::NoLeader.into(),
        WatchError::Denied(denied) => denied.into(),
        WatchError::Unreadable { .. } => unreachable!("only watches of etcd v3 end so"),
        WatchError::NoStore => Problem::past("watch", PastError::NoStore),
        WatchError::Log(error) => {
            tracing::error!("cannot read the log for a watch: {}", ErrorChain(&error));
            Problem::new(ErrorCode::Internal, "the log cannot be read")
        }
    }
}

/// Creates an empty response that states where to continue: after the last event read, or from the
/// requested index if it is not reached yet.
fn empty(watch: &mut Watch) -> Response {
    match watch.seen() {
        Seen::Upto(Position { event, index, .. }) => {
            Response::empty().with_event(Some(event)).with_index(index)
        }
        Seen::NothingBefore(index) => {
            Response::empty().with_index(Index(index.0.saturating_sub(1)))
        }
    }
}

/// Parses where a watch starts.
fn start(fields: &Fields, last_event_id: Option<EventNumber>) -> Result<Start, Problem> {
    let after = last_event_id.or(fields.after()?);
    Ok(match (after, fields.index()?) {
        (Some(number), _) => Start::After(number),
        (None, Some(index)) => Start::Index(index),
        (None, None) => Start::Now,
    })
}

/// Parses which events are requested.
pub(super) fn filter(fields: &Fields, scope: &Scope) -> Result<Filter, Problem> {
    let prefix = scope.directory();
    Ok(Filter { prefix, children: fields.flag("children")?, actions: fields.actions()? })
}

/// Parses the format of a stream.
pub(super) fn format(fields: &Fields, server_sent_events: bool) -> Result<StreamFormat, Problem> {
    let bookmarks = fields.flag("bookmarks")?;
    Ok(if server_sent_events {
        StreamFormat::ServerSentEvents
    } else {
        StreamFormat::Lines { bookmarks }
    })
}

/// Returns the `Last-Event-ID` with which a client resumes a stream of server-sent events.
pub(super) fn last_event_id<B>(request: &Request<B>) -> Result<Option<EventNumber>, Problem> {
    let id = request.headers().get("last-event-id");
    id.map(|id| event_number(id.as_bytes())).transpose()
}

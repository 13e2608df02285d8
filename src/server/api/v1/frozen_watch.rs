//! `/v1/watch` of a replayed state.
//!
//! No event will follow that state. So where a machine would wait, this responds as after a timeout: with
//! 204, or with the end of the stream.

use std::time::Duration;

use bytes::Bytes;
use etcd_log::{EventNumber, KeyPath};
use etcd_machine::past::{ReplayedWatch, Seen, WatchError};
use etcd_projections::{Position, State};
use futures_util::stream;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::{Frame, Incoming};
use hyper::{Method, Request};

use super::gap_text::watch_at_gap;
use super::ignored;
use super::problem::{Problem, history_expired};
use super::request::{Fields, MAX_BODY_BYTES};
use super::stream::StreamFormat;
use super::watch::{check_cluster, filter, format, last_event_id, problem, start};
use super::write::changed;
use crate::api::transport::body::BodyError;
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::{Pieces, Response};

/// How long a client may take to send its form.
const BODY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the first event of a watch, or all of them as a stream.
pub(super) async fn watch(
    state: &State,
    key: KeyPath,
    request: &mut Request<Incoming>,
) -> Result<Response, Problem> {
    if !matches!(*request.method(), Method::GET | Method::HEAD | Method::POST) {
        return Err(Problem::method("GET, HEAD, POST"));
    }
    let body = read_body(request.body_mut()).await?;
    let fields = Fields::of_body_and_query(body.into(), request)?;
    let scope = fields.scope(key)?;
    let filter = filter(&fields, &scope)?;
    if filter.actions.refresh {
        return Err(Problem::invalid("A Replayed State Has No Refreshes"));
    }
    check_cluster(&fields, state.cluster())?;
    let start = start(&fields, last_event_id(request)?)?;
    let mut events = ReplayedWatch::new(state, scope.clone(), filter, start).map_err(refusal)?;

    let server_sent_events = StreamFormat::is_requested_by(request);
    let response = if server_sent_events || fields.flag("stream")? {
        let format = format(&fields, server_sent_events)?;
        let after = match events.clone().next() {
            Some(first) => first.ok().map(|first| EventNumber(first.number.0 - 1)),
            None => Some(state.position().event),
        };
        let pieces = pieces(events, format, state.position(), fields.flag("caught_up")?);
        Response::stream(pieces, server_sent_events).with_event(after)
    } else {
        match events.next() {
            Some(Ok(event)) => changed(&event),
            Some(Err(gap)) => return Err(problem(WatchError::Gap(Box::new(gap)))),
            None => Response::empty().with_event(Some(state.position().event)),
        }
    };
    let ignored = ignored::of_watch(request, &fields, &scope);
    Ok(response.with_ignored(ignored).with_prefix(scope.is_prefix()))
}

async fn read_body(body: &mut Incoming) -> Result<Bytes, BodyError> {
    let reading = Limited::new(body, MAX_BODY_BYTES).collect();
    match tokio::time::timeout(BODY_TIMEOUT, reading).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(BodyError::TooLarge),
        Ok(Err(_)) => Err(BodyError::Incomplete),
        Err(_) => Err(BodyError::TimedOut),
    }
}

/// Returns the response to a watch that cannot begin. The log may have events that the ring has dropped.
fn refusal(error: WatchError) -> Problem {
    let WatchError::Gone { cursor, oldest } = error else { return problem(error) };
    let text = history_expired(cursor, oldest) + "; Try A Replay With An Earlier --at";
    Problem::new(ErrorCode::HistoryExpired, text)
}

/// Returns the body of a stream: its events, and then a bookmark or an error.
fn pieces(events: ReplayedWatch, format: StreamFormat, end: Position, marks_end: bool) -> Pieces {
    let end = (!events.ends_at_gap()).then_some(Seen::Upto(end));
    let caught_up = end.filter(|_| marks_end).map(|end| format.caught_up(end));
    let bookmark = end.and_then(|end| format.bookmark(end));
    let lines = events.map(move |event| match event {
        Ok(event) => format.serialize(&event),
        Err(gap) => format.error(&watch_at_gap(&gap)).into(),
    });
    let lines = lines.chain(caught_up.into_iter().chain(bookmark).map(Bytes::from));
    Box::pin(stream::iter(lines.map(|line| Ok(Frame::data(line)))))
}

//! The event stream of a watch: events, bookmarks and errors.
//!
//! ```text
//! event                    ─▶ a line of JSON, or  id: 39
//!                                                 data: the same line
//! the past has been sent   ─▶ on request, a line with the action CAUGHT_UP
//! quiet for 15 s, or ended ─▶ a bookmark, from which a new watch can continue
//! failed                   ─▶ {"error":"…"}, the last line
//! ```
//!
//! All matching events up to a bookmark have been sent before it.

use std::cell::RefCell;
use std::iter;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use etcd_base::util::blocking::{LARGE_BYTES, busy};
use etcd_base::util::error_chain::ErrorChain;
use etcd_log::EventNumber;
use etcd_machine::operations::{Seen, Watch, WatchError};
use etcd_projections::TreeEvent;
use futures_util::{FutureExt as _, TryFutureExt as _};
use futures_util::{StreamExt as _, stream};
use hyper::Request;
use hyper::body::Frame;
use tokio::time::Instant;

use super::gap_text::watch_at_gap;
use super::json;
use super::problem::{Problem, before_restore, beyond_newest, history_expired, not_permitted};
use super::watch::problem;
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::response::{EVENT_STREAM, Pieces, Response, TruncatedBody, prefers};
use crate::api::transport::slow_readers::{Counted, PIECE_BYTES, counted};

/// How long a stream is quiet before it sends a bookmark.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// The interval at which bookmarks of quiet streams are due. Since many are due at once, few
/// wakeups serve thousands of streams; with individual times, ten thousand streams would wake a
/// thread nearly as often in a second.
const WAKEUP_INTERVAL: Duration = Duration::from_millis(250);

/// How long a stream searches for its first event before the headers are sent.
const FIRST_EVENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The size of the largest event that a thread keeps. Nothing counts that memory, and there are many threads.
const MAX_KEPT_BYTES: usize = 256 << 10;

/// How often the memory for an event is needed while it is formatted: its buffer doubles, and is copied.
const COPIES: usize = 3;

thread_local! {
    /// The last event that this thread has serialized. An event wakes all its watches, and is
    /// serialized once for them.
    static SERIALIZED: RefCell<Option<(Arc<TreeEvent>, StreamFormat, Bytes)>> = const { RefCell::new(None) };
}

/// The format of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamFormat {
    /// Lines of JSON.
    Lines {
        /// Whether bookmarks are sent.
        bookmarks: bool,
    },
    /// Server-sent events. A bookmark is an id without data.
    ServerSentEvents,
}

/// The event stream of a watch.
pub(super) struct EventStream {
    watch: Watch,
    deadline: Option<Instant>,
    format: StreamFormat,
    /// Boxed, since few streams have one, and none for long.
    opening: Option<Box<Opening>>,
    /// The rest of a large event.
    rest: Option<Pieces>,
    is_over: bool,
}

/// What a stream owes its client before it waits for new events.
struct Opening {
    /// An event that was found before the stream began.
    first: Option<Arc<TreeEvent>>,
    /// The last event of the past, if that end is to be marked.
    end_of_past: Option<EventNumber>,
}

impl StreamFormat {
    /// Returns whether a request accepts server-sent events.
    pub(super) fn is_requested_by<B>(request: &Request<B>) -> bool {
        prefers(request.headers(), EVENT_STREAM)
    }

    /// Formats a line that is not an event.
    pub(super) fn line(self, line: &[u8]) -> Vec<u8> {
        match self {
            Self::Lines { .. } => [line, b"\n"].concat(),
            Self::ServerSentEvents => [b"data: ", line, b"\n\n"].concat(),
        }
    }

    /// Formats a line after which the stream can be resumed with the number of an event.
    pub(super) fn line_at(self, number: EventNumber, line: &[u8]) -> Vec<u8> {
        match self {
            Self::Lines { .. } => self.line(line),
            Self::ServerSentEvents => {
                [format!("id: {}\ndata: ", number.0).as_bytes(), line, b"\n\n"].concat()
            }
        }
    }

    /// Formats an event.
    fn event(self, event: &Arc<TreeEvent>) -> Bytes {
        if event.size() > MAX_KEPT_BYTES {
            return self.serialize(event);
        }
        SERIALIZED.with_borrow_mut(|written| match written {
            Some((of, format, line)) if Arc::ptr_eq(of, event) && *format == self => line.clone(),
            _ => {
                let line = self.serialize(event);
                *written = Some((Arc::clone(event), self, line.clone()));
                line
            }
        })
    }

    /// Formats an event, and does not keep the result.
    pub(super) fn serialize(self, event: &TreeEvent) -> Bytes {
        let mut line = Vec::new();
        self.write_event(&mut line, event);
        line.into()
    }

    /// Appends an event.
    fn write_event(self, out: &mut Vec<u8>, event: &TreeEvent) {
        if self == Self::ServerSentEvents {
            return out.append(&mut self.line_at(event.number, &json::streamed_event(event)));
        }
        json::streamed_line(event).write(out);
        out.push(b'\n');
    }

    /// Formats a bookmark; `None` if the stream has none.
    pub(super) fn bookmark(self, seen: Seen) -> Option<Vec<u8>> {
        match (self, seen) {
            (Self::Lines { bookmarks: false }, _) => None,
            (Self::Lines { bookmarks: true }, _) => Some(self.line(&json::bookmark(seen))),
            (Self::ServerSentEvents, Seen::Upto(position)) => {
                Some(format!(":\nid: {}\n\n", position.event.0).into_bytes())
            }
            (Self::ServerSentEvents, Seen::NothingBefore(_)) => Some(b":\n\n".to_vec()),
        }
    }

    /// Formats the line that ends the past.
    pub(super) fn caught_up(self, seen: Seen) -> Vec<u8> {
        let line = json::caught_up(seen);
        match seen {
            Seen::Upto(position) => self.line_at(position.event, &line),
            Seen::NothingBefore(_) => self.line(&line),
        }
    }

    /// Formats the reason why a stream ends early.
    pub(super) fn error(self, end_reason: &str) -> Vec<u8> {
        let line = self.line(&json::error(end_reason));
        match self {
            Self::Lines { .. } => line,
            Self::ServerSentEvents => [&b"event: error\n"[..], &line].concat(),
        }
    }
}

impl EventStream {
    /// Creates a stream whose errors are reported in its body.
    pub(super) fn new(watch: Watch, deadline: Option<Instant>, format: StreamFormat) -> Self {
        Self { watch, deadline, format, opening: None, rest: None, is_over: false }
    }

    /// Responds with the stream, and with the event after which it begins if that is known. If it begins in the
    /// past, its first event is read now: if that is no longer kept or in a gap, the error becomes the status.
    pub(super) async fn respond(
        mut self,
        marks_end_of_past: bool,
        connection: Arc<ConnectionState>,
    ) -> Result<Response, Problem> {
        let newest = self.watch.newest();
        let mut opening = Opening { first: None, end_of_past: marks_end_of_past.then_some(newest) };
        let mut after = match self.watch.seen() {
            Seen::Upto(position) => Some(position.event),
            Seen::NothingBefore(_) => None,
        };
        if self.watch.is_behind() || self.watch.has_gap_ahead() {
            let latest = Instant::now() + FIRST_EVENT_TIMEOUT;
            let until = self.deadline.map_or(latest, |deadline| deadline.min(latest));
            opening.first = match tokio::time::timeout_at(until, self.watch.next_upto(newest)).await
            {
                Ok(Ok(first)) => first,
                // The stream itself reports these.
                Ok(Err(WatchError::Shutdown)) | Err(_) => None,
                Ok(Err(WatchError::Gap(_))) if self.watch.is_of_replay() => None,
                Ok(Err(error)) => return Err(problem(error)),
            };
        }
        if after.is_none() && self.watch.is_of_replay() {
            // A served replay names it for every start.
            after =
                opening.first.as_ref().map(|first| EventNumber(first.number.0.saturating_sub(1)));
        }
        self.opening = Some(Box::new(opening));
        let is_sse = self.format == StreamFormat::ServerSentEvents;
        Ok(Response::stream(self.into_pieces(connection), is_sse).with_event(after))
    }

    pub(super) fn into_pieces(self, connection: Arc<ConnectionState>) -> Pieces {
        Box::pin(stream::unfold((self, connection), |(mut stream, connection)| async move {
            let piece = stream.next(&connection).await?;
            Some((piece, (stream, connection)))
        }))
    }

    /// Returns the next piece of the body; `None` after the end.
    async fn next(
        &mut self,
        connection: &Arc<ConnectionState>,
    ) -> Option<Result<Frame<Bytes>, TruncatedBody>> {
        loop {
            if let Some(rest) = &mut self.rest {
                match rest.next().await {
                    None => self.rest = None,
                    piece => return piece,
                }
            }
            let event = match self.next_event().await? {
                Ok(event) if event.size() > PIECE_BYTES => event,
                Ok(event) => return Some(Ok(Frame::data(self.piece_from(&event)))),
                Err(other) => return Some(Ok(Frame::data(other.into()))),
            };
            let line = {
                let _room = Box::pin(connection.until_room(COPIES * event.size())).await;
                busy(event.size() > LARGE_BYTES, || self.format.event(&event))
            };
            self.watch.release_returned();
            match counted(line, connection) {
                Counted::Whole(line) => return Some(Ok(Frame::data(line))),
                Counted::InPieces(pieces) => self.rest = Some(pieces),
            }
        }
    }

    /// Formats a small event, and as many of those that were read with it as make a piece.
    fn piece_from(&mut self, first: &Arc<TreeEvent>) -> Bytes {
        let end = self.end_of_past().unwrap_or(EventNumber(u64::MAX));
        let more = self.watch.already_read(PIECE_BYTES - first.size(), end);
        self.watch.release_returned();
        if more.is_empty() {
            return self.format.event(first);
        }
        let events = iter::once(first).chain(&more);
        let mut piece = Vec::with_capacity(events.clone().map(|event| event.size()).sum());
        events.for_each(|event| self.format.write_event(&mut piece, event));
        piece.into()
    }

    /// Returns the last event of the past, if that end is still to be marked.
    fn end_of_past(&self) -> Option<EventNumber> {
        self.opening.as_ref()?.end_of_past
    }

    /// Returns the next event, or else another line; `None` after the end.
    async fn next_event(&mut self) -> Option<Result<Arc<TreeEvent>, Vec<u8>>> {
        if self.is_over {
            return None;
        }
        if let Some(first) = self.opening.as_mut().and_then(|opening| opening.first.take()) {
            return Some(Ok(first));
        }
        self.opening.take_if(|opening| opening.end_of_past.is_none());
        let event = match self.next_timer() {
            Some(until) => tokio::time::timeout_at(until, self.read()).await.ok(),
            None => Some(self.read().await),
        };
        let Some(event) = event else {
            self.is_over = self.deadline.is_some_and(|deadline| deadline <= Instant::now());
            return self.format.bookmark(self.watch.seen()).map(Err);
        };
        match event {
            Ok(Some(event)) => Some(Ok(event)),
            Ok(None) => {
                self.opening = None;
                Some(Err(self.format.caught_up(self.watch.seen())))
            }
            Err(error) => {
                self.is_over = true;
                self.last_piece(&error).map(Err)
            }
        }
    }

    /// Returns when a quiet stream has to end, or to send a bookmark.
    fn next_timer(&self) -> Option<Instant> {
        let has_bookmarks = self.format != StreamFormat::Lines { bookmarks: false };
        self.deadline.into_iter().chain(has_bookmarks.then(next_heartbeat)).min()
    }

    /// Waits for the next event. Returns `None` at an end of the past that is to be marked.
    fn read(&mut self) -> impl Future<Output = Result<Option<Arc<TreeEvent>>, WatchError>> {
        match self.end_of_past() {
            Some(end) => Box::pin(self.watch.next_upto(end)).left_future(),
            None => self.watch.next().map_ok(Some).right_future(),
        }
    }

    /// Returns the last piece: a bookmark or an error.
    fn last_piece(&mut self, error: &WatchError) -> Option<Vec<u8>> {
        match end_reason(&mut self.watch, error) {
            Some(end_reason) => Some(self.format.error(&end_reason)),
            None => self.format.bookmark(self.watch.seen()),
        }
    }
}

/// Returns why a watch has ended; `None` if the machine closes, or a replay has no further event.
pub(super) fn end_reason(watch: &mut Watch, error: &WatchError) -> Option<String> {
    Some(match error {
        WatchError::Shutdown | WatchError::EndOfReplay => return None,
        WatchError::Gone { cursor, oldest } => history_expired(*cursor, *oldest),
        WatchError::Restored { cursor, first } => before_restore(*cursor, *first),
        WatchError::Ahead { after, newest } => beyond_newest(*after, *newest),
        WatchError::Gap(gap) => watch_at_gap(gap),
        WatchError::Denied(denied) => not_permitted(denied),
        WatchError::Unreadable { .. } => unreachable!("only watches of etcd v3 end so"),
        WatchError::NoStore => "this machine stores no events".to_owned(),
        WatchError::Log(error) => {
            tracing::error!("cannot read the log for a stream: {}", ErrorChain(error));
            let place = match watch.seen() {
                Seen::Upto(position) => format!("after event {}", position.event.0),
                Seen::NothingBefore(index) => format!("from index {}", index.0),
            };
            format!("the log cannot be read; resume {place}")
        }
    })
}

/// Returns when the next bookmark of a quiet stream is due.
fn next_heartbeat() -> Instant {
    static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);
    let (earliest, beat) = (Instant::now() + HEARTBEAT, WAKEUP_INTERVAL.subsec_millis());
    let past_a_beat = earliest.duration_since(*FIRST).subsec_millis() % beat;
    earliest + Duration::from_millis(u64::from(beat - past_a_beat))
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use etcd_log::{Index, LogTime};
    use etcd_projections::Position;

    use super::*;

    fn text(bytes: Vec<u8>) -> String {
        String::from_utf8(bytes).unwrap()
    }

    /// Ten thousand streams may wait at a time.
    #[test]
    fn waiting_stream_takes_little_memory() {
        fn size<T>(_: impl FnOnce(EventStream) -> T) -> usize {
            size_of::<T>()
        }
        let size = size(|mut stream| async move { stream.next_event().await });
        assert!(size <= 768, "{size} bytes");
    }

    #[test]
    fn bookmark_has_position() {
        let (event, time) = (EventNumber(39), LogTime(1_000_000_000));
        let seen = Seen::Upto(Position { index: Index(41), event, time });
        let lines = StreamFormat::Lines { bookmarks: true };
        let line = text(lines.bookmark(seen).unwrap());
        let begins = r#"{"action":"BOOKMARK","index":41,"event":39,"time":""#;
        assert!(line.starts_with(begins) && line.ends_with("\"}\n"), "{line}");
        assert_eq!(
            StreamFormat::ServerSentEvents.bookmark(seen).map(text).unwrap(),
            ":\nid: 39\n\n"
        );
        assert_eq!(StreamFormat::Lines { bookmarks: false }.bookmark(seen), None);
        // If the first index is not reached yet, the bookmark names no event.
        let ahead = Seen::NothingBefore(Index(100));
        let line = "{\"action\":\"BOOKMARK\",\"index\":99}\n";
        assert_eq!(lines.bookmark(ahead).map(text).unwrap(), line);
        assert_eq!(StreamFormat::ServerSentEvents.bookmark(ahead).map(text).unwrap(), ":\n\n");
    }

    #[tokio::test(start_paused = true)]
    async fn bookmarks_of_quiet_streams_are_due_together() {
        timeout::begin();
        let mut times = Vec::new();
        for _ in 0..1000 {
            let now = Instant::now();
            let next = next_heartbeat();
            assert!(next >= now + HEARTBEAT && next <= now + HEARTBEAT + WAKEUP_INTERVAL);
            if times.last() != Some(&next) {
                times.push(next);
            }
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert!(times.len() <= 5, "{times:?}");
    }

    #[test]
    fn error_is_the_last_line_of_either_form() {
        let end_reason =
            history_expired(etcd_machine::operations::Cursor::Number(EventNumber(3)), Index(17));
        let line = r#"{"error":"watch from event: 3 is no longer kept; the oldest is 17"}"#;
        assert_eq!(
            text(StreamFormat::Lines { bookmarks: false }.error(&end_reason)),
            format!("{line}\n")
        );
        let event = format!("event: error\ndata: {line}\n\n");
        assert_eq!(text(StreamFormat::ServerSentEvents.error(&end_reason)), event);
    }
}

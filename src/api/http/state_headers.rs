//! The headers of every answer: the protection against browsers, the type of the body, and the
//! state from which the answer was read.
//!
//! They exist in two forms: lines of text (`header_lines`), and a map for hyper. Most answers
//! describe the same state as the one before, so each thread keeps the lines of its last answer.

use std::cell::RefCell;
use std::io::Write as _;

use etcd_log::{EventNumber, Index, LogId, LogTime, RaftIndex, Term};
use etcd_projections::Position;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};

const RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");
const X_ETCD_INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
const X_ETCD_EVENT: HeaderName = HeaderName::from_static("x-etcd-event");
const X_ETCD_TIME: HeaderName = HeaderName::from_static("x-etcd-time");
const X_ETCD_CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
const X_RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
const X_RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");

/// The headers that a machine without a state omits.
pub(super) const STATE_HEADERS: [HeaderName; 5] =
    [X_ETCD_INDEX, X_ETCD_TIME, X_RAFT_INDEX, X_RAFT_TERM, X_ETCD_CLUSTER_ID];

/// The number of headers.
const COUNT: usize = 9;

/// The size of the longest line with the number of an event.
const EVENT_BYTES: usize = 36;

/// The state that the headers of an answer describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DescribedState {
    pub(super) index: Index,
    time: LogTime,
    /// The last entry applied, and its term.
    entry: RaftIndex,
    term: Term,
}

impl DescribedState {
    pub(super) fn new(position: Position, applied: LogId) -> Self {
        let Position { index, time, .. } = position;
        Self { index, time, entry: applied.index, term: applied.term }
    }
}

/// The lines of an answer without that of its event, and what they say.
struct CachedLines {
    content_type: Option<&'static str>,
    state: DescribedState,
    cluster: HeaderValue,
    text: Vec<u8>,
}

thread_local! {
    /// The lines of the last answer.
    static LAST: RefCell<Option<CachedLines>> = const { RefCell::new(None) };
}

/// The headers of an answer.
pub(super) struct StateHeaders<'a> {
    pub(super) content_type: Option<&'static str>,
    pub(super) state: DescribedState,
    pub(super) cluster: &'a HeaderValue,
    /// The number of the event in the answer, or up to which a watch has read.
    pub(super) event: Option<EventNumber>,
}

impl StateHeaders<'_> {
    /// Adds the headers to a map.
    pub(super) fn insert_into(&self, headers: &mut HeaderMap) {
        let DescribedState { index, time, entry, term } = self.state;
        let time = HeaderValue::try_from(time.to_string());
        headers.reserve(COUNT);
        // Browsers must neither interpret a value as a page nor load it into pages of other origins.
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(RESOURCE_POLICY, HeaderValue::from_static("same-origin"));
        if let Some(content_type) = self.content_type {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        }
        headers.insert(X_ETCD_INDEX, HeaderValue::from(index.0));
        headers.insert(X_ETCD_TIME, time.expect("a time contains only ASCII characters"));
        headers.insert(X_RAFT_INDEX, HeaderValue::from(entry.0));
        headers.insert(X_RAFT_TERM, HeaderValue::from(term.0));
        headers.insert(X_ETCD_CLUSTER_ID, self.cluster.clone());
        if let Some(event) = self.event {
            headers.insert(X_ETCD_EVENT, HeaderValue::from(event.0));
        }
    }

    /// Appends the same headers as lines.
    pub(super) fn write(&self, lines: &mut Vec<u8>) {
        LAST.with_borrow_mut(|last| {
            let last = match last {
                Some(last) if self.matches_cached(last) => last,
                _ => {
                    let text = last.take().map(|last| last.text).unwrap_or_default();
                    last.insert(self.to_lines(text))
                }
            };
            lines.reserve(last.text.len() + EVENT_BYTES);
            lines.extend_from_slice(&last.text);
        });
        if let Some(event) = self.event {
            write_number(lines, b"x-etcd-event: ", event.0);
        }
    }

    fn matches_cached(&self, lines: &CachedLines) -> bool {
        self.state == lines.state
            && self.content_type == lines.content_type
            && *self.cluster == lines.cluster
    }

    /// Writes the lines into a buffer that is reused.
    #[cold]
    fn to_lines(&self, mut text: Vec<u8>) -> CachedLines {
        let Self { content_type, state, cluster, .. } = *self;
        text.clear();
        text.extend_from_slice(b"x-content-type-options: nosniff\r\n");
        text.extend_from_slice(b"cross-origin-resource-policy: same-origin\r\n");
        if let Some(content_type) = content_type {
            write_line(&mut text, b"content-type: ", content_type.as_bytes());
        }
        write_number(&mut text, b"x-etcd-index: ", state.index.0);
        write!(text, "x-etcd-time: {}\r\n", state.time).expect("writing to memory cannot fail");
        write_number(&mut text, b"x-raft-index: ", state.entry.0);
        write_number(&mut text, b"x-raft-term: ", state.term.0);
        write_line(&mut text, b"x-etcd-cluster-id: ", cluster.as_bytes());
        CachedLines { content_type, state, cluster: cluster.clone(), text }
    }
}

fn write_number<const N: usize>(lines: &mut Vec<u8>, start: &[u8; N], number: u64) {
    write_line(lines, start, itoa::Buffer::new().format(number).as_bytes());
}

/// The length of the start is a constant, so that it is copied without a call.
fn write_line<const N: usize>(lines: &mut Vec<u8>, start: &[u8; N], value: &[u8]) {
    lines.extend_from_slice(start);
    lines.extend_from_slice(value);
    lines.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_the_headers_of_the_map_whatever_was_answered_before() {
        for content_type in [Some("application/json"), Some("text/plain"), None] {
            for (index, cluster) in [(1, "a"), (1, "a"), (2, "a"), (3, "a"), (3, "b"), (1, "a")] {
                for event in [None, Some(7), Some(8), None].map(|event| event.map(EventNumber)) {
                    let state = DescribedState {
                        index: Index(index),
                        time: LogTime(index + 10),
                        entry: RaftIndex(index + 20),
                        term: Term(index / 3),
                    };
                    let cluster = &HeaderValue::from_static(cluster);
                    let headers = StateHeaders { content_type, state, cluster, event };
                    let (mut map, mut lines) = (HeaderMap::new(), Vec::new());
                    headers.insert_into(&mut map);
                    headers.write(&mut lines);
                    let expected = map.iter().flat_map(|(name, value)| {
                        [name.as_ref(), b": ".as_slice(), value.as_bytes(), b"\r\n"].concat()
                    });
                    assert_eq!(String::from_utf8(lines), String::from_utf8(expected.collect()));
                }
            }
        }
    }
}

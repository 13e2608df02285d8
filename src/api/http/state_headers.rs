//! The headers of every answer: the protection against browsers, the type of the body, and the
//! state from which the answer was read.
//!
//! Most answers describe the same state as the one before. So each thread caches the headers of its
//! last answers and copies them, which takes a fifth of the time of building them again. For another
//! state, it replaces only the values that change with each write.

use std::cell::RefCell;

use etcd_log::{EventNumber, LogId};
use etcd_projections::Position;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};

use super::answer::JSON;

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

/// The state that the headers of an answer describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DescribedState {
    pub(super) position: Position,
    /// The last entry applied.
    pub(super) applied: LogId,
    pub(super) cluster: HeaderValue,
}

/// The headers of the last answer, and the state that they describe.
type CachedHeaders = RefCell<Option<(DescribedState, HeaderMap)>>;

thread_local! {
    /// For answers without an event: mostly those to reads.
    static WITHOUT_EVENT: CachedHeaders = const { RefCell::new(None) };
    /// For answers with an event: mostly those to writes. The number of the event is replaced.
    static WITH_EVENT: CachedHeaders = const { RefCell::new(None) };
}

/// Returns the headers of an answer with this type. If it has one, `event` is the number of the
/// event in the answer, or up to which a watch has read.
pub(super) fn state_headers(
    content_type: Option<HeaderValue>,
    described: DescribedState,
    event: Option<EventNumber>,
) -> HeaderMap {
    if content_type != Some(JSON) {
        return build(content_type, &described, event);
    }
    let cached = if event.is_some() { &WITH_EVENT } else { &WITHOUT_EVENT };
    let mut headers = cached.with_borrow_mut(|cached| match cached {
        Some((before, headers)) if *before == described => headers.clone(),
        Some((before, headers))
            if before.applied.term == described.applied.term
                && before.cluster == described.cluster =>
        {
            set_position(headers, &described);
            *before = described;
            headers.clone()
        }
        _ => {
            let headers = build(content_type, &described, event);
            cached.insert((described, headers)).1.clone()
        }
    });
    if let Some(event) = event {
        headers.insert(X_ETCD_EVENT, HeaderValue::from(event.0));
    }
    headers
}

fn build(
    content_type: Option<HeaderValue>,
    described: &DescribedState,
    event: Option<EventNumber>,
) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(COUNT);
    // Browsers must neither interpret a value as a page nor load it into pages of other origins.
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(RESOURCE_POLICY, HeaderValue::from_static("same-origin"));
    if let Some(content_type) = content_type {
        headers.insert(header::CONTENT_TYPE, content_type);
    }
    set_position(&mut headers, described);
    headers.insert(X_RAFT_TERM, HeaderValue::from(described.applied.term.0));
    headers.insert(X_ETCD_CLUSTER_ID, described.cluster.clone());
    if let Some(event) = event {
        headers.insert(X_ETCD_EVENT, HeaderValue::from(event.0));
    }
    headers
}

fn set_position(headers: &mut HeaderMap, described: &DescribedState) {
    let DescribedState { position, applied, .. } = described;
    let time = HeaderValue::try_from(position.time.to_string());
    headers.insert(X_ETCD_INDEX, HeaderValue::from(position.index.0));
    headers.insert(X_ETCD_TIME, time.expect("a time contains only ASCII characters"));
    headers.insert(X_RAFT_INDEX, HeaderValue::from(applied.index.0));
}

#[cfg(test)]
mod tests {
    use etcd_log::{Index, LogTime, RaftIndex, Term};

    use super::*;

    /// Cached headers are the same as new ones, whatever was answered before.
    #[test]
    fn headers_describe_the_state_of_their_answer() {
        let described = |index, cluster| DescribedState {
            position: Position { index: Index(index), event: EventNumber(1), time: LogTime(index) },
            applied: LogId { term: Term(index / 3), index: RaftIndex(index), ..LogId::default() },
            cluster: HeaderValue::from_static(cluster),
        };
        let text = Some(HeaderValue::from_static("text/plain"));
        for content_type in [Some(JSON), Some(JSON), text, None, Some(JSON)] {
            for (index, cluster) in [(1, "a"), (1, "a"), (2, "a"), (3, "a"), (2, "b"), (1, "a")] {
                for event in [None, Some(7), Some(8), None] {
                    let (event, described) = (event.map(EventNumber), described(index, cluster));
                    let built = build(content_type.clone(), &described, event);
                    let headers = state_headers(content_type.clone(), described, event);
                    assert!(headers.iter().eq(built.iter()), "{headers:?}");
                }
            }
        }
    }
}

//! The headers of every response: the protection against browsers and caches, the type of the body, and
//! the state from which the response was read.

use std::cell::RefCell;

use etcd_log::{EventNumber, Index, LogId, LogTime};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};

const RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");
const X_ETCD_EVENT: HeaderName = HeaderName::from_static("x-etcd-event");
const X_ETCD_INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
const X_ETCD_TIME: HeaderName = HeaderName::from_static("x-etcd-time");
const X_ETCD_CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
const X_RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
const X_RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");

/// Room for these headers and a few others.
const CAPACITY: usize = 12;

/// The state that the headers of a response describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DescribedState {
    pub(super) index: Index,
    /// The event after which a watch continues; `None` if no state decided the response.
    pub(super) event: Option<EventNumber>,
    pub(super) time: LogTime,
    /// The last entry applied.
    pub(super) applied: LogId,
}

/// Returns the headers that do not describe a state.
pub(super) fn stateless(content_type: Option<&'static str>) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(CAPACITY);
    // Browsers must neither interpret a value as a page nor load it into pages of other origins.
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(RESOURCE_POLICY, HeaderValue::from_static("same-origin"));
    // Without it, Varnish keeps a value or a 404 for two minutes, and Chromium a 410 for ever.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if let Some(content_type) = content_type {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    }
    headers
}

impl DescribedState {
    /// Returns all headers. Most are those of the response before, and a clone costs less than formatting and
    /// hashing them again.
    pub(super) fn headers(self, kind: Option<&'static str>, cluster: &HeaderValue) -> HeaderMap {
        thread_local! {
            static LAST: RefCell<Option<LastHeaders>> = const { RefCell::new(None) };
        }
        LAST.with_borrow_mut(|last| {
            last.take_if(|last| last.kind != kind || last.cluster != cluster);
            let LastHeaders { state, headers, .. } = last.get_or_insert_with(|| LastHeaders {
                kind,
                cluster: cluster.clone(),
                state: None,
                headers: stateless(kind),
            });
            if state.replace(self) != Some(self) {
                self.describe(headers, cluster);
            }
            headers.clone()
        })
    }

    fn describe(self, headers: &mut HeaderMap, cluster: &HeaderValue) {
        let time = HeaderValue::try_from(self.time.to_string());
        headers.insert(X_ETCD_INDEX, self.index.0.into());
        headers.insert(X_ETCD_TIME, time.expect("a time contains only ASCII characters"));
        headers.insert(X_RAFT_INDEX, self.applied.index.0.into());
        headers.insert(X_RAFT_TERM, self.applied.term.0.into());
        headers.insert(X_ETCD_CLUSTER_ID, cluster.clone());
        match self.event {
            Some(event) => headers.insert(X_ETCD_EVENT, event.0.into()),
            None => headers.remove(X_ETCD_EVENT),
        };
    }
}

/// The headers of a thread's last response, and what they were made from.
struct LastHeaders {
    kind: Option<&'static str>,
    cluster: HeaderValue,
    state: Option<DescribedState>,
    headers: HeaderMap,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_do_not_depend_on_the_response_before() {
        for kind in [Some("application/json"), Some("text/plain"), None] {
            for (index, cluster) in [(1, "a"), (1, "a"), (2, "a"), (3, "a"), (3, "b"), (1, "a")] {
                let (time, applied) = (LogTime(index + 10), LogId::default());
                let cluster = &HeaderValue::from_static(cluster);
                for event in [Some(7), Some(8), None, Some(9)] {
                    let event = event.map(EventNumber);
                    let state = DescribedState { index: Index(index), event, time, applied };
                    let mut expected = stateless(kind);
                    state.describe(&mut expected, cluster);
                    assert_eq!(state.headers(kind, cluster), expected);
                }
            }
        }
    }
}

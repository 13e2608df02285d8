//! Ranges: which keys a request reads, and its response from a tree of keys or an old revision.
//!
//! Nothing here waits, so that the same code responds to a request of its own and a part of a
//! transaction.

use std::cmp::Ordering;
use std::convert::Infallible;

use bytes::Bytes;
use etcd_log::{KeyPath, KeyRange, Revision};
use etcd_projections::{KeyState, KeyTree};
use prost::Message as _;

use super::error;
use super::wire::{KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget};
use crate::api::transport::grpc::Failure;
use crate::node::{PastError, RangeView};

/// The average size of keys with their values from which a response is encoded in parts. Smaller ones take
/// much more memory before they are encoded than is reserved for them.
const MIN_SPLIT_BYTES: usize = 1 << 10;

/// The keys from `key` up to `range_end`, as requests give them: without an end, only the key; with a
/// zero byte as the end, all from the key on. Returns `None` if the range is empty.
pub(super) fn range_of(key: &[u8], range_end: &[u8]) -> Option<KeyRange> {
    match range_end {
        b"" => KeyRange::new(key, Some(&[key, b"\0"].concat())).ok(),
        b"\0" => KeyRange::new(key, None).ok(),
        end => KeyRange::new(key, Some(end)).ok(),
    }
}

/// Returns the keys on which a request needs a permission. If its range is empty, that is its key: no
/// request is answered, or written into the log, without any.
pub(super) fn guarded_range(key: &[u8], range_end: &[u8]) -> KeyRange {
    let only_key = || range_of(&key[..key.len().min(KeyPath::MAX_RAW_BYTES)], b"");
    range_of(key, range_end).or_else(only_key).expect("the range of one key is not empty")
}

/// The limits of a response.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResponseLimits {
    /// How many keys may be visited.
    pub(super) keys: usize,
    /// How large the response may be.
    pub(super) bytes: usize,
}

impl ResponseLimits {
    /// The limits of a response without a permit. More keys take longer than a few hundred
    /// microseconds.
    pub(super) const SMALL: Self = Self { keys: 1000, bytes: 64 << 10 };

    /// The limits of a response with a permit.
    pub(super) const LARGE: Self = Self { keys: usize::MAX, bytes: 256 << 20 };
}

/// The conditions of a range request, in addition to its keys.
#[derive(Debug)]
pub(super) struct Query {
    limit: usize,
    order: SortOrder,
    /// Whether all keys are sorted before the limit applies.
    has_order: bool,
    target: SortTarget,
    keys_only: bool,
    count_only: bool,
    modified: RevisionBounds,
    created: RevisionBounds,
}

/// The first and the last revision of interest; 0 for no bound.
#[derive(Clone, Copy, Debug)]
struct RevisionBounds(i64, i64);

impl RevisionBounds {
    fn holds(self, revision: Revision) -> bool {
        let revision = signed(revision.0);
        (self.0 == 0 || revision >= self.0) && (self.1 == 0 || revision <= self.1)
    }
}

impl Query {
    /// Checks the parameters of a request.
    pub(super) fn of(request: &RangeRequest) -> Result<Self, Failure> {
        let order = SortOrder::try_from(request.sort_order);
        let target = SortTarget::try_from(request.sort_target);
        let (Ok(order), Ok(target)) = (order, target) else { return Err(error::SORT_OPTION) };
        // Without an order, etcd sorts only the first keys, as many as it needs.
        let spans = [
            request.min_mod_revision,
            request.max_mod_revision,
            request.min_create_revision,
            request.max_create_revision,
        ];
        let has_order = order != SortOrder::None || spans.iter().any(|bound| *bound != 0);
        // Keys are in ascending order anyway.
        let order = if order == SortOrder::None { SortOrder::Ascend } else { order };
        Ok(Self {
            limit: usize::try_from(request.limit)
                .ok()
                .filter(|limit| *limit > 0)
                .unwrap_or(usize::MAX),
            order,
            has_order,
            target,
            keys_only: request.keys_only,
            count_only: request.count_only,
            modified: RevisionBounds(request.min_mod_revision, request.max_mod_revision),
            created: RevisionBounds(request.min_create_revision, request.max_create_revision),
        })
    }

    /// Returns how many keys a stream has at most. As in etcd, it has neither an order nor filters.
    pub(super) fn streamed_keys(&self) -> Result<usize, Failure> {
        if self.has_order && !self.is_sorted() {
            return Err(error::STREAM_SORTS);
        }
        if self.has_filter() {
            return Err(error::STREAM_FILTERS);
        }
        Ok(if self.count_only { 0 } else { self.limit })
    }

    /// Responds from a tree, without a header. Returns `None` if that exceeds the limits.
    pub(super) fn respond(
        &self,
        tree: &KeyTree,
        range: Option<&KeyRange>,
        limits: ResponseLimits,
    ) -> Option<RangeResponse> {
        let count = range.map_or(0, |range| tree.count(range));
        if count.min(self.visited_keys()) > limits.keys {
            return None;
        }
        let keys = range.into_iter().flat_map(|range| tree.keys_in(range));
        let keys = keys.take(self.visited_keys()).map(|found| Ok(KeyState::from(&found)));
        let Ok(response) = self.select::<Infallible>(keys, count, limits.bytes);
        response
    }

    /// Responds from a view of the range, without a header; with no keys if the requested range
    /// `is_empty`. Returns `None` if the response is larger than `max_bytes`.
    pub(super) fn respond_from(
        &self,
        view: &RangeView,
        is_empty: bool,
        max_bytes: usize,
    ) -> Result<Option<RangeResponse>, PastError> {
        if is_empty {
            return Ok(Some(RangeResponse::default()));
        }
        self.select(view.keys(self.visited_keys(), self.needs_values()), view.count()?, max_bytes)
    }

    /// Returns whether values are sent, or sorted.
    pub(super) fn needs_values(&self) -> bool {
        !self.keys_only || self.target == SortTarget::Value
    }

    pub(super) fn is_sorted(&self) -> bool {
        self.target == SortTarget::Key && self.order == SortOrder::Ascend
    }

    fn has_filter(&self) -> bool {
        [self.modified, self.created].iter().any(|bounds| (bounds.0, bounds.1) != (0, 0))
    }

    /// Returns how many of the first keys decide the response at most.
    fn visited_keys(&self) -> usize {
        if self.count_only {
            0
        } else if !self.has_order || (self.is_sorted() && !self.has_filter()) {
            self.limit.saturating_add(1)
        } else {
            usize::MAX
        }
    }

    /// Makes the response from the first keys of a range that has `count` in all.
    fn select<E>(
        &self,
        keys: impl Iterator<Item = Result<KeyState, E>>,
        count: usize,
        max_bytes: usize,
    ) -> Result<Option<RangeResponse>, E> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        for next in keys {
            let next = next?;
            let revisions = next.revisions;
            if !self.modified.holds(revisions.modified) || !self.created.holds(revisions.created) {
                continue;
            }
            bytes += response_size(&next, self.keys_only);
            if bytes > max_bytes && found.len() < self.limit {
                return Ok(None);
            }
            found.push(next);
            if self.is_sorted() && found.len() > self.limit {
                break;
            }
            if found.len() / 2 > self.limit {
                // The values of an old revision are in memory only for this request.
                self.sort(&mut found);
                found.truncate(self.limit + 1);
            }
        }
        if !self.is_sorted() {
            self.sort(&mut found);
        }
        let more = found.len() > self.limit;
        found.truncate(self.limit);
        let bytes: usize = found.iter().map(|found| response_size(found, self.keys_only)).sum();
        Ok((bytes <= max_bytes).then(|| {
            let kvs = found.into_iter().map(|found| key_value(&found, self.keys_only)).collect();
            RangeResponse { header: None, kvs, more, count: signed(count as u64) }
        }))
    }

    pub(super) fn sort(&self, found: &mut [KeyState]) {
        let compare = |left: &KeyState, right: &KeyState| {
            let (one, other) = (left.revisions, right.revisions);
            match self.target {
                SortTarget::Key => left.key.as_bytes().cmp(right.key.as_bytes()),
                SortTarget::Version => one.version.cmp(&other.version),
                SortTarget::Create => one.created.cmp(&other.created),
                SortTarget::Mod => one.modified.cmp(&other.modified),
                SortTarget::Value => left.value.as_bytes().cmp(right.value.as_bytes()),
            }
        };
        let is_descending = self.order == SortOrder::Descend;
        let ordered = |order: Ordering| if is_descending { order.reverse() } else { order };
        found.sort_by(|left, right| ordered(compare(left, right)));
    }
}

/// Returns about how large a key is in a response.
pub(super) fn response_size(found: &KeyState, keys_only: bool) -> usize {
    32 + found.key.as_bytes().len() + if keys_only { 0 } else { found.value.len() }
}

/// Divides a response into parts of at most `max_bytes`, unless one key is larger. Protobuf joins the keys of
/// messages that follow each other.
pub(super) fn split(response: RangeResponse, max_bytes: usize) -> Vec<RangeResponse> {
    if response.encoded_len() < response.kvs.len() * MIN_SPLIT_BYTES {
        return vec![response];
    }
    let RangeResponse { header, kvs, more, count } = response;
    let (mut parts, mut part) = (Vec::new(), RangeResponse { header, ..RangeResponse::default() });
    let mut bytes = part.encoded_len();
    for found in kvs {
        // With its tag and its length.
        let length = 6 + found.encoded_len();
        if bytes + length > max_bytes {
            parts.push(std::mem::take(&mut part));
            bytes = 0;
        }
        part.kvs.push(found);
        bytes += length;
    }
    parts.extend([part, RangeResponse { more, count, ..RangeResponse::default() }]);
    parts
}

/// Converts a key, and shares its value.
pub(super) fn key_value(found: &KeyState, keys_only: bool) -> KeyValue {
    let value = if keys_only { Bytes::new() } else { Bytes::from_owner(found.value.clone()) };
    KeyValue {
        key: found.key.as_bytes().to_vec(),
        create_revision: signed(found.revisions.created.0),
        mod_revision: signed(found.revisions.modified.0),
        version: signed(found.revisions.version),
        value,
        lease: found.lease.map_or(0, |lease| lease.0.cast_signed()),
    }
}

/// Converts a number to the signed one that the protocol has.
pub(super) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::super::wire::ResponseHeader;
    use super::*;

    #[test]
    fn range_follows_from_key_and_end() {
        let range = |key: &[u8], end: &[u8]| range_of(key, end).map(|range| range.to_string());
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(range(b"/a", b""), some("/a,/a%00"));
        assert_eq!(range(b"/a", b"\0"), some("/a,"));
        assert_eq!(range(b"\0", b"\0"), some("%00,"));
        assert_eq!(range(b"/a", b"/b"), some("/a,/b"));
        assert_eq!(range(b"/b", b"/a"), None);
        assert!(range_of(&[b'x'; 5000], b"").is_some_and(|range| range.is_one_key()));
        assert!(range(&[b'x'; 5000], &[b'y'; 5000]).is_some());
    }

    #[test]
    fn parts_of_a_response_have_its_bytes() {
        let found = |length| KeyValue { value: vec![7; length].into(), ..KeyValue::default() };
        let kvs = [5000, 100, 100, 900, 0, 980].map(found).to_vec();
        let header = Some(ResponseHeader { revision: 9, ..ResponseHeader::default() });
        let whole = RangeResponse { header, kvs, more: true, count: 7 };
        let parts = split(whole.clone(), 1000);
        assert_eq!(parts.iter().map(|it| it.kvs.len()).collect::<Vec<_>>(), [0, 1, 2, 2, 1, 0]);
        let bytes: Vec<_> = parts.iter().flat_map(RangeResponse::encode_to_vec).collect();
        assert_eq!(bytes, whole.encode_to_vec());
        let small = RangeResponse { kvs: vec![found(100); 100], ..whole };
        assert_eq!(split(small, 1000).len(), 1);
    }

    #[test]
    fn directory_contains_the_whole_range() {
        for (key, end, directory) in [
            ("/a/b", "", "/a/b"),
            ("/a/", "/a0", "/a"),
            ("/a/b", "/a/c", "/a"),
            ("/a", "/b", "/"),
            ("/", "0", "/"),
            ("/a", "\0", ""),
            ("foo", "fop", ""),
            ("foo/", "foo0", "foo"),
            ("/a/b/x", "/a/c/", "/a"),
        ] {
            let range = range_of(key.as_bytes(), end.as_bytes()).unwrap();
            assert_eq!(range.directory().as_str(), directory, "{key} to {end:?}");
        }
    }
}

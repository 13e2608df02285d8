//! Ranges: which keys a request reads, and its response from a tree of keys or an old revision.
//!
//! Nothing here waits, so that the same code responds to a request of its own and a part of a
//! transaction.

use std::cmp::Ordering;

use bytes::Bytes;
use etcd_base::memory::Hold;
use etcd_base::v3_messages::{KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget};
use etcd_log::{KeyPath, KeyRange, Revision};
use etcd_machine::operations::{PastError, RangeView, ReadPermit};
use etcd_projections::{KeyState, KeyTree};

use super::{RequestLimits, error};
use crate::api::transport::grpc::Failure;

/// The memory for a key of a response, besides its bytes and its value.
pub(super) const KEY_BYTES: usize = 224;

/// Refuses a missing key, and bounds that are too long.
pub(super) fn check_range(key: &[u8], range_end: &[u8]) -> Result<(), Failure> {
    if key.is_empty() {
        return Err(error::EMPTY_KEY);
    }
    let fits = key.len().max(range_end.len()) <= RequestLimits::MAX_KEY_BYTES;
    if fits { Ok(()) } else { Err(error::REQUEST_TOO_LARGE) }
}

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

    /// The limits of a response with a permit: the 2 GiB that clients of gRPC accept, without the header.
    pub(super) const LARGE: Self = Self { keys: usize::MAX, bytes: (2 << 30) - 1024 };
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
        self.select(keys, count, limits.bytes, &Hold::default(), |_| true).ok()?
    }

    /// Responds from a view of the range, without a header; with no keys if the requested range
    /// `is_empty`. The response is `None` if it is larger than `max_bytes`. Its memory stays in the permit.
    pub(super) fn respond_from(
        &self,
        view: RangeView,
        is_empty: bool,
        max_bytes: usize,
    ) -> Result<(Option<RangeResponse>, Option<ReadPermit>), PastError> {
        if is_empty {
            return Ok((Some(RangeResponse::default()), None));
        }
        let keys = view.keys(self.visited_keys(), self.needs_values());
        let is_shared = |key: &KeyState| view.shares_value(key);
        let response = self.select(keys, view.count()?, max_bytes, &view.hold(), is_shared)?;
        let values = response.iter().flat_map(|it| &it.kvs).map(|it| it.value.len()).sum();
        Ok((response, view.into_permit(values)))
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
    fn select(
        &self,
        keys: impl Iterator<Item = Result<KeyState, PastError>>,
        count: usize,
        max_bytes: usize,
        hold: &Hold,
        is_shared: impl Fn(&KeyState) -> bool,
    ) -> Result<Option<RangeResponse>, PastError> {
        // Each key with the memory that it takes.
        let (mut found, mut bytes) = (Vec::<(KeyValue, usize)>::new(), 0);
        let shorten = |found: &mut Vec<(KeyValue, usize)>, length: usize| {
            if !self.is_sorted() {
                found.sort_by(|left, right| self.compare(&left.0, &right.0));
            }
            hold.forget(found.drain(length.min(found.len())..).map(|(_, memory)| memory).sum());
        };
        for next in keys {
            let next = next?;
            let revisions = next.revisions;
            if !self.modified.holds(revisions.modified) || !self.created.holds(revisions.created) {
                continue;
            }
            let key = key_value(&next, !self.needs_values());
            bytes += response_size(&key, self.keys_only);
            if bytes > max_bytes && found.len() < self.limit {
                return Ok(None);
            }
            let own = if key.value.is_empty() || is_shared(&next) { 0 } else { key.value.len() };
            let sorting = if self.is_sorted() { 0 } else { size_of_val(&key) };
            let memory = KEY_BYTES + sorting + key.key.len() + own;
            hold.add(memory)?;
            if found.len() == found.capacity() && found.len() >= ResponseLimits::SMALL.keys {
                // Twice the size would take much more than is counted.
                found.reserve_exact(found.len() / 8);
            }
            found.push((key, memory));
            if self.is_sorted() && found.len() > self.limit {
                break;
            }
            if found.len() / 2 > self.limit {
                shorten(&mut found, self.limit + 1);
            }
        }
        let more = found.len() > self.limit;
        shorten(&mut found, self.limit);
        let kvs: Vec<_> = found.into_iter().map(|(key, _)| self.as_sent(key)).collect();
        let bytes: usize = kvs.iter().map(|key| response_size(key, false)).sum();
        Ok((bytes <= max_bytes).then(|| RangeResponse {
            header: None,
            kvs,
            more,
            count: signed(count as u64),
        }))
    }

    /// Drops a value that was only needed for sorting.
    pub(super) fn as_sent(&self, key: KeyValue) -> KeyValue {
        if self.keys_only { KeyValue { value: Bytes::new(), ..key } } else { key }
    }

    pub(super) fn compare(&self, left: &KeyValue, right: &KeyValue) -> Ordering {
        let order = match self.target {
            SortTarget::Key => left.key.cmp(&right.key),
            SortTarget::Version => left.version.cmp(&right.version),
            SortTarget::Create => left.create_revision.cmp(&right.create_revision),
            SortTarget::Mod => left.mod_revision.cmp(&right.mod_revision),
            SortTarget::Value => left.value.cmp(&right.value),
        };
        if self.order == SortOrder::Descend { order.reverse() } else { order }
    }
}

/// Returns about how large a key is in a response.
pub(super) fn response_size(key: &KeyValue, keys_only: bool) -> usize {
    32 + key.key.len() + if keys_only { 0 } else { key.value.len() }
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

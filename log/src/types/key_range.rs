//! Ranges of keys, for the permissions of roles and for transactions.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};

use super::key_path::KeyPath;
use super::numbers::serialize_as_text;

/// A half-open range of keys, compared as bytes: the start is included, the end is not.
///
/// Its text form is `START,END`, percent-encoded (RFC 3986, section 2.1). An empty end means that
/// the range has no upper bound.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyRange {
    start: Arc<[u8]>,
    end: Option<Arc<[u8]>>,
}

/// The error of a text or a pair of bounds that is not a range of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a range of keys START,END, with START before END")]
pub struct InvalidRange;

/// Encoded in the text of a range: control characters, and the characters with a meaning there.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b',');

impl KeyRange {
    /// Creates the range from `start` up to `end`, or without an upper bound.
    ///
    /// # Errors
    ///
    /// If the range would be empty, or a bound is longer than [`KeyPath::MAX_RAW_BYTES`] plus one.
    pub fn new(start: &[u8], end: Option<&[u8]>) -> Result<Self, InvalidRange> {
        let fits = |bytes: &[u8]| bytes.len() <= KeyPath::MAX_RAW_BYTES + 1;
        let is_range = end.is_none_or(|end| start < end && fits(end)) && fits(start);
        let range = || Self { start: Arc::from(start), end: end.map(Arc::from) };
        is_range.then(range).ok_or(InvalidRange)
    }

    /// Returns the range that contains all keys.
    pub fn all() -> Self {
        Self { start: Arc::from([]), end: None }
    }

    /// Returns the range that contains this key only.
    pub fn of(key: &KeyPath) -> Self {
        let text = key.as_bytes();
        Self { start: Arc::from(text), end: Some([text, b"\0"].concat().into()) }
    }

    /// Returns the range of all keys below `key`, without `key` itself.
    pub fn below(key: &KeyPath) -> Self {
        if key.is_top() {
            return Self::all();
        }
        // The children of the root, and of `//`, follow without a further slash.
        let text = key.as_bytes();
        let text = if text.iter().all(|byte| *byte == b'/') { &text[1..] } else { text };
        // `0` is the character after `/` in ASCII.
        let bound = |last: &[u8]| Arc::from([text, last].concat());
        Self { start: bound(b"/"), end: Some(bound(b"0")) }
    }

    /// Returns the ranges that together hold a key and all keys below it.
    ///
    /// These are two ranges, because other keys sort between them: `/a-b` lies between `/a` and
    /// `/a/b`.
    pub fn subtree(key: &KeyPath) -> Vec<Self> {
        // The range below the root contains the root itself.
        if key.is_root() { vec![Self::below(key)] } else { vec![Self::of(key), Self::below(key)] }
    }

    /// Returns the range of all keys that begin with these bytes.
    pub fn with_prefix(prefix: &KeyPath) -> Self {
        let start = prefix.as_bytes();
        let last = start.iter().rposition(|byte| *byte < u8::MAX);
        let end = last.map(|last| [&start[..last], &[start[last] + 1]].concat().into());
        Self { start: Arc::from(start), end }
    }

    /// Returns the lowest directory that contains a range. Reading old events there is cheaper than
    /// everywhere.
    pub fn directory(&self) -> KeyPath {
        if self.is_one_key() {
            return KeyPath::from_bytes(self.start()).unwrap_or_else(KeyPath::top);
        }
        let start = self.start();
        // All keys of the range begin with the text that both bounds share, if the end continues it by
        // one character only, as that of a prefix does.
        let Some(end) = self.end() else { return KeyPath::top() };
        let shared = start.iter().zip(end).take_while(|(start, end)| start == end).count();
        let slash = start[..shared].iter().rposition(|byte| *byte == b'/');
        // `/a0` is the end of the keys that begin with `/a/`.
        let is_below = start.get(shared) == Some(&b'/') && end.get(shared..) == Some(b"0");
        let directory = if is_below { Some(shared) } else { slash };
        // Only a path is a directory, so this asks for that of a key there.
        let child =
            directory.and_then(|slash| KeyPath::from_bytes(&[&start[..=slash], b"x"].concat()));
        child.and_then(|child| child.parent()).unwrap_or_else(KeyPath::top)
    }

    /// Returns whether the range contains `key`.
    pub fn holds(&self, key: &KeyPath) -> bool {
        self.holds_bytes(key.as_bytes())
    }

    /// Returns whether the range contains the key with these bytes.
    pub fn holds_bytes(&self, key: &[u8]) -> bool {
        *self.start <= *key && self.end().is_none_or(|end| key < end)
    }

    /// Returns whether a bound is longer than log formats before 9 permit.
    pub(super) fn is_long(&self) -> bool {
        self.start.len().max(self.end().map_or(0, <[u8]>::len)) > KeyPath::MAX_BYTES + 1
    }

    /// Returns whether the range contains the key at its start, and no other.
    pub fn is_one_key(&self) -> bool {
        self.end().and_then(|end| end.strip_suffix(b"\0")) == Some(&self.start)
    }

    /// Returns whether a key can be in both ranges.
    pub fn overlaps(&self, other: &Self) -> bool {
        let begins_before_end =
            |start: &Self, end: &Self| end.end().is_none_or(|end| start.start() < end);
        begins_before_end(self, other) && begins_before_end(other, self)
    }

    /// Returns sorted ranges that hold the same keys, and do not overlap.
    pub fn union(mut ranges: Vec<Self>) -> Vec<Self> {
        ranges.sort_unstable();
        ranges.dedup_by(|next, last| {
            let overlaps = last.overlaps(next);
            if overlaps {
                last.end = last.end.take().zip(next.end.take()).map(|(one, other)| one.max(other));
            }
            overlaps
        });
        ranges
    }

    /// Returns the maximum length of the text form. Percent-encoding turns one byte into three.
    pub(super) fn encoded_size(&self) -> usize {
        8 + 3 * (self.start.len() + self.end.iter().map(|end| end.len()).sum::<usize>())
    }

    /// Returns the lower bound, which is included.
    pub fn start(&self) -> &[u8] {
        &self.start
    }

    /// Returns the upper bound, which is excluded; `None` if there is none.
    pub fn end(&self) -> Option<&[u8]> {
        self.end.as_deref()
    }
}

impl fmt::Display for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = percent_encode(self.end.as_deref().unwrap_or_default(), ENCODED);
        write!(f, "{},{end}", percent_encode(&self.start, ENCODED))
    }
}

impl FromStr for KeyRange {
    type Err = InvalidRange;

    fn from_str(text: &str) -> Result<Self, InvalidRange> {
        let (start, end) = text.split_once(',').ok_or(InvalidRange)?;
        let [start, end] = [start, end].map(|text| percent_decode_str(text).collect::<Vec<_>>());
        Self::new(&start, Some(&end[..]).filter(|end| !end.is_empty()))
    }
}

serialize_as_text!(KeyRange);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn union_joins_ranges_that_overlap() {
        let ranges = ["x,", "c,d", "a,c", "y,z", "b,bb", "cc,e"].map(|text| text.parse().unwrap());
        let union = KeyRange::union(ranges.into());
        assert_eq!(union.iter().map(ToString::to_string).collect::<Vec<_>>(), ["a,c", "c,e", "x,"]);
    }

    fn key(path: &str) -> KeyPath {
        KeyPath::clean(path).unwrap()
    }

    #[test]
    fn range_round_trips_through_text() {
        for (range, text) in [
            (KeyRange::of(&key("/a")), "/a,/a%00"),
            (KeyRange::below(&key("/a")), "/a/,/a0"),
            (KeyRange::below(&key("/")), "/,0"),
            (KeyRange::new(b"/a,b", None).unwrap(), "/a%2Cb,"),
            (KeyRange::new(b"", Some(b"\xff")).unwrap(), ",%FF"),
        ] {
            assert_eq!(range.to_string(), text);
            assert_eq!(text.parse(), Ok(range));
        }
        let long = format!("/{},", "x".repeat(KeyPath::MAX_RAW_BYTES + 1));
        for bad in ["", "/a", "/b,/a", "/a,/a", &long] {
            assert_eq!(bad.parse::<KeyRange>(), Err(InvalidRange), "{bad:?}");
        }
    }

    /// Keys that sort between a key and its children are not in the subtree.
    #[test]
    fn subtree_is_a_key_and_all_below_it() {
        let holds = |at: &KeyPath, text: &str| {
            let is_in = |range: &KeyRange| {
                range.start() <= text.as_bytes()
                    && range.end().is_none_or(|end| text.as_bytes() < end)
            };
            KeyRange::subtree(at).iter().any(is_in)
        };
        let held = ["/a", "/a/", "/a/b", "/a/~"].map(|text| holds(&key("/a"), text));
        assert_eq!(held, [true; 4]);
        let others = ["/", "/a-b", "/a.b", "/a0", "/ab", "/b"].map(|text| holds(&key("/a"), text));
        assert_eq!(others, [false; 6]);
        assert!(["/", "/a", "/~/~"].iter().all(|text| holds(&KeyPath::root(), text)));
    }
}

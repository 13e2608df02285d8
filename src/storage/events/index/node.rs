//! A node of the B-tree in a run.
//!
//! ```text
//! node        = is a leaf, 1 byte │ item │ item │ … │ sum, 8 bytes
//! item        = bytes shared with the previous key │ length of the rest │ the rest │ entry or child
//! entry       = event │ effect, in the two lowest bits of the same number
//! child       = offset │ length │ event before its oldest │ its newest event │ created │ deleted
//! ```
//!
//! Numbers are varints. The event of an entry is relative to the previous entry if that has the same
//! key. The key of a child is its last one. The sum is xxh3-64, with the node's offset as seed.

use etcd_log::EventNumber;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Effect, EventSpan};
use crate::events::decoding::{Malformed, take_number};
use crate::events::encoding::number;

/// The size from which a node is full.
const NODE_BYTES: usize = 4096;

const EFFECTS: [Effect; 3] = [Effect::Created, Effect::Updated, Effect::Deleted];

/// The location of a node in its file.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodePlace {
    pub(super) offset: u64,
    pub(super) length: u64,
}

/// A summary of entries, by which a search skips them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    /// The span from the oldest to the newest of their events.
    pub(super) span: EventSpan,
    /// How many of them create a key.
    pub(super) created: u64,
    /// How many of them delete one.
    pub(super) deleted: u64,
}

/// What a node has for a key.
#[derive(Clone, Copy, Debug)]
pub(super) enum Item {
    /// A change of the key, in a leaf.
    Entry(EventNumber, Effect),
    /// A node that ends with the key.
    Child(NodePlace, Summary),
}

impl Item {
    pub(super) fn summary(self) -> Summary {
        match self {
            Self::Entry(event, effect) => Summary {
                span: EventSpan { after: EventNumber(event.0.saturating_sub(1)), upto: event },
                created: u64::from(effect == Effect::Created),
                deleted: u64::from(effect == Effect::Deleted),
            },
            Self::Child(_, summary) => summary,
        }
    }
}

/// A node that is being filled.
#[derive(Debug, Default)]
pub(super) struct NodeBuilder {
    bytes: Vec<u8>,
    /// The key of the last item.
    key: Vec<u8>,
    /// The event of the last entry.
    event: u64,
    count: usize,
    summary: Option<Summary>,
}

impl NodeBuilder {
    /// Adds the next item. All must be of the same kind, and sorted by key and event.
    pub(super) fn push(&mut self, key: &[u8], item: Item) {
        let out = &mut self.bytes;
        if out.is_empty() {
            out.push(u8::from(matches!(item, Item::Entry(..))));
        }
        let shared = shared_length(&self.key, key);
        let is_same_key = shared == key.len();
        number(out, shared as u64);
        number(out, (key.len() - shared) as u64);
        out.extend_from_slice(&key[shared..]);
        self.key.truncate(shared);
        self.key.extend_from_slice(&key[shared..]);
        match item {
            Item::Entry(EventNumber(event), effect) => {
                let relative = if is_same_key { event - self.event } else { event };
                number(out, relative << 2 | effect as u64);
                self.event = event;
            }
            Item::Child(NodePlace { offset, length }, Summary { span, created, deleted }) => {
                for part in [offset, length, span.after.0, span.upto.0, created, deleted] {
                    number(out, part);
                }
            }
        }
        let next = item.summary();
        self.summary = Some(self.summary.map_or(next, |so_far| Summary {
            span: EventSpan {
                after: so_far.span.after.min(next.span.after),
                upto: so_far.span.upto.max(next.span.upto),
            },
            created: so_far.created + next.created,
            deleted: so_far.deleted + next.deleted,
        }));
        self.count += 1;
    }

    /// Returns whether the node is full. With at least two items in each, the tree ends in a root
    /// however long the keys are.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() >= NODE_BYTES && self.count >= 2
    }

    /// Completes the node for writing at an offset. Returns its bytes, its last key, and the item for
    /// its parent; `None` if it is empty.
    pub(super) fn finish(mut self, offset: u64) -> Option<(Vec<u8>, Vec<u8>, Item)> {
        let summary = self.summary?;
        let sum = xxh3_64_with_seed(&self.bytes, offset);
        self.bytes.extend_from_slice(&sum.to_le_bytes());
        let place = NodePlace { offset, length: self.bytes.len() as u64 };
        Some((self.bytes, self.key, Item::Child(place, summary)))
    }
}

/// Returns the length of the common beginning. It is most of a key, so eight bytes are compared at a time.
fn shared_length(one: &[u8], other: &[u8]) -> usize {
    let words = one.as_chunks::<8>().0.iter().zip(other.as_chunks::<8>().0);
    let known = 8 * words.take_while(|(one, other)| one == other).count();
    let bytes = one[known..].iter().zip(&other[known..]);
    known + bytes.take_while(|(one, other)| one == other).count()
}

/// A decoder of the items of a node.
#[derive(Debug)]
pub(super) struct NodeReader {
    bytes: Vec<u8>,
    /// The number of bytes that are decoded.
    at: usize,
    key: Vec<u8>,
    event: u64,
}

impl NodeReader {
    /// Verifies the bytes of a node from an offset.
    pub(super) fn new(mut bytes: Vec<u8>, offset: u64) -> Result<Self, Malformed> {
        let (items, sum) = bytes.split_last_chunk().ok_or(Malformed)?;
        if items.is_empty() || xxh3_64_with_seed(items, offset) != u64::from_le_bytes(*sum) {
            return Err(Malformed);
        }
        bytes.truncate(items.len());
        Ok(Self { bytes, at: 1, key: Vec::new(), event: 0 })
    }

    /// Returns the key of the last decoded item.
    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    /// Decodes the next item; `None` at the end.
    pub(super) fn next(&mut self) -> Result<Option<Item>, Malformed> {
        let mut rest = &self.bytes[self.at..];
        if rest.is_empty() {
            return Ok(None);
        }
        let mut length = || usize::try_from(take_number(&mut rest)?).map_err(|_| Malformed);
        let (shared, length) = (length()?, length()?);
        let (suffix, mut rest) = rest.split_at_checked(length).ok_or(Malformed)?;
        self.key.truncate(shared);
        self.key.extend_from_slice(suffix);
        let mut number = || take_number(&mut rest);
        let item = if self.bytes[0] == 0 {
            let place = NodePlace { offset: number()?, length: number()? };
            let span = EventSpan { after: EventNumber(number()?), upto: EventNumber(number()?) };
            Item::Child(place, Summary { span, created: number()?, deleted: number()? })
        } else {
            let entry = number()?;
            let base = if suffix.is_empty() { self.event } else { 0 };
            self.event = base.checked_add(entry >> 2).ok_or(Malformed)?;
            let effect = EFFECTS.get((entry & 3) as usize).ok_or(Malformed)?;
            Item::Entry(EventNumber(self.event), *effect)
        };
        self.at = self.bytes.len() - rest.len();
        Ok(Some(item))
    }
}

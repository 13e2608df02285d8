//! A decoded block: its decompressed body, and where each record begins.
//!
//! Readers share it (`block_cache.rs`). Each makes records of only the entries that it wants.

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use etcd_log::{KeyPath, KeyRange, Revision};
use etcd_projections::Position;
use itertools::Itertools as _;

use super::decoding::{Entry, Malformed, Records};
use super::encoding::number_length;
use super::index::Impact;
use super::record::Interest;

/// The number of scans for a range after which the keys are sorted, which costs about as much.
const SCANS_BEFORE_SORT: u32 = 16;

/// The size from which an outline lacks a value. Shorter ones take little more memory than their records.
const LONG_VALUE_BYTES: usize = 512;

/// A decoded block.
#[derive(Debug)]
pub(super) struct DecodedBlock {
    raw: Vec<u8>,
    before: Position,
    heads: Vec<Head>,
    /// Where the body has the long values that it sets; `None` in an outline that lacks them.
    long_values: Option<Vec<Range<usize>>>,
    /// The key of each, once a reader has needed them as paths. The read of one value does not.
    paths: OnceLock<Vec<Option<KeyPath>>>,
    scans: AtomicU32,
    /// The records that have a key, by their places in `heads`, in the byte order of the keys.
    by_key: OnceLock<Vec<usize>>,
}

/// What searches need to know of a record.
#[derive(Debug)]
pub(super) struct Head {
    /// Its offset in the body.
    start: usize,
    /// The position after it.
    pub(super) position: Position,
    /// Where the body has the key of a change or a refresh; empty for other records.
    key: Range<usize>,
    /// The revision after a change.
    pub(super) revision: Revision,
    pub(super) impact: Impact,
}

impl DecodedBlock {
    /// Finds the records in a body that begins after a position.
    pub(super) fn new(raw: Vec<u8>, before: Position) -> Result<Self, Malformed> {
        let (mut records, mut heads) = (Records::new(&raw, before), Vec::new());
        let mut long_values = Vec::new();
        while records.left() > 0 {
            let start = raw.len() - records.left();
            let entry = records.next()?;
            let (position, revision, impact) = (entry.position, entry.revision(), entry.impact());
            let key = entry.key().and_then(|key| place_in(&raw, key)).unwrap_or_default();
            let value = entry.stored_value().filter(|it| it.len() >= LONG_VALUE_BYTES);
            long_values.extend(value.and_then(|value| place_in(&raw, value)));
            heads.push(Head { start, position, key, revision, impact });
        }
        heads.shrink_to_fit();
        let (paths, scans, by_key) = Default::default();
        Ok(Self { raw, before, heads, long_values: Some(long_values), paths, scans, by_key })
    }

    /// Leaves the long values empty that the records set, if they are most of the block. Previous values stay.
    pub(super) fn into_outline(self) -> Self {
        let values = self.long_values.as_deref().unwrap_or_default();
        let rest = self.raw.len() - values.iter().map(Range::len).sum::<usize>();
        if rest >= self.raw.len() / 2 {
            return self;
        }
        let (mut raw, mut next) = (Vec::with_capacity(rest), 0);
        for value in values {
            raw.extend_from_slice(&self.raw[next..value.start - number_length(value.len() as u64)]);
            raw.push(0);
            next = value.end;
        }
        raw.extend_from_slice(&self.raw[next..]);
        Self::new(raw, self.before).map_or(self, |outline| Self { long_values: None, ..outline })
    }

    /// Returns whether it has all of its values.
    pub(super) fn is_whole(&self) -> bool {
        self.long_values.is_some()
    }

    pub(super) fn heads(&self) -> &[Head] {
        &self.heads
    }

    /// Returns the key of a record; empty unless it is a change or a refresh.
    pub(super) fn key(&self, at: usize) -> &[u8] {
        &self.raw[self.heads[at].key.clone()]
    }

    /// Returns the keys of all records as paths.
    pub(super) fn paths(&self) -> &[Option<KeyPath>] {
        let path = |at| KeyPath::from_bytes(self.key(at));
        self.paths.get_or_init(|| (0..self.heads.len()).map(path).collect())
    }

    /// Returns the position before a record.
    pub(super) fn before(&self, at: usize) -> Position {
        at.checked_sub(1).map_or(self.before, |at| self.heads[at].position)
    }

    /// Decodes a record.
    pub(super) fn entry(&self, at: usize) -> Entry<'_> {
        let mut records = Records::new(&self.raw[self.heads[at].start..], self.before(at));
        records.next().expect("each record was decoded before")
    }

    /// Returns the places of the records of interest, in order.
    pub(super) fn select(&self, interest: &Interest) -> Vec<usize> {
        match interest {
            Interest::All => (0..self.heads.len()).collect(),
            Interest::Below(top) => self.below(top),
            Interest::Range { range, .. } => self.within(range),
            Interest::Refreshes(top) => {
                let mut found = self.below(top);
                found.retain(|at| self.heads[*at].impact == Impact::Refresh);
                found
            }
        }
    }

    /// Returns the places of the records whose keys are in a range, in order.
    pub(super) fn within(&self, range: &KeyRange) -> Vec<usize> {
        if self.by_key.get().is_none()
            && self.scans.fetch_add(1, Ordering::Relaxed) < SCANS_BEFORE_SORT
        {
            return self.scan(|key| range.holds_bytes(key));
        }
        let sorted = self.by_key.get_or_init(|| {
            let mut sorted = self.scan(|_| true);
            sorted.sort_unstable_by_key(|at| self.key(*at));
            sorted
        });
        let first_from = |bound: &[u8]| sorted.partition_point(|at| self.key(*at) < bound);
        let end = range.end().map_or(sorted.len(), first_from);
        let mut found = sorted[first_from(range.start())..end].to_vec();
        found.sort_unstable();
        found
    }

    fn below(&self, top: &KeyPath) -> Vec<usize> {
        self.paths().iter().positions(|key| key.as_ref().is_some_and(|it| top.covers(it))).collect()
    }

    fn scan(&self, wants: impl Fn(&[u8]) -> bool) -> Vec<usize> {
        let is_wanted = |at: &usize| !self.key(*at).is_empty() && wants(self.key(*at));
        (0..self.heads.len()).filter(is_wanted).collect()
    }

    /// Returns the approximate memory use.
    pub(super) fn size(&self) -> usize {
        let each = size_of::<Head>() + size_of::<KeyPath>() + size_of::<usize>();
        self.raw.len() + self.heads.iter().map(|head| each + head.key.len()).sum::<usize>()
    }
}

/// Returns the range at which some bytes have a part of them.
fn place_in(whole: &[u8], part: &[u8]) -> Option<Range<usize>> {
    whole.element_offset(part.first()?).map(|start| start..start + part.len())
}

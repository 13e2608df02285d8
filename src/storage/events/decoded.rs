//! A decoded block: its decompressed body, and where each record begins.
//!
//! Readers share it (`block_cache.rs`). Each makes records of only the entries that it wants.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use etcd_log::{KeyPath, KeyRange, Revision};
use etcd_projections::Position;

use super::decoding::{Entry, Malformed, Records};
use super::index::Impact;
use super::record::Interest;

/// The number of scans for a range after which the keys are sorted, which costs about as much.
const SCANS_BEFORE_SORT: u32 = 16;

/// A decoded block.
#[derive(Debug)]
pub(super) struct DecodedBlock {
    raw: Vec<u8>,
    before: Position,
    heads: Vec<Head>,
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
    /// The key of a change or a refresh.
    pub(super) key: Option<KeyPath>,
    /// The revision after a change.
    pub(super) revision: Revision,
    pub(super) impact: Impact,
}

impl DecodedBlock {
    /// Finds the records in a body that begins after a position.
    pub(super) fn new(raw: Vec<u8>, before: Position) -> Result<Self, Malformed> {
        let (mut records, mut heads) = (Records::new(&raw, before), Vec::new());
        while records.left() > 0 {
            let start = raw.len() - records.left();
            let entry = records.next()?;
            let (position, revision, impact) = (entry.position, entry.revision(), entry.impact());
            heads.push(Head { start, position, key: entry.into_key(), revision, impact });
        }
        heads.shrink_to_fit();
        Ok(Self { raw, before, heads, scans: AtomicU32::new(0), by_key: OnceLock::new() })
    }

    pub(super) fn heads(&self) -> &[Head] {
        &self.heads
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
            Interest::Below(top) => self.scan(|key| top.covers(key)),
            Interest::Range { range, .. } => self.within(range),
            Interest::Refreshes(top) => {
                let mut found = self.scan(|key| top.covers(key));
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
            return self.scan(|key| range.holds(key));
        }
        let key = |at: usize| self.heads[at].key.as_ref().map(KeyPath::as_bytes);
        let sorted = self.by_key.get_or_init(|| {
            let mut sorted = self.scan(|_| true);
            sorted.sort_unstable_by_key(|at| key(*at));
            sorted
        });
        let first_from = |bound: &[u8]| sorted.partition_point(|at| key(*at) < Some(bound));
        let end = range.end().map_or(sorted.len(), first_from);
        let mut found = sorted[first_from(range.start())..end].to_vec();
        found.sort_unstable();
        found
    }

    fn scan(&self, wants: impl Fn(&KeyPath) -> bool) -> Vec<usize> {
        let is_wanted = |at: &usize| self.heads[*at].key.as_ref().is_some_and(&wants);
        (0..self.heads.len()).filter(is_wanted).collect()
    }

    /// Returns the approximate memory use.
    pub(super) fn size(&self) -> usize {
        let keys = self.heads.iter().filter_map(|head| head.key.as_ref());
        let keys: usize = keys.map(|key| key.as_bytes().len()).sum();
        self.raw.len() + self.heads.len() * (size_of::<Head>() + size_of::<usize>()) + keys
    }
}

//! The items of a node, and the search among them.
//!
//! ```text
//! keys     /pods/web-1   /pods/web-17   /pods/worker
//! shared   /pods/w
//! heads    eb-1          eb-17          orker           the next eight bytes, as a number
//! ```
//!
//! The keys of a node are long, begin alike, and lie all over the memory. So a search compares their heads, which lie
//! side by side, and reads only the keys whose head is equal.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::{Deref, Range};

/// The number of items by which the memory of a node grows.
const GROWTH: usize = 2;

/// The bytes of a key after those that it shares, padded with zeros. A lower head means an earlier key.
type Head = u64;

/// At most `MAX` items, sorted by key. The keys of those before `FIRST` are not searched, and may be in any order.
#[derive(Clone)]
pub(super) struct Items<K, T, const MAX: usize, const FIRST: usize> {
    sorted: Vec<(K, T)>,
    /// All searched keys begin with the same bytes up to this length, and may share more.
    shared: usize,
    /// The lowest head for each item that is not searched, and the highest for each unused place.
    heads: [Head; MAX],
}

impl<K: Borrow<[u8]>, T, const MAX: usize, const FIRST: usize> Items<K, T, MAX, FIRST> {
    pub(super) fn new(items: Vec<(K, T)>) -> Self {
        let mut new = Self { sorted: items, ..Self::default() };
        new.find_heads();
        new
    }

    /// Returns the position of a key, or else where it belongs.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let length = self.sorted.len();
        if length <= FIRST {
            return Err(length);
        }

        let candidates = self.with_head(head_of(key, self.shared));
        // Any searched key has the shared bytes. The next step would read this one anyway.
        let shared = &self.key(candidates.start.min(length - 1))[..self.shared];
        match key[..key.len().min(self.shared)].cmp(shared) {
            Ordering::Less => Err(FIRST),
            Ordering::Greater => Err(length),
            Ordering::Equal => self.search_among(candidates, key),
        }
    }

    /// Inserts an item where its key belongs.
    pub(super) fn insert(&mut self, at: usize, item: (K, T)) {
        if self.sorted.len() == self.sorted.capacity() {
            self.sorted.reserve_exact(GROWTH);
        }
        // A key between two others has the bytes that they share.
        let length = self.sorted.len();
        let has_shared = (FIRST < at && at < length)
            || (FIRST < length && item.0.borrow().starts_with(&self.key(FIRST)[..self.shared]));
        self.sorted.insert(at, item);

        if has_shared {
            self.heads[at..].rotate_right(1);
            self.heads[at] = head_of(self.key(at), self.shared);
        } else {
            self.find_heads();
        }
    }

    /// Removes a searched item.
    pub(super) fn remove(&mut self, at: usize) -> (K, T) {
        self.heads[at] = Head::MAX;
        self.heads[at..].rotate_left(1);
        let item = self.sorted.remove(at);
        if self.sorted.capacity() > self.sorted.len() + 2 * GROWTH {
            self.sorted.shrink_to_fit();
        }
        item
    }

    /// Removes the second half of the items, and returns it.
    pub(super) fn second_half(&mut self) -> Vec<(K, T)> {
        let second = self.sorted.split_off(self.sorted.len() / 2);
        self.sorted.shrink_to_fit();
        self.find_heads();
        second
    }

    /// Appends items with later keys.
    pub(super) fn append(&mut self, later: Self) {
        self.sorted.reserve_exact(later.sorted.len());
        self.sorted.extend(later.sorted);
        self.find_heads();
    }

    fn key(&self, at: usize) -> &[u8] {
        self.sorted[at].0.borrow()
    }

    /// Returns the searched items with a head.
    fn with_head(&self, head: Head) -> Range<usize> {
        let start = self.heads.partition_point(|other| *other < head);
        let equal = self.heads[start..].iter().take_while(|other| **other == head).count();
        start.max(FIRST)..(start + equal).min(self.sorted.len())
    }

    /// `slice::binary_search` does not stop at an equal key, and so compares more of them.
    fn search_among(&self, candidates: Range<usize>, key: &[u8]) -> Result<usize, usize> {
        let Range { start: mut low, end: mut high } = candidates;
        while low < high {
            let middle = low + (high - low) / 2;
            match self.key(middle).cmp(key) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return Ok(middle),
            }
        }
        Err(low)
    }

    fn find_heads(&mut self) {
        let length = self.sorted.len();
        self.heads = [Head::MAX; MAX];
        self.heads[..FIRST].fill(Head::MIN);
        if length <= FIRST {
            return;
        }

        let first = self.key(FIRST);
        let last = self.key(length - 1);
        self.shared = first.iter().zip(last).take_while(|(one, other)| one == other).count();
        for at in FIRST..length {
            self.heads[at] = head_of(self.key(at), self.shared);
        }
    }
}

impl<K, T, const MAX: usize, const FIRST: usize> Items<K, T, MAX, FIRST> {
    /// Returns an item without its key, for modification.
    pub(super) fn value_mut(&mut self, at: usize) -> &mut T {
        &mut self.sorted[at].1
    }

    pub(super) fn into_vec(self) -> Vec<(K, T)> {
        self.sorted
    }

    /// Returns the number of items for which there is memory.
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.sorted.capacity()
    }
}

impl<K, T, const MAX: usize, const FIRST: usize> Default for Items<K, T, MAX, FIRST> {
    fn default() -> Self {
        Self { sorted: Vec::new(), shared: 0, heads: [Head::MAX; MAX] }
    }
}

impl<K, T, const MAX: usize, const FIRST: usize> Deref for Items<K, T, MAX, FIRST> {
    type Target = [(K, T)];

    fn deref(&self) -> &[(K, T)] {
        &self.sorted
    }
}

#[inline]
fn head_of(key: &[u8], shared: usize) -> Head {
    let rest = key.get(shared..).unwrap_or_default();
    if let Some(first) = rest.first_chunk() {
        return Head::from_be_bytes(*first);
    }
    match key.last_chunk() {
        Some(last) if !rest.is_empty() => Head::from_be_bytes(*last) << (8 * (8 - rest.len())),
        _ => rest.iter().zip((0..8).rev()).map(|(byte, at)| Head::from(*byte) << (8 * at)).sum(),
    }
}

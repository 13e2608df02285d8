//! The filter of a block: which keys have no events in it, at or below the key.
//!
//! This is a Bloom filter over the hashes of all keys in the block *and of all their parent
//! directories*, so one lookup tells whether there may be events in the subtree `/a/b`. With ten
//! bits per key and seven probes, about one lookup in a hundred is a false positive, which costs an
//! unnecessary read.
//!
//! The filter is part of the file format, so its bits must not depend on the version of a library.
//! Results of xxh3 are fixed.

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hasher};

use etcd_log::KeyPath;
use xxhash_rust::xxh3::xxh3_64;

const BITS_A_KEY: usize = 10;
const PROBES: u32 = 7;

/// The keys of a block that is being filled, and all their parent directories.
#[derive(Debug, Default)]
pub(super) struct KeySet {
    hashes: HashSet<u64, BuildHasherDefault<IdentityHasher>>,
    /// The directory of the last key. `hashes` contains it and all its ancestors.
    directory: Option<KeyPath>,
}

/// The hasher of numbers that are hashes already.
#[derive(Debug, Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn write(&mut self, _bytes: &[u8]) {
        unreachable!("a `KeySet` contains only numbers")
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl KeySet {
    pub(super) fn add(&mut self, key: &KeyPath) {
        self.hashes.insert(xxh3_64(key.as_bytes()));
        // Compares paths, not hashes: two paths may have the same hash.
        if !self.directory.as_ref().is_some_and(|directory| directory.is_parent_of(key)) {
            self.directory = key.parent();
            self.hashes.extend(key.directories().map(|path| xxh3_64(path.as_bytes())));
        }
    }

    /// Appends the filter. It is empty if there are no keys.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.resize(start + (self.hashes.len() * BITS_A_KEY).div_ceil(8), 0);
        let filter = &mut out[start..];
        let bits = filter.len() as u64 * 8;
        for bit in self.hashes.iter().flat_map(|hash| probes(*hash, bits)) {
            filter[bit / 8] |= 1 << (bit % 8);
        }
    }

    /// Removes all keys.
    pub(super) fn clear(&mut self) {
        self.hashes.clear();
        self.directory = None;
    }
}

/// Returns whether a block with this filter may contain events at or below a key.
pub(super) fn may_hold(filter: &[u8], key: &KeyPath) -> bool {
    let hash = xxh3_64(key.as_bytes());
    let is_set = |bit: usize| filter[bit / 8] & (1 << (bit % 8)) != 0;
    !filter.is_empty() && (key.is_top() || probes(hash, filter.len() as u64 * 8).all(is_set))
}

fn probes(hash: u64, bits: u64) -> impl Iterator<Item = usize> {
    let step = hash.rotate_left(32) | 1;
    (0..PROBES).map(move |probe| {
        let mixed = hash.wrapping_add(step.wrapping_mul(u64::from(probe)));
        let bit = (u128::from(mixed) * u128::from(bits)) >> 64;
        usize::try_from(bit).expect("a filter fits into memory")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(path: &str) -> KeyPath {
        KeyPath::clean(path).unwrap()
    }

    fn filter(keys: impl IntoIterator<Item = KeyPath>) -> Vec<u8> {
        let mut set = KeySet::default();
        keys.into_iter().for_each(|key| set.add(&key));
        let mut filter = Vec::new();
        set.write(&mut filter);
        filter
    }

    /// Two paths may have the same hash, but different parent directories.
    #[test]
    fn hash_collision_keeps_parent_directories() {
        let key = KeyPath::clean("/audited/a").unwrap();
        let mut set = KeySet::default();
        set.hashes.insert(xxh3_64(key.as_str().as_bytes()));
        set.add(&key);
        assert!(set.hashes.contains(&xxh3_64(b"/audited")));
    }

    #[test]
    fn filter_contains_parent_directories() {
        let filter = filter([key("/a/b/c"), key("/a/d")]);
        for path in ["/", "/a", "/a/b", "/a/b/c", "/a/d"] {
            assert!(may_hold(&filter, &key(path)), "{path}");
        }
        assert!(!may_hold(&filter, &key("/b")));
        assert!(!may_hold(&[], &key("/")));
    }

    #[test]
    fn false_positives_are_rare() {
        let filter = filter((0..4000).map(|number| key(&format!("/in/{number}"))));
        let wrong = (0..10_000).filter(|number| may_hold(&filter, &key(&format!("/out/{number}"))));
        let wrong = wrong.count();
        assert!(wrong < 200, "{wrong} of 10000");
        assert!(filter.len() < 4100 * BITS_A_KEY / 8);
    }

    /// Existing files contain such filters.
    #[test]
    fn filter_bits_are_stable() {
        assert_eq!(filter([key("/a")]), [90, 24, 57]);
    }
}

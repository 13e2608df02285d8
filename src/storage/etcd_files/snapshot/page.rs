//! The pages of a bbolt database, format 2: B+ trees called buckets, and one tree that lists them.
//!
//! ```text
//! file     meta │ meta │ pages …            the valid meta page with the higher transaction counts
//! page     id │ kind │ count │ overflow │ elements │ their keys and values
//!           8     2      2        4         16 each       overflow: how many more pages it fills
//! leaf     element = flags │ offset │ key length │ value length       4 each
//! branch   element = offset │ key length │ child page                 4, 4, 8
//! meta     magic │ format │ page size │ flags │ bucket │ free list │ pages │ transaction │ checksum
//!            4        4          4         4       16         8         8          8            8
//! bucket   root page │ sequence             if the root is 0, a leaf follows in the same value
//! ```
//!
//! Numbers are little-endian. The offset of a key counts from its element.

/// The length of a page's header, of an element, and of the description of a bucket.
pub(super) const HEADER: usize = 16;
pub(super) const ELEMENT: usize = 16;
pub(super) const BUCKET: usize = 16;

/// The kinds of pages.
pub(super) const BRANCH: u16 = 1;
pub(super) const LEAF: u16 = 2;
pub(super) const META: u16 = 4;
pub(super) const FREE_LIST: u16 = 16;

/// The magic number and the format.
pub(super) const MAGIC: [u8; 8] = [0xed, 0xda, 0x0c, 0xed, 2, 0, 0, 0];

/// Returns whether a file begins like a database.
pub fn is_database(start: &[u8]) -> bool {
    start.get(HEADER..).is_some_and(|meta| meta.starts_with(&MAGIC))
}

/// Returns the checksum of a meta page: FNV-1a with 64 bits.
pub(super) fn checksum(bytes: &[u8]) -> u64 {
    let step = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

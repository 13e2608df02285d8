//! References to previous values, by which the store holds each large value once.
//!
//! ```text
//! revision 7    set /a   value ◀───────┐
//! revision 90   set /a   value   previous: revision 7, hash
//! ```
//!
//! A record refers to its previous value only if the store has the record that set it. Retention keeps
//! the values that are referred to (`expired.rs`). If a value is lost nevertheless, the block that
//! refers to it counts as damaged, and is restored from the log with the value in it.

use etcd_log::{KeyPath, Revision, Value};
use etcd_projections::EventRevisions;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::record::Record;

/// The size from which a previous value is not repeated. Following a reference may decode a block,
/// which would make a stream of small events many times slower.
const MIN_BYTES: usize = 512;

/// A reference to a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ValueRef {
    /// The revision that has set it.
    pub(super) revision: Revision,
    pub(super) key: KeyPath,
    /// The xxh3-64 of the value, with the seed 1 if it is text.
    pub(super) hash: u64,
}

impl ValueRef {
    /// Returns the reference to the previous value of a record; `None` if it has none that is large
    /// and has a revision of its own.
    pub(super) fn to_previous(record: &Record) -> Option<Self> {
        let value = record.previous().filter(|value| value.len() >= MIN_BYTES)?;
        let change = record.change().filter(|change| !change.is_internal())?;
        let revision = change.revisions().replaced.modified;
        let key = change.event().key.clone();
        // All changes from before log format 7 have the first revision.
        (revision != EventRevisions::default().revision).then(|| Self {
            revision,
            key,
            hash: hash(value),
        })
    }

    /// Returns whether it refers to this value.
    pub(super) fn is_to(&self, value: &Value) -> bool {
        hash(value) == self.hash
    }
}

fn hash(value: &Value) -> u64 {
    xxh3_64_with_seed(value.as_bytes(), u64::from(value.is_text()))
}

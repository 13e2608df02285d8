//! The keys of the index. The first byte separates files from the directories of each depth.
//!
//! ```text
//! set /a/b/c, which makes /a/b      0 /a/b/c   created
//!                                   3 /a/b     created
//! ```
//!
//! So files are in byte order, and the directories in one directory are adjacent, and sorted by name.

use etcd_log::{KeyPath, KeyRange};
use etcd_projections::{KeyChange, TreeChange};

use super::Effect;

/// The first byte for a file.
pub(super) const FILE: u8 = 0;

/// What a record does to the tree of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::events) enum Impact {
    /// It changes a file, and creates so many directories above it.
    File(Effect, u32),
    DeletedDirectory,
    /// It moves a deadline. That is no event, so the index does not have it.
    Refresh,
    None,
}

impl Impact {
    pub(in crate::events) fn of(change: &KeyChange) -> Self {
        match change.event().change {
            TreeChange::Set { prev: None, .. } => Self::File(Effect::Created, change.undo().made),
            TreeChange::Set { .. } => Self::File(Effect::Updated, 0),
            TreeChange::DeleteDir => Self::DeletedDirectory,
            _ => Self::File(Effect::Deleted, 0),
        }
    }

    /// Visits the entries of the index for a record with this key, each with its first byte.
    pub(super) fn visit_entries(self, key: &KeyPath, mut visit: impl FnMut(u8, &KeyPath, Effect)) {
        match self {
            Self::File(effect, 0) => visit(FILE, key, effect),
            Self::File(effect, made) => {
                visit(FILE, key, effect);
                let above = std::iter::successors(key.parent(), KeyPath::parent);
                above.take(made as usize).for_each(|it| visit(depth(&it), &it, Effect::Created));
            }
            Self::DeletedDirectory => visit(depth(key), key, Effect::Deleted),
            Self::Refresh | Self::None => {}
        }
    }
}

/// Returns the first byte for a directory.
pub(super) fn depth(directory: &KeyPath) -> u8 {
    u8::try_from(directory.levels().count()).unwrap_or(u8::MAX).min(u8::MAX - 2)
}

/// Returns what follows the first byte. The directory `//` has an empty name in the root.
pub(super) fn text(first: u8, key: &KeyPath) -> &[u8] {
    match key.as_bytes() {
        [b'/', rest @ ..] if first != FILE && rest.iter().all(|byte| *byte == b'/') => rest,
        bytes => bytes,
    }
}

/// Returns a key of the index.
pub(super) fn join(first: u8, text: &[u8]) -> Vec<u8> {
    [&[first], text].concat()
}

/// A range of keys of the index, without its end.
#[derive(Clone, Debug)]
pub(super) struct Bounds {
    pub(super) start: Vec<u8>,
    pub(super) end: Vec<u8>,
}

impl Bounds {
    /// Returns all keys from a first byte on.
    pub(super) fn from(first: u8) -> Self {
        Self { start: vec![first], end: vec![u8::MAX] }
    }

    /// Returns the keys of a range that have a first byte.
    pub(super) fn of(first: u8, range: &KeyRange) -> Self {
        let end = range.end().map_or(vec![first + 1], |end| join(first, end));
        Self { start: join(first, range.start()), end }
    }
}

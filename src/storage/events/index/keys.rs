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

    /// Visits the entries of the index for a record with this key, each with its first byte and the rest.
    pub(super) fn visit_entries(self, key: &KeyPath, mut visit: impl FnMut(u8, &[u8], Effect)) {
        if let Self::File(effect, _) = self {
            visit(FILE, key.as_bytes(), effect);
        }
        let mut visit_directory = |path: &str, effect| {
            let first = depth(path);
            visit(first, text(first, path.as_bytes()), effect);
        };
        match self {
            Self::File(_, 0) | Self::Refresh | Self::None => {}
            Self::File(_, made) => {
                let made = key.directories().take(made as usize);
                made.for_each(|path| visit_directory(path, Effect::Created));
            }
            Self::DeletedDirectory => visit_directory(key.as_str(), Effect::Deleted),
        }
    }
}

/// Returns the first byte for the path of a directory: the number of its [`KeyPath::levels`].
pub(super) fn depth(path: &str) -> u8 {
    let slashes = path.bytes().filter(|byte| *byte == b'/').count();
    let levels = slashes + usize::from(slashes < path.len());
    u8::try_from(levels).unwrap_or(u8::MAX).min(u8::MAX - 2)
}

/// Returns what follows the first byte. The directory `//` has an empty name in the root.
pub(super) fn text(first: u8, key: &[u8]) -> &[u8] {
    match key {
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

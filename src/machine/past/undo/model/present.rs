//! The keys that an undo changes. For a mirror that no longer follows, these are not its own.

use std::collections::BTreeMap;
use std::ops::Bound;

use etcd_base::memory::Hold;
use etcd_log::{ClusterId, KeyPath, KeyRange, Revision};
use etcd_projections::{KeyRef, KeyState, KeyTree};
use itertools::Itertools as _;
use serde::{Deserialize, Serialize};

/// The etcd at the URLs of a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundSource {
    /// Those URLs, with commas between them.
    pub urls: String,
    /// Its cluster id.
    pub cluster: ClusterId,
    /// Its revision.
    pub revision: Revision,
}

/// How the source of a mirror differs from its keys.
#[derive(Debug)]
pub struct SourceKeys {
    pub source: FoundSource,
    /// The keys that differ, as the source has them; `None` if it lacks one.
    pub differing: BTreeMap<Vec<u8>, Option<KeyState>>,
    pub memory: Hold,
}

/// The keys as they are now.
#[derive(Clone, Copy)]
pub(in crate::past) struct Present<'a> {
    pub(in crate::past) tree: &'a KeyTree,
    pub(in crate::past) source: Option<&'a SourceKeys>,
}

impl<'a> Present<'a> {
    pub(in crate::past) fn get(self, key: &KeyPath) -> Option<KeyRef<'a>> {
        match self.source.and_then(|source| source.differing.get(key.as_bytes())) {
            Some(state) => state.as_ref().map(borrowed),
            None => self.tree.key_ref(key),
        }
    }

    pub(in crate::past) fn revision(self) -> Revision {
        self.source.map_or(self.tree.revision(), |keys| keys.source.revision)
    }

    /// Returns whether a key is not as the mirror has recorded it.
    pub(in crate::past) fn differs(self, key: &KeyPath) -> bool {
        self.source.is_some_and(|source| source.differing.contains_key(key.as_bytes()))
    }

    /// Returns the keys of a range, in the order of their bytes.
    pub(in crate::past) fn keys_in(
        self,
        range: &KeyRange,
    ) -> impl Iterator<Item = KeyRef<'a>> + use<'a> {
        let end = range.end().map_or(Bound::Unbounded, Bound::Excluded);
        let bounds = (Bound::Included(range.start()), end);
        let differing = self.source.map(|source| source.differing.range::<[u8], _>(bounds));
        let of_source = differing.into_iter().flatten().flat_map(|(_, state)| state).map(borrowed);
        let own = self.tree.keys_in(range).filter(move |found| !self.differs(found.key));
        own.merge_by(of_source, |own, other| own.key.as_bytes() <= other.key.as_bytes())
    }
}

fn borrowed(state: &KeyState) -> KeyRef<'_> {
    KeyRef {
        key: state.key.path(),
        value: &state.value,
        deadline: state.deadline,
        lease: state.lease,
        revisions: state.revisions,
    }
}

//! Erasures, and which values they cover.
//!
//! ```text
//! #3 set /a=1    #5 set /a=2    #6 set /a=3    #9 erase /a up to #5
//!    erased         stays: the key has it after #5
//! ```
//!
//! A value is erased if the change that replaces or deletes it is covered. The values that covered commands
//! have compared, or have not written, are erased too.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_log::{EraseBound, Erased, Index, KeyPath, KeyRange};
use serde::{Deserialize, Serialize};

use super::event::{TreeChange, TreeEvent};
use super::key_change::KeyChange;
use super::system_keys::is_reserved;

/// An erasure that the cluster has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    /// The keys.
    pub range: KeyRange,
    /// The last command and event that it covers.
    pub upto: EraseBound,
    /// Its own command.
    pub command: Erased,
}

/// Several erasures, for lookups by key.
#[derive(Clone, Debug, Default)]
pub struct Erasures {
    /// Those of a single key, of which there may be many.
    keys: BTreeMap<Vec<u8>, Vec<Erasure>>,
    ranges: Vec<Erasure>,
    last: Index,
}

impl FromIterator<Erasure> for Erasures {
    fn from_iter<I: IntoIterator<Item = Erasure>>(all: I) -> Self {
        let mut erasures = Self::default();
        for erasure in all {
            erasures.last = erasures.last.max(erasure.command.index);
            if erasure.range.is_one_key() {
                erasures.keys.entry(erasure.range.start().to_vec()).or_default().push(erasure);
            } else {
                erasures.ranges.push(erasure);
            }
        }
        erasures
    }
}

impl Erasures {
    /// Returns all of them, in no useful order.
    pub fn iter(&self) -> impl Iterator<Item = &Erasure> {
        self.keys.values().flatten().chain(&self.ranges)
    }

    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.ranges.is_empty()
    }

    /// Returns the command of the newest one; 0 if there is none.
    pub fn last(&self) -> Index {
        self.last
    }

    /// Returns those after a command.
    pub fn after(&self, index: Index) -> Self {
        self.iter().filter(|erasure| erasure.command.index > index).cloned().collect()
    }

    /// Returns the erasure of a key that reaches furthest.
    pub fn of_key(&self, key: &KeyPath) -> Option<&Erasure> {
        let ranges = self.ranges.iter().filter(|erasure| erasure.range.holds(key));
        let all = self.keys.get(key.as_bytes()).into_iter().flatten().chain(ranges);
        all.max_by_key(|erasure| erasure.upto).filter(|_| !is_reserved(key))
    }

    /// Returns an erasure that covers an event, and so erases its previous value.
    pub fn of_event(&self, event: &TreeEvent) -> Option<&Erasure> {
        self.of_key(&event.key).filter(|erasure| event.number <= erasure.upto.event)
    }

    /// Returns whether a command is covered for any key of a range.
    pub fn overlap(&self, range: &KeyRange, command: Index) -> bool {
        let keys = self.keys.range(range.start().to_vec()..);
        let keys = keys.take_while(|(key, _)| range.holds_bytes(key)).flat_map(|(_, all)| all);
        keys.chain(&self.ranges).any(|it| command <= it.upto.index && it.range.overlaps(range))
    }
}

impl KeyChange {
    /// Returns the change without its previous value, and without its new one if that `is_replaced`.
    pub fn erase(&self, erased: &Erased, is_replaced: bool) -> Self {
        let mut event = TreeEvent::clone(self.event());
        let (value, prev) = match &mut event.change {
            TreeChange::Set { value, prev, .. } => (is_replaced.then_some(value), prev.as_mut()),
            TreeChange::Delete { prev, .. } | TreeChange::Expire { prev, .. } => (None, Some(prev)),
            TreeChange::DeleteDir | TreeChange::Refresh { .. } => (None, None),
        };
        for value in value.into_iter().chain(prev) {
            *value = value.erase(erased);
        }
        let mut erased = Self::new(Arc::new(event), self.undo(), self.revisions());
        erased.listed.clone_from(&self.listed);
        erased
    }
}

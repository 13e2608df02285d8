//! The entries of this machine's history by which it is compared with another one.

use std::fmt;

use etcd_base::util::blocking::busy;
use etcd_log::{LogStorage, RaftIndex};

use super::terms::Terms;
use crate::peers::Landmark;

/// What this machine knows of the entries in its history.
pub(in crate::consensus) struct Landmarks {
    read: Box<dyn Fn(RaftIndex) -> Option<Landmark> + Send + Sync>,
    reads_disk: Box<dyn Fn(RaftIndex) -> bool + Send + Sync>,
    pub(in crate::consensus) terms: Terms,
}

impl Landmarks {
    pub(in crate::consensus) fn new(log: impl LogStorage, terms: Terms) -> Self {
        let cached = log.clone();
        let reads_disk = Box::new(move |index| cached.reads_disk(index));
        let read = move |index: RaftIndex| {
            if index > log.state().last?.index {
                return None;
            }
            let entries = busy(log.reads_disk(index), || log.entries(index..index.next(), 1));
            // Other readers report an entry that is damaged.
            let entries = entries.unwrap_or_default();
            entries.first().filter(|entry| entry.id.index == index).map(|entry| Landmark::of(entry))
        };
        Self { read: Box::new(read), reads_disk, terms }
    }

    /// Returns the entry at an index, if that needs no disk.
    pub(in crate::consensus) fn in_memory(&self, index: RaftIndex) -> Option<Landmark> {
        if (self.reads_disk)(index) { None } else { (self.read)(index) }
    }

    /// Returns the entry at an index, or else the last known one before it.
    pub(in crate::consensus) fn at_or_before(&self, index: RaftIndex) -> Option<Landmark> {
        (self.read)(index).or_else(|| self.terms.at_or_before(index).map(Landmark::at))
    }
}

impl Default for Landmarks {
    fn default() -> Self {
        Self { read: Box::new(|_| None), reads_disk: Box::new(|_| false), terms: Terms::default() }
    }
}

impl fmt::Debug for Landmarks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Landmarks").field("terms", &self.terms).finish_non_exhaustive()
    }
}

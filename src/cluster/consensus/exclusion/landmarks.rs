//! The entries of this machine's history by which it is compared with another one.

use std::fmt;

use etcd_base::util::blocking::busy;
use etcd_log::{LogId, LogStorage, RaftIndex};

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

    /// Lets the table of terms end with the checkpoint from which this process starts.
    ///
    /// A table that is not known to be of this history is dropped, since it could exclude a healthy member. Release
    /// 0.8.0 may have replaced the history by a checkpoint, and does not touch the file.
    pub(in crate::consensus) fn start_from(&self, checkpoint: Option<LogId>) {
        let last = self.terms.table().last();
        let is_in_log = |id: LogId| (self.read)(id.index).is_some_and(|own| own.entry == id);
        let is_own = |id| last.is_some_and(is_in_log) || self.terms.table().leads_up_to(id);
        match checkpoint {
            Some(id) if is_own(id) => self.terms.table().note_applied(Landmark::at(id)),
            _ => self.terms.begin_with(checkpoint),
        }
    }

    /// Returns the entry at an index, if that needs no disk.
    pub(in crate::consensus) fn in_memory(&self, index: RaftIndex) -> Option<Landmark> {
        if (self.reads_disk)(index) { None } else { (self.read)(index) }
    }

    /// Returns the entry at an index, or else the last known one before it.
    pub(in crate::consensus) fn at_or_before(&self, index: RaftIndex) -> Option<Landmark> {
        (self.read)(index).or_else(|| self.terms.table().at_or_before(index))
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

#[cfg(test)]
mod tests {
    use etcd_log::{NodeId, Term};

    use super::*;

    fn id(index: u64, term: u64) -> LogId {
        LogId { term: Term(term), node: NodeId(1), index: RaftIndex(index) }
    }

    /// The file has the entries 0 to 9 of term 1. Returns what the machine takes for entry 4 after its start.
    fn entry_after_start(checkpoint: LogId, in_log: Option<LogId>) -> Option<LogId> {
        let read = move |index| in_log.filter(|id| id.index == index).map(Landmark::at);
        let landmarks = Landmarks { read: Box::new(read), ..Landmarks::default() };
        for index in 0..=9 {
            landmarks.terms.table().note_applied(Landmark::at(id(index, 1)));
        }
        landmarks.start_from(Some(checkpoint));
        landmarks.at_or_before(RaftIndex(4)).map(|found| found.entry)
    }

    #[test]
    fn saved_terms_count_only_if_the_history_continues_them() {
        assert_eq!(entry_after_start(id(7, 1), None), Some(id(4, 1)));
        assert_eq!(entry_after_start(id(20, 1), None), Some(id(4, 1)));
        assert_eq!(entry_after_start(id(20, 2), Some(id(9, 1))), Some(id(4, 1)));
        assert_eq!(entry_after_start(id(20, 2), Some(id(9, 2))), None);
        assert_eq!(entry_after_start(id(20, 2), None), None);
    }
}

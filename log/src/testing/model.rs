//! A simple model of the log: a map of entries, and some positions.
//!
//! ```text
//! log    archive │ segments │ tail: places, cache, positions      where the entries are
//! model  #0 ─▶ entry, #1 ─▶ entry, #2 ─▶ entry, …                 which entries there are
//! ```
//!
//! The real and the in-memory log share the tail, and its bugs. The model shares only data types
//! with them. It keeps all entries forever, and computes every result from them. Deleted and
//! missing history are represented by positions.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::storage::{LogState, Write};
use crate::types::{Entry, Index, LogId, RaftIndex, Vote};

/// The expected content of a log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Model {
    /// All entries from the first one on.
    pub(crate) entries: BTreeMap<RaftIndex, Arc<Entry>>,
    /// The last vote.
    pub(crate) vote: Option<Vote>,
    /// The last entry that Raft no longer needs.
    pub(crate) purged: Option<LogId>,
    /// The last entry known to be committed.
    pub(crate) committed: Option<LogId>,
    /// The commit index that the pending writes store.
    noting: Option<LogId>,
    /// The commit index that is durable.
    pub(crate) noted: Option<LogId>,
    /// The last entry whose history was deleted.
    pub(crate) forgotten: Option<LogId>,
    /// The last entry of an installed checkpoint, while history is missing.
    pub(crate) missing: Option<LogId>,
    /// The last entry of the latest installed checkpoint.
    pub(crate) installed: Option<LogId>,
}

impl Model {
    /// Applies a write. The entries of an installed checkpoint must already be in the model.
    pub(crate) fn apply(&mut self, write: &Write) {
        match write {
            Write::Append(entries) => {
                for entry in entries {
                    self.entries.insert(entry.id.index, Arc::clone(entry));
                }
            }
            Write::Vote(vote) => self.vote = Some(*vote),
            Write::Truncate { since } => self.entries.retain(|index, _| index < since),
            Write::Purge { upto } => self.purged = self.purged.max(Some(*upto)),
            Write::Install { upto, .. } => self.install(*upto),
            Write::Backfill { upto } => self.missing = self.missing.filter(|id| id != upto),
            Write::Forget { upto } => {
                if self.forgotten.is_none_or(|id| id.index < upto.index) {
                    self.forgotten = Some(*upto);
                }
                // The log writes this on its own, perhaps before it knew the current commit index.
                return;
            }
        }
        self.noting = self.held().max(self.noting);
    }

    fn install(&mut self, upto: LogId) {
        assert_eq!(self.id(upto.index), Some(upto), "the model knows what was installed");
        self.purged = self.purged.max(Some(upto));
        if self.last() == Some(upto) {
            self.committed = self.committed.max(Some(upto));
            (self.missing, self.installed) = (Some(upto), Some(upto));
        }
    }

    /// Records that entries are committed. The log need not contain them yet.
    pub(crate) fn commit(&mut self, upto: LogId) {
        self.committed = self.committed.max(Some(upto));
    }

    /// The commit index if the log contains that entry: then the next write stores it.
    fn held(&self) -> Option<LogId> {
        self.committed.filter(|id| id.index < self.next())
    }

    /// Marks all writes as durable.
    pub(crate) fn sync(&mut self) {
        self.noted = self.noted.max(self.noting);
    }

    /// Closes the log, which stores the commit index.
    pub(crate) fn close(&mut self) {
        self.noting = self.held().max(self.noting);
        self.sync();
    }

    /// The last entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.entries.values().next_back().map(|entry| entry.id)
    }

    /// The index of the next entry.
    pub(crate) fn next(&self) -> RaftIndex {
        self.last().map_or(RaftIndex(0), |id| id.index.next())
    }

    /// The last entry that is committed and in the log. Entries up to it do not change.
    pub(crate) fn settled(&self) -> Option<LogId> {
        let committed = self.committed?.index;
        self.entries.range(..=committed).next_back().map(|(_, entry)| entry.id)
    }

    /// The id of an entry.
    pub(crate) fn id(&self, index: RaftIndex) -> Option<LogId> {
        self.entries.get(&index).map(|entry| entry.id)
    }

    /// The first readable entry.
    pub(crate) fn oldest(&self) -> RaftIndex {
        let previous = [self.forgotten, self.missing].into_iter().flatten();
        previous.map(|id| id.index.next()).max().unwrap_or_default()
    }

    /// The readable entries of a range.
    pub(crate) fn read(&self, range: Range<RaftIndex>) -> Vec<Arc<Entry>> {
        let from = range.start.max(self.oldest());
        if range.end <= from {
            return Vec::new();
        }
        self.entries.range(from..range.end).map(|(_, entry)| Arc::clone(entry)).collect()
    }

    /// The last command before an entry.
    pub(crate) fn index_before(&self, entry: RaftIndex) -> Index {
        Index(self.entries.range(..entry).map(|(_, entry)| entry.commands()).sum())
    }

    /// The entry that contains the command, or the first readable one after it, and the last
    /// command before that entry.
    pub(crate) fn find(&self, command: Index) -> (RaftIndex, Index) {
        let holds = |index: &RaftIndex| self.index_before(index.next()) >= command;
        let mut readable = self.entries.range(self.oldest()..).map(|(index, _)| *index);
        let found = readable.find(holds).unwrap_or(self.next());
        (found, self.index_before(found))
    }

    /// The expected state of the log.
    pub(crate) fn state(&self) -> LogState {
        let Self { vote, purged, committed, forgotten, missing, .. } = *self;
        let (oldest, last) = (self.oldest(), self.last());
        let first = purged.map_or(oldest, |id| oldest.max(id.index.next()));
        let oldest = (oldest, self.index_before(oldest));
        LogState { vote, purged, forgotten, missing, committed, first, last, oldest }
    }
}

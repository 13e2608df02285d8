//! A group: the writes of one commit, which share an fsync.

use std::sync::Arc;

use crate::segments::frame::{Installed, Record, Truncation};
use crate::segments::tail::Tail;
use crate::storage::{Done, LogState, WRITE_ENTRIES, Write};
use crate::types::{Entry, Index, Vote};

/// The size of entries from which on a commit accepts no more writes, in bytes.
pub(super) const COMMIT_BYTES: usize = 8 << 20;

/// The number of records from which on a commit accepts no more writes.
const COMMIT_RECORDS: usize = 4096;

// The number of following frames is stored in 16 bits. The last write may exceed the limit, and a
// base frame and the commit index are added.
const _: () = assert!(COMMIT_RECORDS + WRITE_ENTRIES + 2 <= u16::MAX as usize);

/// The writes of one commit.
#[derive(Default)]
pub(super) struct Group {
    /// The records to write, one per frame.
    pub(super) items: Vec<Item>,
    /// The callbacks for when the commit is durable.
    pub(super) callbacks: Vec<Done>,
    /// The state of the log after the commit.
    pub(super) after: Written,
    /// The size of its entries, in bytes.
    pub(super) bytes: usize,
    /// Whether it initializes an empty log, with a base frame only.
    pub(super) begins: bool,
    /// The callback for closing the log after this commit, if requested.
    pub(super) close: Option<Done>,
}

/// The content of one frame.
pub(super) enum Item {
    Record(Record),
    Entry(Arc<Entry>),
    /// Fills a part of the segment.
    Padding(Vote),
}

/// The state of the log at some point, as a base frame stores it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Written {
    pub(crate) state: LogState,
    /// The last command.
    pub(crate) index: Index,
}

impl Written {
    pub(super) fn of(tail: &Tail) -> Self {
        Self { state: tail.state(), index: tail.index() }
    }
}

impl Group {
    /// Starts a group after the given state.
    pub(super) fn after(after: Written) -> Self {
        Self { after, ..Self::default() }
    }

    /// Adds a write. `after` is the state of the log after it, except for the commit index, which
    /// is recorded at the end of the group.
    pub(super) fn push(&mut self, write: Write, after: Written, done: Done) {
        self.bytes += size(&write);
        push_items(write, &after, &mut self.items);
        let committed = self.after.state.committed;
        self.after = after;
        self.after.state.committed = committed;
        self.callbacks.push(done);
    }

    /// Returns whether the commit has reached its size limit.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= COMMIT_BYTES || self.items.len() >= COMMIT_RECORDS
    }
}

fn size(write: &Write) -> usize {
    match write {
        Write::Append(entries) => entries.iter().map(|entry| entry.size()).sum(),
        Write::Vote(_)
        | Write::Truncate { .. }
        | Write::Purge { .. }
        | Write::Install { .. }
        | Write::Backfill { .. }
        | Write::Forget { .. } => 0,
    }
}

/// Adds the records of a write. `after` is the state of the log after it.
fn push_items(write: Write, after: &Written, items: &mut Vec<Item>) {
    match write {
        Write::Append(entries) => items.extend(entries.into_iter().map(Item::Entry)),
        Write::Vote(vote) => items.push(Item::Record(Record::Vote(vote))),
        Write::Truncate { since } => {
            let (last, index) = (after.state.last, after.index);
            let truncation = Truncation { since, last, index };
            items.push(Item::Record(Record::Truncate(truncation)));
        }
        Write::Purge { upto } => items.push(Item::Record(Record::Purge { upto })),
        Write::Install { upto, index } => {
            items.push(Item::Record(Record::Install(Installed { upto, index })));
        }
        Write::Backfill { upto } => items.push(Item::Record(Record::Backfilled { upto })),
        Write::Forget { upto } => items.push(Item::Record(Record::Forgotten { upto })),
    }
}

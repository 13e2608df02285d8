//! Records: the parts in which the event store keeps commits, one for each position.
//!
//! ```text
//! commit of a set           ─▶ change
//! commit of a transaction   ─▶ command, change, change, …
//! refused commit            ─▶ command
//! ```
//!
//! A commit can have any number of changes, so it may span several blocks. The reason for a refusal is
//! not stored, because it has no effect on the state.

use std::sync::Arc;

use etcd_log::{Batch, KeyPath, KeyRange, NodeId, Value};
use etcd_projections::{
    Commit, KeyChange, Position, Refresh, State, Success, TreeChange, TreeEvent,
};

use super::origin::Origin;

/// A part of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The position after it.
    pub position: Position,
    /// What happened there.
    pub kind: RecordKind,
    /// What made the change.
    pub origin: Origin,
}

// A command may delete or revert all keys. Each then takes these at once.
const _: () = {
    let bytes = size_of::<TreeEvent>() + size_of::<KeyChange>() + size_of::<Record>();
    assert!(bytes as u64 <= etcd_base::memory::CHANGE_BYTES);
};

/// The kinds of records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordKind {
    /// A key changed.
    Change(KeyChange),
    /// A deadline was moved.
    Refresh(Refresh),
    /// A command took its index: it was refused, has staged changes, or is a transaction, whose changes follow.
    Command,
    /// The log clock advanced, and nothing expired.
    Tick,
}

/// A change of a key that has, or had, a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written<'a> {
    pub key: &'a [u8],
    /// The length of the value that it sets, also if that is erased.
    pub value_bytes: usize,
    pub by: Option<&'a str>,
}

impl Record {
    /// Returns the records of the commits of a batch that `proposer` has proposed. `state` must include
    /// them.
    pub fn of_batch<'c>(
        commits: impl IntoIterator<Item = &'c Commit> + Clone,
        batch: &Batch,
        proposer: NodeId,
        state: &State,
    ) -> Vec<Self> {
        // A vector with millions of records must not double.
        let count = |commit| Self::of(commit, Origin::default()).size_hint().0;
        let mut records = Vec::with_capacity(commits.clone().into_iter().map(count).sum());
        let mut commands = batch.commands.iter();
        for commit in commits {
            let command = if commit.is_of_command() { commands.next() } else { None };
            let origin = command.map(|command| Origin::of(command, proposer, state));
            records.extend(Self::of(commit, origin.unwrap_or_default()));
        }
        records
    }

    /// Returns the records of a commit, whose changes have an origin.
    pub fn of(commit: &Commit, origin: Origin) -> impl Iterator<Item = Self> {
        let first = match &commit.result {
            Ok(Success::Refreshed(refresh)) => Some(RecordKind::Refresh(refresh.clone())),
            Ok(Success::Tick) => Some(RecordKind::Tick),
            Ok(Success::Txn(_) | Success::Staged) | Err(_) => Some(RecordKind::Command),
            Ok(_) => None,
        };
        let first = first.map(|kind| {
            let mut position = commit.position;
            position.event.0 -= commit.changes.len() as u64;
            Self { position, kind, origin: Origin::default() }
        });
        first.into_iter().chain(commit.changes.iter().map(move |change| Self {
            position: change.event().position(),
            kind: RecordKind::Change(change.clone()),
            origin: origin.clone(),
        }))
    }

    /// Returns the change, if the record is one.
    pub fn change(&self) -> Option<&KeyChange> {
        if let RecordKind::Change(change) = &self.kind { Some(change) } else { None }
    }

    /// Returns the change or the refresh, as the v1 API has it.
    pub fn event(&self) -> Option<&Arc<TreeEvent>> {
        match &self.kind {
            RecordKind::Change(change) => Some(change.event()),
            RecordKind::Refresh(refresh) => Some(refresh.event()),
            RecordKind::Command | RecordKind::Tick => None,
        }
    }

    /// Returns the value that the record replaces or deletes.
    pub(super) fn previous(&self) -> Option<&Value> {
        match &self.change()?.event().change {
            TreeChange::Set { prev, .. } => prev.as_ref(),
            TreeChange::Delete { prev, .. } | TreeChange::Expire { prev, .. } => Some(prev),
            _ => None,
        }
    }

    /// Returns whether two records say the same. Origins and revisions are not compared: earlier
    /// versions did not store them.
    pub(super) fn agrees_with(&self, other: &Self) -> bool {
        self.position == other.position
            && match (&self.kind, &other.kind) {
                (RecordKind::Change(one), RecordKind::Change(other)) => {
                    (one.event(), one.undo()) == (other.event(), other.undo())
                }
                // The time from which a lease was extended is not stored.
                (RecordKind::Refresh(one), RecordKind::Refresh(other)) => {
                    let parts =
                        |it: &Refresh| (it.key(), it.deadline(), it.undo(), it.event().by.clone());
                    parts(one) == parts(other)
                }
                (one, other) => one == other,
            }
    }

    /// Returns whether it is the first record of an expiry, or a tick.
    pub(super) fn is_from_clock(&self) -> bool {
        let is_expiry = |event: &Arc<TreeEvent>| matches!(event.change, TreeChange::Expire { .. });
        self.kind == RecordKind::Tick || self.event().is_some_and(is_expiry)
    }

    /// Returns the approximate memory use.
    pub fn size(&self) -> usize {
        size_of::<Self>() + self.event().map_or(0, |event| event.size())
    }
}

/// The records that a reader returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Interest {
    /// All records.
    All,
    /// The changes and refreshes at or below a key.
    Below(KeyPath),
    /// The refreshes at or below a key.
    Refreshes(KeyPath),
    /// The changes and refreshes in a range.
    Range {
        /// The range.
        range: KeyRange,
        /// A directory that contains it, by which blocks are skipped.
        directory: KeyPath,
        /// Whether previous values are needed. If not, they may be left empty: each may be in another block.
        needs_previous: bool,
    },
}

impl Interest {
    /// Returns the interest in everything at or below a key.
    pub fn below(key: &KeyPath) -> Self {
        if key.is_top() { Self::All } else { Self::Below(key.clone()) }
    }

    /// Returns the key at or below which all records of interest are, if there is one.
    pub(super) fn directory(&self) -> Option<&KeyPath> {
        match self {
            Self::All => None,
            Self::Refreshes(directory) => Some(directory).filter(|it| !it.is_top()),
            Self::Below(directory) | Self::Range { directory, .. } => Some(directory),
        }
    }

    /// Returns whether a record is of interest.
    pub fn wants(&self, record: &Record) -> bool {
        match self {
            Self::All => true,
            Self::Below(key) => record.event().is_some_and(|event| key.covers(&event.key)),
            Self::Refreshes(key) => {
                matches!(&record.kind, RecordKind::Refresh(it) if key.covers(&it.event().key))
            }
            Self::Range { range, .. } => record.event().is_some_and(|it| range.holds(&it.key)),
        }
    }
}

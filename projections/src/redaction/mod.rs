//! Redaction: what erasures leave of a log and its checkpoints.
//!
//! ```text
//! ├─ span ─┼─ span ─┼─ span ─ erase ─┤     the spans lie between checkpoints
//!     3        2        1                  in this order: replay, redact the batches, redact the checkpoint
//! ```
//!
//! Whether a value goes depends on what follows it, so the spans are taken from the newest to the oldest.
//! That order also keeps the log valid after each step: a redacted command works on any state, but an
//! original one needs the values that it compares.

mod command;
mod look_ahead;
mod survey;

use std::collections::BTreeSet;
use std::sync::Arc;

use etcd_log::{Batch, Check, Command, Digest, Index, KeyPath, RequestHash, Value};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use crate::model::erasure::{Erasure, Erasures};
use crate::model::request::RecordedResult;
use crate::state::State;
use crate::state::snapshot::{CheckpointItem, RestoreError, SnapshotHeader};

pub use look_ahead::LookAhead;
pub use survey::Survey;

/// The redaction of a log, at one of its spans. Its memory grows with the covered keys of one state, and
/// with the comparisons of one span.
#[derive(Debug)]
pub struct Redaction {
    erasures: Erasures,
    /// The last command that any of them covers.
    upto: Index,
    /// Earlier commands have no covered values, except those that are replaced from here on.
    floor: Index,
    span: Survey,
    /// The keys whose values at the start of the span are erased.
    replaced: BTreeSet<KeyPath>,
    /// The fingerprints of the staged values that were written, and stay.
    staged: BTreeSet<u128>,
}

impl Redaction {
    /// Begins after the last span. An earlier redaction of the same keys must have covered all commands before
    /// `floor`, or these must not [concern](Self::concerns) them.
    pub fn new(erasures: Erasures, floor: Index) -> Self {
        let upto = erasures.iter().map(|erasure| erasure.upto.index).max().unwrap_or_default();
        let (span, replaced, staged) = Default::default();
        Self { erasures, upto, floor, span, replaced, staged }
    }

    /// Returns whether a batch after the command `before` has or had a covered value.
    pub fn concerns(erasures: &Erasures, batch: &Batch, before: Index) -> bool {
        (before.0 + 1..)
            .zip(&batch.commands)
            .any(|(index, it)| command::concerns(erasures, it, Index(index)))
    }

    /// Returns whether an item of a checkpoint has or had a covered value, or may tell of one.
    pub fn concerns_item(erasures: &Erasures, item: &CheckpointItem) -> bool {
        let is_covered = |key| erasures.of_key(key).is_some();
        match item {
            CheckpointItem::File { key, .. } => is_covered(key),
            CheckpointItem::Event(event) => is_covered(&event.key),
            CheckpointItem::Request(record) => {
                if let (RecordedResult::Succeeded(event), 0 | 1) = (&record.result, record.changed)
                {
                    return erasures.of_key(&event.key).is_some();
                }
                record.request.hash != RequestHash::ERASED
            }
            CheckpointItem::Staged(_) => true,
            CheckpointItem::Directory { .. }
            | CheckpointItem::Secret { .. }
            | CheckpointItem::AuthDisabled(_)
            | CheckpointItem::Revision(_) => false,
        }
    }

    /// Also erases the last values of some covered keys, in a log that ends before they were replaced.
    pub fn with_replaced(self, replaced: BTreeSet<KeyPath>) -> Self {
        Self { replaced, ..self }
    }

    /// Moves to the span before the current one, all of whose batches a survey has seen.
    pub fn enter(&mut self, mut span: Survey) {
        let later = std::mem::replace(&mut self.replaced, std::mem::take(&mut span.replaced));
        self.replaced.extend(later.into_iter().filter(|key| span.written.remove(key).is_none()));
        self.staged.append(&mut span.staged);
        self.staged
            .extend(span.written.values().filter(|it| it.is_staged).map(|it| it.fingerprint));
        self.span = span;
    }

    /// Returns whether nothing before the span has to be redacted. It begins after the command `start`, in a
    /// state with staged changes or without.
    pub fn is_complete(&self, start: Index, has_staged: bool) -> bool {
        start < self.floor && self.replaced.is_empty() && !has_staged
    }

    /// Returns what replaces a batch of the span, which follows the command `before`; `None` if it stays.
    pub fn batch(&self, batch: &Batch, before: Index) -> Option<Batch> {
        let mut redacted = batch.clone();
        for (index, command) in (before.0 + 1..).zip(&mut redacted.commands) {
            self.redact(command, Index(index));
        }
        if let Some(Check { index, digest, .. }) = &mut redacted.check
            && (self.floor..self.erasures.last()).contains(index)
        {
            *digest = Digest::ERASED;
        }
        (redacted != *batch).then_some(redacted)
    }

    /// Returns what replaces the state at the start of the span. Its ring is empty.
    ///
    /// # Errors
    ///
    /// If the state contradicts itself.
    pub fn state(&self, state: &State) -> Result<State, RestoreError> {
        let header = self.header(&state.snapshot_header());
        let items = state.checkpoint_items().filter_map(|item| self.item(item));
        let redacted = State::from_checkpoint(&header, items, state.ring().capacity())?;
        Ok(redacted.in_place_of(state))
    }

    /// Returns the header of the checkpoint at the start of the span.
    pub fn header(&self, header: &SnapshotHeader) -> SnapshotHeader {
        SnapshotHeader {
            digest: Digest::ERASED,
            events: 0,
            dropped: header.position.index,
            ..*header
        }
    }

    /// Returns what replaces an item of that checkpoint. Its ring is left out.
    pub fn item(&self, mut item: CheckpointItem) -> Option<CheckpointItem> {
        match &mut item {
            CheckpointItem::Event(_) => return None,
            CheckpointItem::File { key, value, .. } => {
                if let Some(erasure) =
                    self.erasures.of_key(key).filter(|_| self.replaced.contains(key))
                {
                    *value = value.erase(&erasure.command);
                }
            }
            CheckpointItem::Request(record) => {
                if record.index <= self.upto {
                    Arc::make_mut(record).erase();
                }
            }
            CheckpointItem::Staged(part) => {
                let mut command = Command::Stage(part.stage.clone());
                self.redact(&mut command, part.index);
                if let Command::Stage(stage) = command {
                    Arc::make_mut(part).stage = stage;
                }
            }
            CheckpointItem::Directory { .. }
            | CheckpointItem::Secret { .. }
            | CheckpointItem::AuthDisabled(_)
            | CheckpointItem::Revision(_) => {}
        }
        Some(item)
    }
}

/// Returns an erasure that covers what a command has for a key.
fn covering<'e>(erasures: &'e Erasures, key: &KeyPath, command: Index) -> Option<&'e Erasure> {
    erasures.of_key(key).filter(|erasure| command <= erasure.upto.index)
}

/// Identifies the value of a key. It is never stored.
fn fingerprint(key: &KeyPath, value: &Value) -> u128 {
    xxh3_128_with_seed(value.as_bytes(), xxh3_64(key.as_bytes()))
}

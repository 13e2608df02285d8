//! The keys of a range at a revision, for clients of etcd v3.

use std::time::Duration;

use etcd_base::memory::Hold;
use etcd_cluster::reads_and_writes::{ReadPermit, View};
use etcd_log::{EventNumber, KeyRange, Revision, Value};
use etcd_projections::{KeyState, KeyTree, client_ranges};
use etcd_storage::events::{ChangedKeys, Effect, EventSpan, Subject};
use itertools::{Either, Itertools as _};

use super::deadline::Deadline;
use super::error::PastError;
use super::reader::{Items, Reader, merge};

/// The keys of a range at a revision. Its methods block on disk reads.
#[derive(Debug)]
pub struct RangeView {
    view: View,
    range: KeyRange,
    since: Since,
}

/// What has changed since the revision.
#[derive(Debug)]
enum Since {
    Nothing,
    /// The only key of the range, which was this before.
    Key(Option<KeyState>),
    Keys(Box<Reader>, ChangedKeys),
}

impl RangeView {
    /// Returns the keys of a range as a view has them.
    pub fn current(view: View, range: KeyRange) -> Self {
        Self { view, range, since: Since::Nothing }
    }

    /// Returns the keys of a range at a revision, whose last event is `last`. `view` is later.
    pub(super) fn at(
        reader: Reader,
        view: View,
        range: KeyRange,
        (revision, last): (Revision, EventNumber),
    ) -> Result<Self, PastError> {
        let span = EventSpan { after: last, upto: view.position.event };
        let since = if span.after == span.upto {
            Since::Nothing
        } else if !range.is_one_key() {
            let changed = reader.changed(Subject::Range(&range), span)?;
            Since::Keys(Box::new(reader), changed)
        } else if client_ranges(&range).next().is_none()
            || is_one_unchanged_key(&view.tree, &range, revision)
        {
            Since::Nothing
        } else {
            match reader.first_change(&range, span)? {
                None => Since::Nothing,
                Some((_, Effect::Created)) => Since::Key(None),
                Some((event, _)) => Since::Key(Some(reader.replaced_by(event, true)?)),
            }
        };
        Ok(Self { view, range, since })
    }

    /// Lets the keys be read for this long, whatever the timeout of the request is.
    pub fn lasting(mut self, timeout: Duration) -> Self {
        if let Since::Keys(reader, _) = &mut self.since {
            reader.deadline = Deadline::after(timeout);
        }
        self
    }

    /// Returns whether it has one key at most, which is read already.
    pub(super) fn is_at_hand(&self) -> bool {
        self.range.is_one_key() && !matches!(self.since, Since::Keys(..))
    }

    /// Returns the memory of the reader.
    pub fn hold(&self) -> Hold {
        self.view.hold()
    }

    /// Returns whether a key of the view shares its value with the current keys. A short one counts as a copy.
    pub fn shares_value(&self, key: &KeyState) -> bool {
        let is_same = |now: &Value| std::ptr::eq(now.as_bytes(), key.value.as_bytes());
        matches!(self.since, Since::Nothing)
            || (key.value.len() > 256 && self.view.tree.value(key.key.path()).is_some_and(is_same))
    }

    /// Drops the keys, except for values of this size, and keeps the permit.
    pub fn into_permit(self, value_bytes: usize) -> Option<ReadPermit> {
        self.view.into_permit(value_bytes)
    }

    /// Returns the number of keys.
    ///
    /// # Errors
    ///
    /// If the key index is damaged.
    pub fn count(&self) -> Result<usize, PastError> {
        let now = || self.view.tree.count(&self.range);
        Ok(match &self.since {
            Since::Nothing => now(),
            Since::Key(key) => usize::from(key.is_some()),
            Since::Keys(reader, changed) => {
                let growth = changed.growth(&self.range).map_err(|error| reader.failed(error))?;
                usize::try_from((now() as u64).saturating_sub_signed(growth)).unwrap_or(usize::MAX)
            }
        })
    }

    /// Returns the first keys in byte order, `limit` at most. Unless `needs_values`, values may be left
    /// empty.
    pub fn keys(&self, limit: usize, needs_values: bool) -> Items<'_, KeyState> {
        let unless_erased = move |key: KeyState| match key.value.erased() {
            Some(erased) if needs_values => Err(PastError::Erased(erased.clone())),
            _ => Ok(key),
        };
        let now = self.view.tree.keys_in(&self.range);
        let (reader, changed) = match &self.since {
            Since::Nothing => return Box::new(now.take(limit).map(|it| Ok(KeyState::from(&it)))),
            Since::Key(key) => return Box::new(key.iter().take(limit).cloned().map(unless_erased)),
            Since::Keys(reader, changed) => (reader, changed),
        };
        let changed = client_ranges(&self.range).flat_map(|part| reader.keys(changed.files(&part)));
        let merged = merge(now, changed, |now, changed| now.key.as_bytes().cmp(&changed.key));
        let found = merged.filter_map_ok(|found| match found {
            Either::Left(now) => Some((Some(KeyState::from(&now)), None)),
            Either::Right(key) if key.first.effect == Effect::Created => None,
            Either::Right(key) => Some((None, Some(key.first.number))),
        });
        let size = |key: &Option<KeyState>| {
            key.as_ref().map_or(0, |it| it.key.as_bytes().len() + it.value.len())
        };
        let keys = reader.read_ahead(found.take(limit), limit, size, move |key, event| {
            *key = Some(unless_erased(reader.replaced_by(event, needs_values)?)?);
            Ok(())
        });
        Box::new(keys.flatten_ok())
    }
}

/// Returns whether a range is one key that exists, and has not changed since a revision.
pub(super) fn is_one_unchanged_key(tree: &KeyTree, range: &KeyRange, revision: Revision) -> bool {
    // In a gap of a mirror, a key can return to an earlier revision.
    range.is_one_key()
        && tree.mirror().is_none()
        && tree.keys_in(range).any(|now| now.revisions.modified <= revision)
}

#[cfg(test)]
mod tests;

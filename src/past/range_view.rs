//! The keys of a range at a revision, for clients of etcd v3.
//!
//! ```text
//! current keys ──────────────────┬─▶ not changed since: as it is now
//! first change of each key since ┴─▶ created since: left out
//!   (the key index)                  else: what that change has replaced, from the event store
//! ```
//!
//! Nothing is undone, so a read costs what it returns, and not what has changed since.

use std::collections::VecDeque;

use etcd_log::{EventNumber, KeyRange, Revision};
use etcd_projections::{KeyState, Position};

use super::deadline::Deadline;
use super::error::PastError;
use super::moment::last_missing;
use crate::replica::view::ReadPermit;
use crate::replica::{Unavailable, View};
use crate::storage::events::{ChangedKeys, Effect, EventSpan, EventStore, LookupError};

/// The limits of the number of keys that are read ahead. Their events are read in the order of the
/// store, so that those in one block decode it once.
const MIN_AHEAD: usize = 512;
const MAX_AHEAD: usize = 64 << 10;

/// The approximate limit of the values that are read ahead, in bytes.
const AHEAD_BYTES: usize = 16 << 20;

/// The keys of a range at a revision. Its methods block on disk reads.
#[derive(Debug)]
pub struct RangeView {
    view: View,
    range: KeyRange,
    since: Since,
    deadline: Option<Deadline>,
}

/// What has changed since the revision.
#[derive(Debug)]
enum Since {
    Nothing,
    /// The only key of the range, which was this before.
    Key(Option<KeyState>),
    Keys(Box<EventStore>, ChangedKeys),
}

/// A key of the revision.
enum Found {
    Known(KeyState),
    /// The key as it was before this event.
    ReplacedBy(EventNumber),
}

impl RangeView {
    /// Returns the keys of a range as a view has them.
    pub(crate) fn current(view: View, range: KeyRange) -> Self {
        Self { view, range, since: Since::Nothing, deadline: None }
    }

    /// Returns the keys of a range at a revision, whose last event is `last`. `view` is later.
    pub(super) fn at(
        events: &EventStore,
        view: View,
        range: KeyRange,
        (revision, last): (Revision, EventNumber),
        deadline: Deadline,
    ) -> Result<Self, PastError> {
        let span = EventSpan { after: last, upto: view.position.event };
        let (is_late, failed) = (|| deadline.check().is_err(), |error| failed(events, error));
        let since = if !range.is_one_key() {
            Since::Keys(
                Box::new(events.clone()),
                events.changed_keys(&range, span, is_late).map_err(failed)?,
            )
        } else if view.tree.keys_in(&range).any(|now| now.revisions.modified <= revision) {
            Since::Nothing
        } else {
            match events.first_change(&range, span, is_late).map_err(failed)? {
                None => Since::Nothing,
                Some((_, Effect::Created)) => Since::Key(None),
                Some((event, _)) => Since::Key(Some(replaced_by(events, event, true)?)),
            }
        };
        Ok(Self { view, range, since, deadline: Some(deadline) })
    }

    /// Lets the keys be read after the timeout of the request.
    pub(crate) fn without_deadline(self) -> Self {
        Self { deadline: None, ..self }
    }

    /// Drops the keys, and keeps the permit.
    pub(crate) fn into_permit(self) -> Option<ReadPermit> {
        self.view.into_permit()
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
            Since::Keys(events, changed) => {
                let growth = changed.growth().map_err(|error| failed(events, error))?;
                usize::try_from((now() as u64).saturating_sub_signed(growth)).unwrap_or(usize::MAX)
            }
        })
    }

    /// Returns the first keys in byte order, `limit` at most. Unless `needs_values`, values may be left
    /// empty. The iterator must not be used after an error: events are missing, or the deadline has
    /// passed.
    pub fn keys(
        &self,
        limit: usize,
        needs_values: bool,
    ) -> Box<dyn Iterator<Item = Result<KeyState, PastError>> + Send + '_> {
        let now = self.view.tree.keys_in(&self.range).map(|found| KeyState::from(&found));
        match &self.since {
            Since::Nothing => Box::new(now.take(limit).map(Ok)),
            Since::Key(key) => Box::new(
                key.iter().take(limit).map(move |key| unless_erased(key.clone(), needs_values)),
            ),
            Since::Keys(events, changed) => match self.merged(events, changed) {
                Ok(found) => Box::new(ReadAhead {
                    events,
                    found: found.take(limit),
                    ahead: VecDeque::new(),
                    count: MIN_AHEAD,
                    needs_values,
                    deadline: self.deadline,
                }),
                Err(error) => Box::new(std::iter::once(Err(error))),
            },
        }
    }

    /// Merges the current keys with the changed ones.
    fn merged<'a>(
        &'a self,
        events: &'a EventStore,
        changed: &'a ChangedKeys,
    ) -> Result<impl Iterator<Item = Result<Found, PastError>> + Send, PastError> {
        let mut changed = changed.first_changes().map_err(|it| failed(events, it))?.peekable();
        let mut now = self.view.tree.keys_in(&self.range).peekable();
        Ok(std::iter::from_fn(move || {
            loop {
                let next = now.peek().map(|next| next.key.as_bytes());
                let change = changed.next_if(|change| {
                    !change.as_ref().is_ok_and(|it| next.is_some_and(|next| next < &it.key[..]))
                });
                let change = match change {
                    None => return now.next().map(|it| Ok(Found::Known(KeyState::from(&it)))),
                    Some(Err(error)) => return Some(Err(failed(events, error))),
                    Some(Ok(change)) => change,
                };
                now.next_if(|next| next.key.as_bytes() == change.key);
                if change.effect != Effect::Created {
                    return Some(Ok(Found::ReplacedBy(change.event)));
                }
            }
        }))
    }
}

/// Reads the keys that events have replaced, many at a time.
struct ReadAhead<'a, I> {
    events: &'a EventStore,
    found: I,
    ahead: VecDeque<Found>,
    /// How many keys to read ahead next.
    count: usize,
    needs_values: bool,
    deadline: Option<Deadline>,
}

impl<I: Iterator<Item = Result<Found, PastError>>> ReadAhead<'_, I> {
    fn read_ahead(&mut self) -> Result<(), PastError> {
        self.ahead = self.found.by_ref().take(self.count).collect::<Result<_, _>>()?;
        let events = self.ahead.iter().enumerate().filter_map(|(at, found)| match found {
            Found::ReplacedBy(event) => Some((*event, at)),
            Found::Known(_) => None,
        });
        let mut events: Vec<_> = events.collect();
        events.sort_unstable();
        let mut bytes = 0;
        for (event, at) in events {
            let key = self.read(event)?;
            bytes += key.key.as_bytes().len() + key.value.len();
            self.ahead[at] = Found::Known(key);
            if bytes >= AHEAD_BYTES {
                // The others are read one by one.
                break;
            }
        }
        let next = if bytes < AHEAD_BYTES / 4 { self.count * 4 } else { self.count };
        self.count = if bytes < AHEAD_BYTES { next.min(MAX_AHEAD) } else { MIN_AHEAD };
        Ok(())
    }

    fn read(&self, event: EventNumber) -> Result<KeyState, PastError> {
        self.deadline.map_or(Ok(()), Deadline::check)?;
        unless_erased(replaced_by(self.events, event, self.needs_values)?, self.needs_values)
    }
}

impl<I: Iterator<Item = Result<Found, PastError>>> Iterator for ReadAhead<'_, I> {
    type Item = Result<KeyState, PastError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ahead.is_empty()
            && let Err(error) = self.read_ahead()
        {
            return Some(Err(error));
        }
        Some(match self.ahead.pop_front()? {
            Found::Known(key) => Ok(key),
            Found::ReplacedBy(event) => self.read(event),
        })
    }
}

fn replaced_by(
    events: &EventStore,
    event: EventNumber,
    needs_value: bool,
) -> Result<KeyState, PastError> {
    events.replaced_by(event, needs_value).ok_or_else(|| failed(events, LookupError::NotStored))
}

fn unless_erased(key: KeyState, needs_value: bool) -> Result<KeyState, PastError> {
    match key.value.erased() {
        Some(erased) if needs_value => Err(PastError::Erased(erased.clone())),
        _ => Ok(key),
    }
}

fn failed(events: &EventStore, error: LookupError) -> PastError {
    match error {
        LookupError::NotStored => {
            let index = last_missing(events).unwrap_or_default();
            PastError::NotStored { at: Position { index, ..Position::default() } }
        }
        // No gap has the newest position, so the request is tried again at once.
        LookupError::IndexDamaged => PastError::NotStored { at: events.newest() },
        LookupError::TooMuch { max } => PastError::TooMuch { max },
        LookupError::Cancelled => Unavailable::Late.into(),
    }
}

#[cfg(test)]
mod tests;

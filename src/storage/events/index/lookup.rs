//! Finding the first change of each key in some events: in the runs, and in the blocks and pending
//! records that no run covers.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use etcd_log::{EventNumber, KeyRange};

use super::cursor::{MergedCursor, RunPart};
use super::run::DamagedRun;
use super::{Effect, EventSpan};
use crate::storage::events::block_cache::Caching;
use crate::storage::events::parts::StoredPart;
use crate::storage::events::store::EventStore;

/// The approximate limit of the memory for the changed keys that no run covers.
const MAX_BYTES: usize = 256 << 20;

/// The approximate memory for one of them, besides its bytes.
const KEY_BYTES: usize = 80;

/// The first change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedKey {
    /// The key.
    pub key: Vec<u8>,
    /// The event of the change.
    pub event: EventNumber,
    /// Its effect.
    pub effect: Effect,
}

/// Why changes were not found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// Some events are not in the store, or a damaged part was just discarded.
    #[error("some events are not stored")]
    NotStored,
    /// A damaged part of the index was just discarded. The next lookup does without it.
    #[error("a part of the key index was damaged")]
    IndexDamaged,
    /// Too many changes are not in the index.
    #[error("more than {max} bytes of changed keys are not indexed yet")]
    TooMuch {
        /// The limit in bytes.
        max: usize,
    },
    /// The caller has stopped waiting.
    #[error("the lookup was cancelled")]
    Cancelled,
}

/// The keys of a range that some events have changed.
#[derive(Debug)]
pub struct ChangedKeys {
    store: EventStore,
    range: KeyRange,
    runs: Vec<RunPart>,
    /// The first change of each key among the events that no run covers.
    unindexed: BTreeMap<Vec<u8>, (EventNumber, Effect)>,
    /// By how much all of those events have increased the number of keys.
    unindexed_growth: i64,
}

/// Where consecutive events are looked up.
enum Source {
    Run(RunPart),
    Unindexed(StoredPart, EventSpan),
}

impl EventStore {
    /// Finds the keys of a range that some events have changed. Blocks on disk reads, and gives up soon
    /// once `is_cancelled` holds.
    ///
    /// # Errors
    ///
    /// If an event is not stored, or too many are not indexed.
    pub fn changed_keys(
        &self,
        range: &KeyRange,
        span: EventSpan,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<ChangedKeys, LookupError> {
        let (mut runs, mut unindexed) = (Vec::new(), BTreeMap::new());
        let (mut unindexed_growth, mut bytes) = (0, 0);
        let is_too_much = self.walk(span, is_cancelled, |source| {
            match source {
                Source::Run(part) => runs.push(part),
                Source::Unindexed(part, span) => {
                    part.visit_changes(span, range, |key, event, effect| {
                        let key = key.as_bytes();
                        unindexed_growth += effect.growth();
                        if !unindexed.contains_key(key) {
                            bytes += KEY_BYTES + key.len();
                            unindexed.insert(key.to_vec(), (event, effect));
                        }
                    });
                }
            }
            if bytes > MAX_BYTES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if is_too_much.is_some() {
            return Err(LookupError::TooMuch { max: MAX_BYTES });
        }
        let (store, range) = (self.clone(), range.clone());
        Ok(ChangedKeys { store, range, runs, unindexed, unindexed_growth })
    }

    /// Finds the first of some events that has changed a key, which `key` must contain alone. It reads
    /// no later ones.
    ///
    /// # Errors
    ///
    /// As [`Self::changed_keys`].
    pub fn first_change(
        &self,
        key: &KeyRange,
        span: EventSpan,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Option<(EventNumber, Effect)>, LookupError> {
        let found = self.walk(span, is_cancelled, |source| {
            let mut first = None;
            match source {
                Source::Run(part) => match MergedCursor::new(&[part], key) {
                    Ok(cursor) => first = cursor.entry().map(|(_, event, effect)| (event, effect)),
                    Err(damaged) => return ControlFlow::Break(Err(self.lookup_failed(&damaged))),
                },
                Source::Unindexed(part, span) => {
                    part.visit_changes(span, key, |_, event, effect| {
                        first.get_or_insert((event, effect));
                    });
                }
            }
            first.map_or(ControlFlow::Continue(()), |first| ControlFlow::Break(Ok(first)))
        });
        found?.transpose()
    }

    /// Visits the sources of some events, oldest first, until `visit` has a result.
    fn walk<T>(
        &self,
        mut span: EventSpan,
        is_cancelled: impl Fn() -> bool,
        mut visit: impl FnMut(Source) -> ControlFlow<T>,
    ) -> Result<Option<T>, LookupError> {
        // Like the files, the runs are used only up to the first pending record.
        let compared = self.pending().first().event.min(span.upto);
        let runs = self.files().index.all().to_vec();
        let mut runs = runs.iter().peekable();
        while span.after < span.upto {
            if is_cancelled() {
                return Err(LookupError::Cancelled);
            }
            let after = span.after;
            while runs.next_if(|run| run.span.upto.min(compared) <= after).is_some() {}
            let (source, upto) = match runs.peek() {
                Some(run) if run.span.after <= after => {
                    let upto = run.span.upto.min(compared);
                    (Source::Run((Arc::clone(run), EventSpan { after, upto })), upto)
                }
                next => {
                    let part = self.part_with(after.next(), Caching::Use);
                    let part = part.ok_or(LookupError::NotStored)?;
                    let end = next.map_or(span.upto, |run| run.span.after.min(span.upto));
                    let upto = part.last_event().min(end);
                    (Source::Unindexed(part, EventSpan { after, upto }), upto)
                }
            };
            if let ControlFlow::Break(found) = visit(source) {
                return Ok(Some(found));
            }
            span.after = upto;
        }
        Ok(None)
    }

    fn lookup_failed(&self, damaged: &DamagedRun) -> LookupError {
        self.discard_run(damaged);
        LookupError::IndexDamaged
    }
}

impl ChangedKeys {
    /// Returns by how much the events have increased the number of keys. Blocks on disk reads.
    ///
    /// # Errors
    ///
    /// If the index is damaged. The next lookup does without that part.
    pub fn growth(&self) -> Result<i64, LookupError> {
        let indexed = self.runs.iter().map(|(run, span)| run.growth(&self.range, *span));
        let indexed = indexed.sum::<Result<i64, _>>();
        Ok(self.unindexed_growth + indexed.map_err(|it| self.store.lookup_failed(&it))?)
    }

    /// Returns the first change of each key, in the byte order of the keys. The iterator blocks on disk
    /// reads, and must not be used after an error.
    ///
    /// # Errors
    ///
    /// As [`Self::growth`].
    pub fn first_changes(
        &self,
    ) -> Result<impl Iterator<Item = Result<ChangedKey, LookupError>>, LookupError> {
        let failed = |damaged: DamagedRun| self.store.lookup_failed(&damaged);
        let mut indexed = MergedCursor::new(&self.runs, &self.range).map_err(failed)?;
        let mut unindexed = self.unindexed.iter().peekable();
        Ok(std::iter::from_fn(move || {
            let other = unindexed.peek().map(|(key, (event, effect))| (&key[..], *event, *effect));
            let candidates = indexed.entry().into_iter().chain(other);
            let (key, event, effect) = candidates.min_by_key(|(key, event, _)| (*key, *event))?;
            let key = key.to_vec();
            unindexed.next_if(|(other, _)| **other == key);
            Some(indexed.pass(&key).map_err(failed).map(|()| ChangedKey { key, event, effect }))
        }))
    }
}

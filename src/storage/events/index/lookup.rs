//! Finding the first change of each key in some events: in the runs, and in the blocks and pending
//! records that no run covers.

use std::collections::{BTreeMap, btree_map};
use std::iter::Peekable;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use etcd_base::memory::{Hold, Shortage};
use etcd_log::{EventNumber, KeyPath, KeyRange};
use etcd_projections::{client_ranges, is_reserved};

use super::cursor::{MergedCursor, RunPart};
use super::keys::{Bounds, FILE, Impact, depth, join, text};
use super::run::DamagedRun;
use super::{Effect, EventSpan};
use crate::events::block_cache::Caching;
use crate::events::parts::StoredPart;
use crate::events::store::EventStore;

/// The approximate memory for a changed key that no run covers, besides its bytes.
const KEY_BYTES: usize = 112;

/// What is looked up.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'s> {
    /// The keys of a range that clients of etcd v3 see.
    Range(&'s KeyRange),
    /// All files and directories at and below a key.
    Subtree(&'s KeyPath),
}

/// An event that has changed a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyEvent {
    /// Its number.
    pub number: EventNumber,
    /// Its effect.
    pub effect: Effect,
}

/// A key with changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedKey {
    /// The key.
    pub key: Vec<u8>,
    /// The first change.
    pub first: KeyEvent,
    /// The last one, if that was [asked for](ChangeCursor::with_last).
    pub last: KeyEvent,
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
    /// There is no memory for the changes that are not in the index.
    #[error("too many changed keys are not indexed yet")]
    NoMemory(Shortage),
    /// The caller has stopped waiting.
    #[error("the lookup was cancelled")]
    Cancelled,
}

/// The keys that some events have changed. Its methods and cursors block on disk reads.
#[derive(Debug)]
pub struct ChangedKeys {
    store: EventStore,
    span: EventSpan,
    runs: Vec<RunPart>,
    /// Whether a cursor has found one of them damaged.
    is_damaged: AtomicBool,
    /// The first and the last change of each key of the index among the events that no run covers.
    unindexed: BTreeMap<Vec<u8>, [KeyEvent; 2]>,
    /// By how much all of those events have increased the number of files.
    unindexed_growth: i64,
    /// The memory that is reserved for them, in bytes.
    held: usize,
}

/// Changed keys in byte order. It must not be used after an error.
pub struct ChangeCursor<'c> {
    changed: &'c ChangedKeys,
    bounds: Bounds,
    /// `None` before the first key.
    indexed: Option<MergedCursor>,
    unindexed: Peekable<btree_map::Range<'c, Vec<u8>, [KeyEvent; 2]>>,
    reads_last: bool,
}

/// Where consecutive events are looked up.
enum LookupSource {
    Run(RunPart),
    Unindexed(StoredPart, EventSpan),
}

impl EventStore {
    /// Finds the keys that some events have changed. Blocks on disk reads, and gives up soon once `is_cancelled`
    /// holds.
    ///
    /// # Errors
    ///
    /// If an event is not stored, or too many are not indexed.
    pub fn changed_keys(
        &self,
        subject: Subject<'_>,
        span: EventSpan,
        memory: &Hold,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<ChangedKeys, LookupError> {
        let (range, directory) = match subject {
            Subject::Range(range) => (range.clone(), range.directory()),
            Subject::Subtree(key) => {
                let range = KeyRange::new(key.as_bytes(), KeyRange::below(key).end());
                (range.unwrap_or_else(|_| KeyRange::all()), key.clone())
            }
        };
        let (runs, is_damaged, unindexed, unindexed_growth) = Default::default();
        let (store, mut held) = (self.clone(), 0);
        let mut changed =
            ChangedKeys { store, span, runs, is_damaged, unindexed, unindexed_growth, held };
        let shortage = self.walk(span, &directory, is_cancelled, |source| {
            let mut added = Ok(());
            match source {
                LookupSource::Run(part) => changed.runs.push(part),
                LookupSource::Unindexed(part, span) => {
                    part.visit_changes(span, &range, |key, number, impact| {
                        let Some(impact) = subject.select(key, impact) else { return };
                        added = added.and_then(|()| {
                            let bytes = changed.add(key, number, impact);
                            memory.add(bytes).map(|()| held += bytes)
                        });
                    });
                }
            }
            added.map_or_else(ControlFlow::Break, ControlFlow::Continue)
        });
        changed.held = held;
        let found = shortage.and_then(|it| it.map(LookupError::NoMemory).map_or(Ok(changed), Err));
        found.inspect_err(|_| memory.release(held))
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
        let found = self.walk(span, &key.directory(), is_cancelled, |source| {
            let mut first = None;
            match source {
                LookupSource::Run(part) => match MergedCursor::new(&[part], &Bounds::of(FILE, key))
                {
                    Ok(cursor) => first = cursor.entry().map(|(_, event, effect)| (event, effect)),
                    Err(damaged) => return ControlFlow::Break(Err(self.lookup_failed(&damaged))),
                },
                LookupSource::Unindexed(part, span) => {
                    part.visit_changes(span, key, |_, event, impact| {
                        if let Impact::File(effect, _) = impact {
                            first.get_or_insert((event, effect));
                        }
                    });
                }
            }
            first.map_or(ControlFlow::Continue(()), |first| ControlFlow::Break(Ok(first)))
        });
        found?.transpose()
    }

    /// Visits the sources of some events, oldest first, until `visit` has a result. It may skip blocks
    /// without events at or below `directory`.
    fn walk<T>(
        &self,
        mut span: EventSpan,
        directory: &KeyPath,
        is_cancelled: impl Fn() -> bool,
        mut visit: impl FnMut(LookupSource) -> ControlFlow<T>,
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
                    (LookupSource::Run((Arc::clone(run), EventSpan { after, upto })), upto)
                }
                next => {
                    let end = next.map_or(span.upto, |run| run.span.after.min(span.upto));
                    if let Some(last) = self.block_without(directory, after.next(), compared) {
                        span.after = last.min(end);
                        continue;
                    }
                    let part = self.part_with(after.next(), Caching::Outline);
                    let part = part.ok_or(LookupError::NotStored)?;
                    let upto = part.last_event().min(end);
                    (LookupSource::Unindexed(part, EventSpan { after, upto }), upto)
                }
            };
            if let ControlFlow::Break(found) = visit(source) {
                return Ok(Some(found));
            }
            span.after = upto;
        }
        Ok(None)
    }

    /// Returns the last event of the block with an event, up to `limit`, if its filter excludes a directory.
    fn block_without(
        &self,
        directory: &KeyPath,
        event: EventNumber,
        limit: EventNumber,
    ) -> Option<EventNumber> {
        if directory.is_top() || event > limit {
            return None;
        }
        let (file, place) = self.files().at_event(event)?;
        (!self.may_hold(&file, &place, directory, Caching::Outline)?)
            .then(|| place.after.event.min(limit))
    }

    fn lookup_failed(&self, damaged: &DamagedRun) -> LookupError {
        self.discard_run(damaged);
        LookupError::IndexDamaged
    }
}

impl Subject<'_> {
    /// Returns the part of a record's impact that belongs to the subject.
    fn select(self, key: &KeyPath, impact: Impact) -> Option<Impact> {
        match (self, impact) {
            (Self::Range(_), Impact::File(effect, _)) => {
                (!is_reserved(key)).then_some(Impact::File(effect, 0))
            }
            (Self::Range(_), _) => None,
            (Self::Subtree(top), _) => top.covers(key).then_some(impact),
        }
    }
}

impl ChangedKeys {
    /// Returns by how much the events have increased the number of keys in the range that was looked up.
    ///
    /// # Errors
    ///
    /// If the index is damaged. The next lookup does without that part.
    pub fn growth(&self, range: &KeyRange) -> Result<i64, LookupError> {
        let mut growth = self.unindexed_growth;
        for bounds in client_ranges(range).map(|part| Bounds::of(FILE, &part)) {
            for (run, span) in &self.runs {
                growth += run.growth(&bounds, *span).map_err(|it| self.failed(&it))?;
            }
        }
        Ok(growth)
    }

    /// Returns the changed files of a range.
    pub fn files(&self, range: &KeyRange) -> ChangeCursor<'_> {
        self.cursor(Bounds::of(FILE, range))
    }

    /// Returns the created or deleted directories in a directory that are in a range. The key of each is the
    /// prefix of the children, and its name. Below 250 levels, deeper ones are returned too.
    pub fn directories_in(&self, directory: &KeyPath, range: &KeyRange) -> ChangeCursor<'_> {
        self.cursor(Bounds::of(depth(directory.child("a").as_str()), range))
    }

    /// Returns the first change of each of some directories, if it has any.
    ///
    /// # Errors
    ///
    /// As [`Self::growth`].
    pub fn of_directories(&self, all: &[KeyPath]) -> Result<Vec<Option<Effect>>, LookupError> {
        let key = |directory: &KeyPath| {
            let first = depth(directory.as_str());
            join(first, text(first, directory.as_bytes()))
        };
        let mut sorted: Vec<_> = all.iter().map(key).zip(0..).collect();
        sorted.sort_unstable();
        let (mut cursor, mut found) = (self.cursor(Bounds::from(FILE + 1)), vec![None; all.len()]);
        for (key, at) in sorted {
            cursor.pass_before(key.clone())?;
            found[at] = cursor.peek().filter(|it| *it.0 == *key).map(|it| it.1.effect);
        }
        Ok(found)
    }

    /// If a cursor has met damage in the index, frees the memory of the keys, and returns the events to look up
    /// again.
    pub fn clear_if_damaged(&mut self, memory: &Hold) -> Option<EventSpan> {
        self.is_damaged.get_mut().then(|| {
            self.unindexed.clear();
            memory.release(std::mem::take(&mut self.held));
            self.span
        })
    }

    fn failed(&self, damaged: &DamagedRun) -> LookupError {
        self.is_damaged.store(true, Ordering::Relaxed);
        self.store.lookup_failed(damaged)
    }

    fn cursor(&self, bounds: Bounds) -> ChangeCursor<'_> {
        let unindexed = self.unindexed_in(&bounds);
        ChangeCursor { changed: self, bounds, indexed: None, unindexed, reads_last: false }
    }

    fn unindexed_in(
        &self,
        bounds: &Bounds,
    ) -> Peekable<btree_map::Range<'_, Vec<u8>, [KeyEvent; 2]>> {
        let start = bounds.start.clone().min(bounds.end.clone());
        self.unindexed.range(start..bounds.end.clone()).peekable()
    }

    /// Adds a record that no run covers. Returns the memory that this takes.
    fn add(&mut self, key: &KeyPath, number: EventNumber, impact: Impact) -> usize {
        let mut bytes = 0;
        impact.visit_entries(key, |first, key, effect| {
            let event = KeyEvent { number, effect };
            self.unindexed_growth += if first == FILE { effect.growth() } else { 0 };
            let known = self.unindexed.entry(join(first, key)).or_insert_with(|| {
                bytes += KEY_BYTES + key.len();
                [event; 2]
            });
            known[1] = event;
        });
        bytes
    }
}

impl ChangeCursor<'_> {
    /// Lets it find the last change of each key too, for which it passes all others.
    #[must_use]
    pub fn with_last(self) -> Self {
        Self { reads_last: true, ..self }
    }

    /// Skips the keys before one.
    ///
    /// # Errors
    ///
    /// As [`ChangedKeys::growth`].
    pub fn seek(&mut self, key: &[u8]) -> Result<(), LookupError> {
        self.pass_before(join(self.bounds.start[0], key))
    }

    fn pass_before(&mut self, start: Vec<u8>) -> Result<(), LookupError> {
        self.bounds.start = start;
        self.unindexed = self.changed.unindexed_in(&self.bounds);
        let (changed, bounds) = (self.changed, &self.bounds);
        let passed = match &mut self.indexed {
            Some(indexed) => indexed.pass(|key| *key < *bounds.start),
            None => MergedCursor::new(&changed.runs, bounds).map(|it| self.indexed = Some(it)),
        };
        passed.map_err(|damaged| changed.failed(&damaged))
    }

    /// Returns the next key of the index, and its first change.
    fn peek(&mut self) -> Option<(&[u8], KeyEvent)> {
        let indexed = self.indexed.as_ref()?.entry();
        let indexed = indexed.map(|(key, number, effect)| (key, KeyEvent { number, effect }));
        let other = self.unindexed.peek().map(|(key, [first, _])| (&key[..], *first));
        indexed.into_iter().chain(other).min_by_key(|(key, event)| (*key, event.number))
    }

    /// Passes the changes of a key. Returns the last one, if that is wanted.
    fn pass(&mut self, key: &[u8], mut last: KeyEvent) -> Result<KeyEvent, DamagedRun> {
        let unindexed = self.unindexed.next_if(|(other, _)| **other == key);
        let Some(indexed) = &mut self.indexed else { return Ok(last) };
        if !self.reads_last {
            return indexed.pass(|other| other <= key).map(|()| last);
        }
        while let Some((_, number, effect)) = indexed.entry().filter(|entry| entry.0 == key) {
            last = KeyEvent { number, effect };
            indexed.advance()?;
        }
        Ok(unindexed.map(|(_, [_, it])| *it).filter(|it| it.number > last.number).unwrap_or(last))
    }
}

impl Iterator for ChangeCursor<'_> {
    type Item = Result<ChangedKey, LookupError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.indexed.is_none()
            && let Err(error) = self.pass_before(self.bounds.start.clone())
        {
            return Some(Err(error));
        }
        let (mut key, first) = self.peek().map(|(key, first)| (key.to_vec(), first))?;
        let last = self.pass(&key, first).map_err(|it| self.changed.failed(&it));
        key.remove(0);
        Some(last.map(|last| ChangedKey { key, first, last }))
    }
}

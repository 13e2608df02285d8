//! The net change between two positions: the first and the last value of each changed key.
//!
//! ```text
//! set /a 1→2   delete /b   set /a 2→3   set /b 5   set /c, new   delete /c
//!                                                    /a: 1 ─▶ 3     /b: 4 ─▶ 5
//! ```
//!
//! The key index has both changes of each key, so no other event is read.

use std::time::Duration;

use etcd_base::memory::Hold;
use etcd_cluster::reads_and_writes::{ReadPermit, View};
use etcd_log::{KeyPath, KeyRange, LogId, LogTime, Value};
use etcd_projections::Position;
use etcd_storage::events::{ChangedKey, ChangedKeys, Effect, EventSpan, Subject};
use itertools::Itertools as _;

use super::deadline::Deadline;
use super::error::PastError;
use super::handle::Past;
use super::mirror_gaps::check_complete;
use super::moment::{PointInTime, Reached};
use super::reader::{Items, Reader};

/// The net change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetChange {
    /// The key.
    pub key: KeyPath,
    /// The first value; `None` if the key did not exist.
    pub from: Option<Value>,
    /// The last value; `None` if the key does not exist.
    pub to: Option<Value>,
}

impl NetChange {
    /// Returns whether a diff shows a key that was written. Two erased values may differ although their
    /// placeholders are equal.
    pub fn differs(&self) -> bool {
        self.from != self.to || self.to.as_ref().is_some_and(Value::is_erased)
    }

    fn size(&self) -> usize {
        self.key.as_bytes().len() + self.from.iter().chain(&self.to).map(Value::len).sum::<usize>()
    }
}

/// The changes at and below a key between two points in time.
#[derive(Debug)]
pub struct Diff {
    /// The second position.
    pub position: Position,
    /// The last entry applied when the request began; none before the first.
    pub applied: Option<LogId>,
    key: KeyPath,
    /// The part of the subtree that is returned; `None` for all of it.
    range: Option<KeyRange>,
    reader: Reader,
    changed: ChangedKeys,
    _permit: Option<ReadPermit>,
}

impl Past {
    /// Returns the changes at and below a key between two points in time, in this machine's applied
    /// state. Relative points in time refer to `now`.
    ///
    /// # Errors
    ///
    /// If a point in time is in the future, or no longer kept, or if the second is before the first.
    pub async fn diff(
        &self,
        key: KeyPath,
        (from, to): (PointInTime, Option<PointInTime>),
        now: LogTime,
        timeout: Duration,
    ) -> Result<Diff, PastError> {
        self.look(Deadline::after(timeout), move |past, reader, view| {
            let reached = Reached::of(&view, now);
            let at = |moment| past.position_at(&reader.events, moment, &reached);
            let newest = || Ok(check_complete(&view.tree).map(|()| view.position)?);
            let (begin, end) = (at(from)?, to.map_or_else(newest, at)?);
            match to {
                Some(to) if end < begin => Err(PastError::Backwards { from, to }),
                Some(_) | None => Diff::of(reader, view, key.clone(), (begin, end)),
            }
        })
        .await
    }
}

impl Diff {
    pub(super) fn of(
        reader: Reader,
        view: View,
        key: KeyPath,
        (begin, end): (Position, Position),
    ) -> Result<Self, PastError> {
        let (applied, permit) = (view.applied, view.into_permit(0));
        let span = EventSpan { after: begin.event, upto: end.event };
        let changed = reader.changed(Subject::Subtree(&key), span)?;
        let diff =
            Self { position: end, applied, key, range: None, reader, changed, _permit: permit };
        // Until the response begins, an error can still be its status.
        diff.changes(None).next().transpose()?;
        Ok(diff)
    }

    /// Limits the changes to a range, if there is one.
    pub fn within(self, range: Option<KeyRange>) -> Self {
        Self { range, ..self }
    }

    /// Lets the changes be read for this long, whatever the timeout of the request is.
    pub fn lasting(mut self, timeout: Duration) -> Self {
        self.reader.deadline = Deadline::after(timeout);
        self
    }

    /// Waits until the changes can be read again after an error.
    pub async fn recover(&mut self, past: &Past, error: PastError) -> Result<(), PastError> {
        self.reader.recover(past, (&self.key, &mut self.changed), error).await
    }

    /// Returns the memory of the reader.
    pub fn hold(&self) -> Hold {
        self.reader.hold.clone()
    }

    /// Returns the changed keys `after` one, in the order of their bytes. It blocks on disk reads.
    pub fn changes(&self, after: Option<KeyPath>) -> Items<'_, NetChange> {
        let reader = &self.reader;
        let found = reader.subtree(&self.changed, &self.key);
        let range = self.range.as_ref();
        let found = found.filter_ok(move |(key, _)| range.is_none_or(|range| range.holds(key)));
        let after = after.map(|key| key.as_bytes().to_vec());
        let found = found.filter_ok(move |(_, changed)| Some(&changed.key) > after.as_ref());
        let found = found.filter_map_ok(|(key, ChangedKey { first, last, .. })| {
            let (existed, exists) =
                (first.effect != Effect::Created, last.effect != Effect::Deleted);
            let unread = (NetChange { key, from: None, to: None }, exists.then_some(last.number));
            (existed || exists).then_some((unread, existed.then_some(first.number)))
        });
        let firsts = reader.read_ahead(
            found,
            usize::MAX,
            |it| it.0.size(),
            |(net, last), event| {
                let change = reader.change(event, true)?;
                net.from = change.event().change.prev().cloned();
                if last.take_if(|last| *last == event).is_some() {
                    net.to = change.event().change.value().cloned();
                }
                Ok(())
            },
        );
        let all = reader.read_ahead(firsts, usize::MAX, NetChange::size, |net, event| {
            reader.change(event, false).map(|it| net.to = it.event().change.value().cloned())
        });
        Box::new(all.filter_ok(NetChange::differs))
    }
}

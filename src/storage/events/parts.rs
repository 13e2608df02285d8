//! Access to single events by their numbers and revisions, in a block or in a pending batch.

use std::sync::Arc;

use etcd_log::{EventNumber, KeyPath, KeyRange, Revision};
use etcd_projections::{KeyChange, KeyState, Position, is_reserved};

use super::block_cache::Caching;
use super::blocks::OpenBlock;
use super::index::{EventSpan, Impact};
use super::pending::Batch;
use super::record::{Record, RecordKind};
use super::store::EventStore;

/// Consecutive records.
pub(super) enum StoredPart {
    Memory(Arc<Batch>),
    /// A block, and the last event up to which files are used.
    File(OpenBlock, EventNumber),
}

/// An event without its key and its values.
struct EventHead {
    position: Position,
    revision: Revision,
}

impl StoredPart {
    pub(super) fn last_event(&self) -> EventNumber {
        match self {
            Self::Memory(batch) => batch.after.event,
            Self::File(block, limit) => block.place.after.event.min(*limit),
        }
    }

    fn span(&self) -> EventSpan {
        let before = match self {
            Self::Memory(batch) => batch.before,
            Self::File(block, _) => block.place.before,
        };
        EventSpan { after: before.event, upto: self.last_event() }
    }

    /// Visits the changes of a range among some events, in order. Returns
    /// the event up to which it has looked.
    pub(super) fn visit_changes(
        &self,
        span: EventSpan,
        range: &KeyRange,
        mut visit: impl FnMut(&KeyPath, EventNumber, Impact),
    ) -> EventNumber {
        let span = EventSpan { upto: span.upto.min(self.last_event()), ..span };
        let mut visit = |key, position: Position, impact| {
            if let (Some(key), true) = (key, span.contains(position.event)) {
                visit(key, position.event, impact);
            }
        };
        match self {
            Self::Memory(batch) => {
                let changes = batch.records().iter().filter_map(|record| record.change());
                for change in changes.filter(|change| range.holds(&change.event().key)) {
                    let event = change.event();
                    visit(Some(&event.key), event.position(), Impact::of(change));
                }
            }
            Self::File(block, _) => {
                for at in block.decoded.within(range) {
                    let head = &block.decoded.heads()[at];
                    visit(block.decoded.paths()[at].as_ref(), head.position, head.impact);
                }
            }
        }
        span.upto
    }

    fn head(&self, number: EventNumber) -> Option<EventHead> {
        let at = self.find(number);
        Some(match self {
            Self::Memory(batch) => {
                let change = batch.records()[at].change()?;
                EventHead { position: change.event().position(), revision: change.revision() }
            }
            Self::File(block, _) => {
                let head = &block.decoded.heads()[at];
                EventHead { position: head.position, revision: head.revision }
            }
        })
    }

    /// Returns whether clients of etcd v3 do not see an event.
    fn is_internal(&self, number: EventNumber) -> bool {
        let at = self.find(number);
        match self {
            Self::Memory(batch) => batch.records()[at].change().is_none_or(KeyChange::is_internal),
            Self::File(OpenBlock { decoded, .. }, _) => {
                !matches!(decoded.heads()[at].impact, Impact::File(..))
                    || decoded.paths()[at].as_ref().is_some_and(is_reserved)
            }
        }
    }

    /// Returns the place of an event's record.
    fn find(&self, number: EventNumber) -> usize {
        let is_before = |position: Position| position.event < number;
        match self {
            Self::Memory(batch) => batch.records().partition_point(|it| is_before(it.position)),
            Self::File(block, _) => {
                block.decoded.heads().partition_point(|it| is_before(it.position))
            }
        }
    }
}

impl EventStore {
    /// Returns the records around an event; `None` if it is not in the store.
    pub(super) fn part_with(&self, number: EventNumber, caching: Caching) -> Option<StoredPart> {
        let (batch, limit) = {
            let pending = self.pending();
            (pending.first_that(|batch| batch.after.event >= number), pending.first().event)
        };
        if let Some(batch) = batch.filter(|batch| batch.before.event < number) {
            return Some(StoredPart::Memory(batch));
        }
        let (file, place) = self.files().at_event(number).filter(|_| number <= limit)?;
        Some(StoredPart::File(self.open_block(&file, &place, caching)?, limit))
    }

    /// Returns the key that an event has changed, as it was before; `None` if the event is not in the
    /// store, or has created the key. Unless `needs_value`, the value may be left empty.
    pub fn replaced_by(&self, number: EventNumber, needs_value: bool) -> Option<KeyState> {
        let mask = self.mask();
        let record = self.record_of(number, Caching::Outline, needs_value)?;
        let change = record.change()?;
        match mask.of_event(change.event()) {
            Some(erasure) => change.erase(&erasure.command, false).before(),
            None => change.before(),
        }
    }

    /// Returns the change of an event; `None` if it is not in the store. Unless `needs_previous`, the previous
    /// value may be left empty.
    pub fn change(&self, number: EventNumber, needs_previous: bool) -> Option<KeyChange> {
        let mask = self.mask();
        let mut record = self.record_of(number, Caching::Whole, needs_previous)?;
        self.hide(&mask, &mut record).ok()?;
        if let RecordKind::Change(change) = record.kind { Some(change) } else { None }
    }

    fn record_of(
        &self,
        number: EventNumber,
        caching: Caching,
        needs_previous: bool,
    ) -> Option<Record> {
        let part = self.part_with(number, caching)?;
        let at = part.find(number);
        match &part {
            StoredPart::Memory(batch) => Some(batch.records()[at].clone()),
            StoredPart::File(block, _) => self.record(block, at, needs_previous),
        }
    }

    /// Returns the position after the last event up to a revision; `None` if it is not in the store.
    /// The search is between `oldest`, after which all events must be stored, and `newest`, an event with
    /// a later revision. Reads at most two blocks, except in files of format 0.
    pub fn position_at_revision(
        &self,
        revision: Revision,
        oldest: Position,
        newest: (EventNumber, Revision),
    ) -> Option<Position> {
        let compared = self.pending().first();
        let (earlier, later) = self.files().around_revision(revision, compared);
        let mut low = earlier.map_or(oldest.event, |event| event.max(oldest.event)).0;
        let (EventNumber(mut high), mut high_revision) = later.map_or(newest, |it| it.min(newest));
        let (mut is_estimate, mut part) = (true, None);
        let mut head = |number| {
            let number = EventNumber(number);
            let last = part.take().filter(|it: &StoredPart| it.span().contains(number));
            part.insert(last.or_else(|| self.part_with(number, Caching::Outline))?).head(number)
        };
        while low + 1 < high {
            let middle = if is_estimate {
                // Each of the revisions in between has at least one event, and most have only that.
                high.saturating_sub(high_revision.0 - revision.0).max(low + 1)
            } else {
                low.midpoint(high)
            };
            let found = head(middle)?.revision;
            if found <= revision {
                // If the estimate was right, the next one confirms it.
                (low, is_estimate) =
                    (middle, !is_estimate || found == revision && middle > low + 1);
            } else {
                (high, high_revision, is_estimate) = (middle, found, !is_estimate);
            }
        }
        if low == oldest.event.0 {
            return Some(oldest);
        }
        Some(head(low)?.position)
    }

    /// Returns the first revision whose changes all begin with an event or follow it; `None` if the event is
    /// not in the store. It must be the first of its command.
    pub fn first_revision_from(&self, number: EventNumber) -> Option<Revision> {
        let part = self.part_with(number, Caching::Outline)?;
        let revision = part.head(number)?.revision;
        Some(if part.is_internal(number) { revision.next() } else { revision })
    }
}

//! The events in the responses to a watch: its filters, and the fragments of a large response.

use etcd_base::v3_messages::{
    Event, EventType, FilterType, KeyValue, WatchCreateRequest, WatchResponse,
};
use etcd_log::{EventNumber, Revision, Value};
use etcd_projections::{KeyChange, TreeChange};
use prost::Message as _;

use super::range::{key_value, signed};

/// The size of a fragment of several events at most. It leaves room for their other fields in a message
/// of 2 MiB.
const FRAGMENT_BYTES: usize = 3 << 19;

/// What a client wants to know of the changes.
#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "the protocol has them")]
pub(super) struct Options {
    has_puts: bool,
    has_deletes: bool,
    prev_kv: bool,
    /// The first readable revision when the watch was created. The values before it are compacted.
    compacted: Option<Revision>,
    fragment: bool,
    pub(super) progress_notify: bool,
}

impl Options {
    pub(super) fn of(request: &WatchCreateRequest, compacted: Option<Revision>) -> Self {
        let has = |filter: FilterType| !request.filters.contains(&(filter as i32));
        Self {
            has_puts: has(FilterType::NoPut),
            has_deletes: has(FilterType::NoDelete),
            prev_kv: request.prev_kv,
            compacted,
            fragment: request.fragment,
            progress_notify: request.progress_notify,
        }
    }

    /// Returns the wanted changes, in several parts if they are large and the client accepts fragments.
    pub(super) fn split(self, changes: &[KeyChange]) -> Vec<Fragment<'_>> {
        let mut parts: Vec<Fragment<'_>> = Vec::new();
        for change in changes.iter().filter(|change| self.wants(change)) {
            let bytes = change.event().size();
            match parts.last_mut() {
                Some(last) if !self.fragment || last.bytes + bytes <= FRAGMENT_BYTES => {
                    last.changes.push(change);
                    last.bytes += bytes;
                }
                _ => parts.push(Fragment { changes: vec![change], bytes }),
            }
        }
        parts
    }

    /// Removes all changes from the first revision on that would show an erased value. If there is one,
    /// returns the revision after it and after those like it that follow directly.
    pub(super) fn truncate_at_erased(self, changes: &mut Vec<KeyChange>) -> Option<Revision> {
        let needs_erased = |change: &KeyChange| {
            self.wants(change) && change.event().change.value().is_some_and(Value::is_erased)
        };
        let first = changes.iter().find(|change| needs_erased(change))?.revision();
        let rest = changes.split_off(changes.partition_point(|change| change.revision() < first));
        let revisions = rest.chunk_by(|one, next| one.revision() == next.revision());
        let last = revisions.take_while(|revision| revision.iter().any(needs_erased)).last();
        Some(last.map_or(first, |last| last[0].revision()).next())
    }

    /// An erased previous value is omitted, like a compacted one.
    fn shows_previous(self, change: &KeyChange) -> bool {
        self.prev_kv
            && Some(change.revision()) > self.compacted
            && !change.event().change.prev().is_some_and(Value::is_erased)
    }

    fn wants(self, change: &KeyChange) -> bool {
        let is_put = matches!(change.event().change, TreeChange::Set { .. });
        if is_put { self.has_puts } else { self.has_deletes }
    }
}

/// The changes of one response.
#[derive(Default)]
pub(super) struct Fragment<'c> {
    changes: Vec<&'c KeyChange>,
    /// Their approximate size.
    pub(super) bytes: usize,
}

impl Fragment<'_> {
    pub(super) fn count(&self) -> usize {
        self.changes.len()
    }

    pub(super) fn events(&self, options: Options) -> Vec<Event> {
        self.changes.iter().map(|change| event(change, options.shows_previous(change))).collect()
    }
}

/// The events of the last fragment as protobuf, for the other watches that the same changes have woken.
#[derive(Default)]
pub(super) struct EncodedEvents {
    /// Their numbers, and whether each has its previous value.
    events: Vec<(EventNumber, bool)>,
    bytes: Vec<u8>,
}

impl EncodedEvents {
    /// Returns the events of a fragment as a field of a response.
    pub(super) fn of(&mut self, part: &Fragment<'_>, options: Options) -> &[u8] {
        let events = part.changes.iter().map(|it| (it.event().number, options.shows_previous(it)));
        if !events.clone().eq(self.events.iter().copied()) {
            let response = WatchResponse { events: part.events(options), ..Default::default() };
            *self = Self { events: events.collect(), bytes: response.encode_to_vec() };
        }
        &self.bytes
    }
}

/// Converts a change.
pub(super) fn event(change: &KeyChange, has_previous: bool) -> Event {
    let prev_kv = has_previous.then(|| change.before()).flatten().map(|it| key_value(&it, false));
    let (kind, kv) = if let Some(after) = change.after() {
        (EventType::Put, key_value(&after, false))
    } else {
        let (key, mod_revision) = (change.key().as_bytes().to_vec(), signed(change.revision().0));
        (EventType::Delete, KeyValue { key, mod_revision, ..KeyValue::default() })
    };
    Event { kind: kind as i32, kv: Some(kv), prev_kv }
}

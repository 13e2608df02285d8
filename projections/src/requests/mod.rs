//! Request ids: the recorded results of idempotent commands.
//!
//! ```text
//! id ─▶ index ─▶ result: an event, or the reason of a refusal
//!       oldest ··· newest       ids are evicted by age and number, results also by size
//! ```
//!
//! A retry with the same id gets the recorded result and changes nothing (Raft, section 8). Ids
//! are kept for ten minutes of logged time, up to a maximum number. If a result has been evicted
//! before its id, the log still contains it. These limits, and the way in which sizes are counted,
//! are part of the log format: all machines must evict the same ids.
//!
//! A machine that does not know the outcome of a command proposes it again. If any id used since
//! its first attempt has been evicted, it may have been this one. Then the command is rejected,
//! because it may have already run.
//!
//! Users have separate ids, so guessing the id of another user has no effect. The exception is a
//! change of the setting: ids used while authentication was disabled are valid for all users, and
//! vice versa.
//!
//! A restore that was rejected because another command came in between is not recorded. It is
//! computed again and retried under the same id.
//!
//! After an erasure, the retry of any earlier write still runs only once. But a refusal no longer has its reason, and
//! a different write with the same id is taken for a retry.

mod id_index;

use std::sync::Arc;

use etcd_log::{IdempotentCommand, Index, LogTime, RequestId, UserName};
use imbl::Vector;
use xxhash_rust::xxh3::xxh3_128;

use crate::model::commit::Commit;
use crate::model::event::{TreeChange, TreeEvent};
use crate::model::position::Position;
use crate::model::refusal::Refusal;
use crate::model::request::{RecordedResult, RequestRecord, Requested};
use crate::model::system_keys::attachment_of;
use id_index::IdIndex;

/// The request ids and the recorded results of their commands.
#[derive(Clone, Debug, Default)]
pub struct Requests {
    position: Position,
    /// The index from ids to commands.
    first: IdIndex,
    /// The records, oldest first.
    pub(crate) records: Vector<Arc<RequestRecord>>,
    /// The number of the oldest records whose results have been evicted.
    evicted: usize,
    /// The total length of the texts in the other results, in bytes.
    bytes: usize,
    /// The newest command whose id has been evicted; 0 if there is none.
    forgotten: Index,
}

impl Requests {
    /// The time after which an id is evicted, in seconds of logged time.
    pub const SECONDS: u64 = 600;

    /// The maximum number of ids.
    pub const MAX_IDS: usize = 100_000;

    /// The maximum total length of the texts in the results, in bytes.
    pub const MAX_BYTES: usize = 32 << 20;

    /// Returns the total length of the texts in the results, in bytes.
    pub fn size(&self) -> usize {
        self.bytes
    }

    /// Returns the record of the first command with this id; `None` if the id is unknown or has
    /// expired at the logged time. `by` is the authenticated user.
    pub fn get(
        &self,
        by: Option<&UserName>,
        id: &RequestId,
        time: LogTime,
    ) -> Option<&RequestRecord> {
        self.last(by, id).filter(|record| !has_lapsed(record, time))
    }

    /// Returns the latest record of an id that applies to a user, whether it has expired or not.
    fn last(&self, by: Option<&UserName>, id: &RequestId) -> Option<&RequestRecord> {
        let find = |by| {
            let index = self.first.get(hash(by, id))?;
            let at = self.records.binary_search_by_key(&index, |record| record.index).ok()?;
            Some(&*self.records[at]).filter(|record| record.request.id == *id)
        };
        let Some(user) = by else { return find(None) };
        let is_by = |record: &&RequestRecord, by| record.request.by.as_ref() == by;
        let own = find(by).filter(|record| is_by(record, Some(user)));
        own.or_else(|| find(None).filter(|record| is_by(record, None)))
    }

    /// Refuses a command unless its request id is new.
    pub(crate) fn permit(
        &self,
        by: Option<&UserName>,
        asked: &IdempotentCommand,
        time: LogTime,
    ) -> Result<(), Refusal> {
        match self.get(by, &asked.id, time) {
            Some(first) if first.request.hash.agrees_with(asked.hash) => {
                Err(Refusal::Repeated(Arc::new(first.clone())))
            }
            Some(_) => Err(Refusal::RequestIdUsed),
            None => {
                let lapsed = self.last(by, &asked.id).map_or(Index(0), |record| record.index);
                let is_forgotten = asked.since < self.forgotten.max(lapsed);
                if is_forgotten { Err(Refusal::RequestForgotten) } else { Ok(()) }
            }
        }
    }

    /// Returns the newest command whose id has been evicted; 0 if there is none.
    pub fn forgotten(&self) -> Index {
        self.forgotten
    }

    /// Returns all records, oldest first.
    pub fn records(&self) -> impl Iterator<Item = &RequestRecord> {
        self.records.iter().map(Arc::as_ref)
    }

    /// Returns the number of ids.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns whether there are no ids.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Restores the ids from their records, oldest first. Returns `None` if their order is invalid.
    pub(crate) fn restore(
        position: Position,
        forgotten: Index,
        records: impl IntoIterator<Item = Arc<RequestRecord>>,
    ) -> Option<Self> {
        let mut requests = Self { position, forgotten, ..Self::default() };
        let mut last = (forgotten, LogTime::default());
        for record in records {
            let (index, time) = (record.index, record.time);
            let follows = index > last.0 && time >= last.1;
            let is_later = index > position.index || time > position.time;
            let Requested { id, by, .. } = &*record.request;
            if !follows || is_later || requests.last(by.as_ref(), id).is_some() {
                return None;
            }
            last = (index, time);
            requests.push(record);
        }
        Some(requests)
    }

    pub(crate) fn apply(&mut self, commit: &Commit) {
        self.position = commit.position;
        if let Some(request) = &commit.request {
            let mut events = commit.events();
            match (&commit.result, events.next()) {
                (Ok(_), Some(first)) => self.record(request, Ok(first)),
                (Ok(_), None) => {}
                (Err(refusal), _) => self.record(request, Err(refusal)),
            }
            events.for_each(|event| self.count(event));
        }
        self.evict();
    }

    /// Records the first event or the refusal of the last command.
    fn record(&mut self, request: &Arc<Requested>, result: Result<&Arc<TreeEvent>, &Refusal>) {
        let (result, changed) = match result {
            Ok(event) => (RecordedResult::Succeeded(Arc::clone(event)), changed(event)),
            Err(refusal) if refusal.is_recorded() => (RecordedResult::Refused(refusal.clone()), 0),
            Err(_) => return,
        };
        let Position { index, time, .. } = self.position;
        // The records are searched by index.
        assert!(self.records.back().is_none_or(|last| last.index < index), "not after {index}");
        let request = Arc::clone(request);
        self.push(Arc::new(RequestRecord { request, index, time, result, changed }));
    }

    /// Counts an event, if it is a further one of the last recorded command. An expiry has the index of
    /// that command too, and a later time.
    fn count(&mut self, event: &TreeEvent) {
        let last = self.records.back().map(|last| (last.index, last.time));
        if changed(event) > 0 && last == Some((event.index, event.time)) {
            let last = self.record_mut(self.records.len() - 1);
            last.changed = last.changed.saturating_add(1);
        }
    }

    /// Evicts ids that are too old or too many, and results that exceed the size limit.
    fn evict(&mut self) {
        while let Some(oldest) = self.records.front() {
            if self.records.len() <= Self::MAX_IDS && !has_lapsed(oldest, self.position.time) {
                break;
            }
            self.bytes -= oldest.result.size();
            self.evicted = self.evicted.saturating_sub(1);
            self.forgotten = oldest.index;
            self.records.pop_front();
        }
        while self.bytes > Self::MAX_BYTES {
            let size = self.records[self.evicted].result.size();
            if size > 0 {
                self.record_mut(self.evicted).result = RecordedResult::Evicted;
                self.bytes -= size;
            }
            self.evicted += 1;
        }
    }

    /// Erases the records up to a command. All are affected, since a refusal does not name its key.
    pub(crate) fn erase(&mut self, upto: Index) {
        let count = self.records().take_while(|record| record.index <= upto).count();
        for at in 0..count {
            self.bytes -= self.records[at].result.size();
            self.record_mut(at).erase();
        }
        self.evicted = self.evicted.max(count);
    }

    fn push(&mut self, record: Arc<RequestRecord>) {
        self.bytes += record.result.size();
        let Requested { id, by, .. } = &*record.request;
        self.first.insert(hash(None, id), record.index, self.forgotten);
        if by.is_some() {
            self.first.insert(hash(by.as_ref(), id), record.index, self.forgotten);
        }
        if record.result == RecordedResult::Evicted {
            self.evicted = self.records.len() + 1;
        }
        self.records.push_back(record);
    }

    fn record_mut(&mut self, at: usize) -> &mut RequestRecord {
        Arc::make_mut(&mut self.records[at])
    }
}

/// Returns how many keys an event changed, as reported to clients.
fn changed(event: &TreeEvent) -> u32 {
    let is_key = matches!(event.change, TreeChange::Set { .. } | TreeChange::Delete { .. });
    u32::from(is_key && attachment_of(&event.key).is_none())
}

/// Returns the hash of an id for a user. Without a user, the hash finds the last command with the
/// id, of any user.
fn hash(by: Option<&UserName>, id: &RequestId) -> u128 {
    match by {
        None => xxh3_128(id.as_str().as_bytes()),
        // Request ids contain no spaces, so this is unambiguous.
        Some(user) => xxh3_128([user.as_str(), " ", id.as_str()].concat().as_bytes()),
    }
}

fn has_lapsed(record: &RequestRecord, time: LogTime) -> bool {
    record.time.plus_seconds(Requests::SECONDS) < time
}

#[cfg(test)]
mod tests;

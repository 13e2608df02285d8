//! Which leader has written which entries: the part of the history that outlasts its deletion.
//!
//! Two machines compare their histories by it, before a checkpoint replaces the log of one (`contradiction`). The table
//! has only what was applied, here or by the sender of a checkpoint, so it may have gaps.

use std::collections::VecDeque;

use etcd_log::{LogId, RaftIndex};
use serde::{Deserialize, Serialize};

use crate::peers::Landmark;

/// The number of leaders that are kept. That is years of restarts, and less than 300 kB.
const MAX_SPANS: usize = 1000;

/// The leaders of a history, in the order of the log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::consensus) struct TermTable {
    spans: VecDeque<Span>,
}

/// Consecutive entries of one leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Span {
    first: RaftIndex,
    last: LogId,
    /// Its first entry with a time. That tells two histories apart in which one machine has led in the same term.
    first_batch: Option<Landmark>,
}

impl Span {
    fn is_by_leader_of(&self, id: LogId) -> bool {
        (self.last.term, self.last.node) == (id.term, id.node)
    }
}

impl TermTable {
    /// Decodes what follows the offer of a checkpoint. Anything else is an empty table.
    pub(in crate::consensus) fn decode(payload: &[u8]) -> Self {
        serde_json::from_slice(payload).unwrap_or_default()
    }

    pub(in crate::consensus) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it is plain data")
    }

    /// Notes the entry that was applied last. The table ends there, even if its file was newer than the log.
    pub(in crate::consensus) fn note_applied(&mut self, applied: Landmark) {
        let id = applied.entry;
        let batch = applied.time.map(|_| applied);
        self.cut_before(id.index);
        if let Some(span) = self.spans.back_mut().filter(|span| span.is_by_leader_of(id)) {
            span.last = id;
            span.first_batch = span.first_batch.or(batch);
            return;
        }
        self.spans.push_back(Span { first: id.index, last: id, first_batch: batch });
        self.forget_oldest();
    }

    /// Fills in what precedes this table from another one, if that has the entry with which this one begins.
    pub(in crate::consensus) fn inherit(&mut self, mut other: Self) {
        let Some(&oldest) = self.spans.front() else { return };
        let first = LogId { index: oldest.first, ..oldest.last };
        if other.at_or_before(first.index).is_none_or(|found| found.entry != first) {
            return;
        }

        other.cut_before(first.index);
        if let Some(beginning) = other.spans.pop_back_if(|span| span.is_by_leader_of(first)) {
            let first_batch = beginning.first_batch.or(oldest.first_batch);
            self.spans[0] = Span { first: beginning.first, last: oldest.last, first_batch };
        }
        other.spans.append(&mut self.spans);
        self.spans = other.spans;
        self.forget_oldest();
    }

    /// Returns the entry at an index, or else the last known one before it.
    pub(in crate::consensus) fn at_or_before(&self, index: RaftIndex) -> Option<Landmark> {
        let span = self.spans.iter().rfind(|span| span.first <= index)?;
        let id = LogId { index: index.min(span.last.index), ..span.last };
        let batch = span.first_batch.filter(|batch| batch.entry == id);
        Some(batch.unwrap_or(Landmark::at(id)))
    }

    /// Returns the last entry.
    pub(in crate::consensus) fn last(&self) -> Option<LogId> {
        self.spans.back().map(|span| span.last)
    }

    /// Returns whether the leader that has written an entry is the last one that the table has before it.
    pub(in crate::consensus) fn leads_up_to(&self, id: LogId) -> bool {
        let span = self.spans.iter().rfind(|span| span.first <= id.index);
        span.is_some_and(|span| span.is_by_leader_of(id))
    }

    /// Returns the first batch of a leader in the other table that contradicts this one.
    pub(in crate::consensus) fn first_contradiction(&self, other: &Self) -> Option<Landmark> {
        let mut batches = other.spans.iter().take(MAX_SPANS).filter_map(|span| span.first_batch);
        batches.find(|batch| {
            self.at_or_before(batch.entry.index).is_some_and(|own| own.contradicts(*batch))
        })
    }

    /// Removes the entry at an index, and all later ones.
    fn cut_before(&mut self, index: RaftIndex) {
        while self.spans.pop_back_if(|span| span.first >= index).is_some() {}
        // What remains begins before the index, so that is not zero.
        if let Some(span) = self.spans.back_mut() {
            span.last.index = span.last.index.min(RaftIndex(index.0 - 1));
            span.first_batch.take_if(|batch| batch.entry.index >= index);
        }
    }

    fn forget_oldest(&mut self) {
        let excess = self.spans.len().saturating_sub(MAX_SPANS);
        self.spans.drain(..excess);
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use etcd_log::{LogTime, NodeId, Term};

    use super::*;

    fn id(index: u64, term: u64) -> LogId {
        LogId { term: Term(term), node: NodeId(1), index: RaftIndex(index) }
    }

    /// Applies the entries of a term. All but the first are batches with this time.
    fn apply(table: &mut TermTable, entries: RangeInclusive<u64>, term: u64, time: u64) {
        let first = *entries.start();
        for index in entries {
            let time = (index > first).then_some(LogTime(time));
            table.note_applied(Landmark { entry: id(index, term), time });
        }
    }

    fn ids_at<const N: usize>(table: &TermTable, indexes: [u64; N]) -> [Option<LogId>; N] {
        indexes.map(|index| table.at_or_before(RaftIndex(index)).map(|found| found.entry))
    }

    #[test]
    fn table_names_only_entries_that_were_applied() {
        let mut table = TermTable::default();
        apply(&mut table, 3..=5, 1, 0);
        apply(&mut table, 8..=9, 4, 0);
        assert_eq!(
            ids_at(&table, [2, 4, 7, 8, 20]),
            [None, Some(id(4, 1)), Some(id(5, 1)), Some(id(8, 4)), Some(id(9, 4))]
        );
    }

    /// A copy of a running machine may have a file that is newer than its log.
    #[test]
    fn table_forgets_what_the_log_does_not_continue_with() {
        let mut table = TermTable::default();
        apply(&mut table, 0..=9, 1, 0);
        apply(&mut table, 10..=19, 3, 0);
        apply(&mut table, 5..=6, 2, 0);
        assert_eq!(ids_at(&table, [4, 5, 15]), [Some(id(4, 1)), Some(id(5, 2)), Some(id(6, 2))]);
    }

    #[test]
    fn table_inherits_only_from_its_own_history() {
        let mut senders = TermTable::default();
        apply(&mut senders, 0..=9, 1, 0);
        apply(&mut senders, 10..=19, 3, 7);
        apply(&mut senders, 20..=29, 4, 0);

        let mut table = TermTable::default();
        apply(&mut table, 15..=16, 3, 8);
        table.inherit(TermTable::decode(&senders.encode()));
        assert_eq!(ids_at(&table, [4, 10, 25]), [Some(id(4, 1)), Some(id(10, 3)), Some(id(16, 3))]);
        assert_eq!(table.at_or_before(RaftIndex(11)).unwrap().time, Some(LogTime(7)));

        let mut strangers = TermTable::default();
        apply(&mut strangers, 15..=16, 2, 0);
        strangers.inherit(senders);
        assert_eq!(ids_at(&strangers, [4, 15]), [None, Some(id(15, 2))]);
    }

    #[test]
    fn machine_that_has_led_twice_in_one_term_has_written_two_histories() {
        let table = |time| {
            let mut table = TermTable::default();
            apply(&mut table, 0..=9, 1, 0);
            apply(&mut table, 10..=19, 3, time);
            apply(&mut table, 20..=29, 4, 9);
            table
        };
        let contradiction = |other| table(7).first_contradiction(&other).map(|found| found.entry);
        assert_eq!(contradiction(table(7)), None);
        assert_eq!(contradiction(TermTable::decode(b"")), None);
        assert_eq!(contradiction(table(8)), Some(id(11, 3)));
    }
}

//! Outcomes of recently applied entries, from which the commands that wait for them are answered.
//!
//! It makes no difference whether this machine proposed a command to Raft, or forwarded it to the
//! leader. Outcomes are kept from the moment at which the oldest waiting command began to wait, up
//! to a size limit, so that a missing response costs no memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use etcd_log::{Index, RaftIndex, Revision};
use etcd_projections::{BatchRevisions, Outcome, OutcomeKind, Rejection, of_commands};

use crate::util::lock::lock;

/// The approximate limit of the outcomes kept. Those of the last entry are always kept. This is
/// enough for several round trips to the leader.
const MAX_BYTES: usize = 64 << 20;

/// The result of a command, for its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandResult {
    /// Its first outcome.
    pub outcome: Outcome,
    /// The revision directly after it. The state may have a later one by the time this is read.
    pub revision: Revision,
}

/// The state before an entry, as far as the results of its commands depend on it.
#[derive(Clone, Copy, Debug, Default)]
pub struct BeforeEntry {
    /// The index of the last command.
    pub index: Index,
    /// The revision.
    pub revision: Revision,
}

/// The outcomes of recent entries. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct RecentOutcomes {
    buffer: Arc<Mutex<OutcomeBuffer>>,
}

#[derive(Debug, Default)]
struct OutcomeBuffer {
    /// The number of tickets, by the value of `noted` when they were taken.
    waiting: BTreeMap<u64, usize>,
    /// The number of entries noted so far.
    noted: u64,
    bytes: usize,
    entries: VecDeque<EntryResults>,
}

/// The results of the commands of an entry.
#[derive(Debug)]
struct EntryResults {
    entry: RaftIndex,
    /// The first outcome of each command.
    outcomes: Arc<Vec<Outcome>>,
    /// The revision after each command.
    revisions: Vec<Revision>,
}

/// Keeps the outcomes of all entries that are applied while it exists.
#[derive(Debug)]
pub struct Ticket {
    outcomes: RecentOutcomes,
    since: u64,
}

impl RecentOutcomes {
    /// Begins to keep outcomes.
    pub fn take_ticket(&self) -> Ticket {
        let mut buffer = lock(&self.buffer);
        let since = buffer.noted;
        *buffer.waiting.entry(since).or_default() += 1;
        Ticket { outcomes: self.clone(), since }
    }

    /// Notes the outcomes of an entry, and the revisions of its events.
    pub fn note(
        &self,
        entry: RaftIndex,
        before: BeforeEntry,
        outcomes: &Arc<Vec<Outcome>>,
        revisions: &BatchRevisions,
    ) {
        let last = before.index;
        let mut buffer = lock(&self.buffer);
        if buffer.waiting.is_empty() {
            return;
        }
        // Expiries, and further events of a restore, answer no command.
        let answers = match of_commands(last, outcomes).count() {
            // An entry without commands must not evict answers that are about to be read.
            0 => return,
            count if count == outcomes.len() => Arc::clone(outcomes),
            _ => Arc::new(of_commands(last, outcomes).cloned().collect()),
        };
        buffer.noted += 1;
        buffer.bytes += size(&answers);
        let revisions = revisions_after_commands(before, outcomes, revisions);
        buffer.entries.push_back(EntryResults { entry, outcomes: answers, revisions });
        // The last entry stays: its waiters have not read it yet.
        while buffer.bytes > MAX_BYTES && buffer.entries.len() > 1 {
            buffer.evict_oldest();
        }
    }
}

impl OutcomeBuffer {
    /// Evicts the oldest entry.
    fn evict_oldest(&mut self) {
        self.bytes -= self.entries.pop_front().map_or(0, |entry| size(&entry.outcomes));
    }
}

/// Returns the revision after each command of an entry.
fn revisions_after_commands(
    before: BeforeEntry,
    outcomes: &[Outcome],
    revisions: &BatchRevisions,
) -> Vec<Revision> {
    let mut current = before.revision;
    let by_index = outcomes.chunk_by(|one, next| one.position.index == next.position.index);
    let after = by_index.filter_map(|outcomes| {
        let last = outcomes.last()?.position;
        // An event of an earlier entry is not among these, and yields the lowest revision.
        current = current.max(revisions.of(last.event).revision);
        // Expiries have the index of the command before them.
        (last.index > before.index).then_some(current)
    });
    after.collect()
}

fn size(outcomes: &[Outcome]) -> usize {
    let size = |outcome: &Outcome| match &outcome.what {
        OutcomeKind::Event(event) | OutcomeKind::Rejection(Rejection::Refreshed(event)) => {
            event.size()
        }
        OutcomeKind::Rejection(Rejection::TestFailed { found, expected }) => {
            128 + found.len() + expected.len()
        }
        OutcomeKind::Rejection(_) | OutcomeKind::Tick => 128,
    };
    outcomes.iter().map(size).sum()
}

impl Ticket {
    /// Returns the results of `count` commands of an entry, after the first `skip`. Returns `None`
    /// if the entry was applied before the ticket was taken, was evicted, or was part of a received
    /// checkpoint.
    pub fn results(
        &self,
        entry: RaftIndex,
        skip: usize,
        count: usize,
    ) -> Option<Vec<CommandResult>> {
        // A tick has no commands, and maybe no outcome.
        if count == 0 {
            return Some(Vec::new());
        }
        let commands = skip..skip.checked_add(count)?;
        let buffer = lock(&self.outcomes.buffer);
        let at = buffer.entries.binary_search_by_key(&entry, |results| results.entry).ok()?;
        let EntryResults { outcomes, revisions, .. } = &buffer.entries[at];
        let results = outcomes.get(commands.clone())?.iter().cloned().zip(&revisions[commands]);
        Some(results.map(|(outcome, &revision)| CommandResult { outcome, revision }).collect())
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut buffer = lock(&self.outcomes.buffer);
        if let Some(count) = buffer.waiting.get_mut(&self.since) {
            *count -= 1;
            if *count == 0 {
                buffer.waiting.remove(&self.since);
            }
        }
        let oldest = buffer.waiting.first_key_value().map_or(buffer.noted, |(since, _)| *since);
        // The last entry noted is the last one kept.
        while buffer.entries.len() as u64 > buffer.noted - oldest {
            buffer.evict_oldest();
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_projections::{OutcomeKind, Position};

    use super::*;

    fn outcomes(first: u64, count: u64) -> Vec<Outcome> {
        let position = |index| Position { index: Index(index), ..Position::default() };
        let outcome = |index| Outcome::new(position(index), OutcomeKind::Tick);
        (first..first + count).map(outcome).collect()
    }

    fn note(buffer: &RecentOutcomes, entry: u64, outcomes: Vec<Outcome>) {
        let last = Index(outcomes[0].position.index.0 - 1);
        note_after(buffer, entry, last, outcomes);
    }

    fn note_after(buffer: &RecentOutcomes, entry: u64, index: Index, outcomes: Vec<Outcome>) {
        let before = BeforeEntry { index, ..BeforeEntry::default() };
        buffer.note(RaftIndex(entry), before, &Arc::new(outcomes), &BatchRevisions::default());
    }

    impl Ticket {
        fn outcomes(&self, entry: RaftIndex, skip: usize, count: usize) -> Option<Vec<Outcome>> {
            let results = self.results(entry, skip, count)?;
            Some(results.into_iter().map(|result| result.outcome).collect())
        }
    }

    #[test]
    fn outcomes_are_kept_for_a_ticket() {
        let buffer = RecentOutcomes::default();
        note(&buffer, 1, outcomes(1, 2));
        let ticket = buffer.take_ticket();
        assert_eq!(ticket.outcomes(RaftIndex(1), 0, 1), None);
        note(&buffer, 2, outcomes(3, 4));
        assert_eq!(ticket.outcomes(RaftIndex(2), 1, 2), Some(outcomes(4, 2)));
        assert_eq!(ticket.outcomes(RaftIndex(2), 3, 2), None);
        assert_eq!(ticket.outcomes(RaftIndex(2), usize::MAX, 2), None);
        drop(ticket);
        assert_eq!(buffer.take_ticket().outcomes(RaftIndex(2), 0, 1), None);
    }

    /// A tick, for example, expires keys before the next batch.
    #[test]
    fn only_the_outcomes_of_commands_are_kept() {
        let buffer = RecentOutcomes::default();
        let ticket = buffer.take_ticket();
        let with_expiries = [outcomes(4, 1), outcomes(4, 1), outcomes(5, 2)].concat();
        note_after(&buffer, 1, Index(4), with_expiries);
        note_after(&buffer, 2, Index(6), outcomes(6, 1));
        assert_eq!(ticket.outcomes(RaftIndex(1), 0, 2), Some(outcomes(5, 2)));
        assert_eq!(ticket.outcomes(RaftIndex(1), 2, 1), None);
        assert_eq!(ticket.outcomes(RaftIndex(2), 0, 0), Some(Vec::new()));
        assert_eq!(lock(&buffer.buffer).entries.len(), 1);
    }

    #[test]
    fn outcomes_without_a_ticket_are_evicted() {
        let buffer = RecentOutcomes::default();
        let first = buffer.take_ticket();
        note(&buffer, 1, outcomes(1, 1));
        let second = buffer.take_ticket();
        note(&buffer, 2, outcomes(2, 1));
        drop(first);
        assert_eq!(second.outcomes(RaftIndex(1), 0, 1), None);
        assert_eq!(second.outcomes(RaftIndex(2), 0, 1), Some(outcomes(2, 1)));
        drop(second);
        let buffer = lock(&buffer.buffer);
        assert_eq!((buffer.entries.len(), buffer.bytes), (0, 0));
    }

    #[test]
    fn outcomes_of_one_entry_are_kept_however_large() {
        let buffer = RecentOutcomes::default();
        let ticket = buffer.take_ticket();
        let count = MAX_BYTES as u64 / 128 + 1;
        note(&buffer, 1, outcomes(1, count));
        assert_eq!(ticket.outcomes(RaftIndex(1), 0, 1), Some(outcomes(1, 1)));
        note(&buffer, 2, outcomes(count + 1, 1));
        assert_eq!(ticket.outcomes(RaftIndex(1), 0, 1), None);
        assert_eq!(ticket.outcomes(RaftIndex(2), 0, 1), Some(outcomes(count + 1, 1)));
    }

    #[test]
    fn refused_tests_count_with_their_values() {
        let (found, expected) = ("f".repeat(1000).into(), "e".repeat(500).into());
        let what = OutcomeKind::Rejection(Rejection::TestFailed { found, expected });
        assert_eq!(size(&[Outcome::new(Position::default(), what)]), 1628);
    }

    #[test]
    fn kept_outcomes_are_bounded() {
        let buffer = RecentOutcomes::default();
        let ticket = buffer.take_ticket();
        for entry in 0..600 {
            note(&buffer, entry, outcomes(1, 1000));
        }
        assert_eq!(ticket.outcomes(RaftIndex(0), 0, 1), None);
        assert!(ticket.outcomes(RaftIndex(599), 0, 1000).is_some());
        assert!(lock(&buffer.buffer).bytes <= MAX_BYTES);
    }
}

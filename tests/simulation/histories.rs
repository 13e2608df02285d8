//! All entries that any machine has applied, as a tree. It has a single branch unless a member forgets.
//!
//! ```text
//! 0 ─ 1 ─ 2 ─┬─ 3 ─ 4 ─ 5      m1
//!            └─ 3' ─ 4'        m2 and m3, which were set back to 2
//! ```
//!
//! An id does not identify an entry here: a leader that has forgotten its term may use it again. So each machine is
//! followed through its own log, and the logged time tells two entries with one id apart. A new leader first moves the
//! leases, at the time of the last entry: there, the command does.

use std::collections::BTreeMap;

use etcd_log::{Command, Digest, Entry, LogId, LogStorage, LogTime, MemoryLog, RaftIndex};

/// An applied entry, which stands for the history up to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct History(usize);

#[derive(Debug, Default)]
pub(crate) struct Histories {
    entries: Vec<Applied>,
    by_id: BTreeMap<LogId, Vec<History>>,
    has_branches: bool,
}

#[derive(Debug)]
struct Applied {
    id: LogId,
    /// The logged time after it.
    time: LogTime,
    /// Its command that moves the leases, if it has one. Other commands may be erased.
    shift: Option<Command>,
    before: Option<History>,
    /// The digest of the state after it, once a machine has shown that.
    digest: Option<Digest>,
}

impl Histories {
    /// Returns the history of a process that had the history `from`, and has now applied this entry at this time.
    pub(crate) fn follow(
        &mut self,
        from: Option<History>,
        log: &MemoryLog,
        applied: LogId,
        time: LogTime,
    ) -> Option<History> {
        let first = LogStorage::first(log);
        let mut history = from;
        if self.next_index(from) < first || !has_entry(log, applied) {
            // It has installed a checkpoint, whose sender has applied the same entries.
            if let Some(known) = self.find(applied, |it| it.time == time) {
                return Some(known);
            }
            if !has_entry(log, applied) {
                return from;
            }
            history = self.entries.iter().rposition(|it| it.id.index.next() == first).map(History);
        }

        let new = self.next_index(history)..applied.index.next();
        for entry in log.entries(new, usize::MAX).unwrap() {
            history = Some(self.extend(history, &entry));
        }
        history
    }

    /// Whether two machines have ever applied different entries at one index.
    pub(crate) fn has_branches(&self) -> bool {
        self.has_branches
    }

    /// Whether a history begins with another one.
    pub(crate) fn continues(&self, longer: History, shorter: History) -> bool {
        let mut back = std::iter::successors(Some(longer), |it| self.entries[it.0].before);
        back.find(|it| it.0 <= shorter.0) == Some(shorter)
    }

    /// Whether neither of two histories begins with the other.
    pub(crate) fn contradict(&self, one: History, other: History) -> bool {
        !self.continues(one, other) && !self.continues(other, one)
    }

    /// Returns the digest that was first shown for a history, which may be this one.
    pub(crate) fn first_digest(&mut self, history: History, shown: Digest) -> Digest {
        *self.entries[history.0].digest.get_or_insert(shown)
    }

    fn extend(&mut self, before: Option<History>, entry: &Entry) -> History {
        let time_before = before.map_or(LogTime(0), |it| self.entries[it.0].time);
        let time = entry.batch().map_or(time_before, |batch| batch.time.max(time_before));
        let shift = shift_in(entry);
        let is_same = |it: &Applied| it.before == before && it.time == time && it.shift == shift;
        if let Some(known) = self.find(entry.id, is_same) {
            return known;
        }

        let newest = self.entries.len().checked_sub(1).map(History);
        self.has_branches |= before != newest;
        let new = History(self.entries.len());
        self.entries.push(Applied { id: entry.id, time, shift, before, digest: None });
        self.by_id.entry(entry.id).or_default().push(new);
        new
    }

    fn find(&self, id: LogId, fits: impl Fn(&Applied) -> bool) -> Option<History> {
        self.by_id.get(&id)?.iter().copied().rfind(|it| fits(&self.entries[it.0]))
    }

    fn next_index(&self, history: Option<History>) -> RaftIndex {
        history.map_or(RaftIndex(0), |it| self.entries[it.0].id.index.next())
    }
}

fn shift_in(entry: &Entry) -> Option<Command> {
    let moves_leases =
        |it: &&Command| matches!(it, Command::ShiftLeases { .. } | Command::ExtendLeases { .. });
    entry.batch()?.commands.iter().find(moves_leases).cloned()
}

/// Whether a log has an entry with this id after its installed checkpoint.
fn has_entry(log: &MemoryLog, id: LogId) -> bool {
    let found = log.entries(id.index..id.index.next(), usize::MAX).unwrap_or_default();
    found.first().is_some_and(|entry| entry.id == id)
}

/// Whether a log certainly lacks an entry. An installed checkpoint may contain it.
pub(crate) fn lacks_entry(log: &MemoryLog, id: LogId) -> bool {
    id.index >= LogStorage::first(log) && !has_entry(log, id)
}

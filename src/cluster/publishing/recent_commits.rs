//! The commits of recently applied entries, for the commands and the streams that wait for them.
//!
//! It makes no difference whether this machine proposed a command to Raft, or forwarded it to the
//! leader. Commits are kept from the moment at which the oldest ticket was taken, up to a size limit,
//! so that a missing response costs no more memory than that.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use etcd_base::memory::{Memory, Pool};
use etcd_base::util::lock::lock;
use etcd_log::RaftIndex;
use etcd_projections::{Bookmark, Commit, KeyTree};

/// The approximate limit of the commits kept. Those of the last entry are always kept. This is enough
/// for several round trips to the leader.
const MAX_BYTES: usize = 256 << 20;

/// The limit while the machine has no memory left, or reads wait for some.
pub const MIN_BYTES: usize = 32 << 20;

/// Up to this many entries, one without commands evicts none: their commands may not have read them yet.
const FEW_ENTRIES: usize = 64;

/// What the keys before a transaction count: the parts of the tree that later changes have to copy.
const KEYS_BYTES: usize = 64 << 10;

/// A commit, with all that the response to its command needs.
#[derive(Clone, Debug)]
pub struct Receipt {
    /// The commit.
    pub commit: Arc<Commit>,
    /// The keys before it, if it is a transaction that reads. Copying them takes O(1), so a response of
    /// any size can be made outside the apply path.
    pub keys_before: Option<Arc<KeyTree>>,
}

impl Receipt {
    pub fn new(commit: Commit, keys_before: Option<KeyTree>) -> Self {
        Self { commit: Arc::new(commit), keys_before: keys_before.map(Arc::new) }
    }

    fn size(&self) -> usize {
        self.commit.size() + self.keys_before.as_ref().map_or(0, |_| KEYS_BYTES)
    }
}

/// The commits of recent entries. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct RecentCommits {
    buffer: Arc<Mutex<Buffer>>,
}

#[derive(Debug)]
struct Buffer {
    memory: Memory,
    /// The number of tickets, by the value of `noted` from which on they need entries.
    waiting: BTreeMap<u64, usize>,
    /// How many of them are for batches that this machine proposes. As many of the last entries are never evicted.
    proposals: usize,
    /// The number of entries noted so far.
    noted: u64,
    bytes: usize,
    entries: VecDeque<AppliedEntry>,
}

#[derive(Debug)]
struct AppliedEntry {
    entry: RaftIndex,
    before: Bookmark,
    /// At least one.
    receipts: Vec<Receipt>,
    bytes: usize,
}

/// Keeps the commits of all entries that are applied while it exists.
#[derive(Debug)]
pub struct Ticket {
    commits: RecentCommits,
    since: u64,
    is_for_proposal: bool,
}

impl RecentCommits {
    pub(super) fn of(memory: &Memory) -> Self {
        let (waiting, entries) = Default::default();
        let buffer =
            Buffer { memory: memory.clone(), waiting, proposals: 0, noted: 0, bytes: 0, entries };
        Self { buffer: Arc::new(buffer.into()) }
    }

    /// Begins to keep commits.
    pub(super) fn take_ticket(&self) -> Ticket {
        let mut buffer = lock(&self.buffer);
        let since = buffer.noted;
        *buffer.waiting.entry(since).or_default() += 1;
        Ticket { commits: self.clone(), since, is_for_proposal: false }
    }

    /// Notes the commits of an entry, which follow a bookmark.
    pub(super) fn note(&self, entry: RaftIndex, before: Bookmark, receipts: &[Receipt]) {
        let mut buffer = lock(&self.buffer);
        if buffer.waiting.is_empty() || receipts.is_empty() {
            return;
        }
        let has_commands = has_commands(receipts);
        let (receipts, bytes) = (receipts.to_vec(), receipts.iter().map(Receipt::size).sum());
        buffer.noted += 1;
        buffer.bytes += bytes;
        buffer.entries.push_back(AppliedEntry { entry, before, receipts, bytes });
        // The last entry stays: its waiters have not read it yet.
        let kept = if has_commands { buffer.proposals.max(1) } else { FEW_ENTRIES };
        let max = if buffer.bytes > MIN_BYTES && buffer.memory.is_short() {
            MIN_BYTES
        } else {
            MAX_BYTES
        };
        evict(buffer, |buffer| buffer.bytes > max && buffer.entries.len() > kept);
    }

    /// Evicts what exceeds the lower limit, up to the last entry with commands.
    pub(super) fn shorten(&self) {
        let buffer = lock(&self.buffer);
        let newest = buffer.entries.iter().rev().take(FEW_ENTRIES);
        let kept =
            buffer.proposals.max(1) + newest.take_while(|it| !has_commands(&it.receipts)).count();
        evict(buffer, |buffer| buffer.bytes > MIN_BYTES && buffer.entries.len() > kept);
    }
}

fn has_commands(receipts: &[Receipt]) -> bool {
    receipts.last().is_some_and(|last| last.commit.is_of_command())
}

/// Evicts the oldest entries while `is_full`. Freeing them can take long, so that needs no lock.
fn evict(mut buffer: MutexGuard<'_, Buffer>, is_full: impl Fn(&Buffer) -> bool) {
    let mut evicted = Vec::new();
    while is_full(&buffer)
        && let Some(oldest) = buffer.entries.pop_front()
    {
        buffer.bytes -= oldest.bytes;
        evicted.push(oldest);
    }
    buffer.memory.measure(Pool::Commits, buffer.bytes as u64);
    drop(buffer);
}

/// Removes a ticket, and the entries that only it has kept.
fn release(mut buffer: MutexGuard<'_, Buffer>, since: u64) {
    if let Some(count) = buffer.waiting.get_mut(&since) {
        *count -= 1;
        if *count == 0 {
            buffer.waiting.remove(&since);
        }
    }
    let oldest = buffer.waiting.first_key_value().map_or(buffer.noted, |(since, _)| *since);
    // The last entry noted is the last one kept.
    evict(buffer, |buffer| buffer.entries.len() as u64 > buffer.noted - oldest);
}

impl Ticket {
    /// Makes it the ticket of a batch that this machine proposes. The batches that overlap with it may be applied before
    /// its commits are read, and must not evict them.
    pub(crate) fn for_proposal(mut self) -> Self {
        lock(&self.commits.buffer).proposals += 1;
        self.is_for_proposal = true;
        self
    }

    /// Returns the receipts of `count` commands of an entry, after the first `skip`. Returns `None`
    /// if the entry was applied before the ticket was taken, was evicted, or was part of a received
    /// checkpoint.
    pub(crate) fn receipts(
        &self,
        entry: RaftIndex,
        skip: usize,
        count: usize,
    ) -> Option<Vec<Receipt>> {
        // A tick has no commands, and maybe no commit.
        if count == 0 {
            return Some(Vec::new());
        }
        let buffer = lock(&self.commits.buffer);
        let at = buffer.entries.binary_search_by_key(&entry, |applied| applied.entry).ok()?;
        let receipts = &buffer.entries[at].receipts;
        // Expiries precede the commands.
        let commands = &receipts[receipts.partition_point(|it| !it.commit.is_of_command())..];
        commands.get(skip..skip.checked_add(count)?).map(<[_]>::to_vec)
    }

    /// Returns the commits after a bookmark, to the end of their entry, and no longer keeps that one.
    /// Returns `None` if they are not here.
    pub fn take_after(&mut self, after: Bookmark) -> Option<Vec<Arc<Commit>>> {
        let mut buffer = lock(&self.commits.buffer);
        let at = buffer.entries.partition_point(|it| it.before.position <= after.position);
        let AppliedEntry { before, receipts, .. } = &buffer.entries[at.checked_sub(1)?];
        let known = receipts.partition_point(|it| it.commit.position <= after.position);
        let found = known.checked_sub(1).map_or(*before, |last| receipts[last].commit.bookmark());
        if found != after || known == receipts.len() {
            return None;
        }
        let commits = receipts[known..].iter().map(|it| Arc::clone(&it.commit)).collect();
        let since = buffer.noted - (buffer.entries.len() - at) as u64;
        *buffer.waiting.entry(since).or_default() += 1;
        release(buffer, std::mem::replace(&mut self.since, since));
        Some(commits)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut buffer = lock(&self.commits.buffer);
        buffer.proposals -= usize::from(self.is_for_proposal);
        release(buffer, self.since);
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, Command, KeyPath, LogTime, Ttl};
    use etcd_projections::State;

    use super::*;

    /// A state whose commits are noted. Each entry sets a key, which expires before the next one.
    struct Noting(RecentCommits, State, u64);

    impl Noting {
        fn new() -> Self {
            Self(RecentCommits::of(&Memory::of(1 << 30)), State::new(1), 0)
        }

        fn apply(&mut self, commands: usize, value: &Arc<str>) {
            let (key, value) = (KeyPath::clean("/a").unwrap(), Arc::clone(value));
            let set = Command::Set { key, value, ttl: Ttl::new(1) };
            self.2 += 1;
            let before = self.1.bookmark();
            let commits =
                self.1.commit(&Batch::new(LogTime(0).plus_seconds(self.2), vec![set; commands]));
            let receipts: Vec<_> = commits.into_iter().map(|it| Receipt::new(it, None)).collect();
            self.0.note(RaftIndex(self.2), before, &receipts);
        }

        fn kept(&self) -> (usize, usize) {
            let buffer = lock(&self.0.buffer);
            (buffer.entries.len(), buffer.bytes)
        }
    }

    fn indexes(ticket: &Ticket, entry: u64, skip: usize, count: usize) -> Option<Vec<u64>> {
        let receipts = ticket.receipts(RaftIndex(entry), skip, count)?;
        Some(receipts.iter().map(|receipt| receipt.commit.position.index.0).collect())
    }

    #[test]
    fn ticket_gets_the_commits_of_later_commands_without_expiries() {
        let (mut noting, value) = (Noting::new(), Arc::from("x"));
        noting.apply(2, &value);
        let ticket = noting.0.take_ticket();
        assert_eq!(indexes(&ticket, 1, 0, 1), None);
        noting.apply(4, &value);
        assert_eq!(indexes(&ticket, 2, 1, 2), Some(vec![4, 5]));
        assert_eq!(indexes(&ticket, 2, 3, 2), None);
        assert_eq!(indexes(&ticket, 2, usize::MAX, 2), None);
        assert_eq!(indexes(&ticket, 3, 0, 0), Some(Vec::new()));
    }

    #[test]
    fn commits_without_a_ticket_are_evicted() {
        let (mut noting, value) = (Noting::new(), Arc::from("x"));
        let first = noting.0.take_ticket();
        noting.apply(1, &value);
        let second = noting.0.take_ticket();
        noting.apply(1, &value);
        drop(first);
        assert_eq!((indexes(&second, 1, 0, 1), indexes(&second, 2, 0, 1)), (None, Some(vec![2])));
        drop(second);
        assert_eq!(noting.kept(), (0, 0));
    }

    #[test]
    fn commits_are_bounded_but_for_the_last_entry() {
        let (mut noting, value) = (Noting::new(), Arc::from("x".repeat(1 << 20)));
        let ticket = noting.0.take_ticket();
        noting.apply(200, &value);
        assert!(noting.kept().1 > MAX_BYTES && indexes(&ticket, 1, 0, 200).is_some());
        noting.apply(0, &value);
        assert!(indexes(&ticket, 1, 0, 200).is_some(), "an expiry evicts nothing");
        for _ in 0..200 {
            noting.apply(1, &value);
            assert!(noting.kept().1 <= MAX_BYTES);
        }
        assert!(indexes(&ticket, 3, 0, 1).is_none() && indexes(&ticket, 202, 0, 1).is_some());
    }

    #[test]
    fn overlapping_batches_do_not_evict_each_other() {
        let mut noting = Noting::new();
        let value = Arc::from("x".repeat(1 << 20));
        let tickets = [(); 2].map(|()| noting.0.take_ticket().for_proposal());
        noting.apply(70, &value);
        noting.apply(70, &value);
        noting.0.shorten();
        assert!(noting.kept().1 > MAX_BYTES && indexes(&tickets[0], 1, 0, 70).is_some());
        drop(tickets);
        assert_eq!(lock(&noting.0.buffer).proposals, 0);
    }

    #[test]
    fn commits_of_a_stalled_stream_make_room_without_a_write() {
        let (mut noting, value) = (Noting::new(), Arc::from("x".repeat(1 << 20)));
        let ticket = noting.0.take_ticket();
        for commands in [20, 20, 20, 0] {
            noting.apply(commands, &value);
        }
        assert_eq!(noting.kept().0, 4);
        noting.0.shorten();
        assert!(noting.kept().0 == 2 && indexes(&ticket, 3, 0, 20).is_some());
    }

    #[test]
    fn stream_takes_each_entry_and_releases_it() {
        let (mut noting, value) = (Noting::new(), Arc::from("x"));
        let mut ticket = noting.0.take_ticket();
        noting.apply(2, &value);
        noting.apply(1, &value);
        let other_history = Bookmark { digest: etcd_log::Digest(1), ..Bookmark::default() };
        assert_eq!(ticket.take_after(other_history), None);
        let first = ticket.take_after(Bookmark::default()).unwrap();
        assert_eq!((first.len(), noting.kept().0), (2, 1));
        assert_eq!(ticket.take_after(first[0].bookmark()), None, "it was released");
        let second = ticket.take_after(first[1].bookmark()).unwrap();
        assert_eq!((second.len(), noting.kept()), (2, (0, 0)));
    }
}

//! Leader validation: refuses entries whose time or check seems wrong.
//!
//! A leader whose clock is far ahead would expire every key that has a time to live. One whose
//! state has diverged from the log would stop all other machines with its next check. Neither
//! notices its fault. Therefore each entry that is not known to be committed is checked before it
//! is appended: could this machine have written its time, and does its check match the state here?
//!
//! ```text
//! suspicious entry ─▶ refused, and its leader not heard ─┬─▶ another machine is elected
//!                                                        ├─▶ a majority commits it: accepted
//!                                                        └─▶ neither: accepted after a while
//! ```
//!
//! If a majority refuses the entry, another machine soon leads and the entry is discarded. If not,
//! it is committed without this machine, which then accepts it. If neither can happen, as in a
//! cluster of two, availability wins: keys that expire early are better than a cluster that accepts
//! no writes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_log::{Entry, LogId, LogTime, NodeId, RaftIndex, Vote};
use tokio::time::Instant;

use crate::publishing::log_clock::{LogClock, MAX_JUMP};
use crate::publishing::published::StateReader;

/// How long to refuse an entry: several elections.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// How far the time of a batch may be ahead of this machine's. This is the largest clock jump that
/// the log clock follows; clocks with a common source differ by much less.
const MAX_AHEAD: Duration = MAX_JUMP;

/// Checks the entries that leaders send. Clones share the state.
#[derive(Clone, Debug)]
pub struct LeaderValidation {
    clock: LogClock,
    published: StateReader,
    suspect: Arc<Mutex<Option<SuspectEntry>>>,
    /// The latest time in suspicious entries that were accepted. Later entries are compared with it
    /// before those are applied.
    accepted_time: Arc<AtomicU64>,
    /// The time of the last entry in the log when this machine started.
    stored_time: LogTime,
}

/// A suspicious entry.
#[derive(Clone, Copy, Debug)]
struct SuspectEntry {
    /// The leader that sent it.
    leader: Vote,
    entry: LogId,
    /// When it first arrived.
    since: Instant,
}

impl SuspectEntry {
    /// Returns whether the entry is still to be refused, given the last committed entry.
    fn is_refused(&self, committed: Option<LogId>) -> bool {
        self.since.elapsed() < REFUSAL_TIMEOUT
            && committed.map(|id| id.index) < Some(self.entry.index)
    }
}

impl LeaderValidation {
    /// Makes the validation for a machine with this clock and this state.
    pub fn new(clock: LogClock, published: StateReader) -> Self {
        Self {
            clock,
            published,
            suspect: Arc::default(),
            accepted_time: Arc::default(),
            stored_time: LogTime(0),
        }
    }

    /// Accepts times up to that of the last stored entry, even if the clock is behind. After a start, the state
    /// lacks the entries that are not known to be committed, so its time may be much earlier.
    #[must_use]
    pub fn with_stored_time(self, stored_time: LogTime) -> Self {
        Self { stored_time, ..self }
    }

    /// Returns whether to refuse everything from a leader, given the last entry that it declares
    /// committed.
    pub(in crate::consensus) fn refuses(&self, leader: Vote, committed: Option<LogId>) -> bool {
        lock(&self.suspect)
            .is_some_and(|suspect| suspect.leader == leader && suspect.is_refused(committed))
    }

    /// Returns whether the other machines would probably refuse the entries of this one: its log clock
    /// is far ahead of the wall clock, and the log is not. This happens if the wall clock was corrected
    /// while the machine was stopped.
    pub(in crate::consensus) fn would_be_refused(&self) -> bool {
        let logged = self.published.logged();
        // The newest entry of a leader whose clock is right may be a little ahead, too.
        let is_log_ahead = self.clock.ahead_of_wall(logged) > MAX_AHEAD;
        !is_log_ahead && self.clock.ahead_of_wall(self.clock.now(logged)) > MAX_AHEAD
    }

    /// Returns whether a machine whose log clock shows `other` accepts the time of this one.
    pub(in crate::consensus) fn is_accepted_at(&self, other: LogTime) -> bool {
        self.ahead_of(other) <= MAX_AHEAD
    }

    /// Sets the log clock back to that of another machine.
    pub(in crate::consensus) fn set_clock_back(&self, other: LogTime) {
        let ahead = self.ahead_of(other).as_secs();
        tracing::warn!("log clock is {ahead} s ahead of those of other machines: setting it back");
        self.clock.set_back(other);
    }

    fn ahead_of(&self, other: LogTime) -> Duration {
        Duration::from_nanos(self.clock.now(self.published.logged()).0.saturating_sub(other.0))
    }

    /// Returns whether a machine has sent a suspicious entry. It gets no vote.
    pub fn suspects(&self, node: NodeId) -> bool {
        lock(&self.suspect)
            .is_some_and(|suspect| suspect.leader.node == node && suspect.is_refused(None))
    }

    /// Returns the entry that must be applied here before the checks in `entries` can be verified.
    /// `None` if no wait is necessary or possible. `committed` is the last entry that the leader
    /// declares committed.
    pub(in crate::consensus) fn needs_applied(
        &self,
        committed: Option<LogId>,
        entries: &[Entry],
    ) -> Option<RaftIndex> {
        let (applied, committed) = (self.applied(), committed.map(|id| id.index));
        let uncommitted = entries.iter().filter(|entry| Some(entry.id.index) > committed);
        let checks = uncommitted.filter_map(|entry| entry.batch()?.check.as_ref()?.entry);
        checks.filter(|entry| Some(*entry) <= committed && Some(*entry) > applied).max()
    }

    /// Waits until an entry is applied here, up to a timeout.
    pub(in crate::consensus) async fn until_applied(&self, entry: RaftIndex, timeout: Duration) {
        let applied = self.published.wait_for(|now| now.applied.map(|id| id.index) >= Some(entry));
        // After a timeout, the checks are verified as far as possible.
        let _in_time = tokio::time::timeout(timeout, applied).await;
    }

    fn applied(&self) -> Option<RaftIndex> {
        self.published.applied().map(|id| id.index)
    }

    /// Validates the entries that a leader sends. `committed` is the last entry that it
    /// declares committed.
    ///
    /// # Errors
    ///
    /// The reason, if the entries must not be appended.
    pub(in crate::consensus) fn validate(
        &self,
        leader: Vote,
        committed: Option<LogId>,
        entries: &[Entry],
    ) -> Result<(), String> {
        if self.refuses(leader, committed) {
            return Err("the leader sent a suspicious entry".to_owned());
        }
        let Some((entry, why)) = self.find_suspicious(committed, entries) else { return Ok(()) };
        let mut suspect = lock(&self.suspect);
        // The same entry may arrive from the same machine in a later term.
        let known = suspect.filter(|known| known.entry == entry);
        let since = known.map_or_else(Instant::now, |known| known.since);
        let new = SuspectEntry { leader, entry, since };
        *suspect = Some(new);
        drop(suspect);
        if !new.is_refused(committed) {
            tracing::warn!(
                "accepting suspicious entry {entry}, as no other leader was elected: {why}"
            );
            let times = entries.iter().filter_map(Entry::batch).map(|batch| batch.time.0);
            self.accepted_time.fetch_max(times.max().unwrap_or(0), Ordering::Relaxed);
            return Ok(());
        }
        if known.is_none() {
            tracing::warn!(
                "refusing suspicious entry {entry} of leader {} for now: {why}",
                leader.node
            );
        }
        Err(why)
    }

    /// Returns the first suspicious entry that is not known to be committed, and the reason.
    fn find_suspicious(
        &self,
        committed: Option<LogId>,
        entries: &[Entry],
    ) -> Option<(LogId, String)> {
        let mut logged =
            self.published.logged().max(LogTime(self.accepted_time.load(Ordering::Relaxed)));
        for entry in entries {
            let Some(batch) = entry.batch() else { continue };
            if Some(entry.id.index) <= committed.map(|id| id.index) {
                logged = logged.max(batch.time);
                continue;
            }
            // The stored entries may be discarded, so their time must not advance the log clock.
            let here = self.clock.now(logged).max(self.stored_time);
            let ahead = Duration::from_nanos(batch.time.0.saturating_sub(here.0));
            if ahead > MAX_AHEAD {
                let ahead = ahead.as_secs();
                return Some((
                    entry.id,
                    format!("its time is {ahead} s ahead of this machine's clock"),
                ));
            }
            let compared = batch.check.as_ref().map(|check| self.published.compare(check));
            if let Some(Err(diverged)) = compared {
                return Some((entry.id, ErrorChain(&diverged).to_string()));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::clock::Clock;
    use etcd_base::util::timeout;
    use etcd_log::{Batch, Check, Digest, EventNumber, Index, LogTime, Payload, RaftIndex, Term};
    use etcd_projections::State;
    use etcd_storage::directory::clock_file::ClockReading;

    use super::*;
    use crate::publishing::published::{self, Publisher};

    const SECOND: u64 = 1_000_000_000;
    const YEAR: u64 = 31_536_000;

    /// A follower whose clock shows second 1000, until it is set.
    struct Follower {
        leader_validation: LeaderValidation,
        publisher: Publisher,
        seconds: Arc<AtomicU64>,
    }

    impl Follower {
        fn new() -> Self {
            let seconds = Arc::new(AtomicU64::new(1000));
            let read = Arc::clone(&seconds);
            let clock = Clock::new(move || LogTime(read.load(Ordering::Relaxed) * SECOND));
            let (publisher, reader) =
                published::channel(State::new(10), None, etcd_base::memory::Memory::default());
            let leader_validation = LeaderValidation::new(LogClock::new(clock), reader);
            Self { leader_validation, publisher, seconds }
        }

        fn validate(&self, term: u64, committed: u64, entries: &[Entry]) -> bool {
            self.leader_validation.validate(vote(term), Some(id(committed)), entries).is_ok()
        }
    }

    fn vote(term: u64) -> Vote {
        Vote { term: Term(term), node: NodeId(term), committed: true }
    }

    fn id(index: u64) -> LogId {
        LogId { term: Term(1), node: NodeId(1), index: RaftIndex(index) }
    }

    fn entry(index: u64, batch: Batch) -> Entry {
        Entry { id: id(index), payload: Payload::Batch(Arc::new(batch)) }
    }

    fn at(index: u64, seconds: u64) -> Entry {
        entry(index, Batch::new(LogTime(seconds * SECOND), Vec::new()))
    }

    #[test]
    fn machine_whose_clock_was_corrected_while_it_was_stopped_expects_to_be_refused() {
        let reader =
            || published::channel(State::new(10), None, etcd_base::memory::Memory::default()).1;
        for (wall, is_refused) in [(1000, false), (700, true)] {
            // At the last reading, the log clock showed second 1000.
            let (wall, log) = (LogTime(wall * SECOND), LogTime(1000 * SECOND));
            let clock = Clock::new(|| LogTime(1001 * SECOND));
            let clock = LogClock::resumed(clock, Some(ClockReading { wall, log }));
            let validation = LeaderValidation::new(clock, reader());
            assert_eq!(validation.would_be_refused(), is_refused, "{wall}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn leader_that_has_set_its_clock_back_is_accepted() {
        timeout::begin();
        let (wall, log) = (LogTime(700 * SECOND), LogTime(1000 * SECOND));
        let clock = Clock::new(|| LogTime(1000 * SECOND));
        let clock = LogClock::resumed(clock, Some(ClockReading { wall, log }));
        let leader = LeaderValidation::new(
            clock,
            published::channel(State::new(10), None, etcd_base::memory::Memory::default()).1,
        );
        let next = || [entry(7, Batch::new(leader.clock.now(LogTime(SECOND)), Vec::new()))];
        assert!(!Follower::new().validate(1, 6, &next()));
        assert!(!leader.is_accepted_at(log) && leader.is_accepted_at(LogTime(1250 * SECOND)));
        leader.set_clock_back(log);
        assert!(Follower::new().validate(1, 6, &next()) && !leader.would_be_refused());
        // The clock of the other machine may be wrong, too.
        leader.set_clock_back(LogTime(0));
        assert_eq!(leader.clock.now(LogTime(SECOND)), log);
    }

    #[tokio::test(start_paused = true)]
    async fn leader_whose_clock_is_a_year_ahead_is_refused_for_a_while() {
        timeout::begin();
        let follower = Follower::new();
        assert!(follower.validate(1, 6, &[at(7, 1000), at(8, 1060)]));
        let wrong = [at(9, 1060), at(10, 1000 + YEAR)];
        assert!(!follower.validate(1, 8, &wrong));
        // Then everything from this leader is refused, and it gets no vote.
        assert!(
            follower.leader_validation.refuses(vote(1), Some(id(9)))
                && follower.leader_validation.suspects(NodeId(1))
        );
        assert!(!follower.validate(1, 8, &[]));
        // Another leader is accepted.
        assert!(!follower.leader_validation.refuses(vote(2), Some(id(9))));
        assert!(follower.validate(2, 8, &[at(9, 1001)]));
        // The entry's timeout does not restart when another machine leads in between.
        tokio::time::advance(REFUSAL_TIMEOUT / 2).await;
        assert!(!follower.validate(3, 8, &wrong));
        tokio::time::advance(REFUSAL_TIMEOUT / 2).await;
        assert!(follower.validate(3, 8, &wrong) && follower.validate(3, 8, &[]));
        // The entries after it are accepted, although it is not applied yet.
        assert!(follower.validate(3, 10, &[at(11, 1001 + YEAR)]));
        assert!(!follower.leader_validation.suspects(NodeId(3)));
    }

    #[tokio::test(start_paused = true)]
    async fn committed_entry_is_accepted() {
        timeout::begin();
        let follower = Follower::new();
        let wrong = at(9, 1000 + YEAR);
        assert!(!follower.validate(1, 8, std::slice::from_ref(&wrong)));
        assert!(!follower.leader_validation.refuses(vote(1), Some(id(9))));
        assert!(follower.validate(1, 9, std::slice::from_ref(&wrong)));
        // Entries after it are compared with its time.
        assert!(follower.validate(1, 9, &[wrong, at(10, 1001 + YEAR)]));
        let tick = Batch::new(LogTime((1000 + YEAR) * SECOND), vec![]);
        follower.publisher.apply(id(9), Some(&tick), false);
        assert!(follower.validate(1, 9, &[at(10, 1001 + YEAR)]));
    }

    #[tokio::test(start_paused = true)]
    async fn leader_with_an_earlier_clock_is_accepted() {
        timeout::begin();
        let follower = Follower::new();
        assert!(follower.validate(1, 6, &[at(7, 1)]));
        // A follower that was away has the current time, even if its state is old.
        follower.seconds.store(5000, Ordering::Relaxed);
        tokio::time::advance(Duration::from_secs(4000)).await;
        assert!(follower.validate(1, 6, &[at(8, 5000)]));
    }

    #[tokio::test(start_paused = true)]
    async fn leader_whose_check_is_wrong_is_refused() {
        timeout::begin();
        let follower = Follower::new();
        let second = LogTime(SECOND);
        follower.publisher.apply(id(5), Some(&Batch::new(second, Vec::new())), false);
        let digest = follower.publisher.now().state.digest();
        let check = |entry, digest| {
            let (index, event) = (Index(0), EventNumber(0));
            let check = Check { entry: Some(RaftIndex(entry)), index, event, time: second, digest };
            entry_with(check)
        };
        assert!(follower.validate(1, 5, &[check(5, digest)]));
        // A check of entries that are not applied here cannot be verified.
        assert!(follower.validate(1, 5, &[check(6, Digest(1))]));
        assert!(!follower.validate(1, 5, &[check(5, Digest(1))]));
        // If they are committed, they can be applied first, and the check verified.
        let needed = |committed: u64, entry: u64| {
            follower.leader_validation.needs_applied(Some(id(committed)), &[check(entry, digest)])
        };
        assert_eq!([needed(6, 6), needed(6, 5), needed(5, 6)], [Some(RaftIndex(6)), None, None]);
        assert_eq!(needed(7, 6), None, "the check itself is committed");
    }

    /// The wait ends when the entry is applied, or at the timeout.
    #[tokio::test(start_paused = true)]
    async fn wait_for_an_applied_entry_is_bounded() {
        timeout::begin();
        let follower = Follower::new();
        let begun = Instant::now();
        follower.leader_validation.until_applied(RaftIndex(5), Duration::from_millis(500)).await;
        assert_eq!(begun.elapsed(), Duration::from_millis(500));
        let (applied, ()) = tokio::join!(
            follower.leader_validation.until_applied(RaftIndex(5), Duration::from_secs(500)),
            async {
                follower.publisher.apply(id(5), None, false);
            }
        );
        assert_eq!((applied, begun.elapsed()), ((), Duration::from_millis(500)));
    }

    fn entry_with(check: Check) -> Entry {
        entry(7, Batch { check: Some(check), ..Batch::new(LogTime(2 * SECOND), Vec::new()) })
    }
}

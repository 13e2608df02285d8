//! Leases across leaders: no lease may end because its client had no leader to extend it.
//!
//! A new leader therefore gives each lease its whole lifetime again, at once and before any other batch.
//! The same holds for a leader that had lost the majority, or did not work for a while: its process was
//! paused, or its disk hung.
//!
//! ```text
//! last leader ──┤ no leader: clients cannot extend ├── new leader
//!            logged time stands still ────────────────▶ extend, from the clock ▶ first other batch
//! ```
//!
//! The extension does not advance the logged time. Otherwise the leases would end before it.
//!
//! The leader also makes up for time that its log clock gains on real time:
//!
//! | the log clock | the leader |
//! |---|---|
//! | jumps ahead | extends all leases as if they had been kept alive with its last batch |
//! | catches up, a tenth faster | adds a tenth to the lifetime of each lease that is granted or kept alive |
//! | has gained more than the margin of the last extension | repeats that extension, with a margin of twice the gain |
//!
//! *Limit*: The log has no command that shifts deadlines, so a jump starts all lifetimes again. A lease
//! that its client has abandoned does not end as long as jumps recur within its lifetime.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_log::{Batch, Command, LeaseChange, LogTime, Term};
use etcd_projections::KeyTree;
use tokio::time::Instant;

use super::ProposerContext;
use crate::consensus::Consensus;
use crate::state::log_clock::Speed;
use crate::util::lock::lock;

/// A proposer that has not worked for this long was stopped.
const STALL: Duration = Duration::from_millis(1500);

/// A smaller step of the log clock does not count as a jump.
const JUMP: Duration = Duration::from_millis(50);

/// A second of logged time.
const SECOND: u64 = 1_000_000_000;

/// Whether the leases have to be extended.
#[derive(Debug)]
pub(super) struct LeaseGuard {
    /// The last term whose leader extended them.
    term: Option<Term>,
    /// Whether the last extension took long, and has to be repeated.
    is_repeated: bool,
    /// How long it took.
    took: Duration,
    /// Whether clients could not extend their leases since.
    is_interrupted: AtomicBool,
    /// When the proposer has last worked.
    worked: Mutex<Instant>,
    /// The last reading of the log clock.
    reading: Option<Reading>,
    /// The last extension, if the log clock was catching up then.
    catch_up_extension: Option<LifetimeStart>,
}

impl Default for LeaseGuard {
    fn default() -> Self {
        Self {
            term: None,
            is_repeated: false,
            took: Duration::ZERO,
            is_interrupted: AtomicBool::default(),
            worked: Mutex::new(Instant::now()),
            reading: None,
            catch_up_extension: None,
        }
    }
}

/// A reading of the log clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) time: LogTime,
    speed: Speed,
    /// A moment just before the reading.
    at: Instant,
}

impl Reading {
    pub(super) fn of(context: &ProposerContext) -> Self {
        let (at, time) = (Instant::now(), context.clock.now(context.published.logged()));
        Self { time, speed: context.clock.speed(), at }
    }

    fn is_catching_up(self) -> bool {
        self.speed == Speed::Faster
    }

    /// Returns whether the clock has jumped, or begun or ceased to catch up, since an earlier reading.
    fn has_jumped_since(self, last: Self) -> bool {
        let elapsed = last.at.elapsed();
        let max = match last.speed {
            // It steps ahead when the wall clock returns to the right time, maybe by very little.
            Speed::Slower => elapsed,
            Speed::Normal => elapsed + JUMP,
            Speed::Faster => elapsed * 11 / 10 + JUMP,
        };
        let advanced = Duration::from_nanos(self.time.0.saturating_sub(last.time.0));
        self.is_catching_up() != last.is_catching_up() || advanced > max
    }

    /// Returns the time of an earlier moment, counted back from this reading.
    fn time_at(self, earlier: Instant) -> LogTime {
        let ago = u64::try_from((self.at - earlier).as_nanos()).unwrap_or(u64::MAX);
        LogTime(self.time.0.saturating_sub(ago))
    }

    /// Returns the nanoseconds that the clock has gained since it showed `since`, if it catches up.
    fn gained_since(self, since: LogTime) -> u64 {
        if self.is_catching_up() { self.time.0.saturating_sub(since.0) / 11 } else { 0 }
    }

    /// Sets `from` in each command about a lease: the clock's time, plus a tenth of the lifetime while
    /// the clock catches up. It is empty if that is the time of the batch. Replaces what another
    /// machine has set.
    pub(super) fn start_lifetimes(self, tree: &KeyTree, batch: LogTime, commands: &mut [Command]) {
        for command in commands.iter_mut().map(Command::inner_mut) {
            if let Command::Lease { id, change, from } = command {
                let lifetime = match change {
                    _ if !self.is_catching_up() => None,
                    LeaseChange::Grant(ttl) => Some(*ttl),
                    _ => tree.leases().get(*id).map(|lease| lease.ttl),
                };
                let margin = lifetime.map_or(0, |ttl| ttl.get().saturating_mul(SECOND / 10));
                let start = LifetimeStart { time: self.time, margin }.with_margin();
                *from = (start > batch).then_some(start);
            }
        }
    }
}

/// The start of a lifetime.
#[derive(Clone, Copy, Debug)]
struct LifetimeStart {
    time: LogTime,
    /// The nanoseconds that the log clock may gain from then on.
    margin: u64,
}

impl LifetimeStart {
    fn with_margin(self) -> LogTime {
        LogTime(self.time.0.saturating_add(self.margin))
    }
}

/// What to do before other commands.
#[derive(Debug)]
pub(super) enum Extension {
    /// This machine has not applied what earlier leaders wrote.
    Wait,
    /// Nothing.
    None,
    /// Propose this batch.
    Due(Term, Batch),
}

impl LeaseGuard {
    /// Notes that clients cannot extend their leases now.
    pub(super) fn interrupt(&self) {
        self.is_interrupted.store(true, Ordering::Relaxed);
    }

    /// Notes that the proposer works. It does so at least every half a second while there are leases.
    pub(super) fn work(&self) {
        let mut worked = lock(&self.worked);
        if worked.elapsed() > STALL {
            self.interrupt();
        }
        *worked = Instant::now();
    }

    /// Returns whether this machine leads, and has to extend the leases even if nothing is written.
    /// Otherwise a later write would start the lifetime of an abandoned lease again.
    pub(super) fn is_extension_due(&self, consensus: &Consensus, tree: &KeyTree) -> bool {
        let is_owed = |term| self.is_due_in(term) && consensus.leads();
        !tree.leases().is_empty() && consensus.leads_in().is_some_and(is_owed)
    }

    /// Returns whether clients were unable to extend their leases since the last extension.
    fn is_due_in(&self, term: Term) -> bool {
        self.term != Some(term) || self.is_interrupted.load(Ordering::Relaxed)
    }

    /// Returns what to do before a batch with this reading of the clock. If that is an extension, the
    /// caller reports its result with [`Self::extended`] or [`Self::interrupt`].
    pub(super) fn extension(&mut self, context: &ProposerContext, clock: Reading) -> Extension {
        let Some(term) = context.consensus.leads_in() else { return Extension::None };
        let Some(time) = self.extends_from(term, clock) else { return Extension::None };
        let now = context.published.now();
        if now.applied.is_none_or(|applied| applied.term < term) {
            return Extension::Wait;
        }
        self.catch_up_extension = None;
        if now.state.tree().leases().is_empty() {
            self.extended(term, Duration::ZERO);
            return Extension::None;
        }
        if clock.is_catching_up() {
            // If the clock gained the margin during the extension itself, no other command would follow.
            let min = SECOND * (1 + self.took.as_secs() / 5);
            let margin = min.max(2 * clock.gained_since(time));
            self.catch_up_extension = Some(LifetimeStart { time, margin });
        }
        let from = self.catch_up_extension.map_or(time, LifetimeStart::with_margin);
        let logged = now.state.position().time;
        Extension::Due(term, Batch::new(logged, vec![Command::ExtendLeases { from }]))
    }

    /// Returns the time from which all leases need their whole lifetime; `None` if they have it.
    fn extends_from(&mut self, term: Term, clock: Reading) -> Option<LogTime> {
        let last = self.reading.replace(clock);
        if self.is_due_in(term) {
            return Some(clock.time);
        }
        if let Some(last) = last.filter(|last| clock.has_jumped_since(*last)) {
            return Some(clock.time_at(last.at));
        }
        let LifetimeStart { time, margin } = self.catch_up_extension?;
        (clock.gained_since(time) > margin).then_some(time)
    }

    /// Notes that the leases were extended, and how long that took.
    pub(super) fn extended(&mut self, term: Term, took: Duration) {
        (self.term, self.took) = (Some(term), took);
        self.is_repeated = took > STALL && !self.is_repeated;
        if self.is_repeated {
            // Short leases may be over again. Once more is enough: a disk that stays slow must not stop all
            // other commands.
            return self.interrupt();
        }
        self.is_interrupted.store(false, Ordering::Relaxed);
        // The extension itself may have taken long.
        *lock(&self.worked) = Instant::now();
    }
}

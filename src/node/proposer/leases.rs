//! Leases across leaders: no lease may end because its client had no leader to extend it.
//!
//! The first batch of a new leader therefore gives each lease its whole lifetime again. The same holds
//! for a leader that had lost the majority, or did not work for a while: its process was paused, or its
//! disk hung. It also holds after a jump of its clock, which would end all leases at once.
//!
//! ```text
//! last leader ──┤ no leader: clients cannot extend ├── new leader
//!            logged time stands still ────────────────▶ extend, from the clock ▶ first other batch
//! ```
//!
//! The extension does not advance the logged time. Otherwise the leases would end before it.
//!
//! After a large jump, the log clock runs a tenth faster than real time to catch up. A lease that is
//! granted or kept alive meanwhile therefore lasts a tenth longer in logged time. The extension of all
//! leases has no such margin, so the log clock only speeds up after the lifetimes that it gave.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_log::{Batch, Command, LeaseChange, LogTime, Term, Ttl};
use etcd_projections::{KeyTree, lease, leases};
use tokio::time::Instant;

use super::ProposerContext;
use crate::util::lock::lock;

/// A proposer that has not worked for this long was stopped.
const STALL: Duration = Duration::from_millis(1500);

/// A smaller step of the log clock does not count as a jump.
const JUMP: Duration = Duration::from_millis(50);

/// Whether the leases have to be extended.
#[derive(Debug)]
pub(super) struct LeaseGuard {
    /// The last term whose leader extended them.
    term: Option<Term>,
    /// Whether the last extension took long, and has to be repeated.
    is_repeated: bool,
    /// Whether clients could not extend their leases since.
    is_interrupted: AtomicBool,
    /// When the proposer has last worked.
    worked: Mutex<Instant>,
    /// The last reading of the log clock.
    reading: Option<Reading>,
}

/// A reading of the log clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) time: LogTime,
    /// Whether the clock may run a tenth faster than real time.
    is_catching_up: bool,
    /// A moment just before the reading.
    at: Instant,
}

impl Reading {
    /// Returns whether the clock has jumped or changed its speed since an earlier reading.
    fn has_jumped_since(self, last: Self) -> bool {
        let elapsed = last.at.elapsed();
        // The wall clock may drift a little from the monotonic one.
        let gain = elapsed / if last.is_catching_up { 10 } else { 1000 };
        let advanced = Duration::from_nanos(self.time.0.saturating_sub(last.time.0));
        self.is_catching_up != last.is_catching_up || advanced > elapsed + gain + JUMP
    }

    /// Sets the time from which the lifetimes of leases count, unless it is that of their batch.
    /// Replaces what another machine has set.
    pub(super) fn start_lifetimes(self, tree: &KeyTree, batch: LogTime, commands: &mut [Command]) {
        for command in commands.iter_mut().map(Command::wanted_mut) {
            if let Command::Lease { id, change, from } = command {
                let lifetime = match change {
                    _ if !self.is_catching_up => None,
                    LeaseChange::Grant(ttl) => Some(*ttl),
                    _ => lease(tree, *id).map(|lease| lease.ttl),
                };
                let start = LogTime(self.time.0.saturating_add(lifetime.map_or(0, tenth_in_nanos)));
                *from = (start > batch).then_some(start);
            }
        }
    }
}

fn tenth_in_nanos(ttl: Ttl) -> u64 {
    ttl.get().saturating_mul(100_000_000)
}

impl Default for LeaseGuard {
    fn default() -> Self {
        let worked = Mutex::new(Instant::now());
        Self {
            term: None,
            is_repeated: false,
            is_interrupted: AtomicBool::default(),
            worked,
            reading: None,
        }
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

    /// Returns what to do before the next batch.
    pub(super) fn extension(&mut self, context: &ProposerContext, clock: Reading) -> Extension {
        let Some(term) = context.consensus.leads_in() else { return Extension::None };
        if self.term == Some(term) && !self.is_interrupted.load(Ordering::Relaxed) {
            return Extension::None;
        }
        let now = context.published.now();
        if now.applied.is_none_or(|applied| applied.term < term) {
            return Extension::Wait;
        }
        let (tree, time, from) = (now.state.tree(), now.state.position().time, clock.time);
        if leases(tree).next().is_none() {
            self.extended(term, Duration::ZERO);
            return Extension::None;
        }
        if clock.is_catching_up {
            let lifetimes = leases(tree).filter_map(|id| Some(lease(tree, id)?.ttl.get()));
            context.clock.postpone_catching_up(from.plus_seconds(lifetimes.max().unwrap_or(0)));
        }
        Extension::Due(term, Batch::new(time, vec![Command::ExtendLeases { from }]))
    }

    /// Reads the log clock for the next batch, and notes a jump.
    pub(super) fn read_clock(&mut self, context: &ProposerContext) -> Reading {
        let (at, time) = (Instant::now(), context.clock.now(context.published.logged()));
        let reading = Reading { time, is_catching_up: context.clock.is_catching_up(), at };
        if self.reading.replace(reading).is_some_and(|last| reading.has_jumped_since(last)) {
            self.interrupt();
        }
        reading
    }

    /// Notes that the leases were extended, and how long that took.
    pub(super) fn extended(&mut self, term: Term, took: Duration) {
        self.term = Some(term);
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

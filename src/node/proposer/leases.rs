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

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_log::{Batch, Command, LogTime, Term};
use etcd_projections::leases;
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
    /// The last reading of the log clock, and a moment just before it.
    reading: Option<(LogTime, Instant)>,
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
    pub(super) fn extension(&mut self, context: &ProposerContext) -> Extension {
        let Some(term) = context.consensus.leads_in() else { return Extension::None };
        let from = self.read_clock(context);
        if self.term == Some(term) && !self.is_interrupted.load(Ordering::Relaxed) {
            return Extension::None;
        }
        let now = context.published.now();
        if now.applied.is_none_or(|applied| applied.term < term) {
            return Extension::Wait;
        }
        if leases(now.state.tree()).next().is_none() {
            self.extended(term, Duration::ZERO);
            return Extension::None;
        }
        let time = now.state.position().time;
        Extension::Due(term, Batch::new(time, vec![Command::ExtendLeases { from }]))
    }

    /// Reads the log clock, and notes a jump. Running a tenth faster to catch up is none.
    fn read_clock(&mut self, context: &ProposerContext) -> LogTime {
        let (before, time) = (Instant::now(), context.clock.now(context.published.logged()));
        if let Some((last, at)) = self.reading.replace((time, before))
            && Duration::from_nanos(time.0.saturating_sub(last.0)) > at.elapsed() * 11 / 10 + JUMP
        {
            self.interrupt();
        }
        time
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

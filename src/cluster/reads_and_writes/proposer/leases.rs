//! Leases across leaders: no lease may end because its client had no leader to extend it.
//!
//! A new leader therefore moves the deadlines of all leases, at once and before any other batch. The same
//! holds for a leader that had lost the majority, or did not work for a while: its process was paused, its
//! computer was suspended, or its disk hung or was too full for keep-alives.
//!
//! ```text
//! last leader ──┤ no leader: clients cannot extend ├── new leader
//!            logged time stands still ────────────────▶ extension ▶ first other batch
//! ```
//!
//! The extension does not advance the logged time. Otherwise the leases would end before it.
//!
//! It is a shift (`lease_shift`). An old log takes neither that nor keep-alives. So if it has leases, its logged time
//! stands still until the upgrade, and the shift follows that.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_log::{Batch, Command, LogFormat, Term};
use etcd_projections::{KeyTree, LeaseClock, State};
use tokio::time::Instant;

use super::ProposerContext;
use super::clock_reading::Reading;
use super::lease_shift::Shifts;

/// A proposer that has not worked for this long was stopped.
const STALL: Duration = Duration::from_millis(1500);

/// Returns whether there are leases that expire here. Those of a mirror end in its source.
fn has_own_leases(tree: &KeyTree) -> bool {
    !tree.leases().is_empty() && tree.mirror().is_none()
}

/// Returns whether the logged time must stand still, since the log is too old to extend its leases.
pub(super) fn stops_time(context: &ProposerContext) -> bool {
    context.published.summary().is_old_log && has_own_leases(context.published.now().state.tree())
}

/// Whether the leases have to be extended.
#[derive(Debug)]
pub(super) struct LeaseGuard {
    /// The last term whose leader extended them.
    term: Option<Term>,
    /// Whether the last extension took long, and has to be repeated.
    is_repeated: bool,
    /// Whether clients could not extend their leases since.
    is_interrupted: AtomicBool,
    /// Whether the cluster serves no clients yet. One that was restored has leases nevertheless.
    pub(super) is_founding: Arc<AtomicBool>,
    /// When the proposer has last worked.
    worked: Mutex<Instant>,
    /// The last reading of the log clock.
    reading: Option<Reading>,
    /// `None` until this machine has led.
    shifts: Option<Shifts>,
}

impl Default for LeaseGuard {
    fn default() -> Self {
        Self {
            term: None,
            is_repeated: false,
            is_interrupted: AtomicBool::default(),
            is_founding: Arc::default(),
            worked: Mutex::new(Instant::now()),
            reading: None,
            shifts: None,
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

    /// Returns whether there are leases whose keep-alives are refused, so that no time may pass for them.
    pub(super) fn is_held(&self, context: &ProposerContext) -> bool {
        let refuses = self.is_founding.load(Ordering::Relaxed)
            || !context.disk.has_half_reserve()
            || context.published.summary().is_old_log;
        refuses && has_own_leases(context.published.now().state.tree())
    }

    /// Notes that the proposer works. It does so at least every half a second while there are leases.
    pub(super) fn work(&self) {
        self.work_as_of(Instant::now());
    }

    /// As [`Self::work`], and measures the next stall from this time.
    fn work_as_of(&self, time: Instant) {
        let mut worked = lock(&self.worked);
        if worked.elapsed() > STALL {
            self.interrupt();
        }
        *worked = time;
    }

    /// Returns the time until this machine has to propose a batch for the leases even if nothing is
    /// written; `None` if it need not. A late extension would prolong abandoned leases.
    pub(super) fn until_due(&self, context: &ProposerContext, state: &State) -> Option<Duration> {
        let consensus = &context.consensus;
        if !has_own_leases(state.tree()) {
            return None;
        }
        if self.is_due_in(consensus.leads_in().filter(|_| consensus.leads())?) {
            return Some(Duration::ZERO);
        }
        let left = state.expiry().next()?.0.0.saturating_sub(state.position().time.0);
        let until_tick = |shifts: &Shifts| shifts.until_tick(Duration::from_nanos(left));
        Some(self.shifts.as_ref().map_or(Duration::ZERO, until_tick))
    }

    /// Notes a batch that advances the logged time.
    pub(super) fn note_batch(&mut self) {
        if let Some(shifts) = &mut self.shifts {
            shifts.note_batch();
        }
    }

    /// Returns whether clients were unable to extend their leases since the last extension.
    fn is_due_in(&self, term: Term) -> bool {
        self.term != Some(term) || self.is_interrupted.load(Ordering::Relaxed)
    }

    /// Returns what to do before a batch with this reading of the clock. If that is an extension, the
    /// caller reports its result with [`Self::extended`] or [`Self::interrupt`].
    pub(super) fn extension(&mut self, context: &ProposerContext, clock: Reading) -> Extension {
        let Some(term) = context.consensus.leads_in() else { return Extension::None };
        let (last, now) = (self.reading.replace(clock), context.published.now());
        if last.is_some_and(|last| clock.was_suspended_since(last)) {
            self.interrupt();
        }
        if now.applied.is_none_or(|applied| applied.term < term) {
            return Extension::Wait;
        }
        let can_shift = now.state.format() >= LogFormat::OLDEST_WRITTEN;
        if !can_shift && has_own_leases(now.state.tree()) {
            self.interrupt();
            return Extension::None;
        }
        // After an outage, an earlier reading has no meaning.
        let last = last.filter(|_| !self.is_due_in(term));
        let command = if can_shift && now.state.tree().mirror().is_none() {
            self.shift(&now.state, last, clock)
        } else {
            None
        };
        let Some(command) = command else {
            if last.is_none() {
                self.extended(term, Duration::ZERO);
            }
            return Extension::None;
        };
        Extension::Due(term, Batch::new(now.state.position().time, vec![command]))
    }

    /// Notes a reading if it needs no extension and no margin, whatever leases there are. Returns whether
    /// that is so. A stall may have begun at `in_flight_since`, with the oldest batch that has no result.
    pub(super) fn continue_without_extension(
        &mut self,
        term: Term,
        clock: Reading,
        in_flight_since: Instant,
    ) -> bool {
        self.work_as_of(in_flight_since);
        let is_steady = |last| !clock.has_jumped_since(last) && !clock.has_fallen_behind(last);
        let needs_none = !self.is_due_in(term)
            && !clock.is_catching_up()
            && self.reading.is_some_and(is_steady)
            && self.shifts.as_ref().is_none_or(|shifts| shifts.fits(clock));
        self.reading = needs_none.then_some(clock).or(self.reading);
        needs_none
    }

    /// Returns the command that shifts the leases, if they need it.
    fn shift(&mut self, state: &State, last: Option<Reading>, clock: Reading) -> Option<Command> {
        self.shifts.take_if(|_| last.is_none());
        let shifts = self.shifts.get_or_insert_with(|| Shifts::new(LeaseClock::of(state.tree())));
        let shift = match last {
            Some(last) => shifts.for_clock(last, clock)?,
            None => Shifts::for_outage(state.position().time, clock),
        };
        if state.tree().leases().is_empty() && shifts.fits(clock) {
            return None;
        }
        shifts.note_shift(shift);
        Some(Command::ShiftLeases(shift))
    }

    /// Notes that the leases were extended, and how long that took.
    pub(super) fn extended(&mut self, term: Term, took: Duration) {
        self.term = Some(term);
        self.is_repeated = took > STALL && !self.is_repeated;
        if self.is_repeated {
            tracing::debug!("extending the leases again, as that took {took:?}");
            // Short leases may be over again. Once more is enough: a disk that stays slow must not stop all
            // other commands.
            return self.interrupt();
        }
        self.is_interrupted.store(false, Ordering::Relaxed);
        // The extension itself may have taken long.
        *lock(&self.worked) = Instant::now();
    }
}

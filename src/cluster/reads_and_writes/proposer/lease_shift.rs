//! Shifting leases: a lease counts only the real time in which it could be kept alive.
//!
//! | after | the leader shifts all deadlines |
//! |---|---|
//! | an outage | by the time since the last batch, and gives a grace |
//! | a step of the log clock, ahead or back | by the step |
//! | a change of the speed of the log clock | so that each lease has as much real time left as before |
//! | a shift by a leader whose clock was ahead | back |
//!
//! The next leader takes the last batch for the start of the outage. So while there are leases, an idle
//! leader writes ticks: without them, no time would count if leaders changed often.
//!
//! A step ahead shortens no lease by more than 50 ms. After a step back, leases last a ninth longer.
//!
//! With over 100,000 leases, an outage changes only their offset, so a new leader is soon ready. But a jump of the
//! clock rewrites them all, and writes wait meanwhile: at the jump, and again when the logged time has caught up.

use std::time::Duration;

use etcd_log::{LeaseShift, LogTime};
use etcd_projections::LeaseClock;
use tokio::time::Instant;

use super::clock_reading::Reading;

/// The seconds that a client has to reconnect after an outage.
const GRACE_SECONDS: u64 = 5;

/// The time between two ticks: the most that an outage adds to a lease besides its length.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// The most ticks in the time until the next deadline. Ticks are only sealed along with a command, so a long
/// lease in an idle cluster must not cause many.
const MAX_TICKS: u32 = 1000;

/// The time between two ticks right after an outage, which another one may follow soon.
const MIN_TICK_INTERVAL: Duration = Duration::from_millis(200);

/// What a leader knows about the shifts since its last outage.
#[derive(Debug)]
pub(super) struct Shifts {
    /// The lease clock after the last shift.
    clock: LeaseClock,
    outage_ended: Instant,
    /// When the logged time was last advanced.
    last_batch: Option<Instant>,
}

impl Shifts {
    /// Begins after an outage, with the lease clock of the state.
    pub(super) fn new(clock: LeaseClock) -> Self {
        Self { clock, outage_ended: Instant::now(), last_batch: None }
    }

    /// Returns the shift for an outage that began at the logged time.
    pub(super) fn for_outage(logged: LogTime, now: Reading) -> LeaseShift {
        LeaseShift { from: logged, to: now.time, grace: GRACE_SECONDS, fast: now.is_catching_up() }
    }

    /// Returns the shift for what the log clock has done between two readings, if it needs one.
    pub(super) fn for_clock(&self, last: Reading, now: Reading) -> Option<LeaseShift> {
        (now.has_jumped_since(last) || now.has_fallen_behind(last) || !self.fits(now)).then(|| {
            let from = last.expected_at(now);
            LeaseShift { from, to: now.time, grace: 0, fast: now.is_catching_up() }
        })
    }

    /// Returns whether the lease clock is right for a lifetime that starts at a reading. If not, a shift
    /// is necessary even without leases, as a later one would shorten that lifetime.
    pub(super) fn fits(&self, now: Reading) -> bool {
        self.clock.shifted_to <= now.time && self.clock.is_fast == now.is_catching_up()
    }

    /// Notes a shift that is about to be proposed.
    pub(super) fn note_shift(&mut self, shift: LeaseShift) {
        self.clock = LeaseClock { shifted_to: shift.to, is_fast: shift.fast };
    }

    /// Notes a batch that advances the logged time.
    pub(super) fn note_batch(&mut self) {
        self.last_batch = Some(Instant::now());
    }

    /// Returns the time until a tick is due, given the time that is left until the next deadline.
    pub(super) fn until_tick(&self, left: Duration) -> Duration {
        self.last_batch.map_or(Duration::ZERO, |last| {
            let max = TICK_INTERVAL.max(left / MAX_TICKS);
            (last - self.outage_ended).clamp(MIN_TICK_INTERVAL, max).saturating_sub(last.elapsed())
        })
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ticks_get_rarer_after_an_outage_as_far_as_the_deadlines_permit() {
        timeout::begin();
        for (left, expected) in
            [(60, [0, 200, 200, 400, 800, 1000]), (1500, [0, 200, 200, 400, 800, 1500])]
        {
            let mut shifts = Shifts::new(LeaseClock { shifted_to: LogTime(0), is_fast: false });
            for millis in expected {
                let pause = shifts.until_tick(Duration::from_secs(left));
                assert_eq!(pause, Duration::from_millis(millis));
                tokio::time::advance(pause).await;
                shifts.note_batch();
            }
        }
    }
}

//! The log clock: the time that a leader writes into the log.
//!
//! It shows the wall clock's time, unless the logged time is ahead of that because an earlier
//! leader's clock was. Logged time never goes back, but it must not stop until the wall clock has
//! caught up either: no key would expire meanwhile. So it continues from where it is, a tenth
//! slower than real time.
//!
//! ```text
//! logged  ──────────╮ an hour ahead
//!                    ╲ nine minutes in ten
//! clock   ────────────────────────────── equal again after ten hours
//! ```
//!
//! Conversely, a wall clock that jumps ahead would expire every key that has a time to live. The
//! uptime of the computer shows how much time has really passed. A jump of more than `MAX_JUMP` is
//! therefore not followed: the log clock continues from where it was, a tenth faster than real
//! time, until it has caught up. The uptime includes suspensions, so they are no jumps.
//!
//! This works across restarts. While the two clocks differ, the data directory holds a reading of
//! both (`clock.json`). The log clock continues from that reading as if the machine had been
//! running, so the time that it was stopped counts.
//!
//! *Limits*: A jump in steps of less than `MAX_JUMP`, or slower than a tenth of real time, is
//! followed. A clock that is set while the machine is stopped cannot be distinguished from time that
//! has passed. If a host stops the uptime of a virtual machine, that looks like a jump.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::clock::Clock;
use etcd_base::util::lock::lock;
use etcd_log::LogTime;
use etcd_storage::directory::clock_file::ClockReading;
use tokio::sync::Notify;

/// How far the wall clock may be ahead of its expected time. This is more than a normal adjustment,
/// and less than the time to live of most keys.
pub const MAX_JUMP: Duration = Duration::from_mins(1);

/// The clocks agree if they differ by less than this.
const AGREEMENT: Duration = Duration::from_secs(1);

/// The allowed error of the time that results from the stored reading.
const STORED_ERROR: Duration = Duration::from_secs(5);

/// The clock for logged time. Clones share the state.
#[derive(Clone, Debug)]
pub struct LogClock {
    clock: Clock,
    state: Arc<Mutex<ClockState>>,
    /// Notified when the wall clock has jumped ahead.
    jumped: Arc<Notify>,
}

/// The speed of the log clock, compared with real time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Speed {
    /// It is ahead of the wall clock, and runs a tenth slower.
    Slower,
    /// It shows the time of the wall clock.
    Normal,
    /// It is far behind the wall clock, and runs a tenth faster.
    Faster,
}

/// The state of the log clock.
#[derive(Debug, Default)]
struct ClockState {
    /// The last logged time that was ahead of the wall clock, and the uptime when it was read.
    ahead: Option<(LogTime, Duration)>,
    /// The last time that was returned, and the uptime then.
    returned: Option<(LogTime, Duration)>,
    /// Whether the wall clock has jumped ahead, and the log clock has not caught up yet.
    has_jumped: bool,
    /// How far it was behind the wall clock at the last reading.
    lag: Duration,
}

impl LogClock {
    /// Makes a log clock from a machine's wall clock.
    pub fn new(clock: Clock) -> Self {
        Self { clock, state: Arc::default(), jumped: Arc::default() }
    }

    /// Makes the log clock of a restarted machine. It continues from the stored reading, if there
    /// is one, as if the machine had been running.
    pub fn resumed(clock: Clock, stored: Option<ClockReading>) -> Self {
        let Some(reading) = stored else { return Self::new(clock) };
        let now = clock.uptime();
        let wall = clock.now();
        let log = expected(reading, wall);
        if log != wall {
            let seconds = Duration::from_nanos(log.0.abs_diff(wall.0)).as_secs();
            let side = if log < wall { "behind" } else { "ahead of" };
            tracing::info!("log clock starts {seconds} s {side} the wall clock");
        }
        let ahead = (log > wall).then_some((log, now));
        let state = ClockState {
            ahead,
            returned: Some((log, now)),
            has_jumped: log < wall,
            lag: Duration::ZERO,
        };
        Self { clock, state: Arc::new(Mutex::new(state)), jumped: Arc::default() }
    }

    /// Sets the log clock back to `time`, but not behind the wall clock or the logged time.
    pub fn set_back(&self, time: LogTime) {
        let set = Some((time.max(self.clock.now()), self.clock.uptime()));
        *lock(&self.state) = ClockState { ahead: set, returned: set, ..ClockState::default() };
    }

    /// Returns the time for a new batch, given the last logged time.
    pub fn now(&self, logged: LogTime) -> LogTime {
        self.read(logged).log
    }

    /// Reads both clocks, given the last logged time.
    fn read(&self, logged: LogTime) -> ClockReading {
        let mut state = lock(&self.state);
        // In this order, the next reading makes up for a suspension between the two.
        let uptime = self.clock.uptime();
        let (wall, had_jumped) = (self.clock.now(), state.has_jumped);
        let log = advance(&mut state, wall, logged, uptime);
        state.lag = Duration::from_nanos(wall.0.saturating_sub(log.0));
        if state.has_jumped && !had_jumped {
            self.jumped.notify_one();
        }
        ClockReading { wall, log }
    }

    /// Returns the speed of the log clock at its last reading.
    pub fn speed(&self) -> Speed {
        match *lock(&self.state) {
            ClockState { has_jumped: true, .. } => Speed::Faster,
            ClockState { ahead: Some(_), .. } => Speed::Slower,
            ClockState { .. } => Speed::Normal,
        }
    }

    /// Returns how far the log clock was behind the wall clock at its last reading.
    pub fn lag(&self) -> Duration {
        lock(&self.state).lag
    }

    /// Returns the time of the wall clock.
    pub fn wall(&self) -> LogTime {
        self.clock.now()
    }

    /// Returns the uptime of the computer, which includes its suspensions.
    pub(crate) fn uptime(&self) -> Duration {
        self.clock.uptime()
    }

    /// Waits until the wall clock jumps ahead.
    pub async fn jumped(&self) {
        self.jumped.notified().await;
    }

    /// Returns the reading that the data directory should hold, given the last logged time: the
    /// stored one while it is accurate, and none if the clocks agree.
    pub fn to_store(&self, stored: Option<ClockReading>, logged: LogTime) -> Option<ClockReading> {
        to_store(stored, self.read(logged), logged)
    }

    /// Returns how far a time is ahead of the wall clock, or zero.
    pub fn ahead_of_wall(&self, time: LogTime) -> Duration {
        self.clock.until(time)
    }

    /// Returns the time that remains until `time`, or zero.
    pub fn until(&self, time: LogTime, logged: LogTime) -> Duration {
        Duration::from_nanos(time.0.saturating_sub(self.now(logged).0))
    }
}

/// Returns the expected time of the log clock when the wall clock shows `wall`, given an earlier
/// reading.
fn expected(before: ClockReading, wall: LogTime) -> LogTime {
    let elapsed = wall.0.saturating_sub(before.wall.0);
    let fastest = fastest(before.log, elapsed);
    let is_far_behind = Duration::from_nanos(wall.0.saturating_sub(fastest.0)) > MAX_JUMP;
    if is_far_behind { fastest } else { wall.max(slowest(before.log, elapsed)) }
}

fn to_store(
    stored: Option<ClockReading>,
    now: ClockReading,
    logged: LogTime,
) -> Option<ClockReading> {
    let differ = |one: LogTime, other: LogTime| Duration::from_nanos(one.0.abs_diff(other.0));
    if differ(now.log, now.wall) < AGREEMENT {
        return None;
    }
    // An entry of a leader that was never committed may have put the log clock ahead.
    if now.log > now.wall && logged <= now.wall {
        return stored;
    }
    let expected = stored.map_or(now.wall, |stored| expected(stored, now.wall));
    if differ(expected, now.log) < STORED_ERROR { stored } else { Some(now) }
}

/// Returns the latest time that the log clock can reach `elapsed` nanoseconds after `since`.
fn fastest(since: LogTime, elapsed: u64) -> LogTime {
    LogTime(since.0.saturating_add(elapsed).saturating_add(elapsed / 10))
}

/// Returns the earliest time that the log clock can reach `elapsed` nanoseconds after `since`.
fn slowest(since: LogTime, elapsed: u64) -> LogTime {
    LogTime(since.0.saturating_add(elapsed / 10 * 9))
}

fn advance(state: &mut ClockState, clock: LogTime, logged: LogTime, now: Duration) -> LogTime {
    let clock = without_jump(state, clock, now);
    let time = at_least_logged(&mut state.ahead, clock, logged, now);
    state.returned = Some((time, now));
    time
}

/// Returns the wall clock's time, or the latest plausible time if it has jumped ahead.
fn without_jump(state: &mut ClockState, clock: LogTime, now: Duration) -> LogTime {
    let Some((returned, at)) = state.returned else { return clock };
    let fastest = fastest(returned, nanos(now.saturating_sub(at)));
    let ahead = Duration::from_nanos(clock.0.saturating_sub(fastest.0));
    let has_jumped = ahead > MAX_JUMP;
    if has_jumped && !state.has_jumped {
        tracing::warn!(
            "clock jumped ahead by {} s: the log clock runs 10 % faster until it catches up, and keys expire by it",
            ahead.as_secs()
        );
    }
    state.has_jumped = has_jumped;
    if has_jumped { fastest } else { clock }
}

/// Returns the wall clock's time, or one that continues from the logged time if that is ahead.
fn at_least_logged(
    ahead: &mut Option<(LogTime, Duration)>,
    clock: LogTime,
    logged: LogTime,
    now: Duration,
) -> LogTime {
    let reached =
        ahead.map_or(LogTime(0), |(since, at)| slowest(since, nanos(now.saturating_sub(at))));
    if clock >= logged.max(reached) {
        *ahead = None;
        return clock;
    }
    if logged > reached {
        *ahead = Some((logged, now));
    }
    logged.max(reached)
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn seconds(seconds: u64) -> LogTime {
        LogTime(seconds * SECOND)
    }

    #[test]
    fn log_follows_the_clock() {
        let mut state = ClockState::default();
        assert_eq!(advance(&mut state, seconds(100), seconds(99), Duration::ZERO), seconds(100));
    }

    #[test]
    fn log_clock_ahead_runs_slower_until_caught_up() {
        let (mut state, begun) = (ClockState::default(), Duration::ZERO);
        let mut logged = seconds(1000);
        for passed in 0..200 {
            let now = begun + Duration::from_secs(passed);
            let time = advance(&mut state, seconds(990 + passed), logged, now);
            let expected = if passed < 100 { 10_000 + passed * 9 } else { 9_900 + passed * 10 };
            assert_eq!(time, LogTime(expected * SECOND / 10), "after {passed} s");
            logged = time;
        }
    }

    #[test]
    fn new_leader_continues_from_the_logged_time() {
        let (mut state, begun) = (ClockState::default(), Duration::ZERO);
        // The last reading was long ago, as a follower.
        assert_eq!(advance(&mut state, seconds(0), seconds(1000), begun), seconds(1000));
        let now = begun + Duration::from_secs(500);
        assert_eq!(advance(&mut state, seconds(500), seconds(1500), now), seconds(1500));
        let now = now + Duration::from_secs(10);
        assert_eq!(advance(&mut state, seconds(510), seconds(1500), now), seconds(1509));
    }

    #[test]
    fn clock_that_jumps_ahead_is_not_followed_at_once() {
        let (mut state, begun) = (ClockState::default(), Duration::ZERO);
        let (before, jump) = (seconds(1000), 1000);
        assert_eq!(advance(&mut state, before, before, begun), before);
        let mut logged = before;
        for passed in 1..=jump * 10 {
            let now = begun + Duration::from_secs(passed);
            let clock = before.0 + (passed + jump) * SECOND;
            let time = advance(&mut state, LogTime(clock), logged, now);
            let fastest = before.0 + passed * 11 * SECOND / 10;
            let is_met = clock <= fastest + nanos(MAX_JUMP);
            assert_eq!(time, LogTime(if is_met { clock } else { fastest }), "after {passed} s");
            assert_eq!(state.has_jumped, !is_met);
            logged = time;
        }
        assert!(!state.has_jumped, "the log clock has caught up");
    }

    /// Returns the log clock's time after a restart, in seconds. The clocks showed `wall` and `log`
    /// before, and the wall clock has advanced by `later` seconds.
    fn restarted(wall: u64, log: u64, later: u64) -> u64 {
        let before = ClockReading { wall: seconds(wall), log: seconds(log) };
        expected(before, seconds(wall + later)).0 / SECOND
    }

    #[test]
    fn restarted_clock_continues_as_if_the_machine_had_run() {
        // Behind the wall clock: a tenth faster, until it has caught up.
        assert_eq!(restarted(90_000, 3600, 0), 3600);
        assert_eq!(restarted(90_000, 3600, 1000), 4700);
        assert_eq!(restarted(90_000, 3600, 1_000_000), 1_090_000);
        // Ahead of it: a tenth slower.
        assert_eq!(restarted(3600, 90_000, 0), 90_000);
        assert_eq!(restarted(3600, 90_000, 1000), 90_900);
        assert_eq!(restarted(3600, 90_000, 1_000_000), 1_003_600);
        // A wall clock that was set back while the machine was stopped.
        let before = ClockReading { wall: seconds(90_000), log: seconds(3600) };
        assert_eq!(expected(before, seconds(1000)), seconds(3600));
    }

    #[test]
    fn difference_is_stored_when_it_changes_and_removed_when_the_clocks_agree() {
        let reading = |wall, log| ClockReading { wall: seconds(wall), log: seconds(log) };
        let logged = LogTime(0);
        assert_eq!(to_store(None, reading(1000, 1000), logged), None);
        let jumped = reading(90_000, 3600);
        assert_eq!(to_store(None, jumped, logged), Some(jumped));
        // Nothing is written while the log clock is as expected.
        assert_eq!(to_store(Some(jumped), reading(91_000, 4700), logged), Some(jumped));
        let again = reading(180_000, 4700);
        assert_eq!(to_store(Some(jumped), again, logged), Some(again));
        assert_eq!(to_store(Some(jumped), reading(2_000_000, 2_000_000), logged), None);
        // A lead over the wall clock counts only if the log has it.
        let ahead = reading(3600, 90_000);
        assert_eq!(to_store(None, ahead, seconds(3000)), None);
        assert_eq!(to_store(None, ahead, seconds(90_000)), Some(ahead));
    }

    /// Returns the log clock's time in seconds, after a suspension that began at second 1000.
    fn woken(suspended: u64, wall: u64) -> u64 {
        let shown = Arc::new(Mutex::new((seconds(1000), Duration::ZERO)));
        let for_wall = Arc::clone(&shown);
        let for_uptime = Arc::clone(&shown);
        let clock = Clock::new(move || lock(&for_wall).0).with_uptime(move || lock(&for_uptime).1);
        let clock = LogClock::new(clock);
        let logged = clock.now(LogTime(0));
        *lock(&shown) = (seconds(wall), Duration::from_secs(suspended));
        clock.now(logged).0 / SECOND
    }

    #[test]
    fn suspension_counts_but_a_wrong_clock_after_it_does_not() {
        assert_eq!(woken(75, 1075), 1075);
        assert_eq!(woken(90_000, 91_000), 91_000);
        assert_eq!(woken(100, 91_000), 1110);
        assert_eq!(woken(0, 1075), 1000);
    }

    #[test]
    fn small_clock_adjustment_is_followed() {
        let (mut state, begun) = (ClockState::default(), Duration::ZERO);
        assert_eq!(advance(&mut state, seconds(100), seconds(0), begun), seconds(100));
        assert_eq!(advance(&mut state, seconds(159), seconds(100), begun), seconds(159));
        assert!(!state.has_jumped);
    }

    #[test]
    fn clock_set_back_and_forth_is_no_jump() {
        let (mut state, begun) = (ClockState::default(), Duration::ZERO);
        assert_eq!(advance(&mut state, seconds(9000), seconds(9000), begun), seconds(9000));
        let now = begun + Duration::from_secs(10);
        assert_eq!(advance(&mut state, seconds(10), seconds(9000), now), seconds(9000));
        let now = now + Duration::from_secs(10);
        assert_eq!(advance(&mut state, seconds(9020), seconds(9000), now), seconds(9020));
    }

    #[test]
    fn logged_time_of_other_machines_is_followed() {
        let (mut state, begun) = (ClockState::default(), Duration::ZERO);
        assert_eq!(advance(&mut state, seconds(100), seconds(100), begun), seconds(100));
        // The host has stopped the uptime of this machine. The entries of the others show the time.
        assert_eq!(advance(&mut state, seconds(9000), seconds(8990), begun), seconds(8990));
        assert_eq!(advance(&mut state, seconds(9000), seconds(8990), begun), seconds(9000));
    }
}

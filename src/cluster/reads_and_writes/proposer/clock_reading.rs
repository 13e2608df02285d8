//! Readings of the log clock, which show when it gains on real time. Leases must not end earlier for
//! that: while it catches up, a tenth faster, each lifetime that starts is a tenth longer.

use std::time::Duration;

use etcd_log::{Command, LeaseChange, LogTime};
use tokio::time::Instant;

use super::ProposerContext;
use crate::publishing::log_clock::Speed;
use crate::publishing::published::StateReader;

/// A smaller step of the log clock does not count as a jump.
const JUMP: Duration = Duration::from_millis(50);

/// A shorter suspension counts as a jump, which gives leases no grace.
const SUSPENSION: Duration = Duration::from_secs(1);

/// A second of logged time.
const SECOND: u64 = 1_000_000_000;

/// A reading of the log clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) time: LogTime,
    speed: Speed,
    /// A moment just before the reading.
    pub(super) at: Instant,
    /// The uptime just after it. Unlike `at`, it includes suspensions.
    uptime: Duration,
}

impl Reading {
    pub(super) fn of(context: &ProposerContext) -> Self {
        let (at, time) = (Instant::now(), context.clock.now(context.published.logged()));
        Self { time, speed: context.clock.speed(), at, uptime: context.clock.uptime() }
    }

    /// Returns whether the computer was suspended since an earlier reading.
    pub(super) fn was_suspended_since(self, last: Self) -> bool {
        self.uptime.saturating_sub(last.uptime) > (self.at - last.at) + SUSPENSION
    }

    pub(super) fn is_catching_up(self) -> bool {
        self.speed == Speed::Faster
    }

    /// Returns whether the clock has jumped, or begun or ceased to catch up, since an earlier reading.
    pub(super) fn has_jumped_since(self, last: Self) -> bool {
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

    /// Returns whether the clock has advanced less since an earlier reading than its slowest speed
    /// explains. It returns to the logged time when the wall clock steps back.
    pub(super) fn has_fallen_behind(self, last: Self) -> bool {
        let advanced = Duration::from_nanos(self.time.0.saturating_sub(last.time.0));
        advanced + JUMP < (self.at - last.at) * 9 / 10
    }

    /// Returns what the clock would show at a later reading if it had not jumped or slowed down.
    pub(super) fn expected_at(self, later: Self) -> LogTime {
        let elapsed = later.at - self.at;
        let advanced = if self.is_catching_up() { elapsed * 11 / 10 } else { elapsed };
        LogTime(self.time.0.saturating_add(u64::try_from(advanced.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Sets `from` in each command about a lease: the clock's time, plus a tenth of the lifetime while
    /// the clock catches up. It is empty if that is the time of the batch. Replaces what another
    /// machine has set.
    pub(super) fn start_lifetimes(
        self,
        published: &StateReader,
        batch: LogTime,
        commands: &mut [Command],
    ) {
        for command in commands.iter_mut().map(Command::inner_mut) {
            if let Command::Lease { id, change, from } = command {
                let lifetime = match change {
                    _ if !self.is_catching_up() => None,
                    LeaseChange::Grant(ttl) => Some(*ttl),
                    _ => published.now().state.tree().leases().get(*id).map(|lease| lease.ttl),
                };
                let margin = lifetime.map_or(0, |ttl| ttl.get().saturating_mul(SECOND / 10));
                let start = LogTime(self.time.0.saturating_add(margin));
                *from = (start > batch).then_some(start);
            }
        }
    }
}

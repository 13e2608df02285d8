//! The timer of periodic tasks, which keeps an idle process asleep.
//!
//! ```text
//! every 100 ms   │   │   │   │   │
//! every 200 ms   │       │       │     due together: one wakeup
//! alone          ·························│ the members change
//! ```
//!
//! A wakeup costs an idle process more than these tasks do. So tasks with different intervals are
//! due at the same times. Many of them only look for what other machines do. They need not run
//! while this machine is the only member, until the group or the machines in the log change.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::engine::{Consensus, ServerMetrics};
use super::status::Role;

/// The timer of a task that only has work while there are other machines, or after a change.
pub struct IdleTimer {
    consensus: Consensus,
    group: ServerMetrics,
    /// Changes of the system's keys, which name the machines.
    system: watch::Receiver<()>,
}

impl Consensus {
    /// Returns the next time at which tasks with this interval are due.
    pub fn next_beat(&self, interval: Duration) -> Instant {
        Instant::now() + until_beat(self.begun.elapsed(), interval)
    }

    /// Returns a timer for a periodic task that begins with a wait.
    pub fn idle_timer(&self) -> IdleTimer {
        let (group, system) = (self.raft.server_metrics(), self.published.system_changes());
        IdleTimer { consensus: self.clone(), group, system }
    }

    /// Returns whether this machine leads a group of its own, as the log specifies.
    pub(super) fn is_settled_alone(&self) -> bool {
        let (members, machines) = (self.membership().nodes, self.published.machines());
        let machines = machines.iter().map(|machine| (machine.node, machine.peer_address()));
        let has_only_me = members.keys().eq([&self.me]);
        let is_settled = members.iter().map(|(node, address)| (*node, &**address)).eq(machines);
        has_only_me && is_settled && self.role() == Role::Leader
    }
}

/// Returns the time until the next multiple of an interval that is at least half of one away: the
/// other machines need time to respond in between.
fn until_beat(elapsed: Duration, interval: Duration) -> Duration {
    let since_last = elapsed.as_nanos() % interval.as_nanos().max(1);
    let since_last = Duration::from_nanos(u64::try_from(since_last).unwrap_or(0));
    let next = interval.saturating_sub(since_last);
    if next < interval / 2 { next + interval } else { next }
}

impl IdleTimer {
    /// Waits until the task is due again. While this machine is alone, that is only after a change.
    pub async fn next(&mut self, interval: Duration) {
        if !self.while_alone().await {
            sleep_until(self.consensus.next_beat(interval)).await;
        }
    }

    /// Waits for a change if this machine is alone. Returns whether there was one. Changes since the
    /// last call count.
    async fn while_alone(&mut self) -> bool {
        if !self.consensus.is_settled_alone() {
            return false;
        }
        // This fails once the engine has stopped.
        tokio::select! {
            changed = self.group.changed() => changed.is_ok(),
            changed = self.system.changed() => changed.is_ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_with_different_intervals_are_due_together() {
        for (elapsed, interval, until) in
            [(0, 100, 100), (30, 100, 70), (99, 100, 101), (100, 100, 100), (130, 200, 270)]
        {
            let [elapsed, interval, until] = [elapsed, interval, until].map(Duration::from_millis);
            assert_eq!(until_beat(elapsed, interval), until, "{elapsed:?}, every {interval:?}");
        }
    }
}

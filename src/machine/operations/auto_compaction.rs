//! Compaction at intervals, for clients of etcd v3 that expect old revisions to become unreadable.
//!
//! It is the command that such a client would send, so it deletes no history.

use std::collections::VecDeque;
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::task;
use etcd_cluster::authentication::Principal;
use etcd_log::{Command, Revision};
use tokio::time::{Instant, sleep};

use super::Node;

/// The interval at which a number of revisions is enforced, as in etcd.
const COUNT_INTERVAL: Duration = Duration::from_mins(5);

/// The bounds of the interval at which an age is enforced, which is a tenth of it.
const AGE_INTERVAL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_mins(6));

/// The timeout of a compaction.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Which revisions remain readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Those that were current within this time.
    Age(Duration),
    /// The current one, and so many before it.
    Count(u64),
}

/// Finds the revision to compact to.
#[derive(Debug)]
struct Horizon {
    policy: AutoCompaction,
    /// The revisions that were seen within the age, the oldest first.
    seen: VecDeque<(Instant, Revision)>,
}

impl Horizon {
    fn interval(&self) -> Duration {
        match self.policy {
            AutoCompaction::Age(age) => (age / 10).clamp(AGE_INTERVAL.0, AGE_INTERVAL.1),
            AutoCompaction::Count(_) => COUNT_INTERVAL,
        }
    }

    /// Notes the current revision. Returns the first one that has to remain readable, if it is known.
    fn advance(&mut self, now: Instant, current: Revision) -> Option<Revision> {
        match self.policy {
            AutoCompaction::Count(count) => current.0.checked_sub(count).map(Revision),
            AutoCompaction::Age(age) => {
                self.seen.push_back((now, current));
                let old = self.seen.partition_point(|(then, _)| now - *then >= age);
                self.seen.drain(..old).next_back().map(|(_, revision)| revision)
            }
        }
    }
}

impl Node {
    /// Makes this machine compact whenever it leads.
    pub fn enable_auto_compaction(&self, policy: AutoCompaction) {
        lock(&self.inner.compactions).are_automatic = true;
        task::spawn(self.clone().compact_regularly(policy));
    }

    async fn compact_regularly(self, policy: AutoCompaction) {
        let (client, seen) = (self.client(Principal::Owner), VecDeque::new());
        let mut horizon = Horizon { policy, seen };
        loop {
            let first = horizon.advance(Instant::now(), client.revision());
            let compacted = client.compacted().unwrap_or(Revision::FIRST);
            if let Some(revision) = first.filter(|it| *it > compacted)
                && self.inner.consensus.leads()
                && let Err(error) = client.commit(Command::Compact { revision }, TIMEOUT).await
            {
                tracing::debug!("cannot compact to {revision}: {error}");
            }
            sleep(horizon.interval()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn firsts(policy: AutoCompaction, seen: &[(u64, u64)]) -> Vec<Option<u64>> {
        let (mut horizon, start) = (Horizon { policy, seen: VecDeque::new() }, Instant::now());
        let advance = |(minutes, revision): &(u64, u64)| {
            horizon.advance(start + Duration::from_mins(*minutes), Revision(*revision))
        };
        seen.iter().map(advance).map(|first| first.map(|it| it.0)).collect()
    }

    #[test]
    fn revisions_within_the_limit_remain() {
        let seen = [(0, 10), (30, 20), (59, 30), (60, 40), (200, 150)];
        let hour = AutoCompaction::Age(Duration::from_hours(1));
        assert_eq!(firsts(hour, &seen), [None, None, None, Some(10), Some(40)]);
        let count = AutoCompaction::Count(25);
        assert_eq!(firsts(count, &seen), [None, None, Some(5), Some(15), Some(125)]);
    }
}

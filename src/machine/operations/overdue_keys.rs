//! Overdue keys: those whose deadline has passed while the cluster had no leader.
//!
//! Only a leader expires keys. A new one does that at once, but it can confirm a read even earlier. So the first reads
//! of each term wait:
//!
//! ```text
//! stop ── deadline ── start ── election ─┬─ a read passes the barrier ┄┄┄┄┄┬─▶ 404
//!                                        └─ the leader proposes ticks ─────┘
//! ```
//!
//! Later reads only compare the term. Not here: the ticks (`proposer/expiry.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use etcd_cluster::publishing::published::Published;
use etcd_cluster::reads_and_writes::error::Unavailable;
use etcd_cluster::reads_and_writes::proposer::ProposerContext;
use etcd_cluster::reads_and_writes::read_barrier::Rounds;
use etcd_log::LogTime;
use tokio::time::Instant;

use super::leader_clock::LeaderClock;

/// How long reads wait for the next tick. A leader proposes none while its disk is too full to keep leases alive, and
/// reads must work then.
const TICK_TIMEOUT: Duration = Duration::from_secs(3);

/// Tells whether overdue keys have expired, and waits for that. Clones share the state.
#[derive(Clone, Debug)]
pub(super) struct OverdueKeys {
    progress: Progress,
    /// They continue when a read gives up, so that reads with short timeouts succeed in the end.
    rounds: Rounds<()>,
}

/// The last term whose overdue keys have expired.
#[derive(Clone, Debug)]
struct Progress {
    /// The term after it; 0 before the first.
    next_term: Arc<AtomicU64>,
    context: ProposerContext,
}

impl OverdueKeys {
    /// Starts the task that waits for the ticks.
    pub(super) fn start(context: ProposerContext, leader_clock: LeaderClock) -> Self {
        let consensus = context.consensus.clone();
        let progress = Progress { next_term: Arc::default(), context };
        let shared = progress.clone();
        let rounds = Rounds::start(consensus, move || round(shared.clone(), leader_clock.clone()));
        Self { progress, rounds }
    }

    /// Returns whether a state that has passed the barrier has none.
    #[inline]
    pub(super) fn have_expired(&self, now: &Published) -> bool {
        self.progress.is_done(now)
    }

    /// Waits until they have expired, up to `timeout`. The caller has passed the barrier.
    pub(super) async fn until_expired(&self, timeout: Duration) -> Result<(), Unavailable> {
        self.rounds.succeed(Instant::now() + timeout).await
    }

    /// The same for as long as the leader expires them. Without a leader, it returns.
    pub(super) async fn while_expiring(&self) {
        if !self.have_expired(&self.progress.context.published.now()) {
            let _has_leader = self.rounds.next().await.is_ok();
        }
    }
}

impl Progress {
    /// Returns whether the term of a state has no overdue keys left, and notes that for later states.
    fn is_done(&self, now: &Published) -> bool {
        let term = term_of(now);
        if term < self.next_term.load(Ordering::Relaxed) {
            return true;
        }
        if has_due_key(now, self.context.clock.now(now.state.position().time)) {
            return false;
        }
        self.finish(term);
        true
    }

    fn finish(&self, term: u64) {
        self.next_term.fetch_max(term.saturating_add(1), Ordering::Relaxed);
    }
}

/// Waits until the keys that are due now have expired, or the leader has stopped to expire them.
async fn round(progress: Progress, leader_clock: LeaderClock) -> Result<(), Unavailable> {
    let ProposerContext { consensus, published, .. } = &progress.context;
    let term = term_of(&published.now());
    if progress.is_done(&published.now()) {
        return Ok(());
    }
    // The clock of this machine may be far ahead of the one by which keys expire.
    let time = leader_clock.next().await?;

    let timeout = consensus.timing.for_links(TICK_TIMEOUT);
    while has_due_key(&published.now(), time) {
        let logged = published.logged();
        let ticked =
            published.wait_for(|now| now.state.position().time > logged || !has_due_key(now, time));
        if tokio::time::timeout(timeout, ticked).await.ok().flatten().is_none() {
            break;
        }
    }
    progress.finish(term);
    Ok(())
}

fn term_of(now: &Published) -> u64 {
    now.applied.map_or(0, |applied| applied.term.0)
}

fn has_due_key(now: &Published, time: LogTime) -> bool {
    now.state.expiry().next().is_some_and(|(deadline, _)| deadline <= time)
}

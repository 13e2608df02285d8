//! Overlapping: on long links, a batch does not wait for the one before it.
//!
//! Batches are spread evenly over the round trip. They are further apart if disks or processors take long
//! for one, since they would only queue there.
//!
//! A batch is made from the applied state, which lacks those in flight. So it only overlaps if that makes no
//! difference: not with a revert, near the data limit, or when leases have to be shifted.

use std::collections::VecDeque;

use etcd_log::Batch;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use tokio::time::{Instant, sleep, sleep_until};

use super::clock_reading::Reading;
use super::growth::Room;
use super::pack::Packed;
use super::queue::Queued;
use super::recipient::Recipient;
use super::{BATCH_COMMANDS, RETRY, Task, result_of};

/// After so many round trips without a result, no further batch follows: the leases may need a shift.
const OVERDUE: u32 = 4;

/// A batch in flight. Its commands have at most `bytes`.
struct Sent {
    at: Instant,
    bytes: usize,
    has_check: bool,
    recipients: Vec<Recipient>,
}

impl Task {
    /// Returns the size of the waiting requests if they may overlap with commands of this size.
    pub(super) fn size_if_overlapping(&self, in_flight: usize) -> Option<usize> {
        let may_overlap = self.context.consensus.max_batches() > 1
            && self.waiting.iter().all(Queued::may_overlap);
        let bytes = may_overlap.then(|| self.waiting.iter().map(|it| it.size().1).sum())?;
        let (now, limit) = (self.context.published.now(), self.context.data_limits.lowest().bytes);
        Room::new(&now.state, self.unsettled_growth, limit, in_flight + bytes)
            .is_ample
            .then_some(bytes)
    }

    /// Proposes a batch, and further ones for as long as any is in flight.
    pub(super) async fn propose_overlapping(&mut self, first: (Batch, Vec<Recipient>, usize)) {
        let consensus = self.context.consensus.clone();
        let max_batches = consensus.max_batches();
        let (mut results, mut sent) = (FuturesOrdered::new(), VecDeque::new());
        let (mut next, mut is_open, mut has_failed) = (Some(first), true, false);
        loop {
            if let Some((batch, recipients, bytes)) = next.take() {
                let has_check = batch.check.is_some();
                sent.push_back(Sent { at: Instant::now(), bytes, has_check, recipients });
                results.push_back(result_of(&consensus, batch));
            }
            let Some(newest) = sent.back() else { break };
            let share = consensus.round_trip() / u32::try_from(max_batches).unwrap_or(1);
            let beyond_link = self.last_took.saturating_sub(consensus.round_trip());
            let turn = newest.at + share.max(beyond_link / 2);
            tokio::select! {
                biased;
                Some((batch, applied)) = results.next() => {
                    let Sent { at, recipients, .. } = sent.pop_front().expect("it has a result");
                    self.last_took = at.elapsed();
                    has_failed |= !self.respond(&batch, applied, recipients);
                    is_open = !has_failed;
                }
                true = self.until_requests(turn), if is_open && sent.len() < max_batches => {
                    next = self.next_batch(&sent);
                    is_open = next.is_some();
                }
            }
        }
        if has_failed {
            tracing::debug!("an overlapping batch has failed");
            sleep(RETRY).await;
        }
    }

    /// Waits until it is the turn of the next batch, and requests wait. Returns `false` if none can arrive.
    async fn until_requests(&mut self, turn: Instant) -> bool {
        if turn > Instant::now() {
            sleep_until(turn).await;
        }
        !self.waiting.is_empty()
            || self.requests.recv_many(&mut self.waiting, BATCH_COMMANDS).await > 0
    }

    /// Makes a batch of the waiting requests, unless they have to wait for those in flight.
    fn next_batch(&mut self, sent: &VecDeque<Sent>) -> Option<(Batch, Vec<Recipient>, usize)> {
        self.fill_up();
        let bytes = self.size_if_overlapping(sent.iter().map(|it| it.bytes).sum())?;
        let (consensus, clock) = (&self.context.consensus, Reading::of(&self.context));
        let may_overlap = consensus.leads()
            && !consensus.is_handing_over()
            && sent.front()?.at.elapsed() < consensus.round_trip() * OVERDUE
            && self.leases.continue_without_extension(consensus.leads_in()?, clock);
        let Packed { commands, waiting } = may_overlap.then(|| self.pack(None))?; // Room is ample.
        // A check remains due until it is applied.
        let may_check = !sent.iter().any(|it| it.has_check);
        (!waiting.is_empty()).then(|| (self.batch(commands, clock, may_check), waiting, bytes))
    }
}

//! Overlapping: a batch does not wait for the one before it.
//!
//! ```text
//! in turn       replicate A │ apply A     │ replicate B │ apply B
//! overlapping   replicate A │ replicate B │ replicate C │
//!                           │ apply A     │ apply B     │ apply C
//! ```
//!
//! On a fast link, that begins once many commands wait: each further batch costs syncs and messages. If the disks take
//! nearly all of the time, few large batches are faster (`gather`).
//!
//! On a long link, batches of any size are spread evenly over the round trip. They are further apart if disks or
//! processors take long for one, since they would only queue there.
//!
//! A batch is made from the applied state, which lacks those in flight. So it only overlaps if that makes no
//! difference: not with a revert, near the data limit, or when leases have to be shifted. Large requests and
//! large deletions go alone too, since the memory is planned for one of them.

use std::collections::VecDeque;
use std::time::Duration;

use etcd_log::{Batch, LogTime};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use tokio::time::{Instant, sleep, sleep_until};

use super::batch_loop::result_of;
use super::clock_reading::Reading;
use super::gather::SLOW;
use super::growth::is_ample;
use super::pack::Packed;
use super::queue::Queued;
use super::recipient::Recipient;
use super::{BATCH_COMMANDS, RETRY, Task};
use crate::reads_and_writes::large_command::BATCH_DELETIONS;

/// The most batches in flight. Those that queue for a disk or a fast link share its next sync or message.
const MAX_BATCHES: u32 = 8;

/// On a fast link, so many commands are worth a further batch.
const MANY_COMMANDS: usize = 32;

/// On a fast link, no batch follows so many commands in flight: overload is measured by those in the queue.
const MAX_COMMANDS: usize = 2 * BATCH_COMMANDS;

/// No batch follows one of this age on a fast link, or of so many round trips on a long one. The leases may need a
/// shift, or more keys are due than one batch expires.
const OVERDUE: Duration = Duration::from_millis(250);
const OVERDUE_ROUND_TRIPS: u32 = 4;

/// When the next batch may follow those in flight.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cadence {
    /// As soon as many commands wait.
    FastLink,
    /// After a share of the round trip.
    LongLink,
}

/// A batch in flight. Its commands have at most `bytes`.
struct Sent {
    at: Instant,
    time: LogTime,
    commands: usize,
    bytes: usize,
    /// A check remains due until it is applied, and no digest from before an erasure may follow that.
    bars_checks: bool,
    recipients: Vec<Recipient>,
}

impl Task {
    /// Returns the cadence that suits the slowest stage; `None` if overlapping would save nothing.
    fn cadence(&self) -> Option<Cadence> {
        let consensus = &self.context.consensus;
        if consensus.max_appends() > 1 && self.last_took < 2 * consensus.round_trip() {
            return Some(Cadence::LongLink);
        }
        let is_loaded = self.last_took < SLOW && self.waiting_commands() >= MANY_COMMANDS;
        (is_loaded || self.apply_share.is_high()).then_some(Cadence::FastLink)
    }

    /// Returns whether a batch may follow these, of which there is at least one.
    fn may_continue(&self, cadence: Cadence, sent: &VecDeque<Sent>, now: LogTime) -> bool {
        let oldest = &sent[0];
        if cadence == Cadence::LongLink {
            return oldest.at.elapsed() < OVERDUE_ROUND_TRIPS * self.context.consensus.round_trip();
        }
        let age = Duration::from_nanos(now.0.saturating_sub(oldest.time.0));
        let commands: usize = sent.iter().map(|it| it.commands).sum();
        age < OVERDUE && commands < MAX_COMMANDS && self.cadence() == Some(cadence)
    }

    fn waiting_commands(&self) -> usize {
        self.waiting.iter().map(|it| it.size().0).sum()
    }

    /// Returns the cadence at which batches may follow one of the waiting requests, and the size of these.
    pub(super) fn plan_overlap(&self) -> Option<(Cadence, usize)> {
        Some((self.cadence()?, self.size_if_overlapping(0)?))
    }

    /// Returns the size of the waiting requests if they may overlap with commands of this size.
    fn size_if_overlapping(&self, in_flight: usize) -> Option<usize> {
        let deletions: usize = self.waiting.iter().map(Queued::deletions).sum();
        let may_overlap = deletions <= BATCH_DELETIONS / MAX_BATCHES as usize
            && self.waiting.iter().all(Queued::may_overlap);
        let bytes = may_overlap.then(|| self.waiting.iter().map(|it| it.size().1).sum())?;
        let used = self.context.published.summary().footprint + self.unsettled_growth;
        is_ample(used, self.context.data_limits.lowest().bytes, in_flight + bytes).then_some(bytes)
    }

    /// Proposes a batch, and further ones for as long as any is in flight.
    pub(super) async fn propose_overlapping(
        &mut self,
        cadence: Cadence,
        first: (Batch, Vec<Recipient>, usize),
    ) {
        let consensus = self.context.consensus.clone();
        let (mut results, mut sent) = (FuturesOrdered::new(), VecDeque::new());
        let (mut next, mut is_open, mut has_failed) = (Some(first), true, false);
        loop {
            if let Some((batch, recipients, bytes)) = next.take() {
                let bars_checks = batch.check.is_some() || batch.has_erasure();
                sent.push_back(Sent {
                    at: Instant::now(),
                    time: batch.time,
                    commands: batch.commands.len(),
                    bytes,
                    bars_checks,
                    recipients,
                });
                results.push_back(result_of(&consensus, batch));
            }
            let Some(newest) = sent.back() else { break };
            let last_sent = newest.at;
            let has_room = is_open && sent.len() < MAX_BATCHES as usize;
            tokio::select! {
                biased;
                Some((batch, applied)) = results.next() => {
                    let Sent { at, recipients, .. } = sent.pop_front().expect("it has a result");
                    self.last_took = at.elapsed();
                    has_failed |= !self.respond(&batch, applied, recipients);
                    is_open = !has_failed;
                }
                true = self.until_requests(last_sent, cadence), if has_room => {
                    next = self.next_batch(&sent, cadence);
                    is_open = next.is_some();
                    if is_open && cadence == Cadence::FastLink {
                        tracing::debug!("a batch overlaps on a fast link");
                    }
                }
            }
        }
        if has_failed {
            tracing::debug!("an overlapping batch has failed");
            sleep(RETRY).await;
        }
    }

    /// Waits until it is the turn of the next batch, and enough commands wait. Returns `false` if none can arrive.
    async fn until_requests(&mut self, last_sent: Instant, cadence: Cadence) -> bool {
        if cadence == Cadence::LongLink {
            let round_trip = self.context.consensus.round_trip();
            let beyond_link = self.last_took.saturating_sub(round_trip);
            let turn = last_sent + (round_trip / MAX_BATCHES).max(beyond_link / 2);
            if turn > Instant::now() {
                sleep_until(turn).await;
            }
        }
        let wanted = if cadence == Cadence::LongLink { 1 } else { MANY_COMMANDS };
        while self.waiting_commands() < wanted {
            if self.requests.recv_many(&mut self.waiting, BATCH_COMMANDS).await == 0 {
                return false;
            }
        }
        true
    }

    /// Makes a batch of the waiting requests, unless they have to wait for those in flight.
    fn next_batch(
        &mut self,
        sent: &VecDeque<Sent>,
        cadence: Cadence,
    ) -> Option<(Batch, Vec<Recipient>, usize)> {
        self.fill_up();
        let bytes = self.size_if_overlapping(sent.iter().map(|it| it.bytes).sum())?;
        let (consensus, clock) = (&self.context.consensus, Reading::of(&self.context));
        let may_overlap = consensus.leads()
            && !consensus.is_handing_over()
            && self.may_continue(cadence, sent, clock.time)
            && self.leases.continue_without_extension(consensus.leads_in()?, clock, sent[0].at);
        let Packed { commands, waiting } = may_overlap.then(|| self.pack(None))?; // Room is ample.
        let may_check = !sent.iter().any(|it| it.bars_checks);
        (!waiting.is_empty()).then(|| (self.batch(commands, clock, may_check), waiting, bytes))
    }
}

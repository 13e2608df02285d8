//! The fetcher: gets from other machines what the [plan](Fetch) names, in the background.
//!
//! Missing entries may be redacted further than this machine's, since its next pass waits for them. All else must
//! be redacted exactly as far, and is added between passes. So no erased value returns, and no original entry
//! follows a redacted one.
//!
//! Until missing entries are here, old watches read them through another machine (`other_machines`).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd_log::{Index, LogFormat, LogStorage, MemberRole, NodeId, RaftIndex};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep_until};

use super::filler::BackfillSource;
use super::transfer::FetchError::{self, Call, Erasing, Silent};
use super::transfer::{self, SILENCE, ask_entries, ask_offer, download, entries_in};
use crate::peers::{HistoryPart, PeerRefusal, Request};
use crate::retention::Point;
use crate::upkeep::handle::Upkeep;
use crate::upkeep::plan::{Fetch, Offers};
use crate::upkeep::trim::KeeperTask;
use crate::util::blocking::blocking;
use crate::util::error_chain::ErrorChain;
use crate::util::lock::lock;
use crate::util::rate_limit::RateLimit;

/// The interval at which the other machines are asked. While nothing changes here, it doubles up to the second.
const INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(1));

/// How long to wait for a machine that does not respond, and may have what leads from the sealed
/// files to the rest. Meanwhile nothing is sealed, and the log's segments accumulate. If no other machine has
/// any of the missing history, the wait lasts until the disk is nearly full.
const WAIT_TIMEOUT: Duration = Duration::from_mins(10);

/// How long the disk may be nearly full before backfill is abandoned, which releases the space of
/// what has arrived.
const SHORTAGE: Duration = Duration::from_mins(1);

/// How long to wait before the first log line about silent machines.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The task.
pub(in crate::upkeep) struct Fetcher<L> {
    upkeep: Upkeep,
    keeper: KeeperTask<L>,
    fill: BackfillSource,
    /// Since when a voter has made no offer for missing entries.
    silent_since: Option<Instant>,
    /// The machine that was last asked for them. If that has failed, the others get a turn.
    last_source: Option<NodeId>,
    /// Since when the disk is nearly full meanwhile.
    short_since: Option<Instant>,
    warning_limit: RateLimit,
}

impl<L: LogStorage> Fetcher<L> {
    pub(in crate::upkeep) fn new(keeper: KeeperTask<L>, fill: BackfillSource) -> Self {
        let upkeep = keeper.upkeep.clone();
        let (silent_since, last_source, short_since, warning_limit) = Default::default();
        Self { upkeep, keeper, fill, silent_since, last_source, short_since, warning_limit }
    }

    /// Runs until it is cancelled.
    pub(in crate::upkeep) async fn run(mut self) {
        let upkeep = self.upkeep.clone();
        let (mut pause, mut asked, mut situation) = (Duration::ZERO, Instant::now(), None);
        loop {
            sleep_until(upkeep.consensus.next_beat(INTERVAL.0)).await;
            let is_missing = upkeep.log.missing().is_some();
            let since = |before: Option<Instant>| before.unwrap_or_else(Instant::now);
            self.silent_since = self.silent_since.filter(|_| is_missing);
            self.short_since =
                (is_missing && upkeep.disk.is_low()).then(|| since(self.short_since));
            let base = lock(&upkeep.kept.points).first().map(|base| base.entry);
            let now = Some((base, upkeep.log.damaged_file(), upkeep.erased()));
            if std::mem::replace(&mut situation, now) != situation || is_missing {
                pause = Duration::ZERO;
            }
            let fetched = if is_missing {
                self.fetch_missing().await
            } else if asked.elapsed() >= pause {
                (asked, pause) = (Instant::now(), (pause * 2).clamp(INTERVAL.0, INTERVAL.1));
                self.fetch_parts().await
            } else {
                continue;
            };
            // Readers also wait while a pass or the source delays the fetch, but not for ever.
            let is_delayed = matches!(fetched, Err(Erasing | Call(_) | Silent));
            upkeep.kept.is_fetching.fetch_and(is_delayed && pause < INTERVAL.1, Ordering::Relaxed);
            if let Err(error) = fetched {
                tracing::debug!("cannot fetch history: {}", ErrorChain(&error));
            }
        }
    }

    /// Asks all other machines at once for their offers. If entries are missing, one that has all is enough.
    async fn offers(&mut self, missing: Option<(RaftIndex, RaftIndex)>, erasure: Index) -> Offers {
        let upkeep = &self.upkeep;
        let (peers, machines) = (&upkeep.peers, upkeep.published.machines());
        let needed = missing.map(|(_, upto)| (upto, erasure));
        let others = machines.iter().filter(|machine| machine.node != upkeep.consensus.me());
        let mut responses: FuturesUnordered<_> = others
            .map(|machine| async move { (machine, ask_offer(peers, machine.node, needed).await) })
            .collect();
        let has_lasted =
            |since: Option<Instant>, time| since.is_some_and(|it| it.elapsed() >= time);
        let mut offers = Offers {
            is_overdue: has_lasted(self.silent_since, WAIT_TIMEOUT),
            is_out_of_space: has_lasted(self.short_since, SHORTAGE),
            ..Offers::default()
        };
        let (mut silent, skipped) =
            (Vec::new(), self.last_source.take().filter(|_| missing.is_some()));
        while let Some((machine, response)) = responses.next().await {
            match response {
                Ok(_) if skipped == Some(machine.node) => silent.push(Arc::clone(&machine.name)),
                Ok(offer) => {
                    let has_all = missing.is_some_and(|(from, _)| offer.entries.start <= from);
                    offers.known.insert(machine.node, offer);
                    if has_all {
                        self.silent_since = None;
                        return offers;
                    }
                }
                Err(error) if error.refusal() == Some(&PeerRefusal::NoHistory) => {}
                // Nothing waits for a machine without a vote.
                Err(_) if machines.role(machine.node) != MemberRole::Voter => {}
                Err(_) => silent.push(Arc::clone(&machine.name)),
            }
        }
        offers.is_partial = !silent.is_empty();
        offers.is_overdue &= skipped.is_none();
        self.silent_since = (offers.is_partial && missing.is_some())
            .then(|| self.silent_since.unwrap_or_else(Instant::now));
        if offers.is_partial
            && has_lasted(self.silent_since, WARN_AFTER)
            && self.warning_limit.is_due()
        {
            let names = silent.join(", ");
            tracing::warn!("waiting for old history from unreachable or lagging machines: {names}");
        }
        offers
    }

    /// Fetches the history before a checkpoint from the leader.
    async fn fetch_missing(&mut self) -> Result<(), FetchError> {
        let upkeep = self.upkeep.clone();
        let make = Arc::clone(&self.fill.0);
        let Some(mut filler) = blocking(move || make()).await else { return Ok(()) };
        let erasure = upkeep.published.erasures().last();
        if !upkeep.may_fetch_entries() && !upkeep.disk.is_low() {
            return Err(Erasing);
        }
        let (from, upto) = filler.missing_range();
        let offers = self.offers(Some((from, upto)), erasure).await;
        let fetch = self.keeper.plan_fetch(offers).await?;
        // The plan must not be one for a later checkpoint.
        match fetch.filter(|_| upkeep.log.missing().is_some_and(|last| last.index == upto)) {
            Some(Fetch::Missing { source, start: (entry, before), checkpoints })
                if upkeep.may_fetch_entries() =>
            {
                self.last_source = Some(source);
                let filler =
                    blocking(move || filler.skip_to(entry, before).map(|()| filler)).await?;
                for point in checkpoints {
                    self.fetch_checkpoint(source, point, erasure).await?;
                }
                transfer::fill(&upkeep.peers, &upkeep.disk, source, filler).await
            }
            Some(Fetch::GiveUp(why)) => {
                tracing::warn!("giving up on history before the checkpoint: {why}");
                Ok(blocking(move || filler.give_up()).await?)
            }
            _ => Ok(()),
        }
    }

    /// Fetches parts for a log without a gap, as long as the plan names one.
    async fn fetch_parts(&mut self) -> Result<(), FetchError> {
        let upkeep = self.upkeep.clone();
        let is_young = upkeep.log.first() == RaftIndex(0)
            && upkeep.log.sealed_bytes().is_none_or(|it| it == 0);
        // Before that format, the machine may go back to a version that cannot read such files.
        if is_young || upkeep.published.format() < LogFormat::BYTES {
            return Ok(());
        }
        let mut offers = self.offers(None, Index(0)).await;
        let (mut last, mut result) = (None, if offers.is_partial { Err(Silent) } else { Ok(()) });
        while !offers.known.is_empty() && upkeep.log.missing().is_none() {
            let Some(fetch) = self.keeper.plan_fetch(offers.clone()).await? else { break };
            let is_repeated = last.replace(fetch.clone()).as_ref() == Some(&fetch);
            result = if is_repeated && matches!(fetch, Fetch::Checkpoint(..)) {
                Err(FetchError::Unreadable("the checkpoint contradicts the log".to_owned()))
            } else {
                self.fetch_part(&fetch).await
            };
            let Err(error) = &result else {
                upkeep.gaps.retry();
                continue;
            };
            if error.refusal() == Some(&PeerRefusal::NotReady) {
                upkeep.hurry_erasure();
                result = Err(Erasing);
            }
            offers.known.retain(|node, _| Some(*node) != fetch.source());
        }
        result
    }

    async fn fetch_part(&self, fetch: &Fetch) -> Result<(), FetchError> {
        let upkeep = &self.upkeep;
        let is_older = match fetch {
            Fetch::Checkpoint(_, point) => point.index < upkeep.before_oldest().0.next(),
            other => matches!(other, Fetch::Earlier(_)),
        };
        upkeep.kept.is_fetching.store(is_older, Ordering::Relaxed);
        let _between_passes = upkeep.erasure.log_files.lock().await;
        match (fetch.clone(), upkeep.redacted_upto()) {
            (Fetch::Checkpoint(source, point), Some(erased)) => {
                self.fetch_checkpoint(source, point, erased).await
            }
            (Fetch::Earlier(source), Some(erased)) => self.prepend(source, erased).await,
            (Fetch::Repair(source, entries), Some(erased)) => {
                self.repair(source, entries, erased).await
            }
            (Fetch::Repair(source, entries), None) => {
                self.repair_within_pass(source, entries.start).await
            }
            _ => Err(Erasing),
        }?;
        if let Fetch::Repair(..) = fetch {
            tracing::info!("replaced a damaged sealed file with history from another machine");
        }
        Ok(())
    }

    async fn fetch_checkpoint(
        &self,
        source: NodeId,
        point: Point,
        erased: Index,
    ) -> Result<(), FetchError> {
        let upkeep = &self.upkeep;
        let request = Request::Fetch { part: HistoryPart::Checkpoint(point.entry), erased };
        let conversation = upkeep.peers.open_stream(source, &request, SILENCE).await?;
        let draft = download(conversation, &upkeep.checkpoints, &upkeep.disk).await?;
        let (store, last) =
            (upkeep.checkpoints.clone(), RaftIndex(point.entry.0.saturating_sub(1)));
        if !blocking(move || store.adopt(draft.path(), (last, point.index))).await? {
            return Err(FetchError::Unreadable("it is another checkpoint".to_owned()));
        }
        tracing::info!("fetched the checkpoint at index {}", point.index);
        Ok(())
    }

    async fn prepend(&self, source: NodeId, erased: Index) -> Result<(), FetchError> {
        let (upkeep, log) = (&self.upkeep, self.keeper.stored.log.clone());
        let (first, before) = upkeep.log.oldest();
        let request = Request::Fetch { part: HistoryPart::Before(first, before), erased };
        let (conversation, oldest) = ask_entries(&upkeep.peers, source, &request).await?;
        let draft = download(conversation, &upkeep.checkpoints, &upkeep.disk).await?;
        blocking(move || Ok(log.prepend(oldest.before, &mut entries_in(&draft)?)?)).await
    }

    async fn repair(
        &self,
        source: NodeId,
        entries: Range<RaftIndex>,
        erased: Index,
    ) -> Result<(), FetchError> {
        let (upkeep, log, first) = (&self.upkeep, self.keeper.stored.log.clone(), entries.start);
        let request = Request::Fetch { part: HistoryPart::Entries(entries), erased };
        let (conversation, _) = ask_entries(&upkeep.peers, source, &request).await?;
        let draft = download(conversation, &upkeep.checkpoints, &upkeep.disk).await?;
        blocking(move || Ok(log.repair(first, &mut entries_in(&draft)?)?)).await
    }

    /// Repairs a file at which a pass has stopped. The others have only its redacted entries, so all files
    /// from the erasure back to this one are replaced, in the order of a pass.
    async fn repair_within_pass(
        &self,
        source: NodeId,
        damaged: RaftIndex,
    ) -> Result<(), FetchError> {
        let (erased, last) = *lock(&self.upkeep.erasure.begun);
        if erased <= self.upkeep.erased() {
            return Err(Erasing);
        }
        let log = self.keeper.stored.log.clone();
        if log.sealed_upto(last).is_none() {
            blocking(move || log.rewrite_last(last..last.next(), &|_, _| None)).await?;
        }
        let files = self.upkeep.log.files().into_iter().rev().map(|file| file.entries);
        for entries in files.filter(|it| (damaged..=last.max(damaged)).contains(&it.start)) {
            self.repair(source, entries, erased).await?;
        }
        Ok(())
    }
}

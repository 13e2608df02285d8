//! The fetcher: the jobs that ask for offers, and that add what they download to the files.

use std::ops::Range;
use std::sync::Arc;

use etcd_base::retention_types::Point;
use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_cluster::peers::{HistoryPart, PeerRefusal, Request};
use etcd_log::{Index, LogStorage, MemberRole, NodeId, RaftIndex};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tempfile::NamedTempFile;
use tokio::sync::oneshot;

use super::filler::{BackfillSource, FillHistory};
use super::transfer::{self, FetchError, SILENCE, ask_entries, ask_offer, download, entries_in};
use crate::upkeep::context::Context;
use crate::upkeep::phase::{
    AbsentOffers, MissingAttempt, PassExtent, PlannedFetch, Setback, Transfer, WaitStatus,
};
use crate::upkeep::plan::{Fetch, Offers};
use crate::upkeep::trim::TrimJobs;

/// Gets history from other machines. It keeps nothing between two jobs.
#[derive(Clone)]
pub(crate) struct Fetcher<L> {
    context: Context<L>,
    trim: TrimJobs<L>,
    backfill: BackfillSource,
}

/// The entries before a checkpoint from the leader, as another machine has to offer them.
#[derive(Clone, Copy)]
struct Needed {
    first: RaftIndex,
    last: RaftIndex,
    /// The newest erasure here. The source must have the same.
    erasure: Index,
    /// A machine whose offer does not count this time.
    skipped: Option<NodeId>,
}

impl<L: LogStorage> Fetcher<L> {
    pub(in crate::upkeep) fn new(
        context: Context<L>,
        trim: TrimJobs<L>,
        backfill: BackfillSource,
    ) -> Self {
        Self { context, trim, backfill }
    }

    /// Fetches the history before a checkpoint from the leader, or gives up on it.
    pub(crate) async fn fetch_missing(self, waited: WaitStatus) -> MissingAttempt {
        let began_empty = self.context.upkeep.log.sealed_bytes() == Some(0);
        let mut attempt = MissingAttempt { began_empty, ..MissingAttempt::default() };
        if let Err(error) = self.attempt_missing(waited, &mut attempt).await {
            attempt.setback = Some(setback(&error));
        }
        attempt
    }

    /// Returns the offers for a log without a gap; none if nothing can be added to it.
    pub(crate) async fn ask_for_offers(self) -> Offers {
        let upkeep = &self.context.upkeep;
        let is_young = upkeep.log.first() == RaftIndex(0)
            && upkeep.log.sealed_bytes().is_none_or(|bytes| bytes == 0);
        if is_young {
            return Offers::default();
        }
        let (offers, _absent) = self.offers(None).await;
        offers
    }

    /// Returns the next part to fetch.
    pub(crate) async fn plan(self, offers: Offers) -> Option<PlannedFetch> {
        let fetch = match self.trim.plan_fetch(offers).await {
            Ok(fetch) => fetch?,
            Err(error) => {
                tracing::debug!("cannot plan a fetch: {}", ErrorChain(&error));
                return None;
            }
        };
        let is_older = match &fetch {
            Fetch::Earlier(_) => true,
            Fetch::Checkpoint(_, point) => {
                let upkeep = self.context.upkeep.clone();
                let (before_oldest, _) = blocking(move || upkeep.before_oldest()).await;
                point.index <= before_oldest
            }
            Fetch::Repair(..) | Fetch::Missing { .. } | Fetch::GiveUp(_) => false,
        };
        Some(PlannedFetch { fetch, is_older })
    }

    /// Downloads a part, and adds it to the files. Once `stopped` ends, an incomplete download is abandoned.
    pub(crate) async fn transfer(
        self,
        transfer: Transfer,
        stopped: oneshot::Receiver<()>,
    ) -> Result<(), Setback> {
        let Err(error) = self.try_transfer(transfer, stopped).await else { return Ok(()) };
        // The source is redacted less or further. It does the same, so both reach the newest erasure.
        if error.refusal() == Some(&PeerRefusal::NotReady) {
            self.context.upkeep.hurry_erasure();
        }
        Err(setback(&error))
    }

    async fn attempt_missing(
        &self,
        waited: WaitStatus,
        attempt: &mut MissingAttempt,
    ) -> Result<(), FetchError> {
        let upkeep = &self.context.upkeep;
        let make_filler = Arc::clone(&self.backfill.0);
        let Some(mut filler) = blocking(move || make_filler()).await else { return Ok(()) };
        let (first, last) = filler.missing_range();
        let erasure = upkeep.published.erasures().last();

        let needed = Needed { first, last, erasure, skipped: waited.skipped };
        let (mut offers, absent) = self.offers(Some(needed)).await;
        offers.may_grow = waited.goes_on_for(&absent);
        attempt.absent = absent;
        offers.is_out_of_space = waited.is_out_of_space;
        let fetch = self.trim.plan_fetch(offers).await?;
        // The plan must not be one for a later checkpoint.
        if upkeep.log.missing().is_none_or(|missing| missing.index != last) {
            return Ok(());
        }

        match fetch {
            // An erasure may have been applied since the job began.
            Some(Fetch::Missing { .. }) if !upkeep.may_fetch_entries() => Err(FetchError::Erasing),
            Some(Fetch::Missing { source, start, checkpoints }) => {
                attempt.source = Some(source);
                self.fill(source, filler, start, checkpoints, erasure).await
            }
            Some(Fetch::GiveUp(why)) => {
                tracing::warn!("giving up on history before the checkpoint: {why}");
                Ok(blocking(move || filler.give_up()).await?)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Fetches the checkpoints, and then the entries from a start. A log without a base would go with the next erasure.
    async fn fill(
        &self,
        source: NodeId,
        mut filler: Box<dyn FillHistory>,
        (entry, before): (RaftIndex, Index),
        checkpoints: Vec<Point>,
        erased: Index,
    ) -> Result<(), FetchError> {
        let filler = blocking(move || filler.skip_to(entry, before).map(|()| filler)).await?;
        for point in checkpoints {
            let draft = self.download_checkpoint(source, point, erased).await?;
            self.adopt_checkpoint(draft, point).await?;
        }
        transfer::fill(&self.context.peers, &self.context.stored.disk, source, filler).await
    }

    /// Asks all other machines at once for their offers. One that has all `needed` entries is enough.
    /// Also returns the voters that made none.
    async fn offers(&self, needed: Option<Needed>) -> (Offers, AbsentOffers) {
        let Context { upkeep, peers, consensus, .. } = &self.context;
        let machines = upkeep.published.machines();
        let required = needed.map(|needed| (needed.last, needed.erasure));
        let others = machines.iter().filter(|machine| machine.node != consensus.me());
        let mut responses: FuturesUnordered<_> = others
            .map(|machine| async move { (machine, ask_offer(peers, machine.node, required).await) })
            .collect();

        let skipped = needed.and_then(|needed| needed.skipped);
        let mut offers = Offers::default();
        let mut absent = AbsentOffers::default();
        while let Some((machine, response)) = responses.next().await {
            match response {
                Ok(_) if skipped == Some(machine.node) => {
                    absent.silent.push(Arc::clone(&machine.name));
                }
                Ok(offer) => {
                    let has_all = needed.is_some_and(|needed| offer.entries.start <= needed.first);
                    offers.known.insert(machine.node, offer);
                    if has_all {
                        return (offers, AbsentOffers::default());
                    }
                }
                // Nothing waits for a machine without a vote.
                Err(_) if machines.role(machine.node) != MemberRole::Voter => {}
                Err(error) if error.refusal() == Some(&PeerRefusal::NoHistory) => {
                    absent.is_voter_fetching = true;
                }
                Err(_) => absent.silent.push(Arc::clone(&machine.name)),
            }
        }
        offers.is_partial = !absent.silent.is_empty();
        (offers, absent)
    }

    async fn try_transfer(
        &self,
        transfer: Transfer,
        stopped: oneshot::Receiver<()>,
    ) -> Result<(), FetchError> {
        match transfer {
            Transfer::Checkpoint { source, point, erased } => {
                let download = self.download_checkpoint(source, point, erased);
                let draft = unless_stopped(download, stopped).await?;
                return self.adopt_checkpoint(draft, point).await;
            }
            Transfer::Earlier { source, erased } => {
                let (first, before) = self.context.upkeep.log.oldest();
                let part = HistoryPart::Before(first, before);
                let download = self.download_entries(source, part, erased);
                let (draft, before) = unless_stopped(download, stopped).await?;
                let log = self.context.stored.log.clone();
                return blocking(move || Ok(log.prepend(before, &mut entries_in(&draft)?)?)).await;
            }
            Transfer::Repair { source, entries, erased } => {
                self.repair(source, entries, erased).await?;
            }
            Transfer::RepairWithinPass { source, damaged, pass } => {
                self.repair_within_pass(source, damaged, pass).await?;
            }
        }
        tracing::info!("replaced a damaged sealed file with history from another machine");
        Ok(())
    }

    async fn repair(
        &self,
        source: NodeId,
        entries: Range<RaftIndex>,
        erased: Index,
    ) -> Result<(), FetchError> {
        let first = entries.start;
        let (draft, _) =
            self.download_entries(source, HistoryPart::Entries(entries), erased).await?;
        let log = self.context.stored.log.clone();
        blocking(move || Ok(log.repair(first, &mut entries_in(&draft)?)?)).await
    }

    /// See [`Transfer::RepairWithinPass`].
    async fn repair_within_pass(
        &self,
        source: NodeId,
        damaged: RaftIndex,
        PassExtent { erasure, last }: PassExtent,
    ) -> Result<(), FetchError> {
        let log = self.context.stored.log.clone();
        if log.sealed_upto(last).is_none() {
            // This seals the segments, so that their entries can be replaced.
            blocking(move || log.rewrite_last(last..last.next(), &|_, _| None)).await?;
        }

        let starts = damaged..=last.max(damaged);
        for file in self.context.upkeep.log.files().into_iter().rev() {
            if starts.contains(&file.entries.start) {
                self.repair(source, file.entries, erasure).await?;
            }
        }
        Ok(())
    }

    /// Returns a file with entries, and the last command before them.
    async fn download_entries(
        &self,
        source: NodeId,
        part: HistoryPart,
        erased: Index,
    ) -> Result<(Arc<NamedTempFile>, Index), FetchError> {
        let Context { peers, stored, .. } = &self.context;
        let request = Request::Fetch { part, erased };
        let (conversation, oldest) = ask_entries(peers, source, &request).await?;
        let draft = download(conversation, &stored.checkpoints, &stored.disk).await?;
        Ok((draft, oldest.before))
    }

    async fn download_checkpoint(
        &self,
        source: NodeId,
        point: Point,
        erased: Index,
    ) -> Result<Arc<NamedTempFile>, FetchError> {
        let Context { peers, stored, .. } = &self.context;
        let request = Request::Fetch { part: HistoryPart::Checkpoint(point.entry), erased };
        let conversation = peers.open_stream(source, &request, &[], SILENCE).await?;
        download(conversation, &stored.checkpoints, &stored.disk).await
    }

    async fn adopt_checkpoint(
        &self,
        draft: Arc<NamedTempFile>,
        point: Point,
    ) -> Result<(), FetchError> {
        let store = self.context.stored.checkpoints.clone();
        let last = RaftIndex(point.entry.0.saturating_sub(1));
        if !blocking(move || store.adopt(draft.path(), (last, point.index))).await? {
            return Err(FetchError::Unreadable("it is another checkpoint".to_owned()));
        }
        tracing::info!("fetched the checkpoint at index {}", point.index);
        Ok(())
    }
}

/// Runs a download until an erasure stops it. Its temporary file is then deleted.
async fn unless_stopped<T>(
    download: impl Future<Output = Result<T, FetchError>>,
    stopped: oneshot::Receiver<()>,
) -> Result<T, FetchError> {
    tokio::select! {
        biased;
        _ = stopped => Err(FetchError::Erasing),
        downloaded = download => downloaded,
    }
}

/// Logs an error, and returns its kind.
fn setback(error: &FetchError) -> Setback {
    tracing::debug!("cannot fetch history: {}", ErrorChain(error));
    match error {
        FetchError::Erasing | FetchError::Call(_) => Setback::Delayed,
        _ => Setback::Failed,
    }
}

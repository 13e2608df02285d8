//! Lists the keys of the source, and records how they differ: the first copy, and the end of a gap.
//!
//! ```text
//! keys   ├──── copied: the watch keeps them current ────┼─ next page ─┼──── their events are dropped ────┤
//! ```
//!
//! Each page is read at the revision that the watch has reached. So the copied keys are always those of one
//! revision, and after the last page, all are. Nothing is spooled or sorted, the watch never falls behind, and no
//! compaction can overtake a long listing.

use std::mem::take;

use etcd_base::util::lock::lock;
use etcd_base::util::printable::Printable;
use etcd_cluster::reads_and_writes::WriteError;
use etcd_log::{GapCause, KeyPath, KeyRange, MirrorStep, MirroredChange, Revision};
use etcd_projections::{KeyTree, Mirror};
use etcd_storage::etcd_files::snapshot::KeyRecord;
use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::changes::{self, Amount};
use super::halt::{Halt, gap_text};
use super::lateness::new_gap;
use super::session::Session;
use super::{LONG_PAUSE, PROPOSAL_TIMEOUT};
use crate::etcd_client::{CallError, Watch, WatchItem, code};
use crate::past::RangeView;

/// The most deletions in one command.
const MAX_DELETIONS: usize = 1000;

/// The most responses of the watch between two pages.
const MAX_RESPONSES: usize = 5000;

/// The pause before another listing is so many times as long as the last one, however often gaps occur.
const REST: u32 = 4;

struct Listing<'s> {
    session: &'s Session<'s>,
    gap: u64,
    /// The last revision before the gap.
    start: Revision,
    watch: Watch,
    /// The revision of its last event.
    revision: Revision,
    /// The first key that is not copied; `None` once all are.
    next: Option<Vec<u8>>,
    waiting: Vec<MirroredChange>,
    amount: Amount,
}

impl Session<'_> {
    /// Lists the keys of a source that has this revision. Returns the watch of the changes that follow.
    pub(super) async fn list(&self, cause: GapCause, revision: Revision) -> Result<Watch, Halt> {
        let (watch, mut pages) =
            (self.watch(revision.next()).await?, self.member.endpoint.pages(revision.0));
        let (gap, begun) = (self.open_gap(cause).await?, Instant::now());
        lock(&self.recorder.0.tracker).has_listed = true;
        let start = self
            .recorder
            .read(|tree| Some(tree.mirror().and_then(Mirror::open_gap)?.start.revision));
        let (start, next) = (start.ok_or(Halt::Overtaken)?, pages.next_key().map(Vec::from));
        let waiting = Vec::new();
        let amount = Amount::default();
        let mut listing =
            Listing { session: self, gap, start, watch, revision, next, waiting, amount };
        while listing.next.is_some() {
            listing.read_arrived().await?;
            match pages.at(listing.revision.0).next().await {
                // The events up to that compaction are on their way.
                Err(CallError::Refused(code::OUT_OF_RANGE, _)) => {
                    listing.read_response(None).await?;
                }
                page => listing.copy(&page?.unwrap_or_default(), pages.next_key()).await?,
            }
            let rest = (REST * begun.elapsed()).min(LONG_PAUSE.1);
            lock(&self.recorder.0.tracker).next_listing = Some(Instant::now() + rest);
        }
        listing.finish().await
    }

    /// Begins a gap, and returns its id.
    async fn open_gap(&self, cause: GapCause) -> Result<u64, Halt> {
        let (recorder, url) = (self.recorder, &self.member.endpoint.url);
        let after = recorder.read(KeyTree::revision);
        let (id, step) = new_gap(cause, after, recorder.current_at());
        recorder.propose(step).await?;
        if cause == GapCause::First {
            tracing::info!("copying the keys of {url}");
        } else {
            tracing::warn!("gap after {after}: {}; listing the keys of {url}", gap_text(cause));
        }
        Ok(id)
    }
}

impl Listing<'_> {
    /// Reads the responses that the watch has received meanwhile.
    async fn read_arrived(&mut self) -> Result<(), Halt> {
        for _ in 0..MAX_RESPONSES {
            let Some(item) = self.session.next(&mut self.watch).now_or_never() else { break };
            self.read_response(Some(item?)).await?;
        }
        Ok(())
    }

    /// Reads a response of the watch to its end, which is that of a revision. Its first item may be read already.
    async fn read_response(&mut self, mut first: Option<WatchItem>) -> Result<(), Halt> {
        loop {
            let item = match first.take() {
                Some(item) => item,
                None => self.session.next(&mut self.watch).await?,
            };
            let event = match item {
                WatchItem::Event(event) => event,
                WatchItem::End => return Ok(()),
                WatchItem::Compacted => return Err(Halt::Gap(GapCause::Compacted)),
            };
            let revision = Revision(event.record.modified);
            if !(self.revision..=self.revision.next()).contains(&revision) {
                return Err(Halt::Gap(GapCause::Skipped));
            }
            self.revision = revision;
            if self.next.as_ref().is_none_or(|next| event.record.key < *next) {
                self.add(changes::of_event(&event)?).await?;
            }
        }
    }

    /// Records how a page differs from the keys of its range, which ends before `next`.
    async fn copy(&mut self, page: &[KeyRecord], next: Option<&[u8]>) -> Result<(), Halt> {
        let first = std::mem::replace(&mut self.next, next.map(Vec::from)).unwrap_or_default();
        let range = KeyRange::new(&first, next)
            .map_err(|_| Halt::Source("its keys are out of order".to_owned()))?;
        let recorder = self.session.recorder;
        let is_known = |record: &&KeyRecord| {
            let found = recorder.read(|tree| changes::find(tree, &record.key));
            found.is_some_and(|found| changes::is_equal(&found, record))
        };
        let differing: Vec<_> = page.iter().filter(|record| !is_known(record)).collect();
        for record in &differing {
            self.check_past(record).await?;
        }
        // Deletions come first, as they make room.
        while let deleted @ [_, ..] = &recorder.read(|tree| missing(tree, &range, page))[..] {
            self.waiting.extend(deleted.iter().cloned().map(MirroredChange::Delete));
            self.propose_waiting().await?;
            if recorder.read(|tree| tree.value(&deleted[0]).is_some()) {
                return Err(Halt::Overtaken);
            }
        }
        for record in differing {
            self.add(changes::put(record)?).await?;
        }
        self.session.note_success();
        Ok(())
    }

    /// Checks a key that differs although the source has not set it within the gap. A restore with a higher
    /// revision does that, and brings back a value that the mirror knows. Any other value is of another history.
    async fn check_past(&mut self, record: &KeyRecord) -> Result<(), Halt> {
        let revision = Revision(record.modified);
        let Some(key) = KeyPath::from_bytes(&record.key).filter(|_| revision <= self.start) else {
            return Ok(());
        };
        let (range, read) =
            (KeyRange::of(&key), |view: RangeView| view.keys(1, true).next().transpose());
        let then = self
            .session
            .recorder
            .past
            .read_at_revision(revision, &range, PROPOSAL_TIMEOUT, read)
            .await;
        // History that is erased or no longer kept proves nothing.
        if then.is_ok_and(|then| !then.is_some_and(|it| changes::is_equal(&it, record))) {
            return Err(Halt::Diverged(format!(
                "at {revision}, etcd has another change of {}",
                Printable(key)
            )));
        }
        Ok(())
    }

    async fn add(&mut self, change: MirroredChange) -> Result<(), Halt> {
        let mut own = Amount::default();
        own.add(&change);
        // Alone, so that it is refused only for its own size.
        if own.is_enough() {
            self.propose_waiting().await?;
        }
        self.amount.absorb(&own);
        self.waiting.push(change);
        if self.amount.is_enough() { self.propose_waiting().await } else { Ok(()) }
    }

    async fn propose_waiting(&mut self) -> Result<(), Halt> {
        let (recorder, waiting) = (self.session.recorder, take(&mut self.waiting));
        self.amount = Amount::default();
        if waiting.is_empty() {
            return Ok(());
        }
        let step =
            MirrorStep::Listed { gap: self.gap, revision: self.revision, changes: waiting.clone() };
        match (recorder.propose(step).await, changes::too_large(&waiting)) {
            (Err(Halt::Write(WriteError::TooLarge)), Some(largest)) => return Err(largest.into()),
            (proposed, _) => proposed?,
        }
        lock(&self.session.unasked).add(&waiting, recorder);
        Ok(())
    }

    async fn finish(mut self) -> Result<Watch, Halt> {
        self.propose_waiting().await?;
        let Self { session, gap, revision, .. } = self;
        session.recorder.propose(MirrorStep::CloseGap { id: gap, revision }).await?;
        lock(&session.recorder.0.tracker).comparisons.listed();
        let keys = session.recorder.read(|tree| tree.count(&KeyRange::all()));
        tracing::info!("the copy is complete at {revision}; keys: {keys}");
        Ok(self.watch)
    }
}

/// Returns the first keys of a range that its page lacks.
fn missing(tree: &KeyTree, range: &KeyRange, page: &[KeyRecord]) -> Vec<KeyPath> {
    let is_missing =
        |key: &&KeyPath| page.binary_search_by_key(&key.as_bytes(), |it| &it.key).is_err();
    tree.keys_in(range)
        .map(|found| found.key)
        .filter(is_missing)
        .take(MAX_DELETIONS)
        .cloned()
        .collect()
}

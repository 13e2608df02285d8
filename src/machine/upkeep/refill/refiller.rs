//! Filling gaps in the event store, by replaying the log in the background.
//!
//! There are gaps if the log is older than the store, after a crash, or after a part of the store
//! was damaged. Eventually the store covers the whole log. Each replay starts from a checkpoint and
//! ends at the next one. Its state holds no second copy of the values.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::blocking::{blocking, spawn_busy};
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::pacer::Pacer;
use etcd_cluster::publishing::replay::{Replay, ReplayError, SecondState};
use etcd_cluster::reads_and_writes::Shutdown;
use etcd_log::{LogError, LogId, RaftIndex};
use etcd_projections::Position;
use etcd_storage::directory::disk_space::DiskSpace;
use etcd_storage::events::{EventFiller, EventStore, Record};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::confirm::Confirmed;
use super::queue::{self, MissingPart, Sources, Unfillable};
use crate::upkeep::context::Context;
use crate::upkeep::handle::Upkeep;
use crate::upkeep::starts::{ReplayStart, next_entry};

/// Filling pauses for as long as it has worked, so that it uses at most half a core.
const PAUSE_FACTOR: u32 = 1;

/// The number of entries that are replayed at a time from the start of the log, where the state is
/// always right.
const PART_ENTRIES: u64 = 1000;

/// A replay into a gap.
struct Filling {
    /// The last entry of the checkpoint that it started from; `None` for the start of the log.
    began: Option<LogId>,
    /// The missing events.
    missing: Range<Position>,
    filler: EventFiller,
    pacer: Pacer,
}

/// A state, and the next entry to apply to it.
type Reached = (SecondState, RaftIndex);

/// How far a part was filled.
enum Filled {
    /// As far as the log and the store permit.
    AsFarAsPossible,
    /// A request waits for another part, or the machine shuts down.
    GivenUp,
}

/// Why a gap was not filled.
#[derive(Debug)]
enum FillError {
    /// The checkpoint contradicts the log; an older one may cover the gap.
    WrongCheckpoint(LogId),
    Replay(ReplayError),
}

impl From<ReplayError> for FillError {
    fn from(error: ReplayError) -> Self {
        Self::Replay(error)
    }
}

/// Restores missing events.
#[derive(Clone)]
pub(crate) struct Refiller {
    pub(super) upkeep: Upkeep,
    events: EventStore,
    disk: DiskSpace,
    shutdown: Shutdown,
}

impl Refiller {
    /// Works on the part that is next. Returns `false` if there is none.
    pub(in crate::upkeep) async fn refill_next<L>(context: Context<L>) -> bool {
        let Context { upkeep, stored, events, shutdown, .. } = context;
        let Some(events) = events else { return false };
        let this = Self { upkeep, events, disk: stored.disk, shutdown };

        let sources = (this.upkeep.log.first(), this.events.epoch());
        let parts = this.missing_parts().await;
        let Some(part) = this.upkeep.refill_queue.next(&parts, sources) else { return false };
        this.refill(part, sources).await;
        true
    }

    /// Fills a part, or notes why it stays missing.
    async fn refill(&self, part: MissingPart, sources: Sources) {
        let queue = &self.upkeep.refill_queue;
        let range = part.range.clone();
        let was_mixed = self.upkeep.is_mixed();
        let why = match self.fill(part).await {
            // Original entries cannot be replayed after redacted ones, however right the checkpoint is.
            Err(_) if was_mixed || self.upkeep.is_mixed() => Unfillable::Erasing,
            Ok(Filled::GivenUp) => return,
            Ok(Filled::AsFarAsPossible) => Unfillable::Store,
            Err(FillError::WrongCheckpoint(last)) => {
                return self.upkeep.wrong_checkpoints.add(last);
            }
            Err(FillError::Replay(error)) => {
                tracing::debug!("cannot restore events: {}", ErrorChain(&error));
                match error {
                    ReplayError::Values(_) => Unfillable::Store,
                    error => Unfillable::Log(Arc::new(error)),
                }
            }
        };

        queue.note_stored();
        let missing = self.missing_parts().await;
        if missing.iter().any(|part| part.range.start == range.start) {
            queue.note_unfillable(range, why, sources);
        }
    }

    /// Returns the missing parts of the event store.
    async fn missing_parts(&self) -> Vec<MissingPart> {
        let newest = self.events.newest();
        let gaps = self.events.gaps();
        if gaps.is_empty() {
            return Vec::new();
        }

        let checkpoints = self.upkeep.checkpoints.clone();
        let is_usable = self.upkeep.usable_checkpoints();
        let listed = blocking(move || checkpoints.list().unwrap_or_default()).await;
        let usable: Vec<_> = listed.into_iter().filter(is_usable).collect();
        queue::parts(&gaps, &usable, newest)
    }

    async fn fill(&self, part: MissingPart) -> Result<Filled, FillError> {
        let events = &self.events;
        if !EventFiller::has_space(&self.disk) {
            return Ok(Filled::AsFarAsPossible);
        }
        let _memory = self.upkeep.published.count_copy();
        let this = self.clone();
        let wanted = part.clone();
        let start = blocking(move || this.start_of(&wanted)).await?;
        let Some(start) = start else { return Ok(Filled::AsFarAsPossible) };
        // Later events are stored as they are applied.
        let end = part.range.end.min(events.newest());
        let missing = part.gap.start.max(start.position())..end;
        let filler = match events.fill(missing.start, self.disk.clone()) {
            Ok(filler) => filler,
            Err(error) => {
                tracing::debug!("cannot store restored events: {}", ErrorChain(&error));
                return Ok(Filled::AsFarAsPossible);
            }
        };
        let ReplayStart { applied: began, state } = start;
        let pacer = Pacer::new(PAUSE_FACTOR, Instant::now());
        let mut replay = Filling { began, missing, filler, pacer };
        let this = self.clone();
        let (sender, done) = oneshot::channel();
        spawn_busy(async move {
            let result = this.replay_into(&mut replay, (state, next_entry(began))).await;
            replay.filler.finish();
            let _sent = sender.send(result);
        });
        // This fails if the runtime shuts down.
        done.await.unwrap_or(Ok(Filled::GivenUp))
    }

    /// Returns the state from which to replay. Blocks.
    fn start_of(&self, part: &MissingPart) -> Result<Option<ReplayStart>, ReplayError> {
        let start = part.gap.start;
        let is_whole = self.upkeep.log.first() == RaftIndex(0);
        let mut found = match &part.from {
            Some(from) => self.upkeep.newest_start(|file| file.raft_index <= from.raft_index)?,
            None => self.upkeep.start_before(start)?,
        };
        if found.is_none() && part.from.is_none() && !is_whole {
            found = self
                .upkeep
                .newest_start(|file| (file.index, file.event) <= (start.index, start.event))?;
        }
        Ok(found.or_else(|| is_whole.then(|| self.upkeep.start_of_log())))
    }

    /// Replays the log into a gap, part by part.
    async fn replay_into(
        &self,
        filling: &mut Filling,
        mut reached: Reached,
    ) -> Result<Filled, FillError> {
        while reached.0.state().position() < filling.missing.end {
            if self.upkeep.refill_queue.is_more_urgent(&self.events, &filling.missing) {
                return Ok(Filled::GivenUp);
            }
            if !EventFiller::has_space(&self.disk) {
                break;
            }
            let confirmed = self.confirmed(filling, reached).await?;
            let Some((from, upto)) = confirmed.filter(|(from, upto)| from.1 < *upto) else { break };
            let Some(stored) = self.store(filling, from, upto).await? else { break };
            reached = stored;
        }
        Ok(Filled::AsFarAsPossible)
    }

    /// Returns the entry up to which the next events are right, and from where they are missing.
    /// Returns `None` if that is not known.
    async fn confirmed(
        &self,
        filling: &mut Filling,
        reached: Reached,
    ) -> Result<Option<(Reached, RaftIndex)>, FillError> {
        let (end, digest) = {
            let now = self.upkeep.published.now();
            (next_entry(now.applied), now.state.digest())
        };
        let Filling { began, missing, pacer, .. } = filling;
        let (mut state, mut next) = reached;
        let Some(began) = *began else {
            let upto = end.min(RaftIndex(next.0 + PART_ENTRIES));
            return Ok(Some(((state, next), upto)));
        };
        loop {
            match self.confirm(state.clone(), next..end, digest, missing.start, pacer).await {
                Ok(Confirmed::Upto(upto)) => return Ok(Some(((state, next), upto))),
                Ok(Confirmed::Passed(passed, entry)) => (state, next) = (*passed, entry),
                Ok(Confirmed::Wrong) => return Err(FillError::WrongCheckpoint(began)),
                Ok(Confirmed::Unknown) => return Ok(None),
                Err(error) if self.is_replaced(&error) => return Ok(None),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Stores the missing events up to an entry. Returns `None` if the log ends before it, or the
    /// machine shuts down.
    async fn store(
        &self,
        filling: &mut Filling,
        (state, mut next): Reached,
        upto: RaftIndex,
    ) -> Result<Option<Reached>, FillError> {
        let Filling { missing, filler, pacer, .. } = filling;
        let mut replay = Replay::new(state, self.upkeep.log.read(next..upto));
        while next < upto && replay.state().position() < missing.end {
            if !self.pause(pacer).await {
                return Ok(None);
            }
            let before = replay.state().position();
            let step = match replay.next().await {
                Ok(Some(step)) => step,
                Ok(None) => return Ok(None),
                Err(error) if self.is_replaced(&error) => return Ok(None),
                Err(error) => return Err(error.into()),
            };
            next = step.entry.id.index.next();
            let after = replay.state().position();
            if let Some(batch) =
                step.entry.batch().filter(|_| before < missing.end && after > missing.start)
            {
                let records =
                    Record::of_batch(&step.commits, batch, step.entry.id.node, replay.state());
                if filler.push(before, records) {
                    self.upkeep.refill_queue.note_stored();
                }
            }
        }
        Ok(Some((replay.into_state(), next)))
    }

    /// Pauses a replay if it is time, unless a request waits for it. Returns `false` if the machine shuts down.
    pub(super) async fn pause(&self, pacer: &mut Pacer) -> bool {
        if let Some(due) = pacer.pause_if_due(Instant::now()) {
            let pause = if self.upkeep.refill_queue.is_awaited() { Duration::ZERO } else { due };
            let mut shutdown = self.shutdown.clone();
            tokio::select! {
                // Timers must not be polled while the runtime shuts down.
                biased;
                () = shutdown.begun() => return false,
                () = tokio::time::sleep(pause) => {}
            }
            pacer.resume(Instant::now());
        }
        !self.shutdown.has_begun()
    }

    /// Returns whether a received checkpoint has replaced the log that was being read.
    fn is_replaced(&self, error: &ReplayError) -> bool {
        matches!(error, ReplayError::Log(LogError::NoLongerKept { .. }))
            && self.upkeep.log.missing().is_some()
    }
}

//! The whole state at a point in time, for `etcd snapshot`, and as the first state of a feed.
//!
//! ```text
//! checkpoint before it ─▶ replay ─▶ keys, revisions, leases, accounts ─┬─▶ the items of a checkpoint
//! event store ────────────────────▶ values ────────────────────────────┘
//! ```
//!
//! Only a replay has earlier passwords. But it holds no long values, and the log may still have erased ones.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::memory::{Hold, Reservation};
use etcd_base::util::blocking::spawn_busy;
use etcd_cluster::publishing::replay::{ReplayError, SecondState};
use etcd_cluster::reads_and_writes::View;
use etcd_log::{
    Batch, Entry, Index, KeyPath, KeyRange, LeaseId, LogTime, Payload, Revision, Ttl, Value,
};
use etcd_projections::{
    Bookmark, CheckpointItem, KeyState, KeyTree, Position, SnapshotHeader, State, is_reserved,
};
use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio_stream::StreamExt as _;

use super::commits::{CommitStream, CommitsError};
use super::deadline::Deadline;
use super::error::PastError;
use super::handle::Past;
use super::mirror_gaps::check_complete;
use super::moment::{PointInTime, Reached};
use super::reader::Reader;
use super::tree_view::{Traversal, TreeView};
use crate::upkeep::{ReplayStart, next_entry};

/// The timeout of each use of the event store.
const TIMEOUT: Duration = Duration::from_mins(5);

/// The allowance of the view of the values: for the changes that the key index lacks, and those during the response.
const ALLOWANCE_BYTES: u64 = 16 << 20;

/// What the newest state knows about an earlier one.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LaterFacts {
    /// Its revision.
    pub revision: Revision,
    /// Whether the keys are those of another etcd, which has other accounts.
    pub is_mirror: bool,
    /// Whether their clients now need credentials.
    pub is_protected: bool,
    /// Whether a mirror is known to log in to its source.
    #[serde(default)]
    pub has_password: bool,
    /// The last time at which a mirror had all changes, if it has not caught up since.
    pub behind_since: Option<LogTime>,
    /// The lifetimes of leases that the mirror has learnt since.
    pub lifetimes: Vec<(LeaseId, Ttl)>,
}

impl LaterFacts {
    pub fn of(newest: &State, then: &KeyTree) -> Self {
        let (mirror, leases) = (newest.tree().mirror(), then.leases());
        let assumed = leases.ids().filter(|id| leases.is_assumed(*id));
        let lifetime = |id| Some((id, newest.tree().leases().get(id)?.ttl));
        Self {
            revision: newest.tree().revision(),
            is_mirror: mirror.is_some(),
            is_protected: mirror.map_or(newest.access().is_enabled(), |it| it.source.is_protected),
            // Plain HTTP has no other credentials.
            has_password: mirror
                .is_some_and(|it| it.source.is_protected && it.source.urls.contains("http://")),
            behind_since: mirror.and_then(|mirror| {
                let stopped = mirror.diverged.is_some().then_some(newest.position().time);
                mirror.open_gap().map(|gap| gap.since).or(stopped)
            }),
            lifetimes: assumed.filter_map(lifetime).collect(),
        }
    }
}

/// What precedes the items of a state.
#[derive(Debug, Serialize, Deserialize)]
pub struct StateHeader {
    pub state: SnapshotHeader,
    /// The time for which expiries are computed.
    pub time: LogTime,
    #[serde(rename = "hindsight")]
    pub later_facts: LaterFacts,
}

/// Why there is no state.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error(transparent)]
    Past(#[from] PastError),
    #[error(transparent)]
    Replay(#[from] CommitsError),
    /// An expiry has made the revision, and further keys expired at the same time.
    #[error("a replay cannot stop at that point")]
    InsideBatch(Position),
    #[error("the event store lacks a key of the replayed state")]
    MissingKey,
}

impl StateError {
    /// Returns whether every machine would fail, however often it is asked.
    pub fn is_permanent(&self) -> bool {
        matches!(self, Self::InsideBatch(_))
    }
}

/// Which state is wanted.
#[derive(Clone, Copy, Debug)]
pub enum StatePoint {
    /// The oldest that is kept when its replay begins.
    Oldest,
    /// The one at a position.
    At(Position),
}

/// A state of the past.
pub struct PastState {
    pub header: StateHeader,
    replayed: SecondState,
    values: TreeView,
    _memory: Reservation,
}

impl Past {
    /// Returns the state at a point in time, or the newest one. A relative point refers to `now`.
    pub async fn state_at(
        &self,
        at: Option<PointInTime>,
        now: LogTime,
    ) -> Result<PastState, StateError> {
        let then = self.position_of_state(at, now).await?;
        let mut state = self.state_of(StatePoint::At(then)).await?;
        state.header.time = at.map_or(now, |at| at.time(now).unwrap_or(then.time));
        Ok(state)
    }

    /// Returns the position of that state.
    pub(crate) async fn position_of_state(
        &self,
        at: Option<PointInTime>,
        now: LogTime,
    ) -> Result<Position, PastError> {
        let find = move |past: &Self, reader: Reader, view: View| {
            let Some(at) = at else {
                check_complete(&view.tree)?;
                return Ok(view.position);
            };
            past.position_at(&reader.events, at, &Reached::of(&view, now))
        };
        self.look(Deadline::after(TIMEOUT), find).await
    }

    async fn state_of(&self, point: StatePoint) -> Result<PastState, StateError> {
        let ((turn, memory), past) = (self.admit_replay().await, self.clone());
        let (sender, replayed) = oneshot::channel();
        spawn_busy(async move {
            let state = match point {
                StatePoint::Oldest => past.oldest_start().await.map(|start| start.state),
                StatePoint::At(then) => past.replay_to(then, || sender.is_closed()).await,
            };
            drop(turn);
            drop(sender.send((state, memory)));
        });
        let (replayed, memory) = replayed.await.map_err(|_| CommitsError::Shutdown)?;
        let replayed = replayed?;

        let state = SnapshotHeader { events: 0, requests: 0, ..replayed.state().snapshot_header() };
        let then = match point {
            StatePoint::Oldest => state.position,
            StatePoint::At(then) if then.event == state.position.event => then,
            StatePoint::At(then) => return Err(StateError::InsideBatch(then)),
        };
        let values = self.values_at(then).await?;
        let later_facts = LaterFacts::of(&self.published.now().state, replayed.state().tree());
        let header = StateHeader { state, time: then.time, later_facts };
        Ok(PastState { header, replayed, values, _memory: memory })
    }

    /// Returns the state with which the kept history begins.
    pub(super) async fn oldest_start(&self) -> Result<ReplayStart, CommitsError> {
        if self.upkeep.is_fetching() {
            return Err(CommitsError::Fetching);
        }
        let (index, event) = self.upkeep.before_oldest();
        if index == Index(0) {
            return Ok(self.upkeep.start_of_log());
        }
        let position = Position { index, event, time: LogTime::MAX };
        self.checkpoint_before(Bookmark { position, ..Bookmark::default() }).await
    }

    /// Returns all values at a position, once its events are stored. This does not wait for memory, since the replayed
    /// state may have all that there is for reads. If the allowance is too small, it waits for the key index to catch up.
    async fn values_at(&self, then: Position) -> Result<TreeView, PastError> {
        let events = self.events.as_ref().ok_or(PastError::NoStore)?;
        let views = &self.views_beside_replays;
        let deadline = Deadline::after(TIMEOUT);
        loop {
            let view = views.lasting_with_allowance(ALLOWANCE_BYTES, deadline.left()).await?;
            let reader = Reader { events: events.clone(), hold: view.hold(), deadline };
            match deadline.within(move || TreeView::at(reader, view, KeyPath::top(), then)).await {
                Ok(values) => return Ok(values.lasting(TIMEOUT)),
                Err(error) => self.wait_until_stored(error, deadline).await?,
            }
        }
    }

    /// Replays the log up to the command and the event of a position, and through the ticks up to its time.
    async fn replay_to(
        &self,
        then: Position,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<SecondState, CommitsError> {
        let end = next_entry(self.published.applied());
        let bookmark = Bookmark { position: then, ..Bookmark::default() };
        let ReplayStart { applied, mut state } = self.checkpoint_before(bookmark).await?;
        let mut entries = self.log.read(next_entry(applied)..end);
        while state.state().position() < then {
            if is_cancelled() {
                return Err(CommitsError::Shutdown);
            }
            let Position { index, event, .. } = state.state().position();
            let lacks_only_ticks = (index, event) == (then.index, then.event);
            let entry = match entries.next().await {
                Some(entry) => entry.map_err(ReplayError::from)?,
                None if lacks_only_ticks => break,
                // The entries end early if a received checkpoint has replaced the log.
                None => return Err(CommitsError::Fetching),
            };
            let is_later =
                |batch: &Arc<Batch>| batch.time > then.time || !batch.commands.is_empty();
            if lacks_only_ticks && entry.batch().is_some_and(is_later) {
                break;
            }

            let left = usize::try_from(then.index.0 - index.0).unwrap_or(usize::MAX);
            if let Some(batch) = entry.batch().filter(|batch| batch.commands.len() > left) {
                let payload = Payload::Batch(Arc::new(batch.first(left)));
                state.apply(&Entry { id: entry.id, payload })?;
                break;
            }
            state.apply(&entry)?;
        }
        Ok(state)
    }
}

impl CommitStream {
    /// Computes a first state. Pass it to [`Self::continue_after`].
    pub fn first_state(
        &self,
        point: StatePoint,
    ) -> impl Future<Output = Result<PastState, StateError>> + Send + use<> {
        let (past, mut permit) = self.source();
        async move {
            let state = past.state_of(point).await?;
            // The replay may have taken long.
            permit.check(&past.published).map_err(PastError::from)?;
            Ok(state)
        }
    }

    /// Continues with the commits after a first state. Returns its bookmark.
    pub fn continue_after(&mut self, state: &PastState) -> Bookmark {
        self.skip_to(state.replayed.state().bookmark())
    }
}

impl PastState {
    /// Returns the memory of the reader.
    pub fn hold(&self) -> Hold {
        self.values.hold()
    }

    /// Returns the items that the header counts, with placeholders for erased values. Blocks on disk reads.
    pub fn items(&self) -> impl Iterator<Item = Result<CheckpointItem, StateError>> {
        let mut value_of = self.values_from(b"");
        self.replayed.state().checkpoint_items().filter_map(move |item| match item {
            CheckpointItem::File { key, deadline, revisions, .. } if !is_reserved(&key) => {
                let value = value_of(&key);
                Some(value.map(|value| CheckpointItem::File { key, value, deadline, revisions }))
            }
            CheckpointItem::File { .. }
            | CheckpointItem::Directory { .. }
            | CheckpointItem::Secret { .. }
            | CheckpointItem::Revision(_) => Some(Ok(item)),
            _ => None,
        })
    }

    /// Returns the keys of clients that begin with a prefix, likewise.
    pub fn keys<'s>(
        &'s self,
        prefix: &'s [u8],
    ) -> impl Iterator<Item = Result<KeyState, StateError>> {
        let mut value_of = self.values_from(prefix);
        let from_prefix = KeyRange::new(prefix, None).unwrap_or_else(|_| KeyRange::all());
        let keys = self.replayed.state().tree().keys_in(&from_prefix);
        keys.take_while(|found| found.key.as_bytes().starts_with(prefix)).map(move |found| {
            let mut key = KeyState::from(&found);
            key.value = value_of(found.key)?;
            Ok(key)
        })
    }

    /// Returns a function for the values of keys, which must be asked for in byte order.
    fn values_from<'s>(
        &'s self,
        start: &[u8],
    ) -> impl FnMut(&KeyPath) -> Result<Value, StateError> + use<'s> {
        let mut files = self.values.files(Traversal { start, ..Traversal::default() }).flatten_ok();
        move |key| {
            let found = files.find(|file| !matches!(file, Ok((other, _)) if other != key));
            let value = found.transpose()?.and_then(|(_, entry)| entry.value().cloned());
            value.ok_or(StateError::MissingKey)
        }
    }
}

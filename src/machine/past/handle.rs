//! The handle of the past: the event store, and the limits of its readers.

use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::memory::{Hold, Shortage};
use etcd_cluster::consensus::Consensus;
use etcd_cluster::peers::Peers;
use etcd_cluster::publishing::cursor::Cursor;
use etcd_cluster::publishing::filter::Filter;
use etcd_cluster::publishing::log_clock::LogClock;
use etcd_cluster::publishing::published::StateReader;
use etcd_cluster::reads_and_writes::read_barrier::Barrier;
use etcd_cluster::reads_and_writes::{Permit, Shutdown, Unavailable, View, Views};
use etcd_log::{Index, KeyPath, KeyRange, RaftIndex, Revision};
use etcd_storage::directory::log_stream::LogSource;
use etcd_storage::events::EventStore;

use super::deadline::Deadline;
use super::error::PastError;
use super::old_events::ReadLimits;
use super::other_machines::OtherMachines;
use super::reader::Reader;
use super::watch::{Start, Watch};
use crate::upkeep::Upkeep;

/// The delay before a request is tried again.
const PAUSE: Duration = Duration::from_millis(50);

/// What the past is read from.
#[derive(Debug)]
pub struct PastOptions {
    /// The event store; without one, only the events in the ring can be read here.
    pub events: Option<EventStore>,
    /// The log.
    pub log: LogSource,
    /// Knows what is kept of both, and completes them.
    pub(crate) upkeep: Upkeep,
    /// The applied state.
    pub(crate) published: StateReader,
    /// The log clock.
    pub clock: LogClock,
    /// The consensus engine, which knows the voters.
    pub consensus: Consensus,
    /// The connections to the other machines.
    pub peers: Peers,
    /// The signal that the machine is shutting down.
    pub shutdown: Shutdown,
    /// The signal that watches have to end: then, or because the machine has another history than its leader.
    pub end_of_watches: Shutdown,
    /// Whether the machine is a served replay, to whose log nothing is added.
    pub is_replay: bool,
}

/// Access to earlier events and states. Clones share it.
#[derive(Clone, Debug)]
pub struct Past {
    parts: Arc<PastParts>,
}

/// The parts of [`Past`].
#[derive(Debug)]
pub struct PastParts {
    pub(super) events: Option<EventStore>,
    pub(super) upkeep: Upkeep,
    pub(super) limits: ReadLimits,
    pub(super) log: LogSource,
    pub(super) published: StateReader,
    pub(super) views: Views,
    /// Separate permits: the readers that have those of `views` may be waiting for the memory of a replay.
    pub(super) views_beside_replays: Views,
    pub(super) consensus: Consensus,
    pub(super) others: OtherMachines,
    pub(super) shutdown: Shutdown,
    pub(super) end_of_watches: Shutdown,
    pub(super) is_replay: bool,
    pub(super) readable: Mutex<Option<Readable>>,
}

/// The revisions that reads have found to be kept.
#[derive(Clone, Copy, Debug)]
pub(super) struct Readable {
    pub(super) from: Revision,
    /// That holds for as long as the log begins with this entry.
    pub(super) first_entry: RaftIndex,
}

impl Past {
    pub fn new(options: PastOptions) -> Self {
        let PastOptions {
            events, log, upkeep, published, clock, consensus, peers, shutdown, ..
        } = options;
        let parts = PastParts {
            events,
            upkeep,
            limits: ReadLimits::of(published.memory().clone()),
            log,
            views: Views::new(published.clone(), clock.clone()),
            views_beside_replays: Views::new(published.clone(), clock),
            others: OtherMachines::new(consensus.me(), peers, published.clone()),
            published,
            consensus,
            shutdown,
            end_of_watches: options.end_of_watches,
            is_replay: options.is_replay,
            readable: Mutex::default(),
        };
        Self { parts: Arc::new(parts) }
    }

    /// Watches the events that a filter matches, for as long as that is permitted. The barrier confirms a
    /// start that this machine has not reached.
    pub fn watch(&self, filter: Filter, start: Start, permit: Permit, barrier: &Barrier) -> Watch {
        Watch::new(self.clone(), filter, start, permit, barrier)
    }

    /// Returns the first command that is kept. The log may be kept from before it, but without a
    /// state to apply it to.
    pub fn oldest(&self) -> Index {
        self.upkeep.before_oldest().0.next()
    }

    /// Returns whether the machine stores the events that it applies.
    pub fn stores_events(&self) -> bool {
        self.events.as_ref().is_some_and(EventStore::is_written)
    }

    /// Returns the oldest command if the event of a cursor is no longer kept. While the log is
    /// still being fetched from another machine, that is not known.
    pub(super) fn oldest_if_gone(&self, cursor: Cursor) -> Option<Index> {
        if self.upkeep.is_fetching() {
            return None;
        }
        let (index, event) = self.upkeep.before_oldest();
        let is_gone = match cursor {
            Cursor::Index(requested) => requested <= index,
            Cursor::Number(requested) => requested <= event,
        };
        (is_gone && !self.upkeep.is_fetching()).then_some(index.next())
    }

    /// Returns whether the events below a key may have erased values from a cursor on.
    pub(super) fn has_erased(&self, key: &KeyPath, cursor: Cursor) -> bool {
        let subtree = KeyRange::subtree(key);
        self.published.erasures().iter().any(|erasure| {
            let is_covered = match cursor {
                Cursor::Index(index) => index <= erasure.upto.index,
                Cursor::Number(number) => number <= erasure.upto.event,
            };
            is_covered && subtree.iter().any(|range| range.overlaps(&erasure.range))
        })
    }

    /// Runs a request about the past on a thread that may block, as [`Self::once_stored`].
    pub(super) async fn look<T: Send + 'static>(
        &self,
        deadline: Deadline,
        read: impl Fn(&Self, Reader, View) -> Result<T, PastError> + Send + Sync + 'static,
    ) -> Result<T, PastError> {
        let read = Arc::new(read);
        self.once_stored(deadline, |reader, view| {
            let (past, read) = (self.clone(), Arc::clone(&read));
            deadline.within(move || read(&past, reader, view))
        })
        .await
    }

    /// Runs a request about the past, with the current keys. If it needs events that are not stored yet, or more
    /// memory, waits for that and runs it again.
    pub(super) async fn once_stored<T, R>(
        &self,
        deadline: Deadline,
        request: impl Fn(Reader, View) -> R,
    ) -> Result<T, PastError>
    where
        R: Future<Output = Result<T, PastError>>,
    {
        let events = self.events.as_ref().ok_or(PastError::NoStore)?;
        let attempt = |view: View| {
            request(Reader { events: events.clone(), hold: view.hold(), deadline }, view)
        };
        let mut missing = None;
        loop {
            match in_turn(&self.views, deadline.left(), &attempt).await {
                Err(error @ PastError::NotStored { .. }) => {
                    missing = Some(error.clone());
                    self.wait_until_stored(error, deadline).await?;
                }
                Err(late @ PastError::Unavailable(Unavailable::Late)) => {
                    return Err(missing.unwrap_or(late));
                }
                result => return result,
            }
        }
    }

    /// Waits until an event is stored, if its absence is why a request has failed.
    ///
    /// # Errors
    ///
    /// The error of the request, if it cannot be stored, or not before the deadline.
    pub(super) async fn wait_until_stored(
        &self,
        error: PastError,
        deadline: Deadline,
    ) -> Result<(), PastError> {
        let (PastError::NotStored { at }, Some(events)) = (&error, &self.events) else {
            return Err(error);
        };
        // Read forwards, the gap begins after this command; read backwards, it ends with it.
        let gaps = events.gaps();
        let is_missing = |cursor: &Cursor| gaps.iter().any(|gap| cursor.is_within(gap));
        let cursors = [at.index, at.index.next()].map(Cursor::Index);
        let cursor = cursors.into_iter().find(is_missing).unwrap_or(cursors[0]);
        let stored = self.upkeep.until_stored(events, cursor);
        match deadline.timeout(stored).await {
            // What is missing in the log, too, may still arrive.
            Some(Err(_)) if !self.upkeep.is_fetching() => Err(error),
            Some(_) => deadline.timeout(tokio::time::sleep(PAUSE)).await.ok_or(error),
            None => Err(error),
        }
    }
}

/// Reads from a lasting view. A read that runs short of memory drops all that it has, so that it blocks no
/// other. It begins again once it can have more.
pub(crate) async fn in_turn<T, R>(
    views: &Views,
    timeout: Duration,
    read: impl Fn(View) -> R,
) -> Result<T, PastError>
where
    R: Future<Output = Result<T, PastError>>,
{
    let (deadline, mut bytes) = (Deadline::after(timeout), Hold::BASE_BYTES as u64);
    loop {
        match read(views.lasting_with(bytes, deadline.left()).await?).await {
            Err(PastError::Shortage(Shortage { needed, max })) if needed > max => {
                return Err(PastError::TooMuch { max });
            }
            Err(PastError::Shortage(Shortage { needed, max })) => {
                bytes = (2 * needed).min(needed.midpoint(max));
            }
            result => return result,
        }
    }
}

impl Deref for Past {
    type Target = PastParts;

    fn deref(&self) -> &PastParts {
        &self.parts
    }
}

//! The stream of all commits after a bookmark, for read models outside the cluster.
//!
//! ```text
//! bookmark ─▶ checkpoint before it ─▶ replay of the log ─▶ commits as they are applied
//!                                            ▲                      │ fallen behind
//!                                            └──────────────────────┘
//! ```
//!
//! The event store has neither refusals nor digests, so earlier commits come from a replay. Its state is
//! dropped once the stream has caught up.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::memory::Reservation;
use etcd_base::util::blocking::{blocking, spawn_busy};
use etcd_base::util::task;
use etcd_cluster::publishing::recent_commits::{self, Ticket};
use etcd_cluster::publishing::replay::{Replay, ReplayError};
use etcd_cluster::reads_and_writes::Permit;
use etcd_log::{Digest, Index, LogId, RaftIndex};
use etcd_projections::{Bookmark, BookmarkSearch, Commit, Denied, Position};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::handle::Past;
use crate::upkeep::{ReplayStart, next_entry};

/// How long a replay waits for its client. Then it makes room for another one, and starts again when
/// the client continues.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The approximate size of the commits that a replay passes on at once. Each time, a thread may have to wake up.
const CHUNK_BYTES: usize = 128 << 10;

/// Why a stream of commits ended.
#[derive(Debug, thiserror::Error)]
pub enum CommitsError {
    /// The machine is shutting down.
    #[error("the machine is shutting down")]
    Shutdown,
    /// The machine has another history than its leader.
    #[error("this machine has another history than its leader; continue on another machine")]
    OtherHistory,
    /// The log has another history.
    #[error("the bookmark {0} is not in the history of this cluster")]
    UnknownBookmark(Bookmark),
    /// Retention has deleted the next commits.
    #[error(
        "the commits after the bookmark {0} are no longer kept; begin without a bookmark, and with the start \"oldest\""
    )]
    Gone(Bookmark),
    /// The machine has joined recently.
    #[error("this machine is still fetching the earlier log")]
    Fetching,
    /// The log still has erased values.
    #[error("this machine is still erasing values from the log")]
    Erasing,
    /// The log cannot be replayed.
    #[error("cannot read the log")]
    Log(#[from] ReplayError),
    /// The client has lost its permission.
    #[error(transparent)]
    Denied(#[from] Denied),
}

/// The next commits of a stream; at least one.
#[derive(Debug)]
pub enum Commits {
    /// The commits themselves.
    Whole(Vec<Arc<Commit>>),
    /// What the writer of the stream has made of them, and the bookmark of the last one.
    Written(Vec<u8>, Bookmark),
}

type Next = Result<Commits, CommitsError>;

/// Turns commits into the bytes for a client.
type Writer = Arc<dyn Fn(Vec<Arc<Commit>>) -> Vec<u8> + Send + Sync>;

/// The end at which a replay passes on its commits, in chunks.
struct Outlet {
    sender: mpsc::Sender<Next>,
    writer: Option<Writer>,
    chunk: Vec<Arc<Commit>>,
    bytes: usize,
}

impl Outlet {
    fn push(&mut self, commit: Commit) {
        self.bytes += commit.size();
        self.chunk.push(Arc::new(commit));
    }

    /// Sends the chunk, if it has any commits. Returns `false` if the client has left, or stalls.
    async fn send(&mut self) -> bool {
        let Some(last) = self.chunk.last().map(|commit| commit.bookmark()) else { return true };
        let chunk = mem::take(&mut self.chunk);
        let bytes = mem::take(&mut self.bytes);
        let commits = match &self.writer {
            // Large commits are written piece by piece, as the client reads.
            Some(write) if bytes <= 4 * CHUNK_BYTES => Commits::Written(write(chunk), last),
            Some(_) | None => Commits::Whole(chunk),
        };
        self.sender.send_timeout(Ok(commits), STALL_TIMEOUT).await.is_ok()
    }
}

/// All commits after a bookmark, in order and without a gap.
pub struct CommitStream {
    past: Past,
    permit: Permit,
    /// The last commit that was returned.
    after: Bookmark,
    /// The newest position when the stream began, and the last entry applied then.
    newest: (Position, Option<LogId>),
    ticket: Ticket,
    /// The last erasure before the stream began.
    erasure: Index,
    /// The replay, while the next commits are not in memory. Dropping this ends it.
    replay: Option<mpsc::Receiver<Next>>,
    writer: Option<Writer>,
}

impl Past {
    /// Streams the commits after a bookmark. The state must be current, so that a later bookmark is one
    /// of another history.
    pub fn commits(&self, after: Bookmark, permit: Permit) -> Result<CommitStream, CommitsError> {
        let ticket = self.published.take_ticket();
        let (now, applied) = {
            let published = self.published.now();
            (published.state.bookmark(), published.applied)
        };
        if after.position >= now.position && !after.agrees_with(now) {
            return Err(CommitsError::UnknownBookmark(after));
        }
        Ok(CommitStream {
            past: self.clone(),
            permit,
            after,
            newest: (now.position, applied),
            ticket,
            erasure: self.published.erasures().last(),
            replay: None,
            writer: None,
        })
    }

    /// Waits for a turn to replay, and for the memory of a second state.
    pub(super) async fn admit_replay(&self) -> (Option<OwnedSemaphorePermit>, Reservation) {
        self.admit_replay_by(&self.limits.replays).await
    }

    /// As [`Self::admit_replay`], with one of these turns.
    pub(super) async fn admit_replay_by(
        &self,
        turns: &Arc<Semaphore>,
    ) -> (Option<OwnedSemaphorePermit>, Reservation) {
        let turn = Arc::clone(turns).acquire_owned().await.ok();
        let memory = self.published.memory();
        let bytes = memory.of_replay(&self.published.now().state);
        // With more than half, it would wait for all other readers.
        let half = usize::try_from(memory.max_read() / 2).unwrap_or(usize::MAX);
        // The store may fill up meanwhile, and its own stream keeps some commits however short the memory is.
        let certain = memory.max_read_of_full_store().saturating_sub(recent_commits::MIN_BYTES);
        let mut reserved = self.published.reserve_read(bytes.min(half).min(certain)).await;
        reserved.set(bytes as u64);
        (turn, reserved)
    }

    /// Waits for a turn and for memory, and only then takes a thread: the running replays need further ones.
    async fn replay_in_turn(self, after: Bookmark, mut outlet: Outlet) {
        let admitted = tokio::select! {
            admitted = self.admit_replay() => admitted,
            () = outlet.sender.closed() => return,
        };
        spawn_busy(async move {
            let replayed = self.replay_commits(after, &mut outlet).await;
            drop(admitted);
            if let Err(error) = replayed {
                task::spawn(async move { outlet.sender.send(Err(error)).await });
            }
        });
    }

    /// Sends the commits after a bookmark, up to the last applied entry.
    async fn replay_commits(
        &self,
        after: Bookmark,
        outlet: &mut Outlet,
    ) -> Result<(), CommitsError> {
        let (end, erased) = (next_entry(self.published.applied()), self.upkeep.erased());
        let ReplayStart { applied, state } = self.checkpoint_before(after).await?;
        let mut search = BookmarkSearch::new(after, state.state().bookmark());
        let entries = self.log.read_in_place(next_entry(applied)..end);
        let mut replay = Replay::new(state, tokio_stream::iter(entries));
        let ended = loop {
            let entry = match replay.next().await {
                Ok(Some(entry)) => entry,
                ended => break ended,
            };
            if self.published.erasures().last() > erased.max(after.position.index) {
                self.upkeep.hurry_erasure();
                return Err(CommitsError::Erasing);
            }
            for commit in entry.commits {
                if search.is_found() {
                    outlet.push(commit);
                } else if !search.advance(&commit) {
                    return Err(CommitsError::UnknownBookmark(after));
                }
            }
            if outlet.sender.is_closed() || (outlet.bytes >= CHUNK_BYTES && !outlet.send().await) {
                return Ok(());
            }
        };
        // The client gets the commits before damage, too.
        if outlet.send().await {
            ended?;
        }
        Ok(())
    }

    /// Returns the newest state that is not after a bookmark, and from which the log can be replayed.
    pub(super) async fn checkpoint_before(
        &self,
        after: Bookmark,
    ) -> Result<ReplayStart, CommitsError> {
        let this = self.clone();
        match blocking(move || this.upkeep.start_before(after.position)).await? {
            Some(start) => Ok(start),
            None if self.upkeep.is_fetching() => Err(CommitsError::Fetching),
            None if self.log.first() == RaftIndex(0) => Ok(self.upkeep.start_of_log()),
            None => Err(CommitsError::Gone(after)),
        }
    }
}

impl CommitStream {
    /// Lets a replay write its commits itself. On another core, fetching and freeing them takes longer than the fold.
    pub fn written_by(self, writer: Writer) -> Self {
        Self { writer: Some(writer), ..self }
    }

    /// Returns the newest position when the stream began, and the last entry applied then.
    pub fn newest(&self) -> (Position, Option<LogId>) {
        self.newest
    }

    /// Returns the bookmark of the last commit that was returned.
    pub fn bookmark(&self) -> Bookmark {
        self.after
    }

    /// Returns whether the stream has returned all that the cluster had when it began.
    pub fn is_caught_up(&self) -> bool {
        let (newest, _) = self.newest;
        self.after.position >= newest
    }

    /// Returns the machine's past, and the permission with which the stream reads it.
    pub(super) fn source(&self) -> (Past, Permit) {
        (self.past.clone(), self.permit.clone())
    }

    /// Continues after a state of this cluster. Returns the bookmark that the client gets for it.
    pub(super) fn skip_to(&mut self, state: Bookmark) -> Bookmark {
        // Until the files are cleaned, the digest could confirm a guess at an erased value.
        let is_erased = self.past.published.erasures().last() > state.position.index;
        self.after = if is_erased { Bookmark { digest: Digest::ERASED, ..state } } else { state };
        self.after
    }

    /// Waits for the next commits. Cancelling this call loses none.
    ///
    /// # Errors
    ///
    /// If they cannot be read, or the client has lost its permission.
    pub async fn next(&mut self) -> Next {
        let mut end = self.past.end_of_watches.clone();
        let commits = tokio::select! {
            biased;
            () = end.begun() => None,
            commits = self.read() => Some(commits?),
        };
        let commits = match commits {
            Some(commits) => commits,
            None if self.past.shutdown.has_begun() => return Err(CommitsError::Shutdown),
            None => return Err(CommitsError::OtherHistory),
        };
        self.permit.check(&self.past.published)?;
        self.after = match &commits {
            Commits::Whole(commits) => commits.last().map_or(self.after, |last| last.bookmark()),
            Commits::Written(_, last) => *last,
        };
        Ok(commits)
    }

    async fn read(&mut self) -> Next {
        let after = self.after;
        let published = self.past.published.wait_for(|now| now.state.position() > after.position);
        published.await.map(drop).ok_or(CommitsError::Shutdown)?;
        // The commits in memory keep their values. A stream that is current passes a new erasure with them.
        if after.position.index >= self.erasure.max(self.past.upkeep.settled_erasure())
            && let Some(commits) = self.ticket.take_after(after)
        {
            self.replay = None;
            return Ok(Commits::Whole(commits));
        }
        if let Some(replay) = &mut self.replay
            && let Some(commits) = replay.recv().await
        {
            return commits;
        }
        let (sender, replay) = mpsc::channel(1);
        let outlet = Outlet { sender, writer: self.writer.clone(), chunk: Vec::new(), bytes: 0 };
        task::spawn(self.past.clone().replay_in_turn(after, outlet));
        // A replay finds nothing if a received checkpoint has replaced the log.
        self.replay.insert(replay).recv().await.unwrap_or(Err(CommitsError::Fetching))
    }
}

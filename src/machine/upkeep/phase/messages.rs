//! What goes into the state machine, and what comes out of it.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::retention_types::Point;
use etcd_log::{Index, NodeId, RaftIndex};
use etcd_storage::erasure_pass::LogFiles;
use tokio::time::Instant;

use crate::upkeep::plan::{Fetch, Offers};

/// What is true of the machine at an event. No job owns any of it.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent measurements")]
pub(crate) struct Facts {
    pub now: Instant,
    /// The newest erasure that is applied.
    pub(crate) last_erasure: Index,
    /// The newest one that must not be postponed: a user has asked for it, or something needs clean files.
    pub(crate) urgent_erasure: Index,
    /// The memory that the keys take, in bytes. The cost of a pass grows with it.
    pub footprint: u64,
    /// Whether the log continues after a checkpoint from the leader, and lacks the entries before it.
    pub(crate) lacks_entries: bool,
    /// The newest sealed file that is damaged.
    pub(crate) damaged_file: Option<String>,
    /// The first entry after the base.
    pub base: Option<RaftIndex>,
    /// Whether writes are refused for lack of space.
    pub(crate) is_disk_full: bool,
    /// Whether the directory could outgrow its limit between two ticks.
    pub(crate) is_near_limit: bool,
    /// Whether the disk has space for some more events.
    pub(crate) can_store_events: bool,
    /// Whether it has space for all that are missing.
    pub(crate) do_all_events_fit: bool,
    /// Whether a request waits for missing events.
    pub(crate) are_events_awaited: bool,
}

/// What has happened. Each [`Job`] ends with one event.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// About a second has passed.
    Tick,
    /// An erasure was applied, or has become urgent.
    ErasureChanged,
    /// A checkpoint was written or fetched.
    CheckpointAdded,
    /// A request has begun to wait for missing events.
    EventsAwaited,

    /// [`Job::Trim`] has ended.
    Trimmed,
    /// [`Job::PrepareTrim`] has ended.
    TrimPrepared,
    /// [`Job::AwaitWrite`] has ended.
    Written,
    /// [`Job::Erase`] has ended.
    Erased { recorded: Recorded, failure: Option<String> },
    /// [`Job::FetchMissing`] has ended.
    MissingAttempted(MissingAttempt),
    /// [`Job::AskForOffers`] has ended.
    Offered(Offers),
    /// [`Job::PlanFetch`] has ended. `None` if nothing is left to fetch.
    FetchPlanned(Option<PlannedFetch>),
    /// [`Job::Transfer`] has ended.
    Transferred(Result<(), Setback>),
    /// [`Job::Refill`] has ended, and has found a part to work on, or none.
    Refilled { has_worked: bool },
}

/// What the task has to do, after it has published the new phase.
#[derive(Clone, Debug)]
pub(crate) enum Effect {
    Start(Job),
    /// Abandon the download of [`Job::Transfer`]. If that is complete, the job still adds it to the files.
    StopTransfer,
    /// Forget which events could not be restored, since the cause may be gone.
    RetryRefill,
    Log(Notice),
}

/// A piece of work. Jobs run concurrently.
#[derive(Clone, Debug)]
pub(crate) enum Job {
    /// Delete what the plan names.
    Trim,
    /// Verify a checkpoint, and ask Raft for what the next step of the plan needs.
    PrepareTrim,
    /// Wait until the log has grown.
    AwaitWrite,
    /// Take the next step of an erasure.
    Erase(EraseStep),
    /// Fetch the entries before a checkpoint from the leader, or give up on them.
    FetchMissing(WaitStatus),
    /// Ask the other machines what history they have.
    AskForOffers,
    /// Find the next part to fetch from these offers.
    PlanFetch(Offers),
    /// Download a part, and add it to the files.
    Transfer(Transfer),
    /// Restore one part of the missing events.
    Refill,
}

/// A step of an erasure. Each can be repeated, so a pass starts again after a crash or a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EraseStep {
    /// Record that the log is [mixed](LogFiles::Mixed), before missing entries are fetched.
    MarkMixed,
    /// Write a checkpoint, take the entries before it away from Raft, and record that a pass has begun.
    Begin,
    /// Redact the log and the checkpoints, and delete those that cannot be redacted.
    Redact,
    /// Overwrite what is left in the segments.
    Wipe,
    /// Remove the values from the event store, and record that the pass is done.
    CleanEvents,
}

/// How far the erasures have got in the files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Recorded {
    /// The newest erasure whose values are in no file.
    pub done: Index,
    pub files: LogFiles,
    /// The pass that this process has begun, and not completed.
    pub(crate) unfinished: Option<PassExtent>,
}

/// The extent of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PassExtent {
    /// The newest erasure that it carries out.
    pub erasure: Index,
    /// The last entry that it redacts.
    pub last: RaftIndex,
}

/// How long a fetch of missing entries has waited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WaitStatus {
    /// Whether the wait for silent voters is over.
    pub(crate) is_overdue: bool,
    /// Whether the wait for a voter that lacks entries itself is over.
    pub(crate) has_waited_for_fetching: bool,
    /// See [`Offers::is_out_of_space`].
    pub(crate) is_out_of_space: bool,
    /// The source of the last attempt. That has failed, so the others get a turn.
    pub skipped: Option<NodeId>,
}

impl WaitStatus {
    /// Returns whether the wait for these offers goes on.
    pub(crate) fn goes_on_for(self, absent: &AbsentOffers) -> bool {
        if absent.silent.is_empty() {
            absent.is_voter_fetching && !self.has_waited_for_fetching
        } else {
            !self.is_overdue
        }
    }
}

/// The voters that made no offer, unless another machine had all entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct AbsentOffers {
    /// Those that have not responded, or cannot send yet.
    pub(crate) silent: Vec<Arc<str>>,
    /// Whether one lacks entries itself. It has an offer once it has fetched them, or given up on them.
    pub(crate) is_voter_fetching: bool,
}

/// An attempt to fetch missing entries. The facts show whether it has succeeded.
#[derive(Clone, Debug, Default)]
pub(crate) struct MissingAttempt {
    /// The machine that was to send them.
    pub source: Option<NodeId>,
    /// Whether the log had no sealed file before it.
    pub(crate) began_empty: bool,
    pub(crate) absent: AbsentOffers,
    pub(crate) setback: Option<Setback>,
}

/// The next part to fetch for a log without a gap.
#[derive(Clone, Debug)]
pub(crate) struct PlannedFetch {
    pub fetch: Fetch,
    /// Whether it makes the history longer.
    pub(crate) is_older: bool,
}

/// A part that may be fetched now. The source sends it only if its files are redacted exactly up to `erased`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Transfer {
    /// The entries directly before the log.
    Earlier { source: NodeId, erased: Index },
    /// A checkpoint.
    Checkpoint { source: NodeId, point: Point, erased: Index },
    /// The entries of a damaged file.
    Repair { source: NodeId, entries: Range<RaftIndex>, erased: Index },
    /// A damaged file at which a pass has stopped. The others have only its redacted entries, so all files from
    /// the end of the pass back to this one are replaced, in the order of a pass.
    RepairWithinPass { source: NodeId, damaged: RaftIndex, pass: PassExtent },
}

/// Why history was not fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setback {
    /// An erasure or the source delays it. Readers continue to wait for it.
    Delayed,
    /// It could not be read or written.
    Failed,
}

/// A line for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    ErasurePostponed(Duration),
    ErasureFailed(String),
    ErasureDone(Index),
    /// These voters keep the machine waiting for missing entries.
    WaitingFor(Vec<Arc<str>>),
}

//! The past: earlier events and states, read from the event store.
//!
//! ```text
//!              ┌──────────── gaps: filled by replaying the log, behind a checkpoint
//!              ▼
//! log ─▶ event store ─┬─▶ watch     events from any index on, then the ring, then new ones
//!                     ├─▶ history   events between two points in time
//!                     ├─▶ top       the prefixes, keys and users with most changes
//!                     └─▶ reader    the current keys, merged with the key index
//!                          ├─▶ range_view, tree_view   the keys at a revision, or at a point in time
//!                          ├─▶ diff                    the first and the last value of each key
//!                          └─▶ undo                    the difference from now to then, as one command
//! ```
//!
//! The event store is a projection of the log. The cost of a watch or a history depends on the number of
//! events at the requested keys, not on the size of the tree or of the log: blocks without such events are skipped.
//! The stream of commits and the view of the log need more than events, so they replay from a checkpoint (`commits`, `log_view`).
//!
//! The store has gaps after an upgrade, after damage, and on a new machine. A request then waits until they are
//! filled, and a watch also reads from another machine (`other_machines`).
//!
//! A listing or a diff of the past takes longer the more keys it returns. A history, an undo, or a listing of keys
//! with a TTL takes longer the more changes there were below its key.
//!
//! The watches of v1 (`watch`) and of etcd v3 (`range_watch`) share the ring and the reader of old events, but not
//! their cursor: only v1 has indexes, refreshes and events from other machines. A watch of etcd v3 needs complete
//! changes. It finds the end of a commit by its revision, since a stored mark could be on a key outside its range.
//!
//! Not here: anything that changes a file. `upkeep` fills the gaps, and shortens, completes and redacts the log.
//!
//! Events before the oldest kept entry of the log are gone, even if the store still has them.

mod commits;
mod deadline;
mod diff;
mod erasable;
mod error;
mod first_index;
mod handle;
mod history;
#[cfg(test)]
mod laws;
mod log_view;
mod mirror_gaps;
mod moment;
mod old_events;
mod other_machines;
mod range_view;
mod range_watch;
mod reader;
mod revision;
mod room;
mod serve;
mod state_at;
mod throttle;
mod timeline;
mod top;
mod tree_view;
mod unconfirmed_start;
mod undo;
mod watch;
mod watch_error;

pub use commits::{CommitStream, Commits, CommitsError};
pub use diff::{Diff, NetChange};
pub use erasable::Erasable;
pub use error::PastError;
pub(crate) use handle::Past;
pub(crate) use handle::{PastOptions, in_turn};
pub use history::{HistoryQuery, PastEvent, PastEvents};
pub use log_view::{
    LogEnd, LogFilter, LogPage, LogPoint, LogQuery, LogResult, LogRow, LogStart, LogViewError,
    ProjectionsAt,
};
pub use mirror_gaps::{KnownGaps, check_complete, end_of_listing};
pub use moment::PointInTime;
pub use range_view::RangeView;
pub use range_watch::{RangeLookup, RangeWatch};
pub use reader::Items;
pub use state_at::{LaterFacts, PastState, StateError, StateHeader, StatePoint};
pub(crate) use timeline::TimelinePart;
pub use top::{DataReport, Measure, Top, TopQuery, TopReport, WritesReport};
pub use tree_view::{Step, Traversal, TreeView};
pub(crate) use undo::FoundSource;
pub(crate) use undo::SourceKeys;
pub use undo::{
    Basis, Conflict, ConflictReason, Hazard, HazardCounts, KeySelection, PlanId, Preview, Review,
    SourceState, SourceWrite, TtlPolicy, Undo, UndoOutcome, UndoQuery, UndoTarget, Undone,
};
pub use watch::{Seen, Start, Watch};
pub use watch_error::WatchError;

//! `etcd log`: tools that show, search, verify, copy and fork logs.
//!
//! ```text
//! source: directory, archive, export ─▶ walk ─▶ show, replay, history, diff, stats, bisect
//!                                          └──▶ feed, export, import, fork, verify
//! remote: the API of a machine       ─────────▶ show, history, diff, feed
//! ```
//!
//! Only `import` and `fork` write logs, and only new ones. All tools leave their input unchanged.

pub(crate) mod args;
mod bisect;
mod diff;
mod divergence;
mod erased;
mod export;
mod feed;
mod fork;
mod history;
mod import;
mod log_path;
mod lookup;
mod mirror_gaps;
mod opened;
mod progress;
mod projection;
mod proposers;
mod protection;
mod recorded;
pub(crate) mod remote;
mod replay;
mod revision;
mod secrets;
mod serve;
mod show;
mod source;
mod span;
mod stats;
mod style;
mod text;
mod value_change;
mod verify;
mod walk;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use etcd_base::util::point_in_time::PointInTime;
use etcd_log::{Index, IoError, LogError, RecordingError};
use etcd_projections::{Bookmark, RestoreError};
use etcd_storage::checkpoint::CheckpointError;
use etcd_storage::directory::data_dir::DataDirError;
use etcd_storage::directory::recovery::RecoveryError;

use crate::flags::store::StoreError;
use crate::shared::RequestError;

pub(crate) use bisect::{Condition, bisect};
pub(crate) use diff::{DiffQuery, diff};
pub(crate) use divergence::first_difference;
pub(crate) use export::{Export, export};
pub(crate) use feed::{FeedQuery, feed, feed_of_cluster};
pub(crate) use fork::{Fork, fork};
pub(crate) use history::{HistoryQuery, history};
pub use import::{Import, import};
pub use log_path::LogPath;
pub(crate) use lookup::{key_to_read, never_existed};
pub(super) use mirror_gaps::MirrorGaps;
pub(super) use opened::Opened;
pub(crate) use projection::{Projection, print};
pub(super) use protection::needs_credentials;
pub(crate) use remote::Following;
pub(super) use remote::write_net_change;
pub use replay::replay;
pub(super) use replay::{StateAt, newest_state, state_at};
pub(super) use revision::bound_of;
pub(crate) use serve::serve;
pub(crate) use show::{Selection, show};
pub(crate) use stats::stats;
pub(crate) use style::OutputStyle;
pub(crate) use verify::verify;
pub(super) use verify::{CheckpointCount, Verification, compare_checkpoint};
pub(super) use walk::{Read, Walk};

/// The reason why a command that reads or writes a log fails.
#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    /// A backup cannot be read.
    #[error(transparent)]
    Backup(#[from] etcd_storage::backup::BackupError),
    /// The logged times do not tell which commands precede a time.
    #[error(
        "cannot find that time: a clock was ahead, and logged {logged} after command {last}; name an index up to {}, or {} if only the dates of the files are wrong", newest.0, last.0
    )]
    ClockWasAhead {
        /// The last command with an earlier logged time.
        last: Index,
        /// The next logged time.
        logged: etcd_log::LogTime,
        /// The last command.
        newest: Index,
    },
    /// It is unclear which store is meant, or the credentials for it are invalid.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The log cannot be opened or read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A running machine uses the directory.
    #[error("{} is in use by a running machine", .0.display())]
    InUse(PathBuf),
    /// The log of a new cluster cannot be written.
    #[error(transparent)]
    Write(LogError),
    /// There is no machine to recover.
    #[error("{} holds no data of a machine", .0.display())]
    NoMachine(PathBuf),
    /// A log to recover is damaged, and a part of it can be kept.
    #[error("{0}; to keep what precedes that, and lose all later writes, add --intact-part")]
    PartlyIntact(String),
    /// There is no valid state to start from.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// The log contradicts itself.
    #[error(transparent)]
    Replay(#[from] etcd_projections::ReplayError),
    /// The log does not record which machine proposed an entry.
    #[error("{}: an exported log does not record which machine proposed a command", .0.display())]
    NoProposers(PathBuf),
    /// The changes of a user are requested from a mirror.
    #[error("cannot select changes with --by: a mirror knows no users")]
    NoUsers,
    /// A point in time precedes the beginning of the log.
    #[error("{point} is no longer kept; the oldest command is {oldest}")]
    NoLongerKept {
        /// The requested point in time.
        point: PointInTime,
        /// The oldest command after which the state is known.
        oldest: Index,
    },
    /// A point in time follows the end of the log.
    #[error("{point} is not reached; the newest command is {newest}")]
    NotReached {
        /// The requested point in time.
        point: PointInTime,
        /// The last command.
        newest: Index,
    },
    /// A replay cannot stop at a revision.
    #[error(
        "cannot stop at {point}: an expiry made it, and more keys changed at the same time; use an index near {index}"
    )]
    InsideBatch {
        /// The revision.
        point: PointInTime,
        /// The index of the next change.
        index: Index,
    },
    /// A mirror does not know the keys of its source at a point in time. The text names the nearest known ones.
    #[error("{0}")]
    InGap(String),
    /// Two logs have no command in common.
    #[error("{}: ends with command {last}, which {} no longer keeps; the oldest there is {oldest}", short.display(), trimmed.display())]
    NoOverlap {
        /// The log that ends first.
        short: PathBuf,
        /// Its last command.
        last: Index,
        /// The log that begins later.
        trimmed: PathBuf,
        /// Its oldest command.
        oldest: Index,
    },
    /// The end of a range precedes its start.
    #[error("{from} is after {to}")]
    Backwards {
        /// The start.
        from: PointInTime,
        /// The end.
        to: PointInTime,
    },
    /// There was no command before the point in time at which to fork.
    #[error("{0} is before the first command")]
    BeforeAll(PointInTime),
    /// Authentication was enabled only after the point in time at which a new cluster would begin.
    #[error(
        "these keys need credentials now, but not at {0}; choose a later point, or add --allow-open to let any client read and write"
    )]
    WouldBeOpen(PointInTime),
    /// An import or a fork needs the complete history, and the log lacks its beginning.
    #[error(
        "history before command {oldest} is no longer kept, and a new cluster needs all of it; use etcd restore with a backup instead"
    )]
    NoBeginning {
        /// The oldest command in the log.
        oldest: Index,
    },
    /// A feed would lack the commits before the beginning of the log.
    #[error(
        "the feed needs commands before {oldest}, which are no longer kept; begin with a state: --start oldest, without --after"
    )]
    FeedNoLongerKept {
        /// The oldest command that can be replayed.
        oldest: Index,
    },
    /// The log has other commits than those before a bookmark.
    #[error("the bookmark {0} belongs to another history; begin again without --after")]
    OtherHistory(Bookmark),
    /// The log ends before a bookmark.
    #[error("the log ends with command {newest}, before the bookmark {after}")]
    BookmarkNotReached {
        /// The bookmark.
        after: Bookmark,
        /// The last command of the log.
        newest: Index,
    },
    /// The state with which a log begins contradicts itself.
    #[error("the first state of the log is inconsistent")]
    FirstState(#[from] RestoreError),
    /// The condition holds from the beginning of the log.
    #[error("{what} already at command {oldest}, the oldest that is kept")]
    HoldsAlready {
        /// The condition.
        what: String,
        /// The oldest command in the log.
        oldest: Index,
    },
    /// The condition never holds.
    #[error("condition does not hold up to command {last}: {what}")]
    NeverHolds {
        /// The condition.
        what: String,
        /// The last command.
        last: Index,
    },
    /// The request to a machine failed.
    #[error(transparent)]
    Client(#[from] RequestError),
    /// The machine ended its response early, for this reason.
    #[error("the machine ended the stream: {0}")]
    Ends(String),
    /// Following the cluster failed.
    #[error(transparent)]
    Follow(#[from] etcd_follow::FollowError),
    /// The runtime for requests cannot be started.
    #[error("cannot start threads")]
    Start(#[source] io::Error),
    /// The machine of a served replay cannot be started.
    #[error(transparent)]
    Serve(Box<etcd_server::process::ServeError>),
    /// The port for a served state cannot be opened.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error.
        source: io::Error,
    },
    /// A checkpoint cannot be read.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// A checkpoint contradicts the log.
    #[error("{}: {what} at {index} is {found}, but the log gives {expected}", path.display())]
    Differs {
        /// The checkpoint.
        path: PathBuf,
        /// Its last command.
        index: Index,
        /// The part that differs.
        what: &'static str,
        /// The value in the checkpoint.
        found: String,
        /// The value according to the log.
        expected: String,
    },
    /// A checkpoint is ahead of the log.
    #[error("{}: checkpoint at entry {raft_index}, but the log ends before {end}", path.display())]
    Ahead {
        /// The checkpoint.
        path: PathBuf,
        /// Its last entry.
        raft_index: etcd_log::RaftIndex,
        /// The entry that the log would continue with.
        end: etcd_log::RaftIndex,
    },
    /// The log lacks its oldest entries, and no valid checkpoint replaces them.
    #[error("history before {0} is no longer kept, and no usable checkpoint covers it")]
    NoStart(etcd_log::RaftIndex),
    /// An exported log cannot be read.
    #[error("{}", path.display())]
    Recording {
        /// The file.
        path: PathBuf,
        /// The error.
        source: RecordingError,
    },
    /// The log contains no commands.
    #[error("{}: no commands", .0.display())]
    Nothing(PathBuf),
    /// An exported log is truncated.
    #[error("{}: truncated: no end marker after command {last}; use --without-end to accept it", path.display())]
    NoEnd {
        /// The file.
        path: PathBuf,
        /// Its last command.
        last: Index,
    },
    /// An exported log leads to another state than the one that it records.
    #[error("{}", path.display())]
    Inconsistent {
        /// The file.
        path: PathBuf,
        /// The difference.
        source: etcd_projections::ReplayError,
    },
    /// A file cannot be read.
    #[error(transparent)]
    Read(#[from] IoError),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

//! The durable log of the store, and the types of its content.
//!
//! ```text
//! commands ─▶ batch ─▶ entry ─▶ frame ─▶ okaywal segment ─▶ sealed file
//! └─ what a client requests  └─ one Raft index   │             └─ settled, compressed
//!                                                └─ checksummed, chained
//! ```
//!
//! The log is the only source of truth: all other state is computed from it.
//!
//! Opening, writing, closing and reading a log:
//!
//! ```
//! use std::sync::{Arc, mpsc};
//!
//! use etcd_log::{Batch, Command, Entry, KeyPath, LogId, LogStorage as _, LogTime, NodeId};
//! use etcd_log::{Payload, RaftIndex, Term, Wal, WalOptions, Write};
//!
//! # let home = tempfile::tempdir()?;
//! let node = NodeId(0xa1);
//! let on_fatal = Arc::new(|error| panic!("the log failed: {error}"));
//! let (dir, archive) = (home.path().join("wal"), home.path().join("archive"));
//! let options = WalOptions::new(dir, archive, node, on_fatal);
//! let (wal, _recovered) = Wal::open(&options)?;
//!
//! let (key, value) = (KeyPath::clean("/greeting")?, Arc::from("hello"));
//! let batch = Batch::new(LogTime(1), vec![Command::Set { key, value, ttl: None }]);
//! let id = LogId { term: Term(1), node, index: RaftIndex(0) };
//! let entry = Arc::new(Entry { id, payload: Payload::Batch(Arc::new(batch)) });
//!
//! // An entry is readable at once. It is durable when the callback runs.
//! let (sender, safe) = mpsc::channel();
//! let tell = move |result| drop(sender.send(result));
//! wal.write(Write::Append(vec![Arc::clone(&entry)]), Box::new(tell));
//! assert_eq!(wal.entries(RaftIndex(0)..RaftIndex(1), usize::MAX)?, [Arc::clone(&entry)]);
//! safe.recv()??;
//! wal.close()?;
//!
//! let (wal, _recovered) = Wal::open(&options)?;
//! assert_eq!(wal.state().last, Some(id));
//! let read: Result<Vec<_>, _> = wal.reader().iter(RaftIndex(0)..RaftIndex(9)).collect();
//! assert_eq!(read?, [entry]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The modules in reading order. Each imports only modules above it, except in tests:
//!
//! | module | content |
//! |---|---|
//! | `types` | the content of the log: [`Index`], [`KeyPath`], [`Command`], [`Batch`], [`Entry`] |
//! | `files`, `error` | errors, with the file that they concern |
//! | `decoded_text` | text files with a byte-order mark, in UTF-8 or UTF-16 |
//! | `storage` | [`LogStorage`]: the interface that a Raft engine needs |
//! | `notice` | events of the log that an operator may want to see |
//! | [`recording`] | a log as text, with the specification of the format |
//! | `segments` | the encoding of entries, the index of the log, and the list of full segments |
//! | `memory` | [`MemoryLog`]: an in-memory log |
//! | `disk` | the disk interface, and the segments as okaywal writes them |
//! | `archive` | settled history in sealed files, and its retention |
//! | `recovery` | verification and repair of the segments before use: `scan`, `high_water`, `repair` |
//! | `stream` | [`EntryStream`]: an asynchronous stream of entries |
//! | `reader` | [`LogReader`]: one sequence of entries from archive, segments and memory |
//! | `live` | [`LogReader::open_live`]: a consistent view of a log that another process is writing |
//! | `checkpoint` | the files with a state, from which a replay can begin |
//! | `history` | [`History`]: the history of a log as one stream of batches, opened by path |
//! | `wal` | [`Wal`]: the write-ahead log, with the threads that write, seal and delete |
//! | `copied_file` | [`CopiedFile`] and [`CopyWriter`]: single sealed files, for backups |
//! | `testing` | simulated disks, and utilities for tests |
//!
//! Not here: whether a command succeeds, and the state that results from it. See the crate
//! `etcd-projections`.

// In reading order. The blank lines keep rustfmt from sorting the modules.
mod types;

mod files;

mod error;

mod decoded_text;

mod storage;

mod notice;

#[doc(hidden)]
pub mod json_line;

pub mod recording;

mod segments;

mod memory;

mod disk;

mod archive;

mod recovery;

mod stream;

mod reader;

mod live;

#[doc(hidden)]
pub mod checkpoint;

mod history;

mod wal;

mod copied_file;

#[cfg(any(test, feature = "simulated-disk"))]
#[expect(clippy::unwrap_used, reason = "it is for tests, which fail by panicking")]
mod testing;

pub use archive::retention::{InvalidRetain, Retain};
pub use archive::sealed::{
    FORMAT as SEALED_FILE_FORMAT, UNCHAINED_FORMAT as UNCHAINED_FILE_FORMAT,
};
pub use copied_file::{CopiedFile, CopyWriter};
#[doc(hidden)]
pub use decoded_text::decoded_text;
pub use error::{Damage, Gap, LogError};
pub use files::{DurableFile, IoError, create_dir_durably, sync_dir, write_durably};
#[doc(hidden)]
pub use history::HistoryPlace;
pub use history::{Batches, History, HistoryError};
pub use memory::MemoryLog;
pub use notice::{Notice, OnCommit, OnFatal, OnNotice};
pub use reader::LogReader;
pub use recording::{
    End, Part, RecordedBatch, RecordedEnd, RecordedPart, Recording, RecordingError, RecordingReader,
};
pub use recovery::scanned::{Recovered, TornTail, Visit};
pub use segments::frame::{
    Base, FORMAT as SEGMENT_FORMAT, Installed, Record, Truncation, format_of,
};
pub use storage::{Done, Fetched, LogFile, LogState, LogStorage, Redact, WRITE_ENTRIES, Write};
pub use stream::EntryStream;
#[cfg(feature = "simulated-disk")]
#[doc(hidden)]
pub use testing::crashing;
pub use types::{
    AddressedCommand, Alarm, AlarmKind, AuthenticatedCommand, Batch, Check, ClusterId, Command,
    Comparison, Condition, Digest, Entry, EventNumber, GapCause, Grant, IdempotentCommand, Index,
    IndexedBatch, InvalidKey, InvalidName, InvalidRange, InvalidRequestId, InvalidRight, KeyPath,
    KeyRange, LaterWord, LeaseChange, LeaseId, LeaseShift, LogFormat, LogId, LogTime, Machine,
    MemberChange, MemberRole, Membership, MirrorSource, MirrorStep, MirroredChange, NodeId,
    Payload, PutLease, RaftIndex, RequestHash, RequestId, Restore, RestoreChange, Revert,
    RevertGuard, Revision, Right, RoleChange, RoleName, SecretHash, SetBytes, SetIf, SkipLengths,
    Stage, StagedRestore, TakeOver, TakenChange, Target, Term, TestAndSet, TokenChange, TokenId,
    TokenOf, Ttl, Txn, TxnStep, UnpackError, UserChange, UserName, Value, Vote, WRITTEN_LATER,
    decode_value, encode_value, escape_key, is_packed, pack, unescape_key, unpack,
};
pub use types::{
    Anchor, CommandClass, Erase, EraseBound, Erased, Sender, Subject, Tested, TestedChange,
};
pub use wal::Wal;
pub use wal::backfill::{Backfill, BackfillError};
pub use wal::options::WalOptions;

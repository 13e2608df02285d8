//! The event store: the commits on disk, so that reading history
//! needs no replay of the log.
//!
//! It is a cache that every machine writes while it applies the log. Losing it costs time, not
//! data. So nothing in it is synced, everything is verified when it is read, and damaged or missing
//! parts are *gaps*: the reader reports them, and a replay of the log fills them.
//!
//! ```text
//! apply ─▶ EventWriter ─▶ pending, in memory ─▶ Recorder ─▶ files of blocks
//!                                └──────┬───────────────────────┘
//!                                   EventStore ─▶ EventReader, by position
//! ```
//!
//! # Files
//!
//! ```text
//! events/00000000000000000512-977-3f1a94c07be2d581.events
//!        └ index              │   └ random
//!                             └ event number, both before the first record
//!
//! etcdevts │ format, 0 │ cluster │ position │ sum │ block │ block │ … │ table
//!    8          8           8         24       8
//!
//! block = sum │ lengths of filter, body, raw │ count │ sum of the body │ before │ after │ filter │ body
//!          8                12                   4           8            24       24
//! table = for each block: offset │ length │ length of its filter │ before │ after,
//!                            8        4              4               24      24
//!         then: count │ sum │ etcdends
//!                 4      8       8
//! ```
//!
//! * Numbers are little-endian. A position consists of an index, an event number and a logged time.
//!   Sums are xxh3-64; the sum of a block's header uses the block's offset as seed.
//! * A file contains one contiguous run of records: each block begins where the previous one ends.
//!   No two files contain the same record.
//! * The filter tells for which keys a block contains *no* events, at or below the key
//!   (`filter.rs`).
//! * The body is compressed. `encoding.rs` describes its contents.
//! * The table is written when the file is closed, so that opening the file takes one read. A file
//!   without a table is scanned, and truncated at the first invalid block.
//!
//! Not here: serving history to clients, filling gaps (`past`), and how long history is retained
//! (the log decides).

mod block;
mod encoding;
mod file;
mod files;
mod filler;
mod filter;
mod open_files;
mod origin;
mod pending;
mod reader;
mod record;
mod recorder;
mod store;
mod stored_revisions;
mod verified;
mod writer;

#[cfg(test)]
mod damage;
#[cfg(test)]
pub(crate) mod fixtures;
#[cfg(test)]
mod properties;

pub use file::FORMAT;
pub use filler::EventFiller;
pub use origin::Origin;
pub use reader::{Chunk, EventReader, Gap};
pub use record::{Interest, Record, RecordKind};
pub use store::EventStore;
pub use writer::EventWriter;

/// The approximate bytes of records in a block. A reader that seeks decodes one block.
const BLOCK_BYTES: usize = 128 << 10;

/// The maximum number of records in a block: decoding that many takes about a millisecond.
const BLOCK_RECORDS: usize = 4096;

/// The size at which a file is closed. Retention deletes whole files.
const FILE_BYTES: u64 = 64 << 20;

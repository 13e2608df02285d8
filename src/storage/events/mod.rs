//! The event store: the commits on disk, so that reading history
//! needs no replay of the log.
//!
//! It is a cache that every machine writes while it applies the log. Losing it costs time, not
//! data. So only an erasure syncs it, everything is verified when it is read, and damaged or missing
//! parts are *gaps*: the reader reports them, and a replay of the log fills them.
//!
//! ```text
//! apply ─▶ EventWriter ─▶ pending, in memory ─▶ Recorder ─▶ files of blocks
//!                                └──────┬───────────────────────┘
//!                                   EventStore ─▶ EventReader, by position
//! ```
//!
//! Readers share decoded blocks (`block_cache.rs`). A key at an earlier revision is found through the
//! key index (`index`). A large value is stored once, and the record that replaces it refers to it
//! (`value_ref.rs`).
//!
//! # Files
//!
//! ```text
//! events/00000000000000000512-977-3f1a94c07be2d581.events
//!        └ index              │   └ random
//!                             └ event number, both before the first record
//!
//! etcdevts │ format, 1 │ cluster │ position │ sum │ block │ block │ … │ table
//!    8          8           8         24       8
//!
//! block = sum │ lengths of filter, body, raw │ count │ sum of the body │ before │ after │ revisions
//!          8                12                   4           8            24       24        16
//!         then: filter │ body
//! table = for each block: offset │ length │ length of its filter │ before │ after │ revisions,
//!                            8        4              4               24      24        16
//!         then: count │ sum │ etcdends
//!                 4      8       8
//! ```
//!
//! * Numbers are little-endian. A position consists of an index, an event number and a logged time.
//!   Sums are xxh3-64; the sum of a block's header uses the block's offset as seed.
//! * The revisions are the one after the block, and the oldest one that it refers to. Files of format 0
//!   lack them. They are read, and not written any more.
//! * A file contains one contiguous run of records: each block begins where the previous one ends.
//!   No two files contain the same record.
//! * The filter tells for which keys a block contains *no* events, at or below the key
//!   (`filter.rs`).
//! * The body is compressed. `encoding.rs` describes its contents.
//! * The table is written when the file is closed, so that opening the file takes one read. A file
//!   without a table is scanned, and truncated at the first invalid block.
//!
//! Not here: serving history to clients, filling gaps (`past`), and how long history is retained
//! (`upkeep`).

mod block;
mod block_cache;
mod blocks;
mod decoded;
mod decoding;
mod encoding;
mod erase;
mod expired;
mod file;
mod files;
mod filler;
mod filter;
mod gaps;
mod index;
mod large_events;
mod mask;
mod open_files;
mod origin;
mod parts;
mod pending;
mod reader;
mod record;
mod recorder;
mod repairs;
mod store;
mod stored_revisions;
mod upkeep;
mod value_ref;
mod verified;
mod writer;
mod writes;

#[cfg(test)]
mod damage;
#[cfg(test)]
mod erasing;
#[cfg(any(test, feature = "test-kits"))]
pub mod fixtures;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod sizes;
#[cfg(any(test, feature = "test-kits"))]
pub mod test_store;

pub use file::{FIRST_FORMAT, FORMAT};
pub use filler::EventFiller;
pub use index::{
    ChangeCursor, ChangedKey, ChangedKeys, Effect, EventSpan, KeyEvent, LookupError, Subject,
};
pub use origin::Origin;
#[cfg(any(test, feature = "test-kits"))]
pub(crate) use reader::Chunk;
pub use reader::{EventGap, EventReader};
pub use record::Written;
pub use record::{Interest, Record, RecordKind};
pub use store::EventStore;
pub use writer::EventWriter;

/// The approximate bytes of records in a block. A reader that seeks decodes one block.
const BLOCK_BYTES: usize = 128 << 10;

/// The maximum number of records in a block: decoding that many takes about a millisecond.
const BLOCK_RECORDS: usize = 4096;

/// The limits of the size at which a file is closed. Between them, it is a sixteenth of the store:
/// retention deletes whole files.
const FILE_BYTES: u64 = 64 << 20;
const MIN_FILE_BYTES: u64 = 4 << 20;

//! Fetching: gets entries and checkpoints from other machines, and serves them.
//!
//! Missing entries may be redacted further than this machine's, since its next pass waits for them. All else must
//! be redacted exactly as far, and is added between passes. So no erased value returns, and no original entry
//! follows a redacted one.
//!
//! Entries are *missing* when the log continues after a checkpoint from the leader. Until they are here, nothing is
//! sealed, so `wal/` grows. Readers of that time wait, and the machine sends no history to others. It counts only the
//! missing entries after its base, since that can lie near the end of a long file of the source, as after a restore.
//!
//! History before the base is added later, a file at a time. These files have no hash chain, so a start can tell them
//! from deleted ones.
//!
//! Checkpoints arrive before missing entries, and after older ones: the next erasure deletes a log without a base.
//!
//! Not here: what is fetched (`plan`), and when (`phase`).

mod fetcher;
mod filler;
mod serve;
mod transfer;

pub(super) use fetcher::Fetcher;
pub use filler::{BackfillSource, FillHistory};

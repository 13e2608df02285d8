//! Fetching: gets entries and checkpoints from other machines, and serves them.
//!
//! Missing entries may be redacted further than this machine's, since its next pass waits for them. All else must
//! be redacted exactly as far, and is added between passes. So no erased value returns, and no original entry
//! follows a redacted one.
//!
//! Not here: what is fetched (`plan`), and when (`phase`).

mod fetcher;
mod filler;
mod serve;
mod transfer;

pub(super) use fetcher::Fetcher;
pub use filler::{BackfillSource, FillHistory};

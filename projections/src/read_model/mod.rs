//! Read models: projections of your own, folded from commits.
//!
//! | file | job |
//! |---|---|
//! | `contract` | the trait, and the order of its calls |
//! | `delivery` | makes those calls, for any source |
//! | `bookmark_search` | finds where a model resumes |
//! | `replay` | the stream of batches from a file or a directory, from any kept state on |
//! | `feed` | feeds a model from that stream |

mod bookmark_search;
mod contract;
mod delivery;
mod error;
mod feed;
mod replay;

pub use bookmark_search::BookmarkSearch;
pub use contract::{FLUSH_COMMITS, FeedStart, ModelError, ReadModel};
pub use delivery::Delivery;
pub use error::FeedError;
pub use feed::{feed, feed_past};

//! Checkpoints: files with the state at one position of the log. But for the base of the
//! history, they are a cache: losing one costs time, not data.
//!
//! A checkpoint is written after the events before it are in files. It has at most 8 MiB of the watch ring.

mod file;
mod items;
mod name;
mod pace;
mod preamble;
mod schedule;
mod store;
mod writer;

pub use file::{Checkpoint, CheckpointError, Contents, FIRST_FORMAT, FORMAT};
pub(crate) use file::{check_hash, read_position};
pub(crate) use name::parse_name;
pub use name::{CheckpointFile, leads_into};
pub use schedule::CheckpointDistance;
pub(crate) use schedule::MAX_REPLAY;
pub use store::CheckpointStore;
pub use writer::CheckpointWriter;
pub(crate) use writer::max_checkpoint_bytes;

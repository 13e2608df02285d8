//! Checkpoints: files with the state at one position of the log. But for the base of the
//! history, they are a cache: losing one costs time, not data.
//!
//! A checkpoint is written after the events before it are in files. It has at most 8 MiB of the watch ring.

mod file;
mod pace;
mod schedule;
mod store;
mod writer;

pub use etcd_log::checkpoint::check_hash;
pub(crate) use etcd_log::checkpoint::parse_name;
pub use etcd_log::checkpoint::{CheckpointError, CheckpointFile, FIRST_FORMAT, FORMAT, leads_into};
pub use file::{Checkpoint, Contents};
pub use file::{read_last_entry, read_position};
pub use schedule::CheckpointDistance;
pub use schedule::MAX_REPLAY;
pub use store::CheckpointStore;
pub use writer::CheckpointWriter;
pub use writer::max_checkpoint_bytes;

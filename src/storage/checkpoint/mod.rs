//! Checkpoints: files with the state at one position of the log. They are a cache: losing one costs
//! time, not data.

mod file;
mod items;
mod name;
mod schedule;
mod store;
mod thinning;
mod writer;

pub use file::{Checkpoint, CheckpointError, Contents, FIRST_FORMAT, FORMAT};
pub use name::CheckpointFile;
pub(crate) use name::parse_name;
pub use schedule::CheckpointDistance;
pub use store::CheckpointStore;
pub use thinning::{NEWEST, leads_into};
pub use writer::CheckpointWriter;

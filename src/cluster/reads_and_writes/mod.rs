//! This machine's access to the replicated state: proposing commands, the read barrier, views of the
//! keys, and their errors. It knows neither members nor the past, which both build on it.

pub mod data_limit;
pub mod error;
mod large_command;
pub mod permit;
pub mod precedence;
pub mod proposed;
pub mod proposer;
pub mod read_barrier;
pub mod shutdown;
pub mod view;

pub use error::{ReadError, Unavailable, WriteError};
pub use shutdown::Shutdown;
pub use view::{ReadPermit, View};

pub use permit::{Permit, authored};
pub use proposed::Proposed;
pub use proposer::{Proposer, is_confirmed};
pub use read_barrier::Barrier;
pub use view::Views;

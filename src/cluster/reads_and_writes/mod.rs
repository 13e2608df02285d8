//! This machine's access to the replicated state: proposing commands, the read barrier, views of the
//! keys, and their errors. It knows neither members nor the past, which both build on it.

pub(crate) mod data_limit;
pub(crate) mod error;
mod large_command;
pub(crate) mod permit;
pub(crate) mod precedence;
pub(crate) mod proposed;
pub(crate) mod proposer;
pub(crate) mod read_barrier;
pub(crate) mod shutdown;
pub(crate) mod view;

pub use error::{ReadError, Unavailable, WriteError};
pub use shutdown::Shutdown;
pub use view::{ReadPermit, View};

pub(crate) use permit::{Permit, authored};
pub(crate) use proposed::Proposed;
pub(crate) use proposer::{Proposer, concerns, is_confirmed};
pub(crate) use read_barrier::Barrier;
pub(crate) use view::Views;

//! Running tasks.
//!
//! tokio's code for a task is generated once more for each type of future. So futures are boxed here:
//! otherwise that code would be a tenth of the program.

use futures_util::FutureExt as _;
use tokio::runtime::Runtime;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};

/// Spawns a task on the runtime.
pub(crate) fn spawn<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(future.boxed())
}

/// Spawns a task that belongs to a set.
pub(crate) fn spawn_in<T: Send + 'static>(
    tasks: &mut JoinSet<T>,
    future: impl Future<Output = T> + Send + 'static,
) -> AbortHandle {
    tasks.spawn(future.boxed())
}

/// Runs a future to completion on this thread.
pub(crate) fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    runtime.block_on(future.boxed_local())
}

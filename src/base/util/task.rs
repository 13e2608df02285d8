//! Running tasks.
//!
//! tokio's code for a task is generated once more for each type of future. So futures are boxed here:
//! otherwise that code would be a tenth of the program.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::runtime::{Handle, Runtime};
use tokio::task::{AbortHandle, JoinHandle, JoinSet};

/// Spawns a task on the runtime.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(future.boxed())
}

/// Spawns a task that belongs to a set.
pub fn spawn_in<T: Send + 'static>(
    tasks: &mut JoinSet<T>,
    future: impl Future<Output = T> + Send + 'static,
) -> AbortHandle {
    tasks.spawn(future.boxed())
}

/// Runs a future to completion on this thread.
pub fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    runtime.block_on(future.boxed_local())
}

/// Awaits a future. If the caller is dropped meanwhile, the future continues in a task of its own.
pub fn uncancellable<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = T> {
    let mut unfinished = Unfinished(Some(future.boxed()));
    async move {
        let output = unfinished.0.as_mut().expect("it was just set").await;
        drop(unfinished.0.take());
        output
    }
}

struct Unfinished<T: Send + 'static>(Option<BoxFuture<'static, T>>);

impl<T: Send + 'static> Drop for Unfinished<T> {
    fn drop(&mut self) {
        if let Some(future) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
            && !std::thread::panicking()
        {
            runtime.spawn(future);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;
    use crate::util::timeout;

    #[tokio::test]
    async fn uncancellable_future_outlives_its_caller() {
        timeout::begin();
        let ((input, awaited), (sender, output)) = (oneshot::channel(), oneshot::channel());
        let passing_on = uncancellable(async move { sender.send(awaited.await) });
        assert!(passing_on.now_or_never().is_none());
        input.send(7).unwrap();
        assert_eq!(output.await, Ok(Ok(7)));
    }
}

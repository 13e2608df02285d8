//! Running blocking and CPU-bound work without delaying latency-sensitive tasks, such as heartbeats
//! and elections.

use std::time::Duration;
use std::{io, thread};

use futures_util::FutureExt as _;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Semaphore, oneshot};

use crate::util::task;

/// Runs blocking work on the blocking thread pool. On a single-threaded runtime, as in a
/// simulation, it runs in place, so that the order of events does not depend on other threads.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    if has_one_thread() {
        return work();
    }
    match tokio::task::spawn_blocking(work).await {
        Ok(value) => value,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and the calling task will be dropped.
            Err(_) => std::future::pending().await,
        },
    }
}

/// Runs work that blocks until a client reads, on a thread of its own. In the pool, it would keep the machine's
/// own work waiting for minutes. The caller bounds the number of these threads.
pub async fn blocking_on_client(
    work: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let (runtime, (sender, done)) = (Handle::current(), oneshot::channel());
    thread::Builder::new().name("response".to_owned()).spawn(move || {
        let _entered = runtime.enter();
        sender.send(work())
    })?;
    done.await.map_err(io::Error::other)?
}

/// Spawns a task that may keep a core busy, on a thread of its own unless the runtime is
/// single-threaded.
pub fn spawn_busy(work: impl Future<Output = ()> + Send + 'static) {
    if has_one_thread() {
        task::spawn(work);
    } else {
        let (handle, work) = (Handle::current(), work.boxed());
        tokio::task::spawn_blocking(move || handle.block_on(work));
    }
}

/// The size from which text takes long to encode or decode as JSON: 0.1 ms in optimised builds, and
/// milliseconds in others.
pub const LONG_BYTES: usize = 64 << 10;

/// The same for the commands of the write path. Most large ones are binary, and are copied in less time than another
/// thread takes to wake up.
pub const LONG_COMMAND_BYTES: usize = 512 << 10;

/// The size from which data takes long to copy, to hash or to apply. Only raised limits permit such requests.
pub const LARGE_BYTES: usize = 2 << 20;

/// Runs CPU-bound work. If it `is_long`, the other tasks of this worker thread move to another
/// thread first.
pub fn busy<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    let runtime = || Handle::try_current().map(|handle| handle.runtime_flavor());
    if is_long && matches!(runtime(), Ok(RuntimeFlavor::MultiThread)) {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

/// The number of large requests that are decoded at the same time. Each takes a thread and several
/// copies of the request, and a client may send hundreds at once.
const MAX_CONCURRENT: usize = 2;

/// Runs the work of a client's request like [`busy`], with a limit on concurrent long ones.
pub async fn busy_limited<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    static PERMITS: Semaphore = Semaphore::const_new(MAX_CONCURRENT);
    if !is_long || has_one_thread() {
        return work();
    }
    let _permit = PERMITS.acquire().await;
    busy(true, work)
}

/// Does some work, and also returns the processor time that it took. Waits for a core or a lock do not count.
pub fn with_cpu_time<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let before = used();
    (work(), used().saturating_sub(before))
}

fn has_one_thread() -> bool {
    Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::util::timeout;

    /// With one worker, as on two cores, a heartbeat would otherwise wait for the work.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn long_work_delays_no_other_task() {
        timeout::begin();
        let (beat, beats) = mpsc::channel();
        let work = tokio::spawn(async move {
            tokio::spawn(async move { beat.send(()) });
            busy(true, || beats.recv_timeout(Duration::from_mins(1)))
        });
        assert_eq!(work.await.unwrap(), Ok(()));
    }

    #[test]
    fn long_work_needs_no_runtime() {
        assert_eq!(busy(true, || 1), 1);
    }

    #[tokio::test]
    async fn long_work_needs_no_other_thread() {
        timeout::begin();
        assert_eq!(busy(true, || 1), 1);
    }
}

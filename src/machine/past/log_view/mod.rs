//! The log as people read it: each command with its result, and the projections after one.
//!
//! ```text
//! the checkpoint before a point ─▶ replay ─▶ steps ─┬─▶ rows that match   (`listing`)
//!                                                   └─▶ the state after one   (`projections`)
//! ```
//!
//! The event store has no refusals, so each request replays. It takes as long as the log between two checkpoints does.

mod listing;
mod point;
mod projections;
mod row;
mod step;

use std::time::Duration;

use etcd_base::util::blocking::spawn_busy;
use etcd_cluster::reads_and_writes::{ReadError, Unavailable};
use tokio::sync::oneshot;

use super::commits::CommitsError;
use super::handle::Past;

pub use listing::{LogEnd, LogFilter, LogPage, LogQuery, LogStart};
pub use point::LogPoint;
pub use projections::ProjectionsAt;
pub use row::{LogResult, LogRow};

/// Why the log is not shown.
#[derive(Debug, thiserror::Error)]
pub enum LogViewError {
    /// The client may not see it, or the machine is not ready in time.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// It cannot be replayed.
    #[error(transparent)]
    Replay(#[from] CommitsError),
}

/// Tells a replay whether its client still waits.
struct Waiting<T>(oneshot::Sender<Result<T, CommitsError>>);

impl<T> Waiting<T> {
    fn check(&self) -> Result<(), CommitsError> {
        if self.0.is_closed() { Err(CommitsError::Shutdown) } else { Ok(()) }
    }

    fn respond(self, result: Result<T, CommitsError>) {
        // The client may have gone meanwhile.
        drop(self.0.send(result));
    }
}

impl Past {
    /// Runs a replay on a thread of its own, if it gets its turn and its memory within `timeout`.
    async fn in_replay<T, R>(
        &self,
        timeout: Duration,
        replay: impl FnOnce(Self, Waiting<T>) -> R,
    ) -> Result<T, LogViewError>
    where
        R: Future<Output = ()> + Send + 'static,
    {
        let admitted = tokio::time::timeout(timeout, self.admit_replay_by(&self.limits.log_views));
        let admitted = admitted.await.map_err(|_| ReadError::from(Unavailable::Busy))?;
        let (sender, result) = oneshot::channel();
        let replaying = replay(self.clone(), Waiting(sender));
        spawn_busy(async move {
            replaying.await;
            drop(admitted);
        });
        Ok(result.await.map_err(|_| CommitsError::Shutdown)??)
    }
}

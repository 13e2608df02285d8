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

use etcd_base::util::blocking::spawn_busy;
use tokio::sync::oneshot;

use super::commits::CommitsError;
use super::handle::Past;

pub use listing::{LogEnd, LogFilter, LogPage, LogQuery, LogStart};
pub use point::LogPoint;
pub use projections::ProjectionsAt;
pub use row::{LogResult, LogRow};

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
    /// Runs a replay on a thread of its own, once it has its turn and its memory.
    async fn in_replay<T, R>(
        &self,
        replay: impl FnOnce(Self, Waiting<T>) -> R,
    ) -> Result<T, CommitsError>
    where
        R: Future<Output = ()> + Send + 'static,
    {
        let admitted = self.admit_replay().await;
        let (sender, result) = oneshot::channel();
        let replaying = replay(self.clone(), Waiting(sender));
        spawn_busy(async move {
            replaying.await;
            drop(admitted);
        });
        result.await.map_err(|_| CommitsError::Shutdown)?
    }
}

//! What a request and the proposer share: the queued command, and later its commit.
//!
//! ```text
//! pending ─┬─▶ taken by the proposer ─▶ answered
//!          └─▶ cancelled by the request
//! ```
//!
//! A command goes either to the proposer or nowhere, and the request can tell which.

use std::sync::{Arc, Mutex};

use etcd_base::util::lock::lock;
use etcd_log::Command;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use crate::publishing::recent_commits::Receipt;
use crate::reads_and_writes::error::WriteError;

/// The proposer's side. If it is dropped without a response, the outcome is unknown.
#[derive(Debug)]
pub(super) struct QueuedCommand {
    state: Arc<Mutex<TicketState>>,
    sender: oneshot::Sender<Result<Receipt, WriteError>>,
}

/// The request's side. Dropping it cancels the command, for example when a client disconnects.
#[derive(Debug)]
pub(super) struct QueueTicket {
    state: Arc<Mutex<TicketState>>,
    receiver: oneshot::Receiver<Result<Receipt, WriteError>>,
}

#[derive(Debug)]
struct TicketState {
    /// The command and its space in the queue, until it is taken or cancelled.
    pending: Option<(Command, OwnedSemaphorePermit)>,
    /// When the proposer took it.
    taken_at: Option<Instant>,
}

/// Returns both sides of a command that has its space in the queue.
pub(super) fn share(command: Command, space: OwnedSemaphorePermit) -> (QueuedCommand, QueueTicket) {
    let state =
        Arc::new(Mutex::new(TicketState { pending: Some((command, space)), taken_at: None }));
    let (sender, receiver) = oneshot::channel();
    (QueuedCommand { state: Arc::clone(&state), sender }, QueueTicket { state, receiver })
}

impl QueuedCommand {
    /// Takes the command to propose it. Returns `None` if it was cancelled.
    pub(super) fn take(&self, now: Instant) -> Option<Command> {
        let mut state = lock(&self.state);
        let (command, _space) = state.pending.take()?;
        state.taken_at = Some(now);
        Some(command)
    }

    /// Responds to the request, which may be gone.
    pub(super) fn respond(self, response: Result<Receipt, WriteError>) {
        let _gone = self.sender.send(response);
    }
}

impl QueueTicket {
    /// Waits for the response, which is returned once.
    pub(super) async fn response(&mut self) -> Result<Receipt, WriteError> {
        (&mut self.receiver).await.unwrap_or(Err(WriteError::Unknown))
    }

    /// Cancels the command. Returns whether that succeeded: then it was not proposed, and will not
    /// be.
    pub(super) fn cancel(&self) -> bool {
        lock(&self.state).pending.take().is_some()
    }

    /// Returns when the proposer took the command, if it has.
    pub(super) fn taken_at(&self) -> Option<Instant> {
        lock(&self.state).taken_at
    }
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        self.cancel();
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::{task, timeout};
    use tokio::sync::Semaphore;

    use super::*;
    use crate::reads_and_writes::error::Unavailable;

    #[tokio::test]
    async fn request_gets_its_response_or_learns_that_there_is_none() {
        timeout::begin();
        for has_response in [true, false] {
            let space = Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap();
            let (queued, mut ticket) = share(Command::Skip {}, space);
            task::spawn(async move {
                if has_response {
                    queued.respond(Err(Unavailable::NoLeader.into()));
                }
            });
            let is_unknown = matches!(ticket.response().await.unwrap_err(), WriteError::Unknown);
            assert_eq!(is_unknown, !has_response);
        }
    }
}

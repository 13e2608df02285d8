//! What a request and the proposer share: the queued command, and later its outcome.
//!
//! ```text
//! pending ─┬─▶ taken by the proposer ─▶ answered
//!          └─▶ cancelled by the request
//! ```
//!
//! A command goes either to the proposer or nowhere, and the request can tell which. The outcome
//! comes back through the same allocation: a channel for it would be a second one for each write.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use etcd_log::Command;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::node::error::WriteError;
use crate::state::recent_outcomes::CommandResult;
use crate::util::lock::lock;

/// The proposer's side. If it is dropped without an answer, the outcome is unknown.
#[derive(Debug)]
pub(super) struct QueuedCommand {
    shared: Arc<Mutex<Shared>>,
    is_answered: bool,
}

/// The request's side. Dropping it cancels the command, for example when a client disconnects.
#[derive(Debug)]
pub(super) struct QueueTicket {
    shared: Arc<Mutex<Shared>>,
}

#[derive(Debug)]
struct Shared {
    /// The command and its space in the queue, until it is taken or cancelled.
    pending: Option<(Command, OwnedSemaphorePermit)>,
    /// When the proposer took it.
    taken_at: Option<Instant>,
    answer: Option<Result<CommandResult, WriteError>>,
    /// The task that waits for the answer.
    waiting: Option<Waker>,
}

/// Returns both sides of a command that has its space in the queue.
pub(super) fn share(command: Command, space: OwnedSemaphorePermit) -> (QueuedCommand, QueueTicket) {
    let pending = Some((command, space));
    let shared = Shared { pending, taken_at: None, answer: None, waiting: None };
    let shared = Arc::new(Mutex::new(shared));
    (QueuedCommand { shared: Arc::clone(&shared), is_answered: false }, QueueTicket { shared })
}

impl QueuedCommand {
    /// Takes the command to propose it. Returns `None` if it was cancelled.
    pub(super) fn take(&self, now: Instant) -> Option<Command> {
        let mut shared = lock(&self.shared);
        let (command, _space) = shared.pending.take()?;
        shared.taken_at = Some(now);
        Some(command)
    }

    /// Answers the request, which may be gone.
    pub(super) fn answer(mut self, answer: Result<CommandResult, WriteError>) {
        self.send(answer);
    }

    fn send(&mut self, answer: Result<CommandResult, WriteError>) {
        self.is_answered = true;
        let mut shared = lock(&self.shared);
        shared.answer = Some(answer);
        let waiting = shared.waiting.take();
        drop(shared);
        waiting.into_iter().for_each(Waker::wake);
    }
}

impl Drop for QueuedCommand {
    fn drop(&mut self) {
        if !self.is_answered {
            self.send(Err(WriteError::Unknown));
        }
    }
}

impl QueueTicket {
    /// Waits for the answer, which is returned once.
    pub(super) fn answered(&self) -> impl Future<Output = Result<CommandResult, WriteError>> {
        poll_fn(|cx| {
            let mut shared = lock(&self.shared);
            if let Some(answer) = shared.answer.take() {
                return Poll::Ready(answer);
            }
            shared.waiting = Some(cx.waker().clone());
            Poll::Pending
        })
    }

    /// Cancels the command. Returns whether that succeeded: then it was not proposed, and will not
    /// be.
    pub(super) fn cancel(&self) -> bool {
        let mut shared = lock(&self.shared);
        shared.waiting = None;
        shared.pending.take().is_some()
    }

    /// Returns when the proposer took the command, if it has.
    pub(super) fn taken_at(&self) -> Option<Instant> {
        lock(&self.shared).taken_at
    }
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        self.cancel();
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;
    use crate::node::error::Unavailable;
    use crate::util::{limit, task};

    #[tokio::test]
    async fn request_gets_its_answer_or_learns_that_there_is_none() {
        limit::begin();
        for is_answered in [true, false] {
            let space = Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap();
            let (queued, ticket) = share(Command::Skip {}, space);
            task::spawn(async move {
                if is_answered {
                    queued.answer(Err(Unavailable::NoLeader.into()));
                }
            });
            let is_unknown = matches!(ticket.answered().await.unwrap_err(), WriteError::Unknown);
            assert_eq!(is_unknown, !is_answered);
        }
    }
}

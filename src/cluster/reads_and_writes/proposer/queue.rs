//! The queue of requests to propose, bounded by their encoded size.
//!
//! ```text
//! request ─▶ space for its bytes? ─▶ queued ─┬─▶ taken: it is proposed
//!                                            └─▶ cancelled: its space is released at once
//! ```
//!
//! Small requests have space of their own, and do not wait until large ones are proposed.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::memory::MemoryPlan;
use etcd_base::util::blocking::{LONG_COMMAND_BYTES, busy_limited};
use etcd_log::{Command, Term};
use etcd_projections::{deletes_many, deletions};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::recipient::{Claim, GroupSender};
use super::ticket::{QueueTicket, QueuedCommand, share};
use super::written_size;
use crate::peers::{ProposalError, Response};
use crate::publishing::published::StateReader;
use crate::reads_and_writes::error::{Unavailable, WriteError};
use crate::reads_and_writes::large_command::BATCH_DELETIONS;

/// The maximum number of queued requests. Further ones wait for a slot.
const MAX_QUEUED: usize = 16 << 10;

/// The maximum number of queued bytes, encoded. Further requests wait, each holding its own body.
/// This is a few times the largest request by default, so that one of them does not block all others.
const MAX_QUEUED_BYTES: usize = MemoryPlan::WRITE_BYTES - MAX_SMALL_QUEUED_BYTES;

/// The largest encoded size of a small request.
pub(super) const SMALL_BYTES: usize = 16 << 10;

/// The maximum number of queued bytes of small requests.
const MAX_SMALL_QUEUED_BYTES: usize = 8 << 20;

/// How long commands of another machine wait for space. That machine retries.
const SPACE_TIMEOUT: Duration = Duration::from_secs(1);

/// A request in the queue.
#[derive(Debug)]
pub(super) enum Queued {
    /// A command of this machine.
    Command {
        /// The command, unless it was cancelled.
        queued: QueuedCommand,
        /// Its encoded size.
        bytes: usize,
        /// How many keys it deletes without naming them.
        deletions: usize,
        /// When it arrived.
        arrived: Instant,
        /// The only term in which it may be proposed, if it is bound to one.
        only_in: Option<Term>,
        /// Whether it is a revert, or a part of one.
        reverts: bool,
    },
    /// Commands that another machine forwarded.
    Group {
        /// The commands.
        commands: Vec<Command>,
        /// Their encoded size.
        bytes: usize,
        /// Whether each of them is small, however many there are.
        are_small: bool,
        /// How many keys they delete without naming them.
        deletions: usize,
        /// When they arrived.
        arrived: Instant,
        /// Their space in the queue.
        _space: OwnedSemaphorePermit,
        /// The machine that waits for their position in the log.
        sender: GroupSender,
    },
}

impl Queued {
    /// Returns whether the request may be proposed by the leader of this term.
    pub(super) fn counts_in(&self, term: Option<Term>) -> bool {
        match self {
            Self::Command { only_in, .. } => only_in.is_none() || *only_in == term,
            Self::Group { .. } => true,
        }
    }

    /// Returns when the request arrived.
    pub(super) fn arrived(&self) -> Instant {
        match self {
            Self::Command { arrived, .. } | Self::Group { arrived, .. } => *arrived,
        }
    }

    /// Returns whether the request is quick to write and to send.
    pub(super) fn is_small(&self) -> bool {
        match self {
            Self::Command { bytes, .. } => *bytes <= SMALL_BYTES,
            Self::Group { are_small, .. } => *are_small,
        }
    }

    /// Returns whether its batch may be in flight along with others.
    pub(super) fn may_overlap(&self) -> bool {
        let reverts = match self {
            Self::Command { reverts, .. } => *reverts,
            Self::Group { commands, .. } => commands.iter().any(reverts),
        };
        self.is_small() && !reverts
    }

    /// Returns how many keys it deletes without naming them, as far as that matters for a batch.
    pub(super) fn deletions(&self) -> usize {
        match self {
            Self::Command { deletions, .. } | Self::Group { deletions, .. } => *deletions,
        }
    }

    /// Returns the number of commands, and their encoded size.
    pub(super) fn size(&self) -> (usize, usize) {
        match self {
            Self::Command { bytes, .. } => (1, *bytes),
            Self::Group { commands, bytes, .. } => (commands.len(), *bytes),
        }
    }
}

/// Returns whether a command is a revert, or a part of one.
fn reverts(command: &Command) -> bool {
    matches!(
        command.inner(),
        Command::Restore(_) | Command::Stage(_) | Command::RestoreStaged(_) | Command::Revert(_)
    )
}

/// The sending end of the queue. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    requests: mpsc::Sender<Queued>,
    space: Arc<Semaphore>,
    small_space: Arc<Semaphore>,
    published: StateReader,
}

/// Makes a queue. Returns its two ends.
pub(super) fn queue(published: StateReader) -> (Queue, mpsc::Receiver<Queued>) {
    let (requests, exit) = mpsc::channel(MAX_QUEUED);
    let space = |bytes| Arc::new(Semaphore::new(bytes));
    let (space, small_space) = (space(MAX_QUEUED_BYTES), space(MAX_SMALL_QUEUED_BYTES));
    (Queue { requests, space, small_space, published }, exit)
}

impl Queue {
    /// Queues a command. Returns its ticket.
    pub(super) async fn push(
        &self,
        command: Command,
        only_in: Option<Term>,
    ) -> Result<QueueTicket, WriteError> {
        let arrived = Instant::now();
        let is_long = command.size() > LONG_COMMAND_BYTES;
        let reverts = reverts(&command);
        let bytes = busy_limited(is_long, || command.written_size()).await;
        let space = self.space(bytes, bytes <= SMALL_BYTES).await;
        let deletions = self.deletions(std::slice::from_ref(&command));
        let (queued, ticket) = share(command, space);
        let request = Queued::Command { queued, bytes, deletions, arrived, only_in, reverts };
        // There is nearly always a slot, and the future that waits for one is large.
        if let Err(unsent) = self.requests.try_send(request) {
            let sending = Box::pin(self.requests.send(unsent.into_inner()));
            // The channel only closes with the proposer's task.
            sending.await.map_err(|_| Unavailable::NoLeader)?;
        }
        Ok(ticket)
    }

    /// Queues commands of another machine.
    pub(super) async fn push_group(
        &self,
        commands: Vec<Command>,
        claim: Claim,
    ) -> Result<oneshot::Receiver<Result<Response, ProposalError>>, ProposalError> {
        let arrived = Instant::now();
        let sizes = commands.chunks(1).map(written_size);
        let (bytes, are_small) = sizes.fold((0, true), |(sum, are_small), bytes| {
            (sum + bytes, are_small && bytes <= SMALL_BYTES)
        });
        let space = tokio::time::timeout(SPACE_TIMEOUT, self.space(bytes, are_small)).await;
        let space = space.map_err(|_| ProposalError::NoMajority)?;
        let (response, placed) = oneshot::channel();
        let sender = GroupSender { response, claim };
        let deletions = self.deletions(&commands);
        let request =
            Queued::Group { commands, bytes, deletions, are_small, arrived, _space: space, sender };
        self.requests.send(request).await.map_err(|_| ProposalError::NotLeader)?;
        Ok(placed)
    }

    /// Returns the number of queued requests.
    pub(super) fn len(&self) -> usize {
        MAX_QUEUED - self.requests.capacity()
    }

    /// Returns the size of the commands that wait, or are being proposed.
    pub(super) fn bytes(&self) -> usize {
        MemoryPlan::WRITE_BYTES
            - self.space.available_permits()
            - self.small_space.available_permits()
    }

    fn deletions(&self, commands: &[Command]) -> usize {
        commands.iter().filter(|command| deletes_many(command)).fold(0, |sum, command| {
            let left = BATCH_DELETIONS.saturating_sub(sum);
            sum + deletions(self.published.now().state.tree(), command, left)
        })
    }

    async fn space(&self, bytes: usize, are_small: bool) -> OwnedSemaphorePermit {
        let (space, max) = if are_small {
            (&self.small_space, MAX_SMALL_QUEUED_BYTES)
        } else {
            (&self.space, MAX_QUEUED_BYTES)
        };
        let permits = u32::try_from(bytes.min(max)).expect("the queue is no larger");
        // Faster than a wait that ends at once. It does not overtake requests that wait.
        if let Ok(space) = Arc::clone(space).try_acquire_many_owned(permits) {
            return space;
        }
        let space = Box::pin(Arc::clone(space).acquire_many_owned(permits)).await;
        space.expect("the queue is never closed")
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::memory::Memory;
    use etcd_base::util::timeout;
    use etcd_log::KeyPath;
    use etcd_projections::State;
    use futures_util::FutureExt as _;

    use super::*;
    use crate::publishing::published::channel;

    fn queue() -> (Queue, mpsc::Receiver<Queued>) {
        super::queue(channel(State::new(1), None, Memory::of(1 << 30)).1)
    }

    fn set(bytes: usize) -> Command {
        let key = KeyPath::clean("/foo").expect("a key");
        Command::Set { key, value: "v".repeat(bytes).into(), ttl: None }
    }

    fn queued(request: Queued) -> QueuedCommand {
        match request {
            Queued::Command { queued, .. } => queued,
            Queued::Group { .. } => panic!("a command of this machine's was expected"),
        }
    }

    #[tokio::test]
    async fn command_is_either_proposed_or_cancelled() {
        timeout::begin();
        let (queue, mut exit) = queue();
        let ticket = queue.push(set(1), None).await.unwrap();
        assert_eq!(queued(exit.recv().await.unwrap()).take(Instant::now()), Some(set(1)));
        assert!(!ticket.cancel(), "it is being proposed");
        let ticket = queue.push(set(1), None).await.unwrap();
        assert!(ticket.cancel());
        assert_eq!(
            queued(exit.recv().await.unwrap()).take(Instant::now()),
            None,
            "it was cancelled"
        );
    }

    /// Otherwise a machine that was removed in between could be added back.
    #[tokio::test]
    async fn command_bound_to_a_term_is_only_proposed_in_it() {
        timeout::begin();
        let (queue, mut exit) = queue();
        let _ticket = queue.push(set(1), Some(Term(3))).await.unwrap();
        let _other = queue.push(set(1), None).await.unwrap();
        let (bound, free) = (exit.recv().await.unwrap(), exit.recv().await.unwrap());
        for (term, counts) in [(Some(3), true), (Some(2), false), (Some(4), false), (None, false)] {
            assert_eq!(bound.counts_in(term.map(Term)), counts, "in {term:?}");
            assert!(free.counts_in(term.map(Term)));
        }
    }

    /// Cancelled requests would otherwise fill the memory until the others are proposed.
    #[tokio::test]
    async fn cancelled_command_releases_its_space_at_once() {
        timeout::begin();
        let (queue, mut exit) = queue();
        let mut tickets = Vec::new();
        for _ in 0..4 {
            tickets.push(queue.push(set(MAX_QUEUED_BYTES / 4 - 1000), None).await.unwrap());
        }
        assert!(queue.push(set(MAX_QUEUED_BYTES / 4), None).now_or_never().is_none(), "it is full");
        drop(tickets.pop());
        let pushed = queue.push(set(MAX_QUEUED_BYTES / 4 - 1000), None).now_or_never();
        assert!(pushed.is_some_and(|pushed| pushed.is_ok()));
        // The proposer still receives the slot of the cancelled one.
        let mut waiting = Vec::new();
        assert_eq!(exit.recv_many(&mut waiting, 10).await, 5);
    }

    #[tokio::test(start_paused = true)]
    async fn forwarded_commands_wait_for_space_with_a_timeout() {
        timeout::begin();
        let (queue, _exit) = queue();
        let _full = queue.push(set(MAX_QUEUED_BYTES - 1000), None).await.unwrap();
        let refused = queue.push_group(vec![set(SMALL_BYTES)], Claim::default()).await;
        assert_eq!(refused.map(drop), Err(ProposalError::NoMajority));
        assert!(
            queue.push_group(vec![set(1000)], Claim::default()).await.is_ok(),
            "small ones have space"
        );
    }

    /// Another machine forwards all its waiting commands at once.
    #[tokio::test(start_paused = true)]
    async fn many_small_forwarded_commands_count_as_small() {
        timeout::begin();
        let (queue, mut exit) = queue();
        let _full = queue.push(set(MAX_QUEUED_BYTES), None).await.unwrap();
        let _placed = queue.push_group(vec![set(1000); 100], Claim::default()).await.unwrap();
        let (large, small) = (exit.recv().await.unwrap(), exit.recv().await.unwrap());
        assert!(!large.is_small() && small.is_small() && small.size().1 > SMALL_BYTES);
    }

    /// Otherwise a request that cannot fit would wait for ever.
    #[tokio::test]
    async fn command_larger_than_the_queue_gets_all_of_it() {
        timeout::begin();
        let (queue, _exit) = queue();
        assert!(
            queue.push(set(MAX_QUEUED_BYTES + 1), None).now_or_never().is_some_and(|it| it.is_ok())
        );
    }
}

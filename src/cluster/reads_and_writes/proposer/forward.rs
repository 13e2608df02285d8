//! Forwarding: sends waiting commands from a follower to the leader.
//!
//! ```text
//! waiting commands ─▶ leader: position in the log ─▶ applied here ─▶ responses
//! ```
//!
//! The responses are sent once this machine has applied the commands: a client can read here what
//! it has written here.
//!
//! A leader with a full disk refuses a message as a whole. Its commands that have precedence are then sent again
//! without the others.
//!
//! Commands that another machine has forwarded must not wait for the proposer of a machine that does not lead. After
//! a handover, two proposers would forward to each other, and wait until the outcome is unknown.

use std::time::Duration;

use etcd_base::util::task;
use etcd_log::{Command, NodeId};
use tokio::time::Instant;

use super::batch_loop::{BATCH_TIMEOUT, LEADERSHIP_LOST_TIMEOUT};
use super::pack::Packed;
use super::queue::Queued;
use super::recipient::{Recipient, refuse_all, respond_to_all};
use super::{ProposerContext, RETRY, Task, written_size};
use crate::consensus::{Applied, Consensus};
use crate::peers::{
    CallError, LogPosition, PeerRefusal, ProposalError, Request, Response, transfer_time,
};
use crate::publishing::published::StateReader;
use crate::publishing::recent_commits::Ticket;
use crate::reads_and_writes::error::WriteError;
use crate::reads_and_writes::precedence::has_precedence;

/// How long a leader may take to respond after it has received the commands. Later commands wait as
/// long. A dead connection is only detected by its silence.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a leader that has handed over may take to refuse the commands.
const FORMER_LEADER_TIMEOUT: Duration = Duration::from_millis(300);

impl Task {
    /// Forwards the waiting commands to the leader, in one message.
    pub(super) async fn forward(&mut self, leader: NodeId) {
        // Groups from other machines are refused: their senders took this machine for the leader.
        let (groups, own) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|request| matches!(request, Queued::Group { .. }));
        self.waiting = groups;
        if !self.waiting.is_empty() {
            self.refuse(ProposalError::NotLeader);
        }
        self.waiting = own;
        let mut packed = self.pack(None);
        while !packed.waiting.is_empty() {
            packed = self.send_to_leader(leader, packed).await;
        }
    }

    /// Sends commands of this machine to the leader. Returns those that must be sent again, which are fewer.
    async fn send_to_leader(&mut self, leader: NodeId, packed: Packed) -> Packed {
        let Packed { commands, waiting } = packed;
        let ticket = self.context.published.take_ticket();
        let timeout = RESPONSE_TIMEOUT + transfer_time(written_size(&commands));
        let request = Request::Propose { commands };
        let asking = ask_leader(&self.context, leader, &request, timeout);
        let asked = self.context.consensus.suspecting_leader(asking).await;
        let published = self.context.published.clone();
        let mut again = Packed::default();
        match asked {
            Ok(Response::Applied(placed)) => {
                task::spawn(respond_when_applied(published, ticket, placed, waiting));
            }
            Ok(Response::OverDataLimit { refused, others }) => {
                let waiting = refuse_over_data_limit(waiting, &refused);
                if let Some(placed) = others {
                    task::spawn(respond_when_applied(published, ticket, placed, waiting));
                }
            }
            Ok(_) => refuse_all(waiting, ProposalError::Unknown),
            Err(error) => {
                if error == ProposalError::DiskFull
                    && let Request::Propose { commands } = request
                {
                    again = refuse_for_full_disk(commands, waiting);
                } else {
                    refuse_all(waiting, error);
                }
                self.gauge.failed();
                tokio::time::sleep(RETRY).await;
            }
        }
        again
    }
}

/// Sends commands to the leader, and waits for its response for as long as one can be expected.
async fn ask_leader(
    context: &ProposerContext,
    leader: NodeId,
    request: &Request,
    timeout: Duration,
) -> Result<Response, ProposalError> {
    let ProposerContext { consensus, peers, .. } = context;
    tokio::select! {
        biased;
        connected = peers.connect_ahead(leader) => connected.map_err(|_| ProposalError::NotLeader)?,
        () = leader_lost(consensus, leader) => return Err(ProposalError::NotLeader),
    }
    tokio::select! {
        biased;
        asked = peers.ask(leader, request, &[], timeout) => asked.map_err(|it| to_proposal_error(&it)),
        // The former leader may or may not have the commands.
        () = leader_lost(consensus, leader) => Err(ProposalError::Unknown),
    }
}

/// Responds to the recipients at these places that their commands were refused. Returns the others.
fn refuse_over_data_limit(waiting: Vec<Recipient>, refused: &[usize]) -> Vec<Recipient> {
    let mut others = Vec::new();
    for (place, recipient) in waiting.into_iter().enumerate() {
        match recipient {
            Recipient::Command(queued) if refused.binary_search(&place).is_ok() => {
                queued.respond(Err(WriteError::DataLimit));
            }
            other => others.push(other),
        }
    }
    others
}

/// Responds that the disk is full. Returns the commands with precedence instead, if others may have caused the refusal.
fn refuse_for_full_disk(commands: Vec<Command>, waiting: Vec<Recipient>) -> Packed {
    assert_eq!(commands.len(), waiting.len(), "each forwarded command has its own recipient");
    let all_have_precedence = commands.iter().all(has_precedence);
    let mut refused = Vec::new();
    let mut others = Packed::default();
    for (command, recipient) in commands.into_iter().zip(waiting) {
        if all_have_precedence || !has_precedence(&command) {
            refused.push(recipient);
        } else {
            others.commands.push(command);
            others.waiting.push(recipient);
        }
    }
    refuse_all(refused, ProposalError::DiskFull);
    others
}

/// Waits until the commands are applied here, and sends their commits.
async fn respond_when_applied(
    published: StateReader,
    ticket: Ticket,
    placed: LogPosition,
    waiting: Vec<Recipient>,
) {
    let LogPosition { entry, skip } = placed;
    let applied = published.wait_for(|now| now.applied.map(|id| id.index) >= Some(entry));
    let applied = tokio::time::timeout(BATCH_TIMEOUT, applied).await;
    match applied.ok().flatten().and_then(|_| ticket.receipts(entry, skip, waiting.len())) {
        Some(receipts) => respond_to_all(waiting, Applied { entry, receipts }),
        // The commands are in the log, but their commits were skipped by a received checkpoint.
        None => refuse_all(waiting, ProposalError::Unknown),
    }
}

/// Returns whether a failed call to the leader may have had an effect.
fn to_proposal_error(error: &CallError) -> ProposalError {
    match error {
        CallError::Refused { refusal: PeerRefusal::Proposal(why), .. } => *why,
        error if error.is_without_effect() => ProposalError::NotLeader,
        _ => ProposalError::Unknown,
    }
}

/// Waits until another machine has led for a moment, or the leader has been silent for a while. In the
/// latter case a response on the same connection may take long even after the leader returns.
async fn leader_lost(consensus: &Consensus, leader: NodeId) {
    let mut lost_since = None;
    loop {
        tokio::time::sleep(consensus.timing.heartbeat).await;
        let max_wait = match consensus.leader() {
            Some(now) if now == leader => {
                lost_since = None;
                continue;
            }
            Some(_) => FORMER_LEADER_TIMEOUT.max(2 * consensus.timing.heartbeat),
            None => consensus.timing.for_links(LEADERSHIP_LOST_TIMEOUT),
        };
        if lost_since.get_or_insert_with(Instant::now).elapsed() >= max_wait {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use etcd_log::{LeaseChange, LeaseId, Revision};
    use futures_util::FutureExt as _;
    use tokio::sync::Semaphore;

    use super::*;
    use crate::reads_and_writes::proposer::ticket::share;

    #[test]
    fn full_disk_of_the_leader_refuses_commands_with_precedence_last() {
        let commands = vec![
            Command::Compact { revision: Revision(1) },
            Command::Skip {},
            Command::Lease { id: LeaseId(1), change: LeaseChange::KeepAlive, from: None },
        ];
        let mut packed = Packed { commands, waiting: Vec::new() };
        let mut tickets = Vec::new();
        for command in &packed.commands {
            let space = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
            let (queued, ticket) = share(command.clone(), space);
            packed.waiting.push(Recipient::Command(queued));
            tickets.push(ticket);
        }

        for (refused, left) in [([1].as_slice(), 2), (&[0, 2], 0)] {
            packed = refuse_for_full_disk(packed.commands, packed.waiting);
            for ticket in refused {
                let response = tickets[*ticket].response().now_or_never().unwrap();
                assert_eq!(response.err(), Some(WriteError::DiskFull));
            }
            assert_eq!(packed.commands.len(), left);
        }
    }
}

//! Those who wait for a batch, and how they get its commits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::oneshot;

use super::ticket::QueuedCommand;
use crate::consensus::Applied;
use crate::peers::{LogPosition, ProposalError, Response};

/// Another machine that has forwarded commands.
#[derive(Debug)]
pub(super) struct GroupSender {
    pub(super) response: oneshot::Sender<Result<Response, ProposalError>>,
    pub(super) claim: Claim,
}

/// Decides whether a queued group is proposed or withdrawn. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(super) struct Claim(Arc<AtomicBool>);

impl Claim {
    /// Returns `true` to the first caller only.
    pub(super) fn take(&self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }
}

impl GroupSender {
    /// Responds to the machine, which may be gone.
    pub(super) fn respond(self, response: Result<Response, ProposalError>) {
        let _gone = self.response.send(response);
    }
}

/// The receiver of the commits of a part of a batch.
pub(super) enum Recipient {
    Command(QueuedCommand),
    /// The batch has `count` of its commands. Those at the places `refused` exceed the data limit.
    Group {
        count: usize,
        refused: Vec<usize>,
        sender: GroupSender,
    },
}

/// Sends each receiver the commits of its part of a batch.
pub(super) fn respond_to_all(waiting: Vec<Recipient>, applied: Applied) {
    let Applied { entry, receipts } = applied;
    let mut receipts = receipts.into_iter();
    let mut skip = 0;
    for one in waiting {
        // A closed receiver has already reported the timeout.
        match one {
            Recipient::Command(queued) => {
                queued.respond(Ok(receipts.next().expect("each command has one result")));
                skip += 1;
            }
            Recipient::Group { count, refused, sender } => {
                receipts.by_ref().take(count).for_each(drop);
                let position = LogPosition { entry, skip };
                sender.respond(Ok(if refused.is_empty() {
                    Response::Applied(position)
                } else {
                    Response::OverDataLimit { refused, others: Some(position) }
                }));
                skip += count;
            }
        }
    }
}

/// Tells each receiver why there are no commits.
pub(super) fn refuse_all(waiting: Vec<Recipient>, why: ProposalError) {
    for one in waiting {
        match one {
            Recipient::Command(queued) => queued.respond(Err(why.into())),
            Recipient::Group { sender, .. } => sender.respond(Err(why)),
        }
    }
}

//! Those who wait for a batch, and how they get its commits.

use tokio::sync::oneshot;

use super::ticket::QueuedCommand;
use crate::consensus::Applied;
use crate::peers::{LogPosition, ProposalError};

/// The receiver of the commits of a part of a batch.
pub(super) enum Recipient {
    Command(QueuedCommand),
    Group { count: usize, response: oneshot::Sender<Result<LogPosition, ProposalError>> },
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
            Recipient::Group { count, response } => {
                receipts.by_ref().take(count).for_each(drop);
                let _gone = response.send(Ok(LogPosition { entry, skip }));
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
            Recipient::Group { response, .. } => {
                let _gone = response.send(Err(why));
            }
        }
    }
}

//! The way from other tasks to the one that owns the state machine.
//!
//! No append, read or write of a client comes this way. The queues hold at most a few messages for each open request
//! of an election or a handover, and the connections between machines limit those.

use etcd_log::NodeId;
use tokio::sync::{mpsc, oneshot};

use super::phase::{Event, HandoverError, Objection, Question};

/// Takes the answer to a question.
pub(super) type Asker = oneshot::Sender<Result<(), Objection>>;

/// Takes the result of a handover.
pub(super) type Requester = oneshot::Sender<Result<NodeId, HandoverError>>;

/// The end that other tasks send to.
#[derive(Debug)]
pub(crate) struct Mailbox {
    events: mpsc::UnboundedSender<(Event, Option<Asker>)>,
    handovers: mpsc::UnboundedSender<(Vec<NodeId>, Requester)>,
}

/// The end that the task receives from.
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(super) events: mpsc::UnboundedReceiver<(Event, Option<Asker>)>,
    /// The wanted successors of each request. It waits here while another handover is under way.
    pub(super) handovers: mpsc::UnboundedReceiver<(Vec<NodeId>, Requester)>,
}

/// Makes both ends.
pub(crate) fn channel() -> (Mailbox, Inbox) {
    let (event_sender, events) = mpsc::unbounded_channel();
    let (handover_sender, handovers) = mpsc::unbounded_channel();
    (Mailbox { events: event_sender, handovers: handover_sender }, Inbox { events, handovers })
}

impl Mailbox {
    /// Reports an event. The state machine gets it before the end of any job, and before any later question.
    pub(crate) fn tell(&self, event: Event) {
        let _has_stopped = self.events.send((event, None)).is_err();
    }

    /// Returns the answer to a question. Once the engine has stopped, it is no.
    pub(super) async fn ask(&self, question: Question) -> Result<(), Objection> {
        let (asker, answer) = oneshot::channel();
        let _has_stopped = self.events.send((Event::Asked(question), Some(asker))).is_err();
        answer.await.unwrap_or(Err(Objection::StaysOut))
    }

    /// Requests a handover, and returns its result. Dropping the future abandons it.
    pub(super) async fn hand_over(&self, wanted: Vec<NodeId>) -> Result<NodeId, HandoverError> {
        let (requester, result) = oneshot::channel();
        let _has_stopped = self.handovers.send((wanted, requester)).is_err();
        result.await.unwrap_or(Err(HandoverError::NotLeader))
    }
}

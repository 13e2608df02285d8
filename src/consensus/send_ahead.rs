//! Sending entries ahead: a follower gets an entry before it has acknowledged the previous one.
//!
//! openraft sends one message at a time. When it comes to an entry that was sent ahead, it gets the
//! response to that message. The messages are ordinary appends on connections of their own, so one may
//! overtake another. Anything but an acknowledgement is therefore ignored, and the entry is sent again.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;

use etcd_log::NodeId;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use openraft::LogId;
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};

use super::append::{Order, RESPONSE_TIMEOUT, append};
use super::in_flight::MAX_BATCHES;
use super::network::Network;
use super::types::TypeConfig;
use crate::util::task;

/// Whether an append is acknowledged.
type Response = Shared<BoxFuture<'static, bool>>;

/// The entries that were sent ahead to one machine.
pub(super) struct SentAhead {
    network: Arc<Network>,
    target: NodeId,
    sent: VecDeque<(LogId<u64>, Response)>,
    /// The last entry that these messages have declared committed.
    declared: Option<LogId<u64>>,
}

impl SentAhead {
    pub(super) fn new(network: Arc<Network>, target: NodeId) -> Self {
        Self { network, target, sent: VecDeque::new(), declared: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// Returns the first entry of a request if it was sent ahead, once it is acknowledged. Otherwise
    /// forgets all. The caller may drop the future and ask again later.
    pub(super) async fn acknowledged(
        &mut self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<LogId<u64>> {
        let ((first, response), last) = (self.sent.front()?.clone(), self.sent.back()?.0);
        let is_first = request.entries.first().is_some_and(|entry| entry.log_id == first);
        if is_first && request.leader_commit > self.declared {
            // The request is not sent, and clients of the follower wait for this part of it.
            let (prev_log_id, entries) = (Some(last), Vec::new());
            drop(self.send(AppendEntriesRequest { prev_log_id, entries, ..*request }));
        }
        let is_acknowledged = is_first && self.send_during(response, first).await;
        self.sent.drain(..if is_acknowledged { 1 } else { self.sent.len() });
        is_acknowledged.then_some(first)
    }

    /// Waits for the response to an entry, and meanwhile sends the entries that overlap it.
    pub(super) async fn send_during<T>(
        &mut self,
        response: impl Future<Output = T>,
        entry: LogId<u64>,
    ) -> T {
        let (mut response, in_flight) = (pin!(response), self.network.in_flight.clone());
        loop {
            let overlapped = in_flight.overlapped.notified();
            while self.sent.iter().filter(|it| it.0 != entry).count() + 1 < MAX_BATCHES
                && let Some(next) = in_flight.after(self.sent.back().map_or(entry, |last| last.0))
            {
                let sent = (next.entries[0].log_id, self.send(next));
                self.sent.push_back(sent);
            }
            tokio::select! {
                biased;
                response = &mut response => return response,
                () = overlapped => {}
            }
        }
    }

    /// Sends an append in the background.
    fn send(&mut self, request: AppendEntriesRequest<TypeConfig>) -> Response {
        self.declared = self.declared.max(request.leader_commit);
        let (network, option) = (Arc::clone(&self.network), RPCOption::new(RESPONSE_TIMEOUT));
        let sending = task::spawn(append(network, self.target, request, option, Order::Ahead));
        sending.map(|it| matches!(it, Ok(Ok(AppendEntriesResponse::Success)))).boxed().shared()
    }
}

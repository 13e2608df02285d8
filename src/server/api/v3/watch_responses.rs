//! The responses of a stream of watches, on their way to the client.
//!
//! No response is queued: a watch continues when its last response was taken, or gathered with other
//! small ones. All changes of a revision are in one response, or in fragments of it.
//!
//! A revision of over 64 MiB is always sent in fragments. Once 64 MiB of events wait for slow clients, so are those
//! over 4 MiB. From 256 MiB on, or without free memory, so are those over 16 KiB (`past::old_events`).

use etcd_base::v3_messages::WatchResponse;
use etcd_log::Revision;
use etcd_machine::operations::{Client, RangeWatch, WatchError};
use etcd_projections::KeyChange;

use super::events::{EncodedEvents, Fragment, Options};
use super::kv::header;
use crate::api::transport::message_stream::{Gathered, ResponseSender, SMALL_BYTES};

/// Sends responses. Its methods return whether the client still takes them.
pub(super) struct WatchResponses<'s> {
    client: &'s Client,
    sender: &'s ResponseSender<WatchResponse>,
    /// Responses that are sent before the stream waits again.
    gathered: Gathered,
    last_events: EncodedEvents,
}

impl<'s> WatchResponses<'s> {
    pub(super) fn new(client: &'s Client, sender: &'s ResponseSender<WatchResponse>) -> Self {
        Self {
            client,
            sender,
            gathered: Gathered::default(),
            last_events: EncodedEvents::default(),
        }
    }

    /// Sends changes with the rest of their last revision, in fragments if they are large, and notes that
    /// revision in `sent`. No other response may come between fragments: clients join them without regard
    /// to their watch.
    pub(super) async fn send_changes(
        &mut self,
        (id, options): (i64, Options),
        watch: &mut RangeWatch,
        mut changes: Vec<KeyChange>,
        sent: &mut Revision,
    ) -> Result<bool, WatchError> {
        let mut is_unfinished = false;
        loop {
            let after_erased = options.truncate_at_erased(&mut changes);
            if let Some(next) = after_erased.filter(|_| changes.is_empty()) {
                return Err(WatchError::Unreadable { next });
            }
            *sent = changes.last().map_or(*sent, KeyChange::revision);
            let header = header(self.client, *sent);
            let continues = after_erased.is_none() && watch.continues_revision();
            let mut parts = options.split(&changes);
            if parts.is_empty() && is_unfinished && !continues {
                // The filters have left nothing for the last fragment.
                parts.push(Fragment::default());
            }
            let count = parts.len();
            for (at, part) in parts.into_iter().enumerate() {
                is_unfinished = continues || at + 1 < count;
                let fragment = is_unfinished;
                let response =
                    WatchResponse { header, watch_id: id, fragment, ..Default::default() };
                if !self.send_events(response, &part, options).await {
                    return Ok(false);
                }
            }
            if !continues {
                watch.release_returned();
                return after_erased.map_or(Ok(true), |next| Err(WatchError::Unreadable { next }));
            }
            changes = watch.next().await?;
        }
    }

    /// Sends a response with the events of a fragment.
    async fn send_events(
        &mut self,
        response: WatchResponse,
        part: &Fragment<'_>,
        options: Options,
    ) -> bool {
        self.client.counters().reads.events.inc_by(part.count() as u64);
        if part.bytes > SMALL_BYTES {
            let whole = || WatchResponse { events: part.events(options), ..response };
            return self.flush().await && self.sender.send_large(part.bytes, whole).await;
        }
        self.sender.gather(&mut self.gathered, &response, self.last_events.of(part, options)).await
    }

    /// Sends responses without events.
    pub(super) async fn send_all(
        &mut self,
        responses: impl IntoIterator<Item = WatchResponse>,
    ) -> bool {
        for response in responses {
            if !self.send(response).await {
                return false;
            }
        }
        true
    }

    /// Sends a response without events, with the current revision unless it has a header.
    pub(super) async fn send(&mut self, response: WatchResponse) -> bool {
        let header = response.header.or_else(|| header(self.client, self.client.revision()));
        self.sender.gather(&mut self.gathered, &WatchResponse { header, ..response }, &[]).await
    }

    /// Sends what was gathered.
    pub(super) async fn flush(&mut self) -> bool {
        self.sender.send_gathered(&mut self.gathered).await
    }
}
